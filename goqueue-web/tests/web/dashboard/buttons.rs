//! A button does what the page says, and does it once.

use goqueue_core::{BatchState, Schedule, limit::Limit};

use super::*;

type Form = Vec<(String, String)>;

/// Returns the form of the first button with this action that follows `after`.
fn form_of(page: &str, after: &str, action: &str) -> Form {
    let rest = &page[page.find(after).unwrap()..];
    let before = &rest[..rest.find(&format!("value=\"{action}\"")).unwrap()];
    let mut form = fields(&rest[before.rfind("<form").unwrap()..]);
    form.push(("action".into(), action.into()));
    form
}

impl Browser {
    async fn send_form(&self, link: &str, form: &Form) -> Page {
        let pairs = Vec::from_iter(form.iter().map(|(a, b)| (a.as_str(), b.as_str())));
        self.post(link, &pairs).await
    }

    async fn ready(&self, queue: &str) -> u64 {
        let (inspect, name) = (self.queue.inspect().unwrap(), QueueName::new(queue));
        inspect.stats(&name.unwrap()).await.unwrap().ready
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_for_a_tag_cancels_its_workflow_and_no_job_that_quotes_it() {
    let browser = Browser::open();
    let queue = &browser.queue;
    let mut flow = queue.workflow("order").tag("customer:34");
    let first = flow.add("charge", queue.enqueue_raw("charge", "1")).id();
    flow.add("notify", queue.enqueue_raw("notify", "1"))
        .after_end(first);
    let flow = flow.enqueue().await.unwrap();
    let other = queue.enqueue_raw("refer", json!({ "by": "customer:34" }));
    other.tag("customer:35").queue("others").await.unwrap();

    let found = browser.get("?view=search&search=customer%3A34").await;
    let link = found.response.headers()[header::LOCATION].to_str().unwrap();
    let page = browser.see(link).await;
    assert!(page.contains("Found 1 job, 1 workflow"), "{page}");

    let question = finish(&browser, link, form_of(&page, "", "cancel-all")).await;
    finish(&browser, link, form_of(&question, "", "cancel-all")).await;
    assert_eq!(flow.status().await.unwrap().state, BatchState::Cancelled);
    assert_eq!(
        (
            browser.ready("default").await,
            browser.ready("others").await
        ),
        (0, 1)
    );

    let anywhere = "?view=search&search=customer%3A34&anywhere=yes";
    assert!(browser.see(anywhere).await.contains("refer"));
}

#[tokio::test(start_paused = true)]
async fn a_cause_asks_if_it_has_more_jobs_than_its_row_says() {
    let browser = Browser::open();
    for (jobs, error) in [(7, "bounced"), (1_990, "crashed"), (10, "bounced")] {
        for _ in 0..jobs {
            browser.fail("mail", "send", json!(1), error).await;
        }
    }

    let link = "?view=failures";
    let page = browser.see(link).await;
    let question = finish(&browser, link, form_of(&page, "bounced", "retry-all")).await;
    assert!(
        question.contains("Run 17 dead letters again?"),
        "{question}"
    );
    assert_eq!(browser.ready("mail").await, 0);

    let done = finish(&browser, link, form_of(&page, "crashed", "retry-all")).await;
    assert!(done.contains("1,990 jobs run again"), "{done}");
    finish(&browser, link, form_of(&question, "", "retry-all")).await;
    assert_eq!(browser.dead("mail").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_form_that_is_sent_twice_acts_once_and_has_one_reply() {
    let browser = Browser::open();
    browser.fail("mail", "send", json!(1), "bounced").await;

    let link = "?view=failures";
    let form = form_of(&browser.see(link).await, "", "retry-all");
    let (first, second) = tokio::join!(
        browser.send_form(link, &form),
        browser.send_form(link, &form)
    );
    assert!(first.text.contains("1 job run again"), "{}", first.text);
    assert_eq!(first.text, second.text);

    let job = browser.queue.enqueue_raw("digest", "{}");
    let set = browser
        .queue
        .set_schedule("digest", Schedule::cron("0 8 1 1 *"), job);
    set.await.unwrap();

    let link = "?view=schedules";
    let form = form_of(&browser.see(link).await, "", "run-schedule");
    let page = browser.send_form(link, &form).await;
    assert!(page.text.contains("is due now"), "{}", page.text);
}

#[tokio::test(start_paused = true)]
async fn a_double_click_runs_a_finished_job_again_once() {
    let (queue, _logs) = crate::orders::keeping();
    crate::orders::order(&queue, 7004711).await;
    let job = queue.finished().await.unwrap().items.remove(0);
    let dashboard = Dashboard::new(&queue, Access::unguarded());
    let browser = Browser { queue, dashboard };

    let link = format!("?queue={}&job={}", job.queue, job.id);
    let first = [("action", "run-again"), ("id", &job.id.to_string())];
    for runs in 1..=2 {
        let question = browser.post(&link, &first).await.text;
        let form = form_of(&question, "", "run-again");
        tokio::join!(
            browser.send_form(&link, &form),
            browser.send_form(&link, &form)
        );
        assert_eq!(browser.ready(job.queue.as_str()).await, runs);
    }
}

#[tokio::test(start_paused = true)]
async fn a_blank_condition_is_none_and_others_are_trimmed() {
    let browser = Browser::open();
    browser.fail("mail", "send", json!(1), "bounced").await;

    let retry = [("action", "retry-all"), ("before", "9999999999999")];
    for field in [
        "older_than",
        "newer_than",
        "payload",
        "tag",
        "name",
        "error_text",
    ] {
        let link = format!("?view=search&search=&{field}=+");
        assert!(!browser.see(&link).await.contains("retry-all"), "{field}");
        assert_eq!(browser.post(&link, &retry).await.response.status(), 400);
    }
    assert_eq!(browser.dead("mail").await, 1);

    let page = browser.see("?view=search&search=&name=+send+").await;
    assert!(page.contains("Found 1 job"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn the_page_shows_a_pause_of_an_unused_queue_and_one_from_elsewhere() {
    let browser = Browser::open();
    browser
        .queue
        .enqueue_raw("send", "1")
        .queue("mail")
        .await
        .unwrap();

    for queue in ["mail", "unused"] {
        let link = format!("?queue={queue}");
        let form = form_of(&browser.see(&link).await, "", "pause");
        browser.send_form(&link, &form).await;
        assert!(browser.see(&link).await.contains("Paused since"), "{queue}");

        browser.queue.resume(queue).await.unwrap();
        assert!(
            !browser.see(&link).await.contains("Paused since"),
            "{queue}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_cause_shows_its_different_errors_and_leads_to_all_its_queues() {
    let browser = Browser::open();
    for (queue, host) in [("eu", "db1"), ("us", "db2"), ("us", "db2")] {
        let error = format!("no route to {host} with password=hunter2");
        browser.fail(queue, "sync", json!(1), &error).await;
    }

    let page = browser.get("?view=failures").await;
    for text in [
        "2 different errors",
        "<b>2</b> no route to db2",
        "<b>1</b> no route to db1",
    ] {
        assert!(page.text.contains(text), "{}", page.text);
    }
    assert!(!page.text.contains("hunter2"));

    let all = page
        .links()
        .into_iter()
        .find(|link| link.contains("view=search&name"));
    assert!(browser.see(&all.unwrap()).await.contains("Found 3 jobs"));
}

#[tokio::test(start_paused = true)]
async fn a_limit_is_held_and_resumed() {
    let browser = Browser::open();
    let limit = Limit::new(["mail"]).concurrency(2);
    browser.queue.set_limit("smtp", limit).await.unwrap();

    let link = "?view=limits";
    let mut hold = form_of(&browser.see(link).await, "", "hold-limit");
    assert_eq!(browser.send_form(link, &hold).await.response.status(), 400);
    hold.push(("for".into(), "1h".into()));
    browser.send_form(link, &hold).await;

    let page = browser.see(link).await;
    assert!(page.contains("⊘ held"), "{page}");
    browser
        .send_form(link, &form_of(&page, "", "resume-limit"))
        .await;
    assert!(browser.see(link).await.contains("○ open"));
}

/// Enqueues a workflow of this many jobs in a row.
async fn chain(queue: &Queue, name: &str, jobs: usize) -> goqueue_core::Workflow {
    let mut flow = queue.workflow(name).key(format!("key of {name}"));
    let mut last = None;
    for at in 0..jobs {
        let job = flow.add(format!("job {at}"), Link((at + 1 < jobs).then_some(at)));
        last = Some(last.into_iter().fold(job, |job, last| job.after(last)).id());
    }
    flow.enqueue().await.unwrap()
}

/// Returns its number, if it has one.
#[derive(serde::Serialize, serde::Deserialize)]
struct Link(Option<usize>);

impl goqueue_core::Job for Link {
    const NAME: &'static str = "link";
}

async fn run_links(queue: &Queue) {
    let handle = async |Link(at), cx: goqueue_core::JobContext| match at {
        Some(at) => cx.output(&format!("output {at}.")),
        None => Ok(()),
    };
    let worker = goqueue_core::Worker::builder(queue).only_registered();
    worker
        .handle(handle)
        .build()
        .unwrap()
        .drain()
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_workflow_shows_the_output_of_any_job() {
    let browser = Browser::open();
    let short = chain(&browser.queue, "short", 9).await.id();
    let long = chain(&browser.queue, "long", 30).await.id();
    run_links(&browser.queue).await;

    let page = browser.see(&format!("?view=workflows&id={short}")).await;
    assert!(
        (0..8).all(|at| page.contains(&format!("output {at}."))),
        "{page}"
    );

    let link = format!("?view=workflows&id={long}");
    let page = browser.see(&link).await;
    assert!(page.contains("the last 20 of the 30 jobs") && !page.contains("output 3."));
    let page = browser.see(&format!("{link}&output=job+3")).await;
    assert!(page.contains("output 3."), "{page}");

    let mistyped = [
        ("batch", &*long.to_string()),
        ("action", "rerun"),
        ("from", "jbo 3"),
    ];
    assert_eq!(browser.post(&link, &mistyped).await.response.status(), 400);
}

#[tokio::test(start_paused = true)]
async fn the_workflows_of_a_list_are_rerun_once_after_a_question_with_their_number() {
    let browser = Browser::open();
    let mut flows = Vec::new();
    for name in ["Invoice 1", "invoice 2", "report"] {
        flows.push(chain(&browser.queue, name, 3).await);
    }
    run_links(&browser.queue).await;
    assert!(
        !browser
            .see("?view=workflows")
            .await
            .contains("rerun-workflows")
    );

    let link = "?view=workflows&name=invoice";
    let page = browser.see(link).await;
    assert!(
        page.contains("key of invoice 2") && !page.contains("report"),
        "{page}"
    );
    let mut form = form_of(&page, "", "rerun-workflows");
    form.retain(|(name, _)| name != "from");
    form.push(("from".into(), " job 1 ".into()));

    let question = browser.send_form(link, &form).await.text;
    for text in ["Rerun 2 workflows?", "job 2", "--name-contains invoice"] {
        assert!(question.contains(text), "{question}");
    }
    assert_eq!(browser.ready("default").await, 0);

    // Another server does not know the id of the form.
    let mut confirmed = fields(&question[question.rfind("<form").unwrap()..]);
    confirmed.retain(|(name, _)| name != "form");
    for _ in 0..2 {
        let done = browser.send_form(link, &confirmed).await.text;
        assert!(done.contains("2 workflows run again"), "{done}");
        run_links(&browser.queue).await;
    }
    for (flow, reruns) in flows.iter().zip([1, 1, 0]) {
        assert_eq!(flow.status().await.unwrap().reruns, reruns);
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_shows_all_times_in_its_zone() {
    let browser = Browser::open();
    let start = std::time::UNIX_EPOCH + Duration::from_secs(4_000_000_000);
    let schedule = Schedule::cron("0 6 1 1 *").timezone("Asia/Tokyo");
    let job = browser.queue.enqueue_raw("digest", "{}");
    let set = browser
        .queue
        .set_schedule("digest", schedule.starting(start), job);
    set.await.unwrap();

    let page = browser.see("?view=schedules").await;
    for text in [
        "from 2096-10-02 16:06:40 +09:00",
        "2097-01-01 06:00:00 +09:00",
    ] {
        assert!(page.contains(text), "{page}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_question_names_its_job_and_a_packed_job_links_to_its_workflow() {
    let browser = Browser::open();
    browser
        .fail("mail", "send.invoice", json!(1), "bounced")
        .await;
    let id = browser
        .queue
        .jobs()
        .list()
        .next()
        .await
        .unwrap()
        .unwrap()
        .id();
    let delete = [
        ("queue", "mail"),
        ("action", "delete"),
        ("id", &id.to_string()),
    ];
    let question = browser.post("?queue=mail", &delete).await.text;
    assert!(question.contains("send.invoice"), "{question}");

    let mut flow = browser.queue.workflow("order");
    flow.add("charge", Link(None));
    let packed = flow.into_job().unwrap();
    let workflow = packed.id();
    let job = browser.queue.enqueue(packed).await.unwrap().id();
    let page = browser.see(&format!("?queue=default&job={job}")).await;
    assert!(page.contains(&format!("id={workflow}")), "{page}");
}
