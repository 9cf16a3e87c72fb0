//! Removes waiting jobs that are cancelled or replaced, so that they do not keep their keys until
//! they are due.
//!
//! A job may be cancelled just while its worker sends `retry_in(HOUR, ..)` to the backend. The
//! caller finds it running, and cannot remove it; the worker has already decided. To close that
//! gap, each side acts in a fixed order:
//!
//! - The caller first stores the cancellation, and then tries to remove the job once more.
//! - The worker first puts the job back, and then reads the cancellations ([`check_returned`]).
//!
//! Whichever of them comes second sees what the other has done, and removes the job.
//! Test: `a_replaced_job_is_removed_although_its_key_was_free_when_it_went_back`.
//!
//! Workers also scan the waiting jobs in regular *passes*. These find the jobs that a lost worker
//! has put back, and the jobs that are cancelled by name.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{
    cancel::{FRESH, tidy_cancellations},
    watch::{Controls, Lists},
};
use crate::{
    driver::{JobState, Removal},
    ending::{Cause, Ties, repair::finish_due},
    error::{Result, capability},
    job::{Envelope, JobId, QueueName},
    retry::jitter,
    store::Pages,
    telemetry::JobOutcome,
    worker::{POLL_INTERVAL, Run, Shared},
};

/// The most jobs that wait for their check. Further ones are left to a pass over their queue.
const MAX_RETURNED: usize = 10_000;
/// The time before the first pass, and the least between two.
const SOONEST: Duration = Duration::from_secs(3);
/// The time between two passes while no job is cancelled.
const LATEST: Duration = Duration::from_secs(600);
/// The most time before a pass that has failed is repeated.
const LATEST_RETRY: Duration = Duration::from_secs(30);
/// A worker tidies the list of cancellations at a random time within this span, once its entries
/// are older than [`FRESH`].
const TIDY_SPREAD: Duration = Duration::from_secs(20);
/// The size of the first page. Every worker reads the first two pages of a queue. One worker a day
/// reads the remaining pages, with `PAGE_PAUSE` between them. The sizes of the jobs on a page
/// decide how many jobs the next page has.
const FIRST_PAGE: usize = 4;
const PAGE: usize = 100;
const PAGE_BYTES: usize = 256 * 1024;
const PAGE_PAUSE: Duration = Duration::from_millis(50);
/// A pass also scans the ready jobs if the oldest of them has waited this long.
const STALLED: Duration = Duration::from_secs(24 * 3600);
/// How often a returned job is checked again if no job holds its unique key.
const RECHECKS: u8 = 10;
const REVIEW: &str = "review waiting jobs";

/// A waiting job that may have been cancelled or replaced.
#[derive(Clone, Debug)]
struct Waiting {
    queue: QueueName,
    id: JobId,
    /// `None` if it cannot be decoded.
    envelope: Option<Arc<Envelope>>,
    has_run: bool,
    rechecks: u8,
}

/// What is kept of a pass until it has succeeded.
#[derive(Debug, Default)]
struct Pass {
    retry_at: Option<Instant>,
    pause: Duration,
    /// The names of the scans of scheduled and of ready jobs that this worker has claimed. No other
    /// worker gets such a scan for a day.
    turns: [Option<String>; 2],
}

/// The jobs that this worker has put back into their queues since the last check.
#[derive(Debug, Default)]
pub(super) struct Returned {
    jobs: Mutex<Vec<Waiting>>,
    added: Notify,
}

impl Returned {
    pub(super) fn add(&self, run: &Run) {
        let lease = run.running.lease();
        let outcome = run.decision.outcome;
        if outcome.is_final() || outcome == JobOutcome::LeaseLost {
            return;
        }

        self.push(Waiting {
            queue: lease.queue.clone(),
            id: lease.id,
            envelope: run.running.envelope().ok(),
            has_run: true,
            rechecks: RECHECKS,
        });
    }

    fn push(&self, job: Waiting) {
        let mut jobs = self.jobs.lock();
        if jobs.len() < MAX_RETURNED {
            jobs.push(job);
            self.added.notify_one();
        }
    }
}

/// Runs until it is dropped.
pub(super) async fn run(shared: &Shared, controls: &Controls) {
    tokio::join!(
        check_returned(shared, controls),
        pass_regularly(shared, controls),
        repair(shared)
    );
}

/// Checks the jobs that this worker has put back into their queues.
async fn check_returned(shared: &Shared, controls: &Controls) {
    let returned = &controls.returned;
    let mut jobs = Vec::new();

    loop {
        // Jobs stay here while the backend fails.
        if jobs.is_empty() {
            returned.added.notified().await;
            jobs = mem::take(&mut *returned.jobs.lock());
            jobs.retain(|_| shared.queue.can_look_up());
        } else if let Err(error) = remove_ended(shared, controls, &mut jobs).await {
            tracing::debug!(%error, "failed to check whether waiting jobs are cancelled");
            // A lasting error may come from the record of one job, which must not block the checks
            // of all others. So each such error drops one job, and leaves it to the passes.
            if !error.is_transient() {
                jobs.pop();
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Removes those of `jobs` from their queues that are cancelled or replaced. It works from the end
/// of `jobs`, a page at a time. After an error, the unchecked jobs are still in `jobs`.
async fn remove_ended(shared: &Shared, controls: &Controls, jobs: &mut Vec<Waiting>) -> Result<()> {
    // Waits for a read that begins now. An earlier list may lack the cancellation, or may still
    // cancel a job that has been requeued since.
    // Test: `a_replaced_job_is_removed_although_its_key_was_free_when_it_went_back`.
    while !jobs.is_empty() && shared.queue.state_store().is_some() && !shared.next_read().await {}

    let patient = &shared.patient;
    while let Some(last) = jobs.last() {
        let queue = last.queue.clone();
        let mut ends = BTreeMap::<_, Vec<_>>::new();
        let count = jobs
            .iter()
            .rev()
            .take(PAGE)
            .take_while(|job| job.queue == queue)
            .count();

        for job in &jobs[jobs.len() - count..] {
            if let Some(cause) = cause_of(shared, controls, job).await? {
                let ties = job
                    .envelope
                    .as_deref()
                    .cloned()
                    .map_or_else(|| Ties::none(job.id), Ties::of);
                ends.entry(cause).or_default().push(Ties {
                    id: job.id,
                    has_run: job.has_run,
                    ..ties
                });
            } else if job.rechecks > 0
                && let Some(envelope) = job.envelope.as_deref()
                && patient.has_lost_key(envelope).await?
            {
                // A replacement first frees the key, and then stores the new job. In between, no
                // job holds the key, and this one does not look replaced yet.
                // Test: `a_replaced_job_is_removed_although_its_key_was_free_when_it_went_back`.
                controls.returned.push(Waiting {
                    rechecks: job.rechecks - 1,
                    ..job.clone()
                });
            }
        }

        for (cause, ended) in ends {
            let mut removals = patient.end_jobs(&queue, ended, cause).await?;
            removals.retain(|removal| matches!(removal, Removal::Removed(_)));
            if !removals.is_empty() {
                tracing::info!(jobs = removals.len(), %queue, "removed waiting jobs that were cancelled or replaced");
            }
        }

        jobs.truncate(jobs.len() - count);
    }

    Ok(())
}

/// Returns why a waiting job has to be removed, or `None` if it stays.
async fn cause_of(shared: &Shared, controls: &Controls, job: &Waiting) -> Result<Option<Cause>> {
    let envelope = job.envelope.as_deref();
    if controls
        .list_cancels(shared, &job.queue, job.id, envelope)
        .await?
    {
        let is_by_id = controls
            .lists()
            .get(&job.queue)
            .is_some_and(|list| list.has_job(job.id));
        return Ok(Some(if is_by_id {
            Cause::Cancelled
        } else {
            Cause::ByName
        }));
    }

    match envelope {
        Some(job) => Ok(shared
            .patient
            .blocks_replacement(job)
            .await?
            .then_some(Cause::Replaced)),
        None => Ok(None),
    }
}

/// Finishes the clean-up for removed jobs if the process that removed them was lost.
async fn repair(shared: &Shared) {
    let what = "for jobs whose ends are not recorded";
    let fire = || finish_due(&shared.patient);
    shared.fire_timers(what, None, LATEST, fire).await;
}

/// Tidies the list of cancellations of each queue, and makes the passes over its waiting jobs.
///
/// Both happen soon after the start, and then every [`LATEST`]. Besides, a list is tidied soon
/// after a job was cancelled by its id, and a pass follows each cancellation by name.
async fn pass_regularly(shared: &Shared, controls: &Controls) {
    let mut lists = Arc::<Lists>::default();
    // When the next regular pass is due.
    let mut due = Instant::now();
    let mut tidy_at = BTreeMap::new();
    let mut failed = BTreeMap::<_, Pass>::new();

    loop {
        sleep(SOONEST).await;

        let before = mem::replace(&mut lists, controls.lists());

        // A dormant worker has been idle for long, and is meant to make few calls.
        let rest = if shared.is_dormant() {
            shared.longest_rest()
        } else {
            Duration::ZERO
        };
        let is_due = Instant::now() >= due + rest;
        if is_due {
            due = Instant::now() + LATEST;
        }

        for queue in shared.settings.queue_names() {
            let is_changed = lists.get(&queue) != before.get(&queue);
            if !lists.get(&queue).is_some_and(|list| list.has_jobs()) {
                tidy_at.remove(&queue);
            } else if is_changed {
                // While the list names a job, all workers call the hooks for every job. So it is
                // tidied soon. With jitter, one worker comes first and does that for all.
                let pause = Duration::from_millis(FRESH) + jitter(TIDY_SPREAD, due - LATEST);
                tidy_at.insert(queue.clone(), Instant::now() + pause);
            }

            let may_have_ended = tidy_at.get(&queue).is_some_and(|at| *at <= Instant::now());
            if may_have_ended {
                tidy_at.remove(&queue);
            }

            let old = if may_have_ended {
                lists.get(&queue)
            } else {
                None
            };
            if (is_due || may_have_ended)
                && shared.queue.state_store().is_some()
                && let Err(error) = shared
                    .patient
                    .within_deadline(REVIEW, tidy_cancellations(&shared.queue, &queue, old))
                    .await
            {
                tracing::debug!(%error, %queue, "failed to remove former cancellations");
            }

            let retry_at = failed.get(&queue).and_then(|pass| pass.retry_at);
            let is_retry = retry_at.is_some_and(|at| at <= Instant::now());

            // Only a scan finds the jobs of a cancelled name, which keep their keys until then.
            // Jobs that are cancelled by their ids need none: tidying the list looks them up.
            let named = |lists: &Lists| lists.get(&queue).and_then(|list| list.last_name_at());
            let has_new_name = named(&lists) > named(&before);
            if !(shared.queue.can_look_up() && (is_due || has_new_name || is_retry)) {
                continue;
            }

            let mut current = failed.remove(&queue).unwrap_or_default();
            if let Err(error) = pass(shared, controls, &queue, &mut current.turns).await {
                tracing::debug!(%error, %queue, "failed to review waiting jobs");
                // The next regular pass is up to ten minutes away, so this one is repeated.
                current.pause = (current.pause * 2).clamp(SOONEST, LATEST_RETRY);
                current.retry_at = error.is_transient().then(|| Instant::now() + current.pause);
                failed.insert(queue, current);
            }
        }
    }
}

/// Goes through the jobs of a queue that no worker is about to get.
async fn pass(
    shared: &Shared,
    controls: &Controls,
    queue: &QueueName,
    [of_scheduled, of_ready]: &mut [Option<String>; 2],
) -> Result<()> {
    pass_in(shared, controls, queue, JobState::Scheduled, of_scheduled).await?;

    // A worker ends a cancelled job when it claims it, so ready jobs usually need no scan. They do
    // if no claim comes soon: because the queue is paused, or because all slots are busy.
    if !shared.serves(queue) || has_stale_ready(shared, controls, queue).await? {
        pass_in(shared, controls, queue, JobState::Ready, of_ready).await?;
    }
    Ok(())
}

/// Returns whether a ready job has waited for very long, or may be from before a cancellation by
/// name.
async fn has_stale_ready(shared: &Shared, controls: &Controls, queue: &QueueName) -> Result<bool> {
    let stats = shared.queue.inspect()?.quick_stats(queue);
    let stats = shared.patient.within_deadline(REVIEW, stats).await?.stats;
    let waited = stats.oldest_ready.unwrap_or_default();

    let lists = controls.lists();
    let named = lists.get(queue).and_then(|list| list.last_name_at());
    let age = named.map(|at| Duration::from_millis(shared.queue.now_millis().saturating_sub(at)));

    // The margin covers different clocks, and the time until the next pass.
    Ok(waited > STALLED || age.is_some_and(|age| age < waited + LATEST))
}

/// Scans the jobs in one state. `turn` keeps the scan that this worker has claimed, so that a retry
/// need not claim it again.
async fn pass_in(
    shared: &Shared,
    controls: &Controls,
    queue: &QueueName,
    state: JobState,
    turn: &mut Option<String>,
) -> Result<()> {
    let mut pages = Pages::of(FIRST_PAGE);
    let inspect = shared.queue.inspect()?;
    let peek = |page| async move {
        let peek = inspect.peek_containing(queue, state, "", page);
        Ok(shared.patient.within_deadline(REVIEW, peek).await?.page)
    };

    while let Some(page) = pages.next(peek).await? {
        // A page of 100 jobs of a megabyte each would be too much for a task in the background.
        let largest = page.iter().map(|job| job.body.len()).max().unwrap_or(1);
        pages.set_limit((PAGE_BYTES / largest.max(1)).clamp(1, PAGE));

        // The errors of earlier attempts expire some time after a job is due. A job in a paused or
        // stalled queue waits for longer, so this scan also renews them.
        if state == JobState::Ready {
            let failed = page.iter().filter(|job| job.attempts > 0);
            let failed = Vec::from_iter(failed.map(|job| job.id));
            shared.queue.keep_errors(&failed).await?;
        }

        let lists = controls.lists();
        let list = lists.get(queue);
        let mut jobs = Vec::new();
        for info in page {
            let Ties {
                id, has_run, job, ..
            } = Ties::of_listed(&info);

            // This needs no call, and spares the other jobs those of `remove_ended`.
            let may_have_ended = list.is_some_and(|list| list.has_job(id))
                || job.as_ref().is_some_and(|job| {
                    job.is_debounced || list.is_some_and(|list| list.by_name(job).is_some())
                });
            if may_have_ended {
                jobs.push(Waiting {
                    queue: queue.clone(),
                    id,
                    envelope: job,
                    has_run,
                    rechecks: 0,
                });
            }
        }
        remove_ended(shared, controls, &mut jobs).await?;

        // Only one worker a day gets to scan beyond the second page. The name of that scan includes
        // the time of the last cancellation by name, so that a new one need not wait a day.
        let named = list.and_then(|list| list.last_name_at()).unwrap_or(0);
        let work = format!("{queue} {state} {named}");
        if pages.is_done() {
            break;
        }

        // A worker whose scan has failed would be refused if it claimed the same scan again.
        if turn.as_ref() != Some(&work) {
            let store = shared.patient.store(capability::CANCEL)?;
            if !store.may_go_on(&mut pages, 2, &work).await? {
                break;
            }
            *turn = pages.has_turn.then_some(work);
        }

        sleep(PAGE_PAUSE).await;
    }

    Ok(())
}
