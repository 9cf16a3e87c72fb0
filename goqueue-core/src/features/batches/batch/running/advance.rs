//! The protocol: record an end, release what waited for it, push that, and only then settle the
//! job.
//!
//! The caller whose write releases a job pushes it. If that caller is lost, its own job is
//! delivered again and finds its end recorded. Such a caller *repairs*: it pushes all that is
//! released and not known to be queued.
//!
//! Callbacks and the jobs of a workflow are *dependents*: they wait in the store until one
//! conditional write of the head releases them. Nothing else is needed, so drivers know nothing of
//! batches.

use std::{collections::BTreeMap, iter, time::Duration};

use futures_util::future::{BoxFuture, join, try_join};

use super::decision::Caller;
use crate::{
    batch::{
        BatchEnd, BatchState,
        creation::definition::StoredJob,
        records::{
            head::{CALLBACKS, Head, Kind},
            ledger::{CHUNK, Ledger},
            marks::Mark,
            pages::FAN_PARENT,
        },
    },
    driver::Record,
    error::Result,
    job::membership::{Membership, Role},
    store::{Attempt, Entry, Write, until_written},
    system::random_number,
};

/// Changes a head, and returns whether to repair. Called again after a conflict.
type Change<'a> = &'a (dyn Fn(&mut Head) -> bool + Sync);

/// For the parameter `repairs`: the caller also pushes what others have released and may not have
/// pushed.
pub(crate) const REPAIR: bool = true;
/// For the parameter `repairs`: the caller pushes only what its own change releases.
pub(crate) const NO_REPAIR: bool = false;

/// The time after which a timer repeats a failed push, in milliseconds.
const PUSH_AGAIN: u64 = 1_000;
/// The time after which a timer takes over a push from another caller.
const OTHER_SENDER: u64 = 10_000;

/// The number of pushed dependents that one write of the head notes. Until then, each of them has
/// to read the head to start.
const NOTED_AT_ONCE: usize = 1_000;
/// Up to this many released dependents are read while the head is written, although that write may
/// fail.
const READ_AHEAD: usize = 16;

/// A head after a change.
pub(crate) struct Decided {
    pub(crate) head: Head,
    /// The head as it is stored.
    pub(crate) stored: Option<Record>,
    /// The dependents that the caller has to push.
    pub(crate) released: Vec<usize>,
    /// The released dependents that are already in memory.
    pub(crate) jobs: BTreeMap<usize, StoredJob>,
    /// Whether this change has ended the batch.
    pub(crate) has_ended: bool,
    /// Whether the caller also does what others may have left undone.
    pub(crate) repairs: bool,
}

/// How a job has ended.
#[derive(Clone, Copy)]
pub(crate) struct End {
    pub(crate) role: Role,
    pub(crate) mark: Mark,
    /// The run of the workflow that has pushed the job. `None` stands for the current one.
    pub(crate) run: Option<u32>,
}

impl End {
    pub(crate) fn new(role: Role, mark: Mark) -> Self {
        let run = None;
        Self { role, mark, run }
    }

    pub(crate) fn of(job: &Membership, mark: Mark) -> Self {
        let role = job.role;
        let run = Some(job.run);
        Self { role, mark, run }
    }

    fn counts_in(&self, head: &Head) -> bool {
        self.run.is_none_or(|run| head.is_current(self.role, run))
    }
}

impl Ledger {
    /// Records the ends of jobs, and enqueues what they release.
    pub(crate) async fn record(&self, ends: &[End], repairs: bool) -> Result<()> {
        self.record_members(ends, repairs).await?;

        let dependents = Vec::from_iter(ends.iter().filter_map(|end| match end.role {
            Role::Dependent(at) => Some((at, *end)),
            _ => None,
        }));
        if dependents.is_empty() {
            return Ok(());
        }

        let change = |head: &mut Head| {
            let mut repairs = repairs;
            for (at, end @ End { mark, .. }) in &dependents {
                let before = head.dependents.0.get(*at).copied();
                if before.is_some_and(|mark| !mark.has_fanned_out()) && end.counts_in(head) {
                    // Its push may be under way, and only the head then keeps it from running.
                    head.has_copies |=
                        (before, *mark, repairs) == (Some(Mark::Released), Mark::Cancelled, true);
                    repairs |= head.dependents.record(*at, *mark);
                    // A job of a workflow that was given up had been pushed after all, and has run.
                    head.is_sealed |= *at >= CALLBACKS
                        && head.cancelled_at.is_none()
                        && matches!(mark, Mark::Succeeded | Mark::Dead);
                }
            }
            repairs
        };

        let Some(head) = self.change_and_push(&change).await? else {
            return Ok(());
        };

        for (at, end) in dependents {
            // A cancellation may have ended the batch of the job first.
            let own = head.dependents.get(at);
            if (own.has_fanned_out() || (own == Mark::Cancelled && at >= CALLBACKS))
                && end.counts_in(&head)
            {
                let role = Role::Member(FAN_PARENT);
                let end = End { role, ..end };
                self.fan(at).record_members(&[end], repairs).await?;
            }
        }

        Ok(())
    }

    /// Sets the marks of the members among these jobs, and advances the head if they may affect it.
    async fn record_members(&self, ends: &[End], repairs: bool) -> Result<()> {
        if !ends.iter().any(|end| matches!(end.role, Role::Member(_))) {
            return Ok(());
        }
        let Some(head) = self.recent_head().await? else {
            return Ok(());
        };

        // The head may be older than the run of a job.
        let ends = &Vec::from_iter(ends.iter().filter_map(|end| match end.role {
            Role::Member(number) if end.run.is_none_or(|run| run >= head.run) => {
                Some((number, end.mark))
            }
            _ => None,
        }));

        let marked = self.mark(&head, ends).await?;
        let repairs = repairs || marked.is_repeated;
        let has_failure = !head.has_failure && ends.iter().any(|(_, mark)| *mark == Mark::Dead);
        if repairs || has_failure || !marked.has_pending || head.state != BatchState::Running {
            let note = |head: &mut Head| head.has_failure |= has_failure;
            if self.advance(repairs, note).await?.is_none() {
                // The batch was deleted just before the marks were set, which has created their
                // pages again.
                self.delete_pages(&head).await?;
            }
        }

        Ok(())
    }

    /// Changes the head, enqueues what is then due, and tells the workflow that waits for this
    /// batch. Returns the new head, or `None` if the batch has none. `change` is called again after
    /// a conflict.
    pub(crate) async fn advance(
        &self,
        repairs: bool,
        change: impl Fn(&mut Head) + Sync,
    ) -> Result<Option<Head>> {
        let change = |head: &mut Head| {
            change(head);
            repairs
        };
        let head = self.change_and_push(&change).await?;

        if let Some(Head {
            parent: Some((workflow, at)),
            state,
            has_failure,
            run,
            ..
        }) = head
        {
            let mark = match state {
                BatchState::Running if has_failure => Mark::FannedOut,
                BatchState::Running => return Ok(head),
                BatchState::Succeeded => Mark::Succeeded,
                BatchState::Cancelled => Mark::Cancelled,
                BatchState::Failed | BatchState::Expired => Mark::FanFailed,
            };

            let report = |head: &mut Head| {
                if head.dependents.get(at).has_fanned_out()
                    && head.is_current(Role::Dependent(at), run)
                {
                    head.dependents.record(at, mark);
                    head.has_failure |= has_failure;
                }
                repairs
            };
            self.other(workflow).change_and_push(&report).await?;
        }

        Ok(head)
    }

    /// Changes the head, and pushes the dependents that the change releases. Boxed like
    /// [`push`](Self::push).
    fn change_and_push<'a>(&'a self, change: Change<'a>) -> BoxFuture<'a, Result<Option<Head>>> {
        Box::pin(async move {
            let token = random_number();
            match self.decide(token, change).await? {
                Some(decided) => self.push_released(token, decided).await,
                None => Ok(None),
            }
        })
    }

    /// Pushes what the caller with this token has released, and what that releases in turn.
    pub(crate) async fn push_released(
        &self,
        token: u64,
        mut last: Decided,
    ) -> Result<Option<Head>> {
        let mut open = last.released;
        let mut jobs = last.jobs;
        let mut has_ended = last.has_ended;
        let repairs = last.repairs;

        // A rerun pushes its own jobs.
        let run = last.head.run;
        while !open.is_empty() && last.head.run == run {
            let rest = open.split_off(open.len().min(NOTED_AT_ONCE));
            let marks = match self.push_dependents(&last.head, &open, &mut jobs).await {
                Ok(marks) => marks,
                Err(error) => {
                    // The caller does not wait: its own jobs may be what fills the queue.
                    tracing::warn!(%error, batch = %self.id, "failed to enqueue released jobs; retrying");
                    self.check_at(self.now().await? + PUSH_AGAIN).await?;
                    break;
                }
            };

            let pushed = |head: &mut Head| {
                for (at, mark) in open.iter().zip(&marks) {
                    if head.run == run {
                        head.dependents.change(*at, Mark::Released, *mark);
                    }
                }
                head.senders
                    .retain(|sender| *sender != token || !rest.is_empty());
                NO_REPAIR
            };

            self.continue_from(last.stored);
            let Some(mut next) = self.decide(random_number(), &pushed).await? else {
                return Ok(None);
            };

            if next.head.has_copies
                && let Err(error) = self.remove_cancelled(&next.head, &open).await
            {
                tracing::debug!(%error, batch = %self.id, "failed to remove cancelled jobs; workers drop them");
            }

            open = [&rest[..], &next.released].concat();
            jobs.append(&mut next.jobs);
            has_ended |= next.has_ended;
            last = next;
        }

        if (has_ended || repairs)
            && last.head.state != BatchState::Running
            && !last.head.packed_jobs().is_empty()
            && let Err(error) = self.wake_packed_jobs(&last.head).await
        {
            tracing::debug!(%error, batch = %self.id, "failed to wake a packed job; retrying");
            self.check_at(self.now().await? + PUSH_AGAIN).await?;
        }

        if has_ended && (last.head.kind, last.head.state) == (Kind::Batch, BatchState::Succeeded) {
            self.delete_unused_jobs(&last.head).await;
        }
        Ok(Some(last.head))
    }

    /// Stores a change with all that follows from it. Returns `None` if the batch has no head.
    async fn decide(&self, token: u64, change: Change<'_>) -> Result<Option<Decided>> {
        let store = self.store()?;
        let attempt = |known: Option<Record>| async move {
            let is_read = known.is_none();
            let read = store.entry_from(self.head_key(), known);
            let (entry, now) = try_join(read, self.now()).await?;
            let (write, mut decided) = match self.follow(entry, token, change, now).await? {
                (Some(write), Some(decided)) => (write, decided),
                (_, decided) if is_read => return Ok(Attempt::Done(decided)),
                // No write would check that the remembered head is current, so it has to be read.
                _ => return Ok(Attempt::Conflict(None)),
            };

            let ahead = match decided.released.len() {
                ..=READ_AHEAD => &decided.released[..],
                _ => &[],
            };
            let (is_written, jobs) = join(store.write_one(write), self.read_jobs(ahead)).await;
            // If this read has failed, the push reads the jobs again.
            decided.jobs = jobs.unwrap_or_default();

            Ok(if is_written? {
                Attempt::Done(Some(decided))
            } else {
                Attempt::Conflict(None)
            })
        };

        let Some(decided) = until_written(self.take_known(), attempt).await? else {
            return Ok(None);
        };

        self.remember(&decided.head);
        if decided.has_ended {
            self.report_end(&decided.head);
        }
        Ok(Some(decided))
    }

    /// Applies a change to a head, with all that follows from it. Returns no write if the head is
    /// unchanged, and neither part if it does not exist.
    async fn follow(
        &self,
        mut entry: Entry<Head>,
        token: u64,
        change: Change<'_>,
        now: u64,
    ) -> Result<(Option<Write>, Option<Decided>)> {
        if !entry.exists() {
            return Ok((None, None));
        }

        let before = &entry.value;
        let mut head = entry.value.clone();
        // A driver that repeats a write reports a conflict if another write has followed the first
        // try.
        let repairs = change(&mut head) || head.senders.contains(&token);
        let ended = match head.kind {
            _ if head.is_final() || !head.is_sealed => None,
            Kind::Batch => self.counts_at_end(&head).await?,
            Kind::Workflow => {
                let counts = self.shape(before).await?.release(&mut head);
                (counts.pending == 0).then_some(counts)
            }
        };

        let effects = head.follow(before, ended, Caller { token, repairs }, now);
        if effects.needs_timer {
            self.check_at(now + OTHER_SENDER).await?;
        }

        let is_changed = head != *before;
        entry.value = head;
        let write = is_changed.then(|| entry.write());
        let stored = write.as_ref().map_or(entry.stored(), Write::record);

        let decided = Decided {
            stored: stored.cloned(),
            jobs: BTreeMap::new(),
            has_ended: effects.has_ended,
            repairs,
            head: entry.value,
            released: effects.released,
        };
        Ok((write, Some(decided)))
    }

    /// Reads waiting dependents. The payload of one may be gone if an earlier copy has ended by now.
    async fn read_jobs(&self, dependents: &[usize]) -> Result<BTreeMap<usize, StoredJob>> {
        let keys: Vec<_> = dependents.iter().map(|at| self.job_key(*at)).collect();
        let jobs = iter::zip(dependents, self.read_documents(&keys).await?);
        Ok(jobs.filter_map(|(at, job)| Some((*at, job?))).collect())
    }

    /// Pushes dependents, and returns their new marks. Reads those that are not in `jobs`.
    async fn push_dependents(
        &self,
        head: &Head,
        dependents: &[usize],
        jobs: &mut BTreeMap<usize, StoredJob>,
    ) -> Result<Vec<Mark>> {
        let (continued, new): (Vec<_>, Vec<_>) =
            dependents.iter().partition(|at| head.continues(**at));
        let mut marks = BTreeMap::new();
        for at in continued {
            marks.insert(at, Box::pin(self.continue_job(head, at)).await?);
        }

        let has_all = new.iter().all(|at| jobs.contains_key(at));
        for chunk in new.chunks(if has_all { NOTED_AT_ONCE } else { CHUNK }) {
            let missing = Vec::from_iter(chunk.iter().copied().filter(|at| !jobs.contains_key(at)));
            jobs.extend(self.read_jobs(&missing).await?);

            let stored = chunk.iter().filter_map(|at| Some((*at, jobs.remove(at)?)));
            let (positions, mut stored): (Vec<_>, Vec<_>) = stored.unzip();
            stored
                .iter_mut()
                .for_each(|job| head.stamp(&mut job.envelope));
            marks.extend(iter::zip(positions, self.push_stored(stored).await?));
        }

        // A payload is only deleted once the end of its job is recorded. So this default only applies
        // if the payload was lost.
        let mark = |at| marks.get(at).copied().unwrap_or(Mark::Cancelled);
        Ok(dependents.iter().map(mark).collect())
    }

    fn report_end(&self, head: &Head) {
        let end = BatchEnd {
            id: self.id,
            kind: head.kind.as_str(),
            state: head.state,
            duration: Duration::from_millis(head.changed_at.saturating_sub(head.created_at)),
        };

        if end.state == BatchState::Expired {
            tracing::warn!(id = %end.id, name = head.name, "{} made no progress until its deadline", end.kind);
        } else {
            tracing::debug!(id = %end.id, name = head.name, state = %end.state, "{} ended", end.kind);
        }

        // The end of a fan-out is only that of one job of its workflow.
        if head.parent.is_none() {
            self.queue.report_batch_end(&end);
        }
        self.queue.announce(&self.head_key());
    }
}
