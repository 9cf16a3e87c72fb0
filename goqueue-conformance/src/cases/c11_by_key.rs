//! A selection by unique key finds the live jobs that were enqueued with the key, whether they hold
//! it or not.
//!
//! If the program has chosen a job's ordering key, the job is found through the current holder of
//! its unique key, and so only while some job holds that key.

use goqueue_core::{
    JobId,
    driver::{Feature, PageRequest},
    queue::Enqueue,
    select::{SelectedJob, State},
};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, FAR, Probe},
};

const KEYS: [&str; 3] = ["a", "key", "z"];

/// Checks the jobs of [`KEYS`], with pages of several sizes.
async fn expect(b: &Bench<'_>, what: &str, expected: &[JobId]) {
    let jobs = b.queue().jobs().unique_keys(KEYS).states(State::LIVE);
    for limit in [1, 2, 100] {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let page = jobs.page(PageRequest { limit, after }).await.expect("list");
            promise!(page.items.len() <= limit, "a page has at most {limit} jobs"; "{}", page.items.len());

            found.extend(page.items.iter().map(SelectedJob::id));
            after = page.next;
            if after.is_none() {
                break;
            }
        }

        promise!(found == expected, "{what}, pages of {limit} have {expected:?}"; "{found:?}");
    }
}

async fn wait_for(b: &Bench<'_>, id: JobId, state: State) {
    let job = b.queue().jobs().ids([id]).state(state);
    let is_there = async || job.count().await.expect("count") == 1;
    b.until("a job reaches its state", is_there).await;
}

/// Enqueues a job with the unique key `key`.
async fn keyed(job: Enqueue, key: &str, ordering_key: Option<&str>) -> JobId {
    let job = ordering_key.into_iter().fold(job, Enqueue::ordering_key);
    job.unique_key(key).await.expect("enqueue").id()
}

pub(crate) async fn a_job_that_has_started_is_found_by_its_key(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::Replace).await else {
        return;
    };

    let queue = b.queue();
    let worker = b.worker(|worker| worker);

    for ordering_key in [None, Some("account")] {
        let enqueue = |probe, key| {
            let job = queue.enqueue(probe).unique_until_started();
            keyed(job, key, ordering_key)
        };

        let snoozes = Probe::new("snoozes", [Act::snooze(FAR), Act::Succeed]);
        let started = enqueue(snoozes, "key").await;
        // The job is only scheduled after its run.
        wait_for(&b, started, State::Scheduled).await;

        let other = queue.enqueue(Probe::succeeding("other")).delay(FAR);
        let other = keyed(other.unique_until_started(), "other", ordering_key).await;
        if ordering_key.is_none() {
            expect(&b, "after its start", &[started]).await;
        }

        let holder = enqueue(Probe::succeeding("holder"), "key").await;
        expect(&b, "beside the new holder", &[started, holder]).await;

        let changed = queue.jobs().unique_keys(KEYS).cancel().await;
        let done = changed.expect("cancel").done;
        promise!(done == 2, "both jobs of the key are cancelled"; "{done}");
        expect(&b, "after the cancellation", &[]).await;

        let changed = queue.jobs().ids([other]).cancel().await;
        let done = changed.expect("cancel").done;
        promise!(done == 1, "the job of another key has stayed"; "{done}");
    }

    worker.stop(b.patience()).await;
}

pub(crate) async fn a_running_job_that_was_replaced_is_found_by_its_key(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::Replace).await else {
        return;
    };

    let queue = b.queue();
    let client = b.client();

    for ordering_key in [None, Some("account")] {
        let enqueue = |tag| {
            let job = queue.enqueue(Probe::succeeding(tag)).replace();
            keyed(job, "key", ordering_key)
        };

        let running = enqueue("first").await;
        let claimed = client.take_one().await;
        let new = enqueue("second").await;
        expect(&b, "beside the new job", &[running, new]).await;

        queue.jobs().ids([new]).cancel().await.expect("cancel");
        if ordering_key.is_none() {
            expect(&b, "without the new job", &[running]).await;
        }

        client.ack(&claimed.lease).await;
        expect(&b, "after its end", &[]).await;
    }
}
