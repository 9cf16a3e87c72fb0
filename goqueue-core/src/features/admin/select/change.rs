//! Changes the jobs of a selection in steps.
//!
//! A change first chooses its jobs, and then changes them in stages (see `ending/order.rs`). So it
//! affects what a person has confirmed, and no selected job starts because another one was changed
//! first.
//!
//! If the jobs do not fit into memory or into one request, it changes some before it has read all
//! lists. Such a pass leaves out the jobs of later stages. It is repeated until it changes nothing,
//! and only then the next stage begins.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;

use super::{
    Action, Followed, JobSelection, Reader, SelectedJob, Summary,
    action::{FIRST_STAGE, transfer},
    chosen::{Chosen, Entry, NO_KEY},
    list::MOST_IDS,
    moving,
    position::{Pass, Phase, Position},
    reader::{Also, not_a_position},
    workflows,
};
use crate::{
    driver::Selection,
    ending::FEW_JOBS,
    error::{Error, Result},
    job::{Envelope, JobId, QueueName, membership::BatchId},
    outcome::Cancelled,
};

/// A job from further in the future than this has a wrong time, in milliseconds.
const WRONG_TIME: u64 = 24 * 3_600_000;

/// What a [`Change`] has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Changed {
    /// The jobs that were changed.
    pub done: u64,
    /// The running jobs that were told to stop.
    pub stopping: u64,
    /// The jobs that could not be changed, for example because they had started or ended meanwhile.
    /// A child that is cancelled through its parent counts here too.
    pub unchanged: u64,
    /// The batches and workflows that were cancelled as a whole.
    pub workflows: u64,
}

/// A change of the jobs of a [`JobSelection`]. Await it, or call [`step`](Self::step) to follow its
/// progress.
///
/// It leaves the jobs alone that are enqueued after it was created, by the clocks of their
/// producers. It is not atomic: after an error, some jobs may have changed. Repeat it for the rest.
///
/// ```
/// # async fn example(queue: goqueue_core::Queue) -> goqueue_core::Result<()> {
/// let mut change = queue.jobs().tag("backfill").cancel();
/// while change.step().await? {
///     println!("read {} jobs, cancelled {}", change.checked(), change.changed().done);
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
/// An invalid condition, a state that the change does not apply to, [`Error::Unsupported`] if the
/// backend cannot do it, or the error of the backend.
#[derive(Debug)]
#[must_use = "nothing is changed until this is awaited"]
pub struct Change {
    selection: JobSelection,
    action: Action,
    at: Position,
    source: Source,
    /// The running jobs that were told to stop. A later pass finds them again.
    stopping: BTreeSet<JobId>,
    /// The stage and the queue in which a pass has found too few jobs. The rest of them are
    /// cancelled by their ids.
    by_id: Option<(u8, QueueName)>,
    /// The batches and workflows of a tag that it has cancelled, once it has done so.
    workflows: Option<Vec<BatchId>>,
    /// The settings and counts of a command, or of the requests of the dashboard.
    #[doc(hidden)]
    pub details: Details,
}

#[derive(Debug)]
enum Source {
    /// The lists are not opened yet. Has the cursor to begin at.
    Closed(Option<String>),
    Open(Box<Reader>),
    Done,
}

/// What an action has done to one chunk. Its other jobs count as unchanged.
struct Applied {
    /// The jobs that were changed.
    done: u64,
    /// The running jobs that were told to stop, and the dead letters that were set aside.
    deferred: u64,
}

/// What the command, the dashboard and the HTTP API set and read.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Details {
    /// It changes its jobs when it has chosen this many.
    pub most: usize,
    /// Whether it only counts.
    pub is_dry: bool,
    /// Whether dead letters are left alone that have died after the change began. The dashboard has
    /// not shown them.
    pub is_of_page: bool,
    /// Whether the caller has further conditions, so that the batches and workflows of a tag are
    /// not meant.
    pub is_narrowed: bool,
    /// The number of jobs that were read.
    pub checked: u64,
    /// What it has done.
    pub changed: Changed,
    /// What it has chosen.
    pub summary: Summary,
    /// The dead letters that have run further steps after their failure.
    pub followed: Followed,
}

impl Change {
    pub(super) fn new(selection: JobSelection, action: Action) -> Self {
        let pass = Pass {
            repeats: action.reads_again() && !selection.has_index(),
            // Without lookups, as on SQS, a list has only as many dead letters as fit into memory,
            // and no cursor.
            is_whole: selection.backend.can_look_up(),
            stage: FIRST_STAGE,
            ..Pass::default()
        };

        Self {
            at: Position {
                began: selection.backend.now_millis(),
                pass,
                chosen: Chosen::default(),
            },
            selection,
            action,
            source: Source::Closed(None),
            stopping: BTreeSet::new(),
            by_id: None,
            workflows: None,
            details: Details {
                most: MOST_IDS,
                ..Details::default()
            },
        }
    }

    /// Continues at the [position](Self::position) of an earlier change with the same selection.
    /// The counts begin at 0.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the text is not a position.
    pub fn after(mut self, position: &str) -> Result<Self> {
        let (at, cursor) = Position::decode(position).ok_or_else(|| not_a_position(position))?;
        self.at = at;
        self.source = Source::Closed(cursor.map(String::from));
        Ok(self)
    }

    /// Returns where the change would go on, or `None` if it has ended. The text has the ids of the
    /// jobs that are [left](Self::left).
    #[must_use]
    pub fn position(&self) -> Option<String> {
        let cursor = match &self.source {
            Source::Closed(cursor) => cursor.clone(),
            Source::Open(reader) => reader.position(),
            Source::Done => return None,
        };
        Some(self.at.encode(&cursor.unwrap_or_default()))
    }

    /// Returns what it has done so far.
    #[must_use]
    pub fn changed(&self) -> Changed {
        self.details.changed
    }

    /// Returns the number of jobs that it has checked so far. Most changes check each job twice.
    #[must_use]
    pub fn checked(&self) -> u64 {
        self.details.checked
    }

    /// Returns the number of jobs that it has found, and not changed yet.
    #[must_use]
    pub fn left(&self) -> u64 {
        self.at.chosen.len() as u64
    }

    /// Reads one page of jobs, or changes some hundred. It cancels thousands if they are a large
    /// part of their queue. Returns false when the change has ended. After an error, call it again
    /// to go on.
    ///
    /// # Errors
    /// As for [`Change`].
    pub async fn step(&mut self) -> Result<bool> {
        self.step_with(&mut |_| true).await
    }

    /// Like [`step`](Self::step), but only chooses the jobs that also meet a condition of the
    /// caller.
    #[doc(hidden)]
    pub async fn step_with(&mut self, also: Also<'_>) -> Result<bool> {
        if self.is_choosing() {
            self.choose(also).await?;
        } else if !self.is_done() {
            self.stop_choosing();
            self.cancel_workflows().await?;
            self.change_chunk().await?;
            if self.left() == 0 {
                self.end_phase().await?;
            }
        }
        Ok(!self.is_done())
    }

    /// Reads one page, and adds its selected jobs to the chosen ones.
    async fn choose(&mut self, also: Also<'_>) -> Result<()> {
        if let Source::Closed(cursor) = &self.source {
            let selection = self.action.narrow(&self.selection).await?;
            let mut reader = selection.reader(cursor.as_deref()).await?;
            reader.now = self.at.began;
            self.source = Source::Open(Box::new(reader));
        }
        let Source::Open(reader) = &mut self.source else {
            return Ok(());
        };
        let Position {
            began,
            pass,
            chosen,
        } = &mut self.at;

        let backend = &self.selection.backend;
        let later = began.saturating_add(1)..backend.now_millis().saturating_add(WRONG_TIME);
        // A job that dies again keeps its place in the list, and the clock of the backend may be
        // ahead.
        let takes_later_deaths = !self.details.is_of_page && backend.can_look_up();
        // This change may have released a callback in the millisecond in which it began.
        let is_released = |job: &Envelope| {
            job.enqueued_at == *began && job.batch.as_ref().is_some_and(|of| of.role.is_callback())
        };
        let has_changed_any = self.workflows.is_some();

        let mut is_meant = |job: &SelectedJob| {
            let is_later = job.since().is_some_and(|since| later.contains(&since))
                || (has_changed_any && job.envelope().is_some_and(is_released));
            (!is_later || (takes_later_deaths && job.dead().is_some())) && also(job)
        };

        for job in reader.next(usize::MAX, &mut is_meant).await? {
            let (stage, entry) = self.action.place(&job);
            if !pass.is_whole && stage > pass.stage && !self.details.is_dry {
                pass.postpone(stage);
            } else if chosen.insert(stage, job.queue(), entry) {
                self.details.summary.add(&job);
            }
        }

        pass.repeats &= !self.details.is_dry;
        self.details.checked += std::mem::take(&mut reader.checked);
        let unreadable = std::mem::take(&mut reader.unreadable);
        // A pass that is repeated would count these jobs twice.
        self.details.summary.unreadable += if pass.repeats { 0 } else { unreadable };

        if reader.is_done() {
            if pass.is_whole && pass.repeats {
                pass.repeats = false;
            } else {
                pass.phase = Phase::Ending;
            }
            self.source = Source::Closed(None);
        }
        Ok(())
    }

    /// Changes the jobs that it has chosen so far, before it reads on.
    #[doc(hidden)]
    pub fn stop_choosing(&mut self) {
        let Position { pass, chosen, .. } = &mut self.at;
        if pass.phase != Phase::Reading {
            return;
        }

        pass.phase = Phase::Changing;
        pass.is_whole = false;

        let before = chosen.len();
        if !self.details.is_dry
            && let Some(stage) = chosen.keep_until(pass.stage)
        {
            pass.postpone(stage);
            let matched = &mut self.details.summary.matched;
            *matched = matched.saturating_sub((before - chosen.len()) as u64);
        }
    }

    /// Changes the next chunk of the chosen jobs, all of one stage and one queue.
    async fn change_chunk(&mut self) -> Result<()> {
        if self.details.is_dry {
            self.examine_chosen().await?;
            self.at.chosen = Chosen::default();
        }

        let Some((part, jobs)) = self.at.chosen.first() else {
            return Ok(());
        };
        let part = part.clone();
        let (stage, queue) = &part;
        let backend = &self.selection.backend;

        // Removing whole pages takes fewer calls, as long as they contain enough of the chosen
        // jobs. Redis has to search a list for each job that is removed by its id, so there the
        // time would grow with the square of the backlog. `goqueue-bench removals` measures it.
        let mut cancelled = BTreeSet::new();
        if self.action == Action::Cancel && self.by_id.as_ref() != Some(&part) {
            let is_chosen = |id: JobId| jobs.contains(&(NO_KEY, id));
            let ids = backend.cancel_pages(queue, (*stage, jobs.len()), &is_chosen);
            cancelled.extend(ids.await?.into_iter().map(|id| (NO_KEY, id)));
            self.by_id = (cancelled.len() < FEW_JOBS).then(|| part.clone());
        }

        let (jobs, Applied { done, deferred }) = if cancelled.is_empty() {
            let jobs = self.action.next_chunk(backend, *stage, jobs);
            let applied = self.apply(queue, &jobs).await?;
            (jobs, applied)
        } else {
            let done = cancelled.len() as u64;
            (Vec::from_iter(cancelled), Applied { done, deferred: 0 })
        };

        self.at.chosen.take_out(&part, &jobs);
        let changed = &mut self.details.changed;
        changed.done += done;
        changed.unchanged += (jobs.len() as u64).saturating_sub(done + deferred);

        let reads_again = self.action.reads_again() || !self.selection.backend.can_look_up();
        self.at.pass.repeats |= done > 0 && reads_again && !self.at.pass.is_whole;
        Ok(())
    }

    /// Applies the action to these jobs, by their ids.
    async fn apply(&mut self, queue: &QueueName, jobs: &[Entry]) -> Result<Applied> {
        let backend = &self.selection.backend;
        let ids = Vec::from_iter(jobs.iter().map(|(_, id)| *id));

        let done = match &self.action {
            Action::Cancel => return self.cancel(queue, ids).await,
            Action::Retry => return self.retry(queue, ids).await,
            Action::RunNow => backend.run_now(queue.as_str(), &ids).await?,
            Action::Delete => {
                backend
                    .inspect()?
                    .delete_dead(queue, Selection::Ids(ids))
                    .await?
            }
            Action::MoveToQueue(to) => {
                moving::move_jobs(backend, queue, &QueueName::new(to)?, jobs).await?
            }
            Action::MoveToPriority(to) => {
                let transfer = transfer(backend, "changing the priority of jobs")?;
                transfer.set_priority(queue, &ids, *to).await?
            }
        };
        Ok(Applied { done, deferred: 0 })
    }

    async fn cancel(&mut self, queue: &QueueName, mut ids: Vec<JobId>) -> Result<Applied> {
        let chosen = ids.len();
        ids.retain(|id| !self.stopping.contains(id));
        let mut deferred = (chosen - ids.len()) as u64;
        let mut done = 0;

        let backend = &self.selection.backend;
        let were_live = self.details.checked > 0;
        for (id, result) in backend.cancel_each(queue, &ids, were_live).await? {
            done += u64::from(result == Cancelled::Cancelled);
            if result == Cancelled::Stopping && self.stopping.insert(id) {
                deferred += 1;
                self.details.changed.stopping += 1;
            }
        }

        Ok(Applied { done, deferred })
    }

    async fn retry(&mut self, queue: &QueueName, mut ids: Vec<JobId>) -> Result<Applied> {
        let backend = &self.selection.backend;
        let chosen = ids.len();
        self.details
            .followed
            .examine(backend, queue, &mut ids)
            .await?;
        let deferred = (chosen - ids.len()) as u64;

        let which = Selection::Ids(ids);
        let done = match backend.inspect()?.requeue_dead(queue, which).await {
            // Only a caller that has named one dead letter needs the reason why it stays.
            Err(Error::CancelledBatch(_) | Error::Expired(_)) if !self.is_of_one_job() => 0,
            requeued => requeued?,
        };
        Ok(Applied { done, deferred })
    }

    fn is_of_one_job(&self) -> bool {
        self.details.checked == 0 && self.details.summary.matched == 1
    }

    /// Goes on after the chosen jobs are changed.
    async fn end_phase(&mut self) -> Result<()> {
        let pass = self.at.pass;
        if pass.phase == Phase::Changing {
            self.at.pass.phase = Phase::Reading;
            return Ok(());
        }

        let stage = match (pass.repeats, pass.next_stage) {
            (true, _) => pass.stage,
            (false, Some(stage)) => stage,
            (false, None) => return self.end().await,
        };
        self.at.pass = Pass {
            is_whole: self.selection.backend.can_look_up(),
            stage,
            ..Pass::default()
        };

        // The next pass finds the jobs again that have stayed.
        let unchanged = std::mem::take(&mut self.details.changed.unchanged);
        self.details.summary.matched = self.details.summary.matched.saturating_sub(unchanged);
        Ok(())
    }

    /// Cancels what has the tag and is in no queue, before any job is changed.
    async fn cancel_workflows(&mut self) -> Result<()> {
        if self.workflows.is_some() {
            return Ok(());
        }
        let Some(tag) = self.tag_in_workflows() else {
            self.workflows = Some(Vec::new());
            return Ok(());
        };

        let reached = Mutex::default();
        let by_tag = workflows::ByTag {
            selection: &self.selection,
            tag,
            began: self.at.began,
            chosen: &self.at.chosen,
            is_dry: self.details.is_dry,
            reached: &reached,
        };
        let whole = Box::pin(by_tag.cancel()).await;

        let details = &mut self.details;
        for (job, result) in reached.into_inner() {
            details.summary.add(&job);
            match result {
                _ if details.is_dry => {}
                Cancelled::Stopping => {
                    self.stopping.insert(job.id());
                    details.changed.stopping += 1;
                }
                _ => details.changed.done += 1,
            }
        }

        let whole = whole?;
        details.changed.workflows = whole.len() as u64;
        self.workflows = Some(whole);
        Ok(())
    }

    /// Ends the jobs of the cancelled workflows that were in no list.
    async fn end(&mut self) -> Result<()> {
        if let Some(cancelled) = self.workflows.as_deref().filter(|_| !self.details.is_dry) {
            workflows::finish(&self.selection.backend, cancelled).await?;
        }

        self.source = Source::Done;
        Ok(())
    }
}

/// The calls of the command, the dashboard and the HTTP API.
#[doc(hidden)]
impl Change {
    /// Changes exactly these jobs, without reading any list.
    pub fn of_ids(mut self, jobs: impl IntoIterator<Item = (QueueName, JobId)>) -> Self {
        for (queue, id) in jobs {
            self.details.summary.matched +=
                u64::from(self.at.chosen.insert(FIRST_STAGE, &queue, (NO_KEY, id)));
        }
        self.details.is_narrowed = true;
        self.end_search();
        self
    }

    /// Examines the chosen dead letters as a retry does, and returns those that are not set aside.
    pub async fn examine_chosen(&mut self) -> Result<Vec<JobId>> {
        let mut kept = Vec::new();
        for (queue, ids) in self.chosen() {
            let mut ids = Vec::from_iter(ids);
            let followed = &mut self.details.followed;
            followed
                .examine(&self.selection.backend, &queue, &mut ids)
                .await?;
            kept.extend(ids);
        }
        Ok(kept)
    }

    /// Reads no further, and ends with the jobs that it has chosen.
    pub fn end_search(&mut self) {
        self.at.pass = Pass {
            is_whole: true,
            phase: Phase::Ending,
            ..Pass::default()
        };
    }

    /// Leaves the jobs alone that are newer than this time.
    pub fn began_at(mut self, time: u64) -> Self {
        self.at.began = time;
        self
    }

    /// Returns whether the next step only reads.
    #[must_use]
    pub fn is_choosing(&self) -> bool {
        self.at.pass.phase == Phase::Reading && self.at.chosen.len() < self.details.most
    }

    /// Returns whether it may find more jobs than those that are left.
    #[must_use]
    pub fn is_searching(&self) -> bool {
        let pass = self.at.pass;
        !self.is_done()
            && (pass.phase != Phase::Ending || pass.repeats || pass.next_stage.is_some())
    }

    /// Returns whether the page that is read next is read again later.
    #[must_use]
    pub fn reads_page_again(&self) -> bool {
        self.at.pass.repeats
    }

    /// Returns whether it has ended.
    #[must_use]
    pub fn is_done(&self) -> bool {
        matches!(self.source, Source::Done)
    }

    /// Returns the jobs that are left.
    #[must_use]
    pub fn chosen(&self) -> BTreeMap<QueueName, BTreeSet<JobId>> {
        self.at.chosen.by_queue()
    }

    /// Returns the queue whose jobs are changed next.
    #[must_use]
    pub fn next_queue(&self) -> Option<&QueueName> {
        self.at.chosen.first().map(|((_, queue), _)| queue)
    }

    /// Returns the tag whose jobs are also cancelled while they wait in workflows.
    #[must_use]
    pub fn tag_in_workflows(&self) -> Option<&str> {
        if self.action != Action::Cancel || self.details.is_narrowed {
            return None;
        }
        self.selection.live_tag()
    }

    /// Returns whether the batches and workflows with that tag are cancelled as a whole.
    #[must_use]
    pub fn cancels_workflows(&self) -> bool {
        self.tag_in_workflows().is_some() && self.selection.is_whole_tag()
    }
}

impl IntoFuture for Change {
    type Output = Result<Changed>;
    type IntoFuture = BoxFuture<'static, Result<Changed>>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            while self.step().await? {
                // A backend in memory never waits, and would starve the other tasks.
                tokio::task::yield_now().await;
            }
            Ok(self.changed())
        })
    }
}
