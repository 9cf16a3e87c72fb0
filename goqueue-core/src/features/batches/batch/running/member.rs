//! Whether a job of a batch may start, and continue.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join, try_join},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    admission::{Ask, Standing},
    packed_end::EndedBatches,
};
use crate::{
    batch::{
        BatchId,
        creation::parts::Added,
        end::{stalled::Missing, timers},
        records::{
            head::{CALLBACKS, Head},
            ledger::Ledger,
        },
    },
    codec::StoredValue,
    context::{Attachment, Interruption, JobContext, RunningJob},
    driver::{Record, RecordKey},
    error::Result,
    job::membership::{Membership, Role},
    queue::Queue,
    store::{Clock, Versioned},
    worker::{
        Decision, Mode, Shared, ask_store,
        hooks::{Admission, Background, BeforeRun, Check, Refusal, Watch},
    },
};

/// The number of batches whose records a worker reads or changes at the same time.
pub(crate) const AT_ONCE: usize = 16;

/// A running job whose end is recorded in a batch.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) role: Role,
    /// As it was when the job started.
    pub(crate) head: Arc<Head>,
    pub(crate) output: Mutex<Option<StoredValue>>,
    pub(crate) added: Added,
    /// Whether it has started before, and may have left an output.
    pub(crate) is_repeated: bool,
}

impl Member {
    fn attach(
        running: &RunningJob,
        ledger: Arc<Ledger>,
        role: Role,
        head: Arc<Head>,
        is_repeated: bool,
    ) {
        running.attachments.add(Box::new(Arc::new(Self {
            ledger,
            role,
            head,
            output: Mutex::default(),
            added: Added::default(),
            is_repeated,
        })));
    }

    /// Returns the batch or workflow whose end this job decides, if a packed job waits for it.
    pub(crate) fn awaited_batch(&self) -> Option<BatchId> {
        let whole = self
            .head
            .parent
            .map_or(self.ledger.id, |(workflow, _)| workflow);
        let is_awaited = whole.has_packed_job() || !self.head.packed_jobs().is_empty();
        (is_awaited && !self.role.is_callback()).then_some(whole)
    }

    pub(crate) fn keeps_output(&self) -> bool {
        matches!(self.role, Role::Dependent(CALLBACKS..))
    }
}

impl Attachment for Arc<Member> {
    fn restart(&self) {
        self.added.restart();
    }

    fn passes_output(&self) -> bool {
        self.keeps_output() || self.is_of_fan()
    }

    fn set_output(&self, output: Option<&StoredValue>) {
        *self.output.lock() = output.cloned();
    }
}

impl RunningJob {
    pub(crate) fn member(&self) -> Option<&Arc<Member>> {
        self.attachments.get()
    }
}

/// The batches of which a worker has jobs.
#[derive(Debug)]
pub(crate) struct Batches {
    pub(crate) queue: Queue,
    clock: Clock,
    ledgers: Mutex<BTreeMap<BatchId, Arc<Ledger>>>,
    missing: Missing,
    ended: EndedBatches,
}

impl Batches {
    pub(crate) fn new(queue: &Queue) -> Self {
        Self {
            queue: queue.patient(),
            clock: Clock::default(),
            ledgers: Mutex::default(),
            missing: Missing::default(),
            ended: EndedBatches::new(),
        }
    }

    pub(super) fn ledger(&self, id: BatchId) -> Arc<Ledger> {
        let new = || Arc::new(self.new_ledger(id, &self.clock));
        Arc::clone(self.ledgers.lock().entry(id).or_insert_with(new))
    }

    /// Returns a ledger that remembers nothing yet.
    pub(crate) fn new_ledger(&self, id: BatchId, clock: &Clock) -> Ledger {
        let mut ledger = Ledger::with_clock(&self.queue, id, clock);
        ledger.ended = Some(self.ended.sender());
        ledger
    }

    /// Admits a job if that needs no call, as with most members. Returns false if `admit` has to
    /// decide.
    fn admit_at_once(&self, running: &RunningJob, of: &Membership) -> bool {
        let ledger = self.ledger(of.id);
        let head = ledger
            .cached_head()
            .filter(|head| ledger.is_first_run(head, of, running.attempt()));
        head.map(|head| Member::attach(running, ledger, of.role, head, false))
            .is_some()
    }

    /// Decides whether a job runs. `recorder.rs` only records the end of a job that has a `Member`
    /// attached, so a surplus copy gets none.
    async fn admit(&self, context: &JobContext, of: &Membership) -> Result<Admission> {
        let ledger = self.ledger(of.id);
        let running = context.running();

        if matches!(of.role, Role::Member(_)) && of.copy.is_none() && running.attempt() == 1 {
            // Reads the clock now, so that the end of the job needs no call for it.
            let (head, _) = try_join(ledger.recent_head(), ledger.roughly_now()).await?;
            if let Some(head) = head.filter(|head| head.cancelled_at.is_none()) {
                Member::attach(running, ledger, of.role, head, false);
                return Ok(Ok(()));
            }
        }

        // A stand-in gives way to any copy that has the job's key, so it must not be chosen over that
        // one. The job that it stores is proposed when it starts.
        let is_stand_in = context.envelope().awaits_key.is_some();
        let ask = Ask {
            job: context.id(),
            role: of.role,
            copy: (of.copy.clone()).filter(|copy| copy.is_added() || !is_stand_in),
            attempt: running.attempt(),
            run: of.run,
        };
        // A dead letter may outlive its batch, and then runs as an ordinary job.
        let Some(Standing { head, chosen, mark }) = ledger.standing(ask).await? else {
            self.missing.warn(of.id, context.id());
            return Ok(Ok(()));
        };

        if !head.is_current(of.role, of.run) {
            let surplus = Decision::discarded("its workflow has been rerun since");
            return Ok(Err(Refusal::Surplus(surplus)));
        }

        let mut is_repeated = running.attempt() > 1 || of.run > 0;
        if let (Some(copy), Some(chosen)) = (&of.copy, chosen) {
            if chosen.token != copy.token {
                return Ok(Err(Refusal::Surplus(Decision::discarded(
                    "another copy of this job has started",
                ))));
            }
            is_repeated |= chosen.is_repeated;
        }

        let decision = head.refusal(of.role, mark);
        Member::attach(
            running,
            ledger,
            of.role,
            head,
            is_repeated || mark.has_ended(),
        );

        Ok(decision.map(Refusal::Decided).map_or(Ok(()), Err))
    }
}

impl BeforeRun for Batches {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let of = job.envelope().batch.as_deref()?;
        if of.role == Role::Start || self.admit_at_once(job.running(), of) {
            return None;
        }

        Some(Box::pin(ask_store(shared, job.running(), || {
            self.admit(job, of)
        })))
    }
}

impl Watch for Batches {
    /// Returns the heads of the batches that have jobs here, and forgets the others.
    fn keys(&self, _: &Shared) -> Vec<RecordKey> {
        let mut ledgers = self.ledgers.lock();
        ledgers.retain(|_, ledger| Arc::strong_count(ledger) > 1);
        ledgers.values().map(|ledger| ledger.head_key()).collect()
    }

    /// Stops the running jobs of cancelled batches.
    fn update(&self, shared: &Shared, keys: &[RecordKey], records: &[Option<Record>], _: Instant) {
        for (key, record) in keys.iter().zip(records) {
            let (Ok(id), Some(record)) = (key.id.parse(), record) else {
                continue;
            };
            let head = match Versioned::<Head>::decode(key, record) {
                Ok(found) => found.value,
                Err(error) => {
                    tracing::debug!(%error, batch = %id, "failed to read whether a batch is cancelled");
                    continue;
                }
            };

            self.ledger(id).remember(&head);
            if head.cancelled_at.is_some() {
                // The read may have begun before a rerun.
                let is_meant = |member: &Arc<Member>| {
                    member.ledger.id == id
                        && head.cancels(member.role)
                        && member.head.run <= head.run
                };
                for job in shared
                    .running
                    .matching(|job| job.member().is_some_and(is_meant))
                {
                    job.stop(Interruption::Cancelled);
                }
            }
        }
    }
}

impl Background for Batches {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        let both = join(
            timers::run(shared, self),
            self.ended.end_packed_jobs(shared),
        );
        Box::pin(shared.until_settled(both.map(drop)))
    }

    /// The callbacks of batches whose deadline has passed are to be run as well.
    fn before_drain<'a>(&'a self, _: &'a Shared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { timers::fire_due(self).await.map(drop) })
    }
}
