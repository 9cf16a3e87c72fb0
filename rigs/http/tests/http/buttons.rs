//! A button does what the page says, in a browser and on each kind of backend.

#![expect(
    clippy::unwrap_used,
    reason = "all of this is test code, the helpers as well"
)]

use std::{env, time::Duration};

use fantoccini::Locator;
use goqueue_core::{
    BatchState, Config, Job, JobContext, JobId, JobResult, Queue, QueueName, Worker,
    dead_letter::DeadReason,
    driver::{ClaimRequest, QueueShare, Settlement, Verdict},
};
use goqueue_web::Access;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use crate::browser::{
    find,
    journeys::{Visit, phone},
    load,
};

#[tokio::test]
async fn chromium_buttons_do_what_they_say_on_sqlite() {
    let file = format!("{}/{}.db", env!("CARGO_TARGET_TMPDIR"), JobId::new());
    press_buttons(&format!("sqlite://{file}"), "").await;
}

#[tokio::test]
async fn chromium_buttons_do_what_they_say_on_postgres() {
    let url = env::var("GOQUEUE_TEST_POSTGRES_URL").unwrap();
    press_buttons(&url, &format!("postgres.schema = '{}'", own_name())).await;
}

#[tokio::test]
async fn chromium_buttons_do_what_they_say_on_redis() {
    let url = env::var("GOQUEUE_TEST_REDIS_URL").unwrap();
    press_buttons(&url, &format!("redis.prefix = '{}'", own_name())).await;
}

fn own_name() -> String {
    format!("t{}", JobId::new().as_uuid().simple())
}

async fn press_buttons(url: &str, settings: &str) {
    // No other item of this crate is used, so the linker would leave its driver out.
    use goqueue_redis as _;

    let config = Config::from_toml(&format!("finished.keep = '1h'\n{settings}")).unwrap();
    let visit = Visit {
        queue: Queue::connect(&config.with_driver(url)).await.unwrap(),
        client: phone().await,
    };

    visit.a_search_for_a_tag_cancels_its_workflow().await;
    visit.a_cause_asks_with_its_true_number().await;
    visit.a_blank_condition_selects_nothing().await;
    visit.a_double_click_runs_a_job_again_once().await;
    visit.a_pause_shows_beside_other_tabs().await;
    visit.client.close().await.unwrap();
}

#[derive(Serialize, Deserialize)]
struct Hook;

impl Job for Hook {
    const NAME: &'static str = "hook";
    const QUEUE: &'static str = "hooks";
}

impl Visit {
    async fn go(&self, page: &str) {
        let url = self.open(Access::unguarded()).await;
        load(&self.client, &format!("{url}{page}")).await;
    }

    async fn type_into(&self, field: &str, text: &str) {
        let field = format!("input[name={field}]:not([type=hidden])");
        let field = find(&self.client, Locator::Css(&field)).await;
        // The last character is the key Enter.
        field.send_keys(&format!("{text}\u{e007}")).await.unwrap();
    }

    async fn counts(&self, queue: &str) -> (u64, u64) {
        let name = QueueName::new(queue).unwrap();
        let stats = self.queue.inspect().unwrap().stats(&name).await.unwrap();
        (stats.ready, stats.dead)
    }

    async fn let_die(&self, jobs: usize, error: &str) {
        let jobs = (0..jobs).map(|at| self.queue.enqueue_raw("send", json!(at)).queue("mail"));
        self.queue.enqueue_all(jobs).await.unwrap();

        while self.counts("mail").await.0 > 0 {
            let share = QueueShare::new(QueueName::new("mail").unwrap(), 500);
            let claim = ClaimRequest::new(vec![share], Duration::from_secs(60));
            let claimed = self.queue.driver().claim(claim).await.unwrap().remove(0);
            let dead = claimed.jobs.into_iter().map(|job| Settlement {
                lease: job.lease,
                verdict: Verdict::Dead {
                    reason: DeadReason::Exhausted,
                    error: error.into(),
                },
            });
            self.queue.driver().settle(dead.collect()).await.unwrap();
        }
        // Dead letters are ordered by the millisecond of their death.
        sleep(Duration::from_millis(2)).await;
    }

    async fn a_search_for_a_tag_cancels_its_workflow(&self) {
        let queue = &self.queue;
        let mut flow = queue.workflow("order").tag("customer:34");
        let first = flow.add("charge", queue.enqueue_raw("charge", "1")).id();
        flow.add("notify", queue.enqueue_raw("notify", "1"))
            .after_end(first);
        let flow = flow.enqueue().await.unwrap();
        let other = queue.enqueue_raw("refer", json!({ "by": "customer:34" }));
        other.tag("customer:35").queue("others").await.unwrap();

        self.go("").await;
        self.type_into("search", "customer:34").await;
        self.see("Found 1 job, 1 workflow").await;
        self.click("Cancel all matches", "Cancel 1 job?").await;
        self.click("Cancel 1 job", "1 job cancelled").await;

        assert_eq!(flow.status().await.unwrap().state, BatchState::Cancelled);
        assert_eq!(self.counts("default").await, (0, 0));
        assert_eq!(self.counts("others").await, (1, 0));
    }

    async fn a_cause_asks_with_its_true_number(&self) {
        for (jobs, error) in [
            (30, "aborted"),
            (700, "bounced"),
            (1_990, "crashed"),
            (10, "bounced"),
        ] {
            self.let_die(jobs, error).await;
        }

        self.go("?view=failures").await;
        self.see("Older ones may have these causes or others").await;
        let button = Locator::XPath("//tr[contains(., 'bounced')]//button");
        find(&self.client, button).await.click().await.unwrap();
        self.see("Run 710 dead letters again?").await;
        assert_eq!(self.counts("mail").await, (0, 2_730));

        self.click("Run 710", "710 jobs run again").await;
        assert_eq!(self.counts("mail").await, (710, 2_020));
    }

    async fn a_blank_condition_selects_nothing(&self) {
        self.go("?view=search").await;
        self.value("document.querySelector('[name=older_than]').closest('details')?.setAttribute('open', '')").await;
        self.type_into("older_than", " ").await;

        let is_loaded =
            "return location.search.includes('older_than=+') && document.readyState === 'complete'";
        crate::browser::until(&self.client, is_loaded).await;
        assert_eq!(self.count("[value=retry-all]").await, 0);
    }

    async fn a_double_click_runs_a_job_again_once(&self) {
        let id = self.queue.enqueue(Hook).await.unwrap().id();
        let worker = Worker::builder(&self.queue)
            .only_registered()
            .queue("hooks", 1);
        let worker = worker.handle(async |_: Hook, _: JobContext| JobResult::Ok(()));
        worker.build().unwrap().drain().await.unwrap();

        self.go(&format!("?queue=hooks&job={id}")).await;
        self.see("Run again").await;
        // Two requests for certain, whatever the script does about a second click.
        let twice = "const form = document.querySelector('[value=run-again]').form; \
                     const body = new URLSearchParams(new FormData(form)); \
                     body.set('action', 'run-again'); \
                     const send = () => fetch(location.href, { method: 'POST', body }); \
                     return Promise.all([send(), send()]).then((all) => all.every((one) => one.ok))";
        assert_eq!(self.client.execute(twice, Vec::new()).await.unwrap(), true);
        assert_eq!(self.counts("hooks").await, (1, 0));
    }

    async fn a_pause_shows_beside_other_tabs(&self) {
        self.go("?queue=unused").await;
        let url = self.client.current_url().await.unwrap();
        let own = self.client.window().await.unwrap();
        for _ in 0..5 {
            let tab = self.client.new_window(true).await.unwrap();
            self.client.switch_to_window(tab.handle).await.unwrap();
            load(&self.client, url.as_str()).await;
        }
        self.client.switch_to_window(own).await.unwrap();

        for round in 0..10 {
            let (button, is_paused) = [("pause", true), ("resume", false)][round % 2];
            self.value("window.left = true").await;
            let button = format!("button[value={button}]");
            let button = find(&self.client, Locator::Css(&button)).await;
            button.click().await.unwrap();

            // The page that follows the click has to show it, and no later refresh.
            let is_loaded = "return !window.left && document.readyState === 'complete'";
            crate::browser::until(&self.client, is_loaded).await;
            let shows_pause = "document.body.innerText.includes('Paused since')";
            assert_eq!(self.value(shows_pause).await, is_paused);
        }
    }
}
