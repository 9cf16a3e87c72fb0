//! The steps on the page of a job.

use goqueue_core::{Handler, Job, JobContext, JobError, JobResult, Worker};
use serde::{Deserialize, Serialize};

use super::{
    retries::{HOUR, says},
    *,
};

#[derive(Serialize, Deserialize)]
struct Refund;

impl Job for Refund {
    const NAME: &'static str = "refund";
}

impl Handler for Refund {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.step("token", || async {
            Ok::<_, JobError>("hunter2".to_owned())
        })
        .await?;
        cx.step("<ask>", || async { Ok::<_, JobError>("<b>".to_owned()) })
            .await?;
        let answer: Option<bool> = cx.wait_for("approved:7", HOUR).await?;
        let paid = cx
            .step("pay", || async { Ok::<_, JobError>(JobId::new()) })
            .await?;
        Err(JobError::permanent(format!("{answer:?} {paid}")))
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_is_sent_and_a_dead_letter_retried_from_a_step() {
    let browser = Browser::open();
    let id = browser
        .queue
        .enqueue(Refund)
        .await
        .unwrap()
        .id()
        .to_string();
    let link = format!("?queue=default&job={id}");
    let drain = async || {
        let worker = Worker::builder(&browser.queue)
            .only_registered()
            .register::<Refund>();
        worker.build().unwrap().drain().await.unwrap();
        (browser.see(&link).await, browser.json(&link).await)
    };
    let (page, json) = drain().await;
    for text in [
        "&lt;ask&gt;",
        "&lt;b&gt;",
        "<b>Signal</b> <code>approved:7</code>",
        "Send signal",
    ] {
        says(&page, text);
    }
    assert!(!format!("{page}{json}").contains("hunter2"), "{page}{json}");

    let jobs = format!("default {id}");
    let early = browser
        .post(&link, &[("action", "run-now"), ("jobs", &jobs)])
        .await;
    says(&early.text, "goes on waiting");

    for (value, status) in [
        ("yes", StatusCode::BAD_REQUEST),
        ("true", StatusCode::SEE_OTHER),
    ] {
        let form = [
            ("action", "signal"),
            ("signal", "approved:7"),
            ("value", value),
        ];
        assert_eq!(browser.post(&link, &form).await.response.status(), status);
    }
    let (page, first) = drain().await;
    says(&page, "Some(true)");
    says(&page, "Run again from here");

    let form = [
        ("action", "ask-retry-from"),
        ("queue", "default"),
        ("id", &id),
        ("step", "signal:approved:7"),
    ];
    let question = browser.post(&link, &form).await.text;
    says(&question, "Repeat 2 steps?");
    assert!(!question.contains("&lt;ask&gt;"), "{question}");

    let form = [
        ("action", "retry-from"),
        ("queue", "default"),
        ("id", &id),
        ("step", "pay"),
    ];
    assert_eq!(
        browser.post(&link, &form).await.response.status(),
        StatusCode::SEE_OTHER
    );
    let (_, second) = drain().await;
    assert_eq!(first["steps"][2], second["steps"][2]);
    assert_ne!(first["steps"][3]["value"], second["steps"][3]["value"]);
}

#[derive(Serialize, Deserialize)]
struct WaitFor(String);

impl Job for WaitFor {
    const NAME: &'static str = "wait_for";
}

impl Handler for WaitFor {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.wait_for::<()>(&self.0, HOUR).await.map(drop)
    }
}

#[tokio::test(start_paused = true)]
async fn a_reserved_signal_is_neither_offered_nor_sent() {
    let (browser, key) = (Browser::open(), format!("callback:{}", JobId::new()));
    let job = browser.queue.enqueue(WaitFor(key.clone())).await.unwrap();
    let worker = Worker::builder(&browser.queue)
        .only_registered()
        .register::<WaitFor>();
    worker.build().unwrap().drain().await.unwrap();
    let link = format!("?queue=default&job={}", job.id());
    let page = browser.see(&link).await;
    assert!(
        page.contains(&key) && !page.contains("Send signal"),
        "{page}"
    );
    let form = [("action", "signal"), ("signal", &key), ("value", "{}")];
    let reply = browser.post(&link, &form).await;
    assert_eq!(reply.response.status(), StatusCode::BAD_REQUEST);
}

/// Fails to charge for a seat, and releases it if this is true.
#[derive(Serialize, Deserialize)]
struct Booking(bool);

impl Job for Booking {
    const NAME: &'static str = "booking";
}

impl Handler for Booking {
    async fn handle(self, cx: JobContext) -> JobResult {
        let done = async || JobResult::Ok(());
        cx.step("<hold>", done).await?;
        let declined = async || JobResult::Err(JobError::permanent("declined"));
        // The failure of a step beside another is not final, so the operator is asked about it.
        let has_failed = tokio::sync::Notify::new();
        let mail = async || {
            has_failed.notified().await;
            done().await
        };
        let charge = async {
            let charged = cx.step("charge", declined).await;
            has_failed.notify_one();
            charged
        };
        let (_, charged) = tokio::join!(cx.step("mail", mail), charge);
        if self.0 {
            cx.step("release", done).await?;
        }
        charged
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_asks_about_the_jobs_that_went_on_after_their_failure() {
    for way in ["one", "selected", "all"] {
        let browser = Browser::open();
        let saga = browser.queue.enqueue(Booking(true)).await.unwrap().id();
        let saga = saga.to_string();
        let plain = browser.queue.enqueue(Booking(false)).await.unwrap().id();
        let plain = plain.to_string();
        // So many that the retry of all takes several requests.
        let more = if way == "all" { 1_500 } else { 0 };
        for _ in 0..more {
            browser.queue.enqueue(Booking(false)).await.unwrap();
        }
        let worker = Worker::builder(&browser.queue).only_registered();
        let worker = worker.register::<Booking>().build().unwrap();
        worker.drain().await.unwrap();

        let form: &[(&str, &str)] = match way {
            "one" => &[("retry", &saga)],
            "selected" => &[("action", "retry"), ("id", &saga), ("id", &plain)],
            _ => &[("action", "retry-all"), ("before", "99999999999999")],
        };
        let form = form.iter().chain(&[("queue", "default")]);
        let form = Vec::from_iter(form.map(|(a, b)| (a.to_string(), b.to_string())));
        let link = "?queue=default&state=dead";
        let question = finish(&browser, link, form).await;
        for text in [
            "Run 1 dead letter again?",
            "After <code>charge</code> had failed, it ran <code>release</code>.",
            "Start over from &lt;hold&gt;",
        ] {
            says(&question, text);
        }
        assert_eq!(browser.dead("default").await, 1 + u64::from(way == "one"));

        let (_, last_form) = question.rsplit_once("<form method=\"post\">").unwrap();
        let mut form = fields(last_form);
        form.push(("action".into(), "retry-followed".into()));
        says(&finish(&browser, link, form).await, "1 job run again");
        assert_eq!(browser.dead("default").await, u64::from(way == "one"));
    }
}
