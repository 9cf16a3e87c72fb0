//! Whether a job of a batch may start, and continue.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use serde_json::value::RawValue;
use tokio::time::sleep;

use super::{
    BatchId, BatchStart,
    add::Added,
    head::{CALLBACKS, Head},
    ledger::{FRESH, Ledger},
    marks::Mark,
};
use crate::{
    context::JobContext,
    dead_letter::DeadReason,
    error::Result,
    job::membership::{Membership, Role},
    queue::Queue,
    store::Clock,
    worker::{
        RunningJob,
        lease::running::{RunningSet, StopReason},
        run::decision::Decision,
        shared::HANGING,
    },
};

/// The number of batches whose records a worker reads or changes at the same time.
pub(super) const AT_ONCE: usize = 16;

/// A running job whose end is recorded in a batch.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) role: Role,
    /// As it was when the job started.
    pub(crate) head: Arc<Head>,
    pub(crate) output: Mutex<Option<Box<RawValue>>>,
    pub(super) added: Added,
    /// Whether it has started before, and may have left an output.
    pub(super) is_repeated: bool,
}

impl Member {
    fn attach(
        running: &RunningJob,
        ledger: Arc<Ledger>,
        role: Role,
        head: Arc<Head>,
        is_repeated: bool,
    ) {
        running.join(Self {
            ledger,
            role,
            head,
            output: Mutex::default(),
            added: Added::default(),
            is_repeated,
        });
    }

    pub(crate) fn restart(&self) {
        self.added.restart();
    }

    pub(crate) fn keeps_output(&self) -> bool {
        matches!(self.role, Role::Dependent(CALLBACKS..))
    }
}

/// The batches of which a worker has jobs.
#[derive(Debug)]
pub(crate) struct Batches {
    pub(crate) queue: Queue,
    clock: Clock,
    ledgers: Mutex<BTreeMap<BatchId, Arc<Ledger>>>,
}

impl Batches {
    pub(crate) fn new(queue: &Queue) -> Self {
        let mut config = queue.config().clone();
        config.enqueue_timeout = config.enqueue_timeout.max(HANGING);
        Self {
            queue: queue.with_config(config),
            clock: Clock::default(),
            ledgers: Mutex::default(),
        }
    }

    fn ledger(&self, id: BatchId) -> Arc<Ledger> {
        let new = || Arc::new(Ledger::with_clock(&self.queue, id, &self.clock));
        Arc::clone(self.ledgers.lock().entry(id).or_insert_with(new))
    }

    /// Admits a job if that needs no call, as with most members.
    pub(crate) fn admit_at_once(&self, running: &RunningJob, of: &Membership) -> bool {
        let ledger = self.ledger(of.id);
        let head = ledger
            .cached_head()
            .filter(|head| is_first(running, of) && head.cancelled_at.is_none());
        head.map(|head| Member::attach(running, ledger, of.role, head, false))
            .is_some()
    }

    /// Returns the decision for a job that must not run.
    pub(crate) async fn admit(
        &self,
        context: &JobContext,
        of: &Membership,
    ) -> Result<Option<Decision>> {
        let (ledger, running) = (self.ledger(of.id), context.running());
        let head = match of.role {
            Role::Start => return Ok(None),
            Role::Member(_) => ledger.recent_head().await?,
            Role::Dependent(_) => ledger.head().await?,
        };
        // A dead letter may outlive its batch, and then runs as an ordinary job.
        let Some(head) = head else { return Ok(None) };
        let mut is_repeated = running.attempt() > 1;
        if let Some(copy) = &of.copy {
            let chosen = ledger
                .choose(&head, &[(copy.clone(), context.id())])
                .await?[0];
            if chosen.token != copy.token {
                return Ok(Some(Decision::discarded(
                    "another copy of this job has started",
                )));
            }
            is_repeated |= chosen.is_repeated;
        }
        let is_cancelled = head.cancels(of.role);
        let mark = if is_first(running, of) && !is_cancelled {
            Mark::Unset
        } else {
            ledger.mark_of_job(&head, of.role).await?
        };
        let decision = match mark {
            Mark::Succeeded => Some(Decision::succeeded()),
            Mark::Cancelled => Some(Decision::cancelled()),
            // Its dead letter was requeued, and must not be lost.
            Mark::Dead if is_cancelled => Some(Decision::dead(
                DeadReason::Permanent,
                "the job was not run again: its batch or workflow is cancelled",
            )),
            // A dead one runs, since its dead letter may have been requeued.
            _ => is_cancelled.then(Decision::cancelled),
        };
        Member::attach(
            running,
            ledger,
            of.role,
            head,
            is_repeated || mark.has_ended(),
        );
        Ok(decision)
    }

    /// Runs a [`BatchStart`].
    pub(crate) async fn start(&self, context: &JobContext) -> Result<Option<Decision>> {
        Ok(Some(
            match serde_json::from_str::<BatchStart>(context.payload().get()) {
                Ok(start) => {
                    let ledger = self.ledger(start.id());
                    start.run(&ledger, context).await?
                }
                Err(error) => Decision::dead(DeadReason::Undecodable, error.to_string()),
            },
        ))
    }

    /// Stops the running jobs of cancelled batches, and forgets batches without jobs. Runs until aborted.
    pub(crate) async fn watch(&self, running: &RunningSet) {
        loop {
            sleep(FRESH).await;
            self.ledgers
                .lock()
                .retain(|_, ledger| Arc::strong_count(ledger) > 1);
            let ledgers: Vec<_> = self.ledgers.lock().values().cloned().collect();
            let checks: Vec<_> = ledgers
                .iter()
                .map(|ledger| stop_if_cancelled(ledger, running))
                .collect();
            stream::iter(checks).buffer_unordered(AT_ONCE).count().await;
        }
    }
}

/// Returns whether a member cannot have a recorded end, except from before it was requeued.
fn is_first(running: &RunningJob, of: &Membership) -> bool {
    matches!(of.role, Role::Member(_)) && of.copy.is_none() && running.attempt() == 1
}

async fn stop_if_cancelled(ledger: &Ledger, running: &RunningSet) {
    match ledger.head().await {
        Ok(Some(head)) if head.cancelled_at.is_some() => {
            let is_meant =
                |member: &Arc<Member>| member.ledger.id == ledger.id && head.cancels(member.role);
            for job in running.matching(|job| job.member().is_some_and(is_meant)) {
                job.stop(StopReason::Cancelled);
            }
        }
        Ok(_) => {}
        Err(error) => {
            tracing::debug!(%error, batch = %ledger.id, "failed to read whether a batch is cancelled");
        }
    }
}
