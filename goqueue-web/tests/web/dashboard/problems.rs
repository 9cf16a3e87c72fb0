//! Incidents, as the first page and the command report them, and their cures.

use goqueue_core::limit::Limit;
use goqueue_report::{counts, problems::Overview};

use super::{work::has, *};
use crate::outages::{Mail, Server, enqueue, hang_tenant, pass};

impl Browser {
    /// Returns the kinds of problems on the first page.
    pub(super) async fn kinds_on_page(&self) -> Vec<String> {
        let page = self.see("?").await;
        let kinds = page.split("data-kind=\"").skip(1);
        let kinds = Vec::from_iter(kinds.map(|rest| rest.split('"').next().unwrap().to_owned()));
        assert_eq!(
            page.contains("No problems found"),
            kinds.is_empty(),
            "{page}"
        );
        kinds
    }

    /// Also checks that the command finds the same.
    pub(super) async fn kinds(&self) -> Vec<String> {
        let kinds = self.kinds_on_page().await;
        let found = self.overview().await.found;
        assert_eq!(
            kinds,
            Vec::from_iter(found.problems.iter().map(|one| one.kind)),
            "{found:?}"
        );
        kinds
    }

    async fn overview(&self) -> Overview {
        let names = self.queue.inspect().unwrap().queues().await.unwrap();
        Overview::read(&self.queue, counts(&self.queue, &names).await.unwrap()).await
    }

    /// Presses the first button with this action on a page, and returns the last page of the
    /// action.
    pub(super) async fn click(&self, link: &str, action: &str) -> String {
        let page = self.see(link).await;
        let (before, _) = page
            .split_once(&format!("name=\"action\" value=\"{action}\""))
            .expect(&page);
        let mut form = fields(before.rsplit_once("<form").unwrap().1);
        form.push(("action".into(), action.into()));
        finish(self, link, form).await
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_named_for_as_long_as_it_lasts_and_one_click_runs_its_jobs() {
    let browser = Browser::open();
    // An hour of successes must not hide it.
    let server = Server::start(&browser.queue, |worker| worker);
    enqueue(&browser.queue, Mail::Taking(0), 5_000).await;
    pass(120).await;
    assert!(browser.kinds().await.is_empty());
    enqueue(&browser.queue, Mail::Refused, 214).await;
    pass(20).await;
    assert_eq!(browser.kinds().await, ["failing"]);
    for _ in 0..20 {
        pass(1_800).await;
        assert_eq!(browser.kinds().await, ["failing"]);
    }
    let texts = [
        "Most runs of mail.welcome in queue mail fail",
        "214 jobs will be retried",
        "connection refused",
        "state=retrying\">214</a>",
    ];
    has(&browser.see("?").await, &texts);
    assert_eq!(browser.overview().await.queues[0].retrying, 214);
    has(&browser.see("?view=failures").await, &["Run retries now"]);

    let later = browser
        .queue
        .enqueue(Mail::Taking(0))
        .delay(Duration::from_secs(86_400));
    later.await.unwrap();
    server.fix();
    has(
        &browser.click("?", "run-now-all").await,
        &["214 jobs made due now"],
    );
    pass(20).await;
    assert_eq!(server.sent(), 5_214);
    assert!(browser.kinds().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_also_named_if_steps_have_the_retries() {
    let browser = Browser::open();
    let server = Server::start(&browser.queue, |worker| worker);
    enqueue(&browser.queue, Mail::RefusedInStep, 50).await;
    pass(40).await;
    assert_eq!(browser.kinds().await, ["failing"]);
    has(&browser.see("?").await, &["50 jobs", "connection refused"]);
    server.fix();
    has(
        &browser.click("?", "run-now-all").await,
        &["50 jobs made due now"],
    );
    pass(1).await;
    assert_eq!(server.sent(), 50);
    pass(20).await;
    assert!(browser.kinds().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_over_when_new_jobs_succeed_and_one_click_runs_the_rest() {
    let browser = Browser::open();
    let server = Server::start(&browser.queue, |worker| worker);
    enqueue(&browser.queue, Mail::Refused, 30).await;
    pass(6 * 3_600).await;
    server.fix();
    enqueue(&browser.queue, Mail::Refused, 100).await;
    pass(20).await;
    assert!(browser.kinds().await.is_empty());
    has(
        &browser.see("?").await,
        &["but earlier jobs wait", "30 jobs will be retried"],
    );
    has(&browser.see("?view=failures").await, &["Run retries now"]);
    has(&browser.click("?", "run-now-all").await, &["made due now"]);
    pass(5).await;
    assert_eq!(server.sent(), 130);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_stop_their_tenant_are_named_after_90_seconds_and_one_click_retries_them() {
    let browser = Browser::open();
    let server = Server::start(&browser.queue, |worker| worker);
    hang_tenant(&browser.queue).await;
    // Another tenant goes on, so the queue as a whole looks healthy.
    for seconds in (5..=13 * 60).step_by(5) {
        browser
            .queue
            .enqueue(Mail::Taking(0))
            .group("other")
            .await
            .unwrap();
        pass(5).await;
        match seconds {
            ..90 => assert!(browser.kinds().await.is_empty(), "{seconds}"),
            90 => {}
            _ => assert_eq!(browser.kinds().await, ["stalled"], "{seconds}"),
        }
    }
    let page = browser.see("?").await;
    let process = format!("(process {})", std::process::id());
    has(
        &page,
        &["Jobs of queue mail wait", &process, "Stop and retry 4 jobs"],
    );
    assert_eq!(
        page.matches("mail.welcome</a> has been running for 1")
            .count(),
        4,
        "{page}"
    );
    let fix = browser.overview().await.found.problems.remove(0).fix;
    has(
        &fix,
        &["goqueue stop-run mail --name mail.welcome --group acme --running-for 1"],
    );

    let sent = server.sent();
    server.fix();
    has(
        &browser.click("?", "stop-run").await,
        &["4 runs told to stop"],
    );
    pass(60).await;
    assert_eq!(server.sent(), sent + 10);
    assert!(browser.kinds().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn jobs_that_take_all_slots_are_named_also_when_they_hang_again() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker.concurrency(4));
    enqueue(&browser.queue, Mail::Taking(0), 200).await;
    enqueue(&browser.queue, Mail::Hanging, 20).await;
    for _ in 0..3 {
        pass(80).await;
        assert!(!browser.kinds().await.contains(&"stalled".into()));
        pass(20).await;
        assert!(browser.kinds().await.contains(&"stalled".into()));
        pass(700).await;
        has(
            &browser.click("?", "stop-run").await,
            &["4 runs told to stop"],
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_jobs_in_the_way_are_found_in_another_queue_under_a_limit_and_behind_a_key() {
    for obstacle in ["queue", "limit", "key"] {
        let browser = Browser::open();
        let queue = &browser.queue;
        let slots = if obstacle == "queue" { 1 } else { 8 };
        if obstacle == "limit" {
            queue
                .set_limit("smtp", Limit::new(["mail"]).concurrency(1))
                .await
                .unwrap();
        }
        Server::start(queue, |worker| {
            worker.concurrency(slots).queue("mail", 1).queue("news", 1)
        });
        let hanging = queue
            .enqueue(Mail::Hanging)
            .ordering_key("ann")
            .await
            .unwrap()
            .id();
        pass(5).await;
        let next = queue.enqueue(Mail::Taking(0));
        let next = match obstacle {
            "queue" => next.queue("news"),
            "key" => next.ordering_key("ann"),
            _ => next,
        };
        next.await.unwrap();
        pass(100).await;
        assert_eq!(browser.kinds().await, ["stalled"], "{obstacle}");
        has(
            &browser.see("?").await,
            &[&format!("value=\"mail {hanging}\"")],
        );
    }
}

#[tokio::test(start_paused = true)]
async fn due_jobs_without_a_worker_are_named() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker);
    browser
        .queue
        .enqueue(Mail::Taking(0))
        .queue("mial")
        .await
        .unwrap();
    pass(80).await;
    assert!(browser.kinds().await.is_empty());
    pass(20).await;
    assert_eq!(browser.kinds().await, ["no_worker"]);
    has(
        &browser.see("?").await,
        &["No worker serves queue mial", "goqueue reassign mial"],
    );
}

#[tokio::test(start_paused = true)]
async fn jobs_without_a_handler_are_named_until_a_worker_has_one() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Other;
    impl goqueue_core::Job for Other {
        const NAME: &'static str = "other";
        const QUEUE: &'static str = "mail";
    }
    let browser = Browser::open();
    let worker = goqueue_core::Worker::builder(&browser.queue).only_registered();
    let worker = worker.handle(async |_: Other, _| goqueue_core::JobResult::Ok(()));
    tokio::spawn(worker.build().unwrap().run());
    enqueue(&browser.queue, Mail::Taking(0), 3).await;
    pass(30).await;
    assert!(browser.kinds().await.is_empty());
    pass(60).await;
    // The jobs come back once a second, so some of these requests find them ready or running.
    for _ in 0..40 {
        assert_eq!(browser.kinds().await, ["no_worker"]);
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    has(
        &browser.see("?").await,
        &["No worker has a handler for mail.welcome"],
    );
    Server::start(&browser.queue, |worker| worker);
    pass(5).await;
    assert!(browser.kinds().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_hung_run_has_the_documented_fields() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker.concurrency(1));
    enqueue(&browser.queue, Mail::Hanging, 2).await;
    pass(120).await;
    let found = serde_json::json!(browser.overview().await.found);
    let run = found["problems"][0]["runs"][0].as_object().unwrap();
    let fields = BTreeSet::from_iter(run.keys().map(String::as_str));
    assert_eq!(fields, ["id", "name", "queue", "run"].into());
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_never_gets_its_turn_is_named() {
    let browser = Browser::open();
    enqueue(&browser.queue, Mail::Taking(1), 1_000).await;
    browser
        .queue
        .enqueue(Mail::Taking(0))
        .queue("news")
        .await
        .unwrap();
    Server::start(&browser.queue, |worker| {
        worker
            .concurrency(1)
            .queue("mail", 2)
            .queue("news", 1)
            .strict()
    });
    pass(100).await;
    assert_eq!(browser.kinds().await, ["stalled"]);
    has(
        &browser.see("?").await,
        &["The workers of queue news start none of its jobs"],
    );
}

#[tokio::test(start_paused = true)]
async fn a_read_only_dashboard_names_the_problems_and_offers_no_cure() {
    let mut browser = Browser::new(Access::by(|_| Right::Read));
    browser.dashboard = browser.dashboard.hide_payloads();
    Server::start(&browser.queue, |worker| worker);
    hang_tenant(&browser.queue).await;
    enqueue(&browser.queue, Mail::Refused, 30).await;
    pass(600).await;
    assert_eq!(browser.kinds().await, ["failing", "stalled"]);
    let worker = format!(
        "?view=workers&worker={}",
        browser.queue.fleet().await.unwrap().workers[0].id
    );
    for link in ["?", "?view=failures", "?queue=mail&state=running", &worker] {
        let page = browser.see(link).await;
        for text in ["stop-run", "run-now-all", "Hanging", "Refused"] {
            assert!(!page.contains(text), "{text}: {page}");
        }
    }
    let refused = browser.post("?", &[("action", "stop-run")]).await;
    assert_eq!(refused.response.status(), StatusCode::FORBIDDEN);
}

#[tokio::test(start_paused = true)]
async fn python_tracebacks_with_different_last_lines_are_two_causes() {
    let browser = Browser::open();
    for exception in [
        "KeyError: 'to'",
        "KeyError: 'to'",
        "TimeoutError: timed out",
    ] {
        let error = format!(
            "Traceback (most recent call last):\n  File \"app.py\", line 7\n    send()\n{exception}"
        );
        browser
            .fail("mail", "mail.welcome", Value::Null, &error)
            .await;
    }
    assert_eq!(browser.kinds().await, ["dead_letters"]);
    let page = browser.see("?view=failures").await;
    assert_eq!(page.matches("value=\"retry-all\"").count(), 2, "{page}");
    let form = [
        ("action", "retry-all"),
        ("name", "mail.welcome"),
        ("error", "KeyError: 'to'"),
        ("before", "99999999999999"),
    ];
    has(
        &browser.post("?view=failures", &form).await.text,
        &["2 jobs run again"],
    );
    assert_eq!(browser.dead("mail").await, 1);
}
