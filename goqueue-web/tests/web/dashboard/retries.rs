//! The list of retries, running jobs now, and cancelling them.

use super::*;

pub(super) const HOUR: Duration = Duration::from_secs(3_600);

impl Browser {
    /// Creates a job that waits for its retry.
    pub(super) async fn retrying(&self, queue: &str, payload: Value, error: &str) -> JobId {
        let id = self
            .queue
            .enqueue_raw("a", payload)
            .queue(queue)
            .await
            .unwrap()
            .id();
        self.settle(
            queue,
            Verdict::Retry {
                delay: HOUR,
                error: error.into(),
            },
        )
        .await;
        id
    }

    pub(super) async fn delayed(&self, queue: &str, jobs: usize) {
        for _ in 0..jobs {
            self.queue
                .enqueue_raw("later", "1")
                .queue(queue)
                .delay(HOUR / 2)
                .await
                .unwrap();
        }
    }

    /// Returns the numbers of ready and of scheduled jobs.
    async fn waiting(&self, queue: &str) -> [u64; 2] {
        let stats = self
            .queue
            .inspect()
            .unwrap()
            .stats(&QueueName::new(queue).unwrap())
            .await
            .unwrap();
        [stats.ready, stats.scheduled]
    }

    /// Sends the form of a question or of a step.
    async fn submit(&self, link: &str, page: &Page) -> Page {
        let (_, form) = page.text.split_once("method=\"post\"").unwrap();
        let form = fields(form);
        let form = Vec::from_iter(form.iter().map(|(name, value)| (&**name, &**value)));
        self.post(link, &form).await
    }
}

#[track_caller]
pub(super) fn says(page: &str, text: &str) {
    assert!(page.contains(text), "{text}: {page}");
}

#[tokio::test(start_paused = true)]
async fn retries_of_all_queues_are_listed_and_run_now() {
    let browser = Browser::open();
    browser.delayed("mail", 20).await;
    let first = browser.retrying("mail", json!(1), "refused").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let second = browser.retrying("import", json!(2), "refused").await;
    let list = browser.json("?view=retries").await;
    let ids: Vec<_> = list["jobs"]
        .as_array()
        .unwrap()
        .iter()
        .map(|job| &job["id"])
        .collect();
    assert_eq!(
        json!([ids, list["checked"], list["complete"]]),
        json!([[first, second], 22, true])
    );
    assert_eq!(
        browser.json("?queue=mail&state=retrying").await["jobs"][0]["id"],
        json!(first)
    );

    let (first, second) = (format!("mail {first}"), format!("import {second}"));
    // The button of a row ignores what is selected.
    browser
        .post("?", &[("run-now", &first), ("jobs", &second)])
        .await;
    assert_eq!(
        [
            browser.waiting("mail").await,
            browser.waiting("import").await
        ],
        [[1, 20], [0, 1]]
    );
    let done = browser
        .post(
            "?",
            &[("action", "run-now"), ("jobs", &first), ("jobs", &second)],
        )
        .await;
    says(&done.text, "1 job made due now");
    says(&done.text, "1 job unchanged");
    says(
        &browser.see("?view=retries").await,
        "No job waits for a retry",
    );
}

#[tokio::test(start_paused = true)]
async fn all_means_the_confirmed_jobs_each_once() {
    let browser = Browser::open();
    browser.delayed("mail", 1).await;
    browser.retrying("mail", json!(0), "timeout").await;
    for n in 0..1_001 {
        browser.retrying("mail", json!(n), "refused").await;
    }
    let form = [("action", "run-now-all"), ("state", "retrying")];
    let link = "?view=retries&search=refused";
    let question = browser.post(link, &form).await;
    says(&question.text, "Run 1,001 jobs now?");
    browser.retrying("mail", json!("late"), "refused").await;
    assert_eq!(browser.waiting("mail").await, [0, 1_004]);
    let step = browser.submit(link, &question).await;
    says(&step.text, "1 job left");
    browser
        .settle(
            "mail",
            Verdict::Retry {
                delay: HOUR,
                error: "refused".into(),
            },
        )
        .await;
    says(
        &browser.submit(link, &step).await.text,
        "1,001 jobs made due now",
    );
    assert_eq!(browser.waiting("mail").await, [1_000, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_change_of_all_matches_leaves_names_alone_that_only_begin_alike() {
    let browser = Browser::open();
    for customer in [
        "customer:7",
        "customer:71",
        "customer:7-b",
        "old-customer:7",
    ] {
        let job = |payload: Value| browser.queue.enqueue_raw("a", payload).queue("mail");
        job(1.into()).tag(customer).await.unwrap();
        job(1.into()).unique_key(customer).await.unwrap();
        job(customer.into()).await.unwrap();
    }
    let form = [("action", "cancel-all"), ("state", "ready")];
    let nothing = browser.post("?queue=mail&search=ustomer", &form).await;
    says(&nothing.text, "12 jobs left out");
    let link = "?queue=mail&search=customer:7";
    let question = browser.post(link, &form).await;
    for text in ["Cancel 3 jobs?", "<td>a</td>", "<td>customer:7</td>"] {
        says(&question.text, text);
    }
    says(
        &browser.submit(link, &question).await.text,
        "3 jobs cancelled",
    );
    assert_eq!(browser.waiting("mail").await, [9, 0]);
}

#[tokio::test(start_paused = true)]
async fn cancelling_asks_first_and_says_what_happened() {
    let browser = Browser::open();
    for _ in 0..4 {
        browser
            .queue
            .enqueue_raw("a", "1")
            .queue("mail")
            .await
            .unwrap();
    }
    browser.delayed("mail", 1).await;
    let link = "?queue=mail";
    let question = browser
        .post(link, &[("action", "cancel-all"), ("state", "ready")])
        .await;
    says(&question.text, "Cancel 4 jobs?");
    browser.settle("mail", Verdict::Ack).await;
    let share = QueueShare::new(QueueName::new("mail").unwrap(), 1);
    browser
        .queue
        .driver()
        .claim(ClaimRequest::new(vec![share], HOUR))
        .await
        .unwrap();
    let done = browser.submit(link, &question).await.text;
    for text in [
        "2 jobs cancelled",
        "1 job told to stop",
        "1 job had already ended",
    ] {
        says(&done, text);
    }
    assert_eq!(browser.waiting("mail").await, [0, 1]);

    // With another id, the dashboard does not repeat its reply.
    let mut question = question;
    question.text = question
        .text
        .replace(r#"name="form" value=""#, r#"name="form" value="2"#);
    browser.queue.close().await.unwrap();
    let failed = browser.submit(link, &question).await.text;
    says(&failed, "4 jobs left");
    assert!(!failed.contains("data-next"));
}

#[tokio::test(start_paused = true)]
async fn a_bad_or_unconfirmed_form_changes_nothing() {
    let browser = Browser::open();
    let good = format!("mail {}", browser.retrying("mail", json!(1), "x").await);
    for bad in ["mail", "mail x", "a/b x"] {
        let page = browser
            .post(
                "?",
                &[("action", "run-now"), ("jobs", &good), ("jobs", bad)],
            )
            .await;
        assert_eq!(page.response.status(), 400, "{bad}");
    }
    says(
        &browser.post("?", &[("action", "cancel-jobs")]).await.text,
        "Nothing is selected",
    );
    let request = Request::post("/")
        .header("sec-fetch-site", "same-origin")
        .header(header::ACCEPT, "application/json");
    let question = browser
        .send(request, &format!("action=cancel-jobs&jobs={good}"))
        .await
        .json();
    assert_eq!(question["jobs"], json!([good]));
    assert_eq!(browser.waiting("mail").await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn read_only_access_has_no_buttons_and_changes_nothing() {
    let browser = Browser::new(Access::by(|_| Right::Read));
    let id = browser.retrying("mail", json!(1), "refused").await;
    for link in [
        "?view=retries",
        "?view=search&search=ref",
        "?queue=mail&state=retrying",
        &format!("?queue=mail&job={id}"),
    ] {
        let page = browser.see(link).await;
        says(&page, "refused");
        assert!(
            !["run-now", "cancel-", "checkbox"]
                .iter()
                .any(|text| page.contains(text)),
            "{page}"
        );
    }
    for action in ["run-now", "run-now-all", "cancel-jobs", "cancel-all"] {
        let form = [
            ("action", action),
            ("state", "retrying"),
            ("confirmed", "yes"),
            ("jobs", &format!("mail {id}")),
        ];
        assert_eq!(
            browser.post("?view=retries", &form).await.response.status(),
            403
        );
    }
    assert_eq!(browser.waiting("mail").await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn an_age_with_a_capital_m_is_refused() {
    let browser = Browser::open();
    let page = browser.get("?view=retries&newer_than=30M").await;
    assert_eq!(page.response.status(), 400);
    says(&page.text, "30m");
}
