//! What an operator does from start to end, on real backends and a screen of 390 pixels. Each
//! backend has one test, because starting the browser costs more than the rest.

use goqueue_core::{BatchState, Config, JobId};
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use {goqueue_postgres as _, goqueue_sqlite as _};

use super::*;
use crate::{
    orders::{self, Step},
    shop::{HOSTILE, fail, hostile, order, work},
};

/// Settings with which a stalled machine fails no call.
pub(crate) const PATIENT: &str = "enqueue_timeout = '2m'\nworker.lease = '10m'\n\
    postgres.acquire_timeout = '2m'\npostgres.answer_timeout = '2m'";

#[tokio::test]
async fn chromium_on_sqlite() {
    let folder = format!("{}/web-{}", env!("CARGO_TARGET_TMPDIR"), JobId::new());
    std::fs::create_dir_all(&folder).unwrap();
    visit(&format!("driver = 'sqlite://{folder}/jobs.db'")).await;
    std::fs::remove_dir_all(folder).unwrap();
}

#[tokio::test]
async fn chromium_on_postgres() {
    let url = std::env::var("GOQUEUE_TEST_POSTGRES_URL").expect(
        "GOQUEUE_TEST_POSTGRES_URL is not set: `cargo xtask test --extended` starts the server",
    );
    let schema = format!("web_{}", JobId::new().as_uuid().simple());
    visit(&format!("driver = '{url}'\npostgres.schema = '{schema}'")).await;
    let mut server = PgConnection::connect(&url).await.unwrap();
    let drop = AssertSqlSafe(format!("DROP SCHEMA {schema} CASCADE"));
    sqlx::raw_sql(drop).execute(&mut server).await.unwrap();
}

#[tokio::test]
async fn chromium_leads_from_an_order_to_its_failed_attempt_and_runs_the_job_again() {
    let (queue, _logs) = orders::keeping();
    for number in [7004710, 7004711] {
        orders::order(&queue, number).await;
    }
    let visit = Visit {
        queue,
        client: phone().await,
    };
    let url = visit.open(Access::unguarded()).await;
    let search = find(&visit.client, Locator::Css("input[type=search]")).await;
    search.send_keys("7004711\u{e007}").await.unwrap();
    visit.see("Found 2 jobs, 1 workflow").await;
    visit.click("order 7004711", "ship did not succeed").await;
    let charge = find(&visit.client, Locator::XPath("//td/a[.='charge']")).await;
    charge.click().await.unwrap();
    visit.see("succeeded after 2 attempts").await;
    let failed = visit
        .value("document.querySelector('.timeline .failed').innerText")
        .await
        .to_string();
    for text in [
        "Attempt 1",
        "gateway timeout",
        "asking the bank order=7004711",
        "the bank is busy",
    ] {
        assert!(failed.contains(text), "{failed}");
    }
    visit.click("Run again", "the new job will not be").await;
    visit.click("Run it alone", "ready, attempt 1").await;
    orders::work(&visit.queue).await;
    // The page refreshes by itself.
    visit.see("receipt-7004711").await;
    assert_eq!(
        visit
            .queue
            .finished()
            .tag("order:7004711")
            .await
            .unwrap()
            .items
            .len(),
        3
    );

    for link in hostile_workflow(&visit.queue).await {
        load(&visit.client, &format!("{url}{link}")).await;
        visit.see("<img").await;
        visit.holds(&link, 0).await;
    }
    visit.client.close().await.unwrap();
}

async fn visit(settings: &str) {
    let config = Config::from_toml(&format!("{settings}\n{PATIENT}")).unwrap();
    let queue = Queue::connect(&config).await.unwrap();
    let visit = Visit {
        queue,
        client: phone().await,
    };
    visit
        .an_alarm_leads_to_its_cause_and_the_jobs_run_again()
        .await;
    visit.a_failed_workflow_is_continued().await;
    let links = hostile(&visit.queue).await;
    visit.hostile_text_stays_text(&links).await;
    visit.read_only_access_changes_nothing(&links).await;
    visit.client.close().await.unwrap();
    visit.queue.close().await.unwrap();
}

pub(crate) async fn phone() -> Client {
    let options = json!({
        "args": ["--headless=new", "--no-sandbox", "--disable-dev-shm-usage"],
        "mobileEmulation": { "deviceMetrics": { "width": 390, "height": 800, "touch": false } },
    });
    let mut builder = ClientBuilder::new(HttpConnector::new());
    builder.capabilities(
        [("goog:chromeOptions".to_owned(), options)]
            .into_iter()
            .collect(),
    );
    let driver = std::env::var("GOQUEUE_TEST_CHROMIUM_URL").expect(
        "GOQUEUE_TEST_CHROMIUM_URL is not set: `cargo xtask test --extended` starts the browser",
    );
    builder.connect(&driver).await.unwrap()
}

pub(crate) struct Visit {
    pub(crate) queue: Queue,
    pub(crate) client: Client,
}

impl Visit {
    /// Opens a new dashboard, which has no earlier counts, and returns its address.
    pub(crate) async fn open(&self, access: Access) -> String {
        let app = Router::new().nest_service("/jobs", Dashboard::new(&self.queue, access));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/jobs", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, app).into_future());
        load(&self.client, &url).await;
        url
    }

    pub(crate) async fn see(&self, text: &str) {
        let script = format!(
            "return document.readyState === 'complete' && document.body.innerText.includes({text:?})"
        );
        until(&self.client, &script).await;
    }

    /// Clicks the first link or button with this text, and waits for another text.
    pub(crate) async fn click(&self, text: &str, then: &str) {
        let path = format!("(//a|//button)[contains(., '{text}')]");
        let element = find(&self.client, Locator::XPath(&path)).await;
        element.click().await.unwrap();
        self.see(then).await;
    }

    pub(crate) async fn value(&self, expression: &str) -> Value {
        self.client
            .execute(&format!("return {expression}"), Vec::new())
            .await
            .unwrap()
    }

    pub(crate) async fn count(&self, selector: &str) -> Value {
        self.value(&format!("document.querySelectorAll({selector:?}).length"))
            .await
    }

    async fn ready_and_dead(&self) -> (u64, u64) {
        let name = QueueName::new("orders").unwrap();
        let stats = self.queue.inspect().unwrap().stats(&name).await.unwrap();
        (stats.ready, stats.dead)
    }

    async fn an_alarm_leads_to_its_cause_and_the_jobs_run_again(&self) {
        let refused = (0..5).map(|n| fail(&format!("order {n}: connection refused")));
        self.queue
            .enqueue_all(refused.chain([fail("no address")]))
            .await
            .unwrap();
        work(&self.queue, false).await;
        self.open(Access::unguarded()).await;
        self.click("6 jobs died in the last hour", "no address")
            .await;
        self.click("shop.task", "order 3: connection refused").await;
        self.click("Run all with this cause again", "5 jobs run again")
            .await;
        assert_eq!(self.ready_and_dead().await, (5, 1));
        work(&self.queue, true).await;
        assert_eq!(self.ready_and_dead().await, (0, 1));
    }

    async fn a_failed_workflow_is_continued(&self) {
        let flow = order(&self.queue, "charge", fail("card declined")).await;
        self.click("Workflows", "✕ failed").await;
        self.click("charge", "It failed: card declined").await;
        for (selector, expected) in [(".node.dead", 1), (".node.skipped", 1), (".edge", 4)] {
            assert_eq!(self.count(&format!(".narrow {selector}")).await, expected);
        }
        self.click("Continue", "1 job run again").await;
        work(&self.queue, true).await;
        until(
            &self.client,
            "return document.querySelectorAll('.narrow .node.succeeded').length === 4",
        )
        .await;
        assert_eq!(flow.status().await.unwrap().state, BatchState::Succeeded);
    }

    async fn hostile_text_stays_text(&self, links: &[String]) {
        let url = self.open(Access::unguarded()).await;
        self.holds("the queues", 2).await;
        for link in links {
            load(&self.client, &format!("{url}{link}")).await;
            self.see("<img").await;
            self.holds(link, if link.contains("history") { 4 } else { 0 })
                .await;
        }
    }

    /// Checks that the page has no foreign element, has its charts, and fits the screen.
    pub(crate) async fn holds(&self, page: &str, charts: u64) {
        assert_eq!(
            self.count("img, script:not([src]), [onmouseover]").await,
            0,
            "{page}"
        );
        assert_eq!(
            self.count(".chart svg:has(rect title)").await,
            charts,
            "{page}"
        );
        assert_eq!(
            self.value("document.scrollingElement.scrollWidth").await,
            390,
            "{page}"
        );
    }

    async fn read_only_access_changes_nothing(&self, links: &[String]) {
        let url = self.open(Access::by(|_| goqueue_web::Right::Read)).await;
        let before = self.ready_and_dead().await;
        for link in links.iter().filter(|link| link.contains("&id=")) {
            load(&self.client, &format!("{url}{link}")).await;
            assert_eq!(self.count("button").await, 0, "{link}");
            for action in ["continue", "cancel"] {
                let form = format!(
                    "'action={action}&confirmed=yes&batch=' + new URL(location).searchParams.get('id')"
                );
                let post = format!(
                    "fetch('', {{ method: 'POST', body: {form} }}).then((reply) => reply.status)"
                );
                assert_eq!(self.value(&post).await, 403);
            }
        }
        assert_eq!(self.ready_and_dead().await, before);
        self.click("Batches", "goqueue batch list").await;
        self.see("● running").await;
    }
}

/// Runs a workflow with [`HOSTILE`] as its tag, log and output. Returns links to the pages that
/// show it.
async fn hostile_workflow(queue: &Queue) -> [String; 4] {
    let text = format!("{HOSTILE}{}", "W".repeat(50));
    let mut flow = queue.workflow("hostile").tag(&text);
    flow.add("say", Step::Say(text.repeat(3)));
    let flow = flow.enqueue().await.unwrap().id();
    orders::work(queue).await;
    let job = queue.finished().tag(&text).await.unwrap().items[0].id;
    let tag = String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
    [
        format!("?view=finished&tag={tag}"),
        format!("?view=search&search={tag}"),
        format!("?view=workflows&id={flow}"),
        format!("?queue=orders&job={job}"),
    ]
}
