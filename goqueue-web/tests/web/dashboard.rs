//! Uses the dashboard as a browser does, with the in-process driver.

#![expect(
    clippy::unwrap_used,
    reason = "all of this is test code, the helpers as well"
)]

mod advice;
mod buttons;
mod costs;
mod fan_outs;
mod finished;
mod groups;
mod guards;
mod hidden;
mod job_page;
mod log;
mod problems;
mod quiet;
mod reruns;
mod retries;
mod schedules;
mod search;
mod selecting;
mod steps;
mod work;
mod workers;

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use goqueue_core::{
    JobId, JobStatus, Queue, QueueName,
    dead_letter::DeadReason,
    driver::{ClaimRequest, QueueShare, Settlement, Verdict},
};
use goqueue_memory::MemoryDriver;
use goqueue_web::{Access, Dashboard, Right};
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use tower::Service;

struct Browser {
    queue: Queue,
    dashboard: Dashboard,
}

/// A response with its body as text.
struct Page {
    response: Response<()>,
    text: String,
}

impl Page {
    fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap()
    }

    /// Returns the links of the page, which are all relative to it.
    fn links(&self) -> BTreeSet<String> {
        let links = self.text.split("href=\"").skip(1);
        let links = links.map(|rest| rest.split('"').next().unwrap().replace("&amp;", "&"));
        let links = links.filter(|link| link != "data:,");
        links
            .inspect(|link| assert!(link.starts_with('?'), "{link}"))
            .collect()
    }
}

impl Browser {
    fn new(access: Access) -> Self {
        let queue = Queue::new(MemoryDriver::default());
        let dashboard = Dashboard::new(&queue, access);
        Self { queue, dashboard }
    }

    fn open() -> Self {
        Self::new(Access::by(|_| Right::Change))
    }

    async fn send(&self, request: http::request::Builder, body: &str) -> Page {
        let body = Full::new(Bytes::from(body.to_owned()));
        let request = request.body(body).unwrap();
        let response = self.dashboard.clone().call(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        Page {
            response: Response::from_parts(parts, ()),
            text: String::from_utf8(body.to_vec()).unwrap(),
        }
    }

    async fn get(&self, link: &str) -> Page {
        self.send(Request::get(format!("/any/path{link}")), "")
            .await
    }

    /// Reads a page, which must exist.
    async fn see(&self, link: &str) -> String {
        let page = self.get(link).await;
        assert_eq!(page.response.status(), 200, "{link}: {}", page.text);
        page.text
    }

    async fn json(&self, link: &str) -> Value {
        let request = Request::get(format!("/{link}")).header(header::ACCEPT, "application/json");
        self.send(request, "").await.json()
    }

    async fn post(&self, link: &str, form: &[(&str, &str)]) -> Page {
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(form)
            .finish();
        let request = Request::post(format!("/jobs{link}")).header("sec-fetch-site", "same-origin");
        self.send(request, &form).await
    }

    /// Creates a dead letter with this error.
    async fn fail(&self, queue: &str, name: &str, payload: Value, error: &str) -> JobId {
        let enqueued = self.queue.enqueue_raw(name, payload).queue(queue);
        let id = enqueued.await.unwrap().id();
        let verdict = Verdict::Dead {
            reason: DeadReason::Exhausted,
            error: error.into(),
        };
        self.settle(queue, verdict).await;
        id
    }

    /// Runs the next job of a queue with this result.
    async fn settle(&self, queue: &str, verdict: Verdict) {
        let share = QueueShare::new(QueueName::new(queue).unwrap(), 1);
        let request = ClaimRequest::new(vec![share], Duration::from_secs(60));
        let driver = self.queue.driver();
        let job = driver
            .claim(request)
            .await
            .unwrap()
            .remove(0)
            .jobs
            .remove(0);
        let settlement = Settlement {
            lease: job.lease,
            verdict,
        };
        driver.settle(vec![settlement]).await.unwrap();
    }

    async fn dead(&self, queue: &str) -> u64 {
        let name = QueueName::new(queue).unwrap();
        self.queue
            .inspect()
            .unwrap()
            .stats(&name)
            .await
            .unwrap()
            .dead
    }
}

/// Sends the form of each step until the action is done.
async fn finish(browser: &Browser, link: &str, mut form: Vec<(String, String)>) -> String {
    loop {
        let pairs: Vec<_> = form.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
        let page = browser.post(link, &pairs).await;
        assert_eq!(page.response.status(), 200, "{}", page.text);
        let Some((_, next)) = page.text.split_once("data-next") else {
            return page.text;
        };
        form = fields(next);
    }
}

/// Returns the fields of the form with which a part of a page begins.
fn fields(form: &str) -> Vec<(String, String)> {
    let value = |input: &str, name: &str| {
        let (_, rest) = input.split_once(&format!("{name}=\"")).unwrap();
        let text = rest.split('"').next().unwrap();
        text.replace("&quot;", "\"").replace("&amp;", "&")
    };
    let inputs = form
        .split("</form>")
        .next()
        .unwrap()
        .split("<input")
        .skip(1);
    Vec::from_iter(inputs.map(|input| (value(input, "name"), value(input, "value"))))
}

#[tokio::test(start_paused = true)]
async fn an_alarm_leads_to_its_cause_and_to_a_retry() {
    let browser = Browser::open();
    for n in 0..60 {
        let user = json!({ "user_id": n });
        let refused = format!("connect to 10.0.0.{n}: connection refused");
        browser
            .fail("mail", "mail.welcome", user.clone(), &refused)
            .await;
        browser
            .fail("import", "mail.welcome", user.clone(), &refused)
            .await;
        let missing = format!("order {n} not found");
        browser.fail("import", "import.order", user, &missing).await;
    }
    // One that will be retried.
    let again = browser
        .queue
        .enqueue_raw("import.order", "1")
        .queue("import");
    again.await.unwrap();
    let retry = Verdict::Retry {
        delay: Duration::from_secs(60),
        error: "order 60 not found".into(),
    };
    browser.settle("import", retry).await;
    let page = browser.see("?").await;
    assert!(page.contains("180 jobs"), "{page}");
    assert!(page.contains("died in the last hour"), "{page}");

    let causes = browser.json("?view=failures").await;
    let found = causes["causes"].as_array().unwrap();
    assert_eq!(found.len(), 2, "{causes}");
    assert_eq!(found[0]["count"], 120);
    assert_eq!(found[0]["queues"]["mail"]["count"], 60);
    assert_eq!(found[1]["error"], "order … not found");
    assert_eq!(
        (&found[0]["retrying"], &found[1]["retrying"]),
        (&json!(0), &json!(1))
    );
    let list = "?queue=import&state=scheduled&name=import.order&error=order+%E2%80%A6+not+found";
    assert_eq!(
        browser.json(list).await["jobs"].as_array().unwrap().len(),
        1
    );

    // Those that die after the form was made are not meant.
    let before = found[0]["last"].to_string();
    tokio::time::sleep(Duration::from_millis(5)).await;
    let late = "connect to 10.0.0.1: connection refused";
    browser
        .fail("mail", "mail.welcome", Value::Null, late)
        .await;
    let form = [
        ("action", "retry-all"),
        ("name", "mail.welcome"),
        ("error", found[0]["error"].as_str().unwrap()),
        ("before", &before),
    ];
    let form = form
        .map(|(name, value)| (name.into(), value.into()))
        .to_vec();
    let done = finish(&browser, "?view=failures", form).await;
    assert!(done.contains("120 jobs run again"), "{done}");
    assert_eq!(
        (browser.dead("mail").await, browser.dead("import").await),
        (1, 60)
    );
}

#[tokio::test(start_paused = true)]
async fn every_link_works_under_any_path() {
    let browser = Browser::open();
    browser.fail("mail", "a", json!([1]), "one").await;
    browser.fail("mail", "b", json!({ "x": 1 }), "two").await;
    let waiting = browser.queue.enqueue_raw("a", "1").queue("other");
    waiting.delay(Duration::from_secs(60)).await.unwrap();
    browser
        .queue
        .pause("other")
        .reason("<provider>")
        .await
        .unwrap();
    let (mut seen, mut next) = (BTreeSet::new(), vec!["?".to_owned()]);
    while let Some(link) = next.pop() {
        if !seen.insert(link.clone()) {
            continue;
        }
        let page = browser.get(&link).await;
        assert_eq!(page.response.status(), 200, "{link}: {}", page.text);
        next.extend(page.links());
    }
    assert!(seen.len() > 15, "{seen:?}");
    assert!(seen.iter().any(|link| link.contains("job=")));
}

#[tokio::test(start_paused = true)]
async fn what_jobs_contain_is_text() {
    let browser = Browser::open();
    let hostile = "<script>alert(1)</script>\" onmouseover=\"x </title>\u{202e}";
    let payload = json!({ "x": hostile, "n": 12345678901234567890_u64, "password": "hunter2" });
    let id = browser.fail("mail", "a", payload, hostile).await;
    let long = "y".repeat(100_000);
    browser.fail("mail", "b", json!({ "x": long }), &long).await;
    let job = format!("?queue=mail&job={id}");
    for link in ["?", "?view=failures", "?queue=mail", &job] {
        let page = browser.see(link).await;
        assert!(!page.contains("<script>alert"), "{link}: {page}");
        assert!(!page.contains("\" onmouseover"), "{link}: {page}");
        assert!(!page.contains('\u{202e}'), "{link}: {page}");
        assert!(!page.contains("hunter2"), "{link}: {page}");
        assert!(page.len() < 50_000, "{link}: {} bytes", page.len());
    }
    assert!(browser.see(&job).await.contains("12345678901234567890"));
    let json = browser.json(&job).await;
    assert_eq!(json["payload"]["password"], "•••");
    assert_eq!(json["payload"]["x"], hostile);
    // A guess is not confirmed.
    let guess = browser.json("?queue=mail&state=dead&search=payload.password%3Dhunter2");
    assert_eq!(guess.await["dead_letters"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_changed_without_the_right() {
    let browser = Browser::new(Access::by(|_| Right::Read));
    let id = browser
        .fail("mail", "a", Value::Null, "x")
        .await
        .to_string();
    for link in [
        "?",
        "?view=failures",
        "?queue=mail",
        &format!("?queue=mail&job={id}"),
    ] {
        let page = browser.see(link).await;
        assert!(!page.contains("method=\"post\" "), "{link}: {page}");
        assert!(!page.contains("name=\"action\""), "{link}: {page}");
    }
    let form = [
        ("action", "delete"),
        ("queue", "mail"),
        ("id", &id),
        ("confirmed", "yes"),
    ];
    let page = browser.post("?queue=mail", &form).await;
    assert_eq!(page.response.status(), StatusCode::FORBIDDEN);

    let browser = Browser {
        dashboard: Dashboard::new(&browser.queue, Access::by(|_| Right::Change)),
        ..browser
    };
    let foreign = Request::post("/?queue=mail").header("sec-fetch-site", "cross-site");
    let body = format!("action=delete&queue=mail&confirmed=yes&id={id}");
    let page = browser.send(foreign, &body).await;
    assert_eq!(page.response.status(), StatusCode::FORBIDDEN);
    assert_eq!(browser.dead("mail").await, 1);
    assert_eq!(
        browser.post("?queue=mail", &form).await.response.status(),
        303
    );
    assert_eq!(browser.dead("mail").await, 0);
}

#[tokio::test(start_paused = true)]
async fn others_need_a_password() {
    let browser = Browser::new(Access::password("open sesame"));
    let page = browser.get("?file=style").await;
    assert_eq!(page.response.status(), StatusCode::UNAUTHORIZED);
    assert!(
        page.response
            .headers()
            .contains_key(header::WWW_AUTHENTICATE)
    );
    // `ann:open sesame`
    let login = Request::get("/").header(header::AUTHORIZATION, "Basic YW5uOm9wZW4gc2VzYW1l");
    assert_eq!(browser.send(login, "").await.response.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_is_confirmed_on_its_own_page() {
    let browser = Browser::open();
    for n in 0..3 {
        browser.fail("mail", "a", json!(n), "x").await;
    }
    let before = u64::MAX.to_string();
    let form = [
        ("action", "delete-all"),
        ("queue", "mail"),
        ("before", &before),
    ];
    let page = browser.post("?queue=mail", &form).await;
    assert!(
        page.text.contains("Delete 3 dead letters?"),
        "{}",
        page.text
    );
    assert_eq!(browser.dead("mail").await, 3);
    let form = form.into_iter().chain([("confirmed", "yes")]);
    let form = form
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let done = finish(&browser, "?queue=mail", form).await;
    assert!(done.contains("3 jobs deleted"), "{done}");
    assert_eq!(browser.dead("mail").await, 0);
}

#[tokio::test(start_paused = true)]
async fn queues_are_paused_and_jobs_cancelled() {
    let browser = Browser::open();
    let id = browser
        .queue
        .enqueue_raw("a", "1")
        .queue("mail")
        .await
        .unwrap()
        .id();
    let change = async |action: &str| {
        let form = [
            ("action", action),
            ("queue", "mail"),
            ("id", &id.to_string()),
        ];
        let page = browser.post("?queue=mail", &form).await;
        assert_eq!(page.response.status(), 303, "{}", page.text);
        assert_eq!(page.response.headers()[header::LOCATION], "?queue=mail");
    };
    change("pause").await;
    assert!(browser.queue.paused("mail").await.unwrap().is_some());
    assert!(browser.see("?queue=mail").await.contains("Paused since"));
    change("resume").await;
    assert_eq!(browser.queue.paused("mail").await.unwrap(), None);
    change("cancel").await;
    let status = browser.queue.job("mail", id).status().await.unwrap();
    assert_eq!(status, JobStatus::Gone);
}

#[tokio::test(start_paused = true)]
async fn jobs_are_found_by_what_they_contain() {
    let browser = Browser::open();
    for n in 0..120 {
        let payload = json!({ "user": { "id": n } });
        browser
            .fail("mail", "a", payload, &format!("error {n}"))
            .await;
    }
    let found = async |search: &str| {
        let search: String = form_urlencoded::byte_serialize(search.as_bytes()).collect();
        let found = browser
            .json(&format!("?queue=mail&state=dead&search={search}"))
            .await;
        let letters = found["dead_letters"].as_array().unwrap();
        let users = letters
            .iter()
            .map(|letter| letter["payload"]["user"]["id"].as_u64());
        users.collect::<Option<Vec<_>>>().unwrap()
    };
    assert_eq!(found("payload.user.id=7").await, [7]);
    assert_eq!(
        found("ERROR 11").await,
        [119, 118, 117, 116, 115, 114, 113, 112, 111, 110, 11]
    );
    assert!(found("nothing like this").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn invalid_requests_say_what_was_expected() {
    let browser = Browser::open();
    for (link, status, text) in [
        ("?view=jobs", 400, "expected `failures`"),
        ("?queue=a/b&state=dead", 400, "queue name"),
        ("?queue=mail&job=x", 400, "job id"),
        ("?queue=mail&state=old", 400, "job state"),
        ("?file=x", 404, "no such file"),
    ] {
        let page = browser.get(link).await;
        assert_eq!(page.response.status(), status, "{link}: {}", page.text);
        assert!(page.text.contains(text), "{link}: {}", page.text);
    }
    let page = browser
        .post("?", &[("action", "explode"), ("queue", "mail")])
        .await;
    assert_eq!(page.response.status(), 400, "{}", page.text);
}

#[tokio::test(start_paused = true)]
async fn the_last_numbers_stay_when_the_backend_is_gone() {
    let browser = Browser::open();
    browser
        .queue
        .enqueue_raw("a", "1")
        .queue("mail")
        .await
        .unwrap();
    assert_eq!(browser.json("?").await["queues"][0]["ready"], 1);
    browser.queue.close().await.unwrap();
    tokio::time::sleep(Duration::from_millis(1_600)).await;
    let page = browser.see("?").await;
    assert!(page.contains("Counts are out of date"), "{page}");
    assert!(page.contains("stale"), "{page}");
    let look = browser.json("?").await;
    assert_eq!(look["queues"][0]["ready"], 1, "{look}");
    assert!(look["error"].is_string(), "{look}");
}
