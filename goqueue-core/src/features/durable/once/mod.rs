//! Effects that happen once: see [`JobContext::once_in`].
//!
//! A *receipt* is a record that the program's own transaction inserts. Its key is unique in the
//! table, so the database lets one such transaction commit, at any isolation level. A receipt names
//! the step that has written it. A later run skips that step, and could otherwise not tell that the
//! next round of a loop uses the same name.
//!
//! Receipts expire, and the maintenance of the backend removes them. A receipt is written with a
//! long expiry, since it is unknown how long its job will wait. The worker that settles the job
//! shortens or extends that expiry.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    context::{Attachment, JobContext},
    driver::{Lifetime, Record, RecordKey},
    error::{Error, Result, capability},
    job::JobError,
    journal::current_step,
    queue::Queue,
    step::stored_name,
    store::{Labels, OnMove, Owner, RecordKind, Store},
    telemetry::JobOutcome,
    transaction::{Connection, Transaction},
    worker::{Run, Shared, hooks::AtEnd},
};

pub(crate) const RECEIPT: RecordKind = RecordKind {
    name: "receipt",
    owner: Owner::ResumableJob,
    on_move: OnMove::Copied,
    labels: Labels::Nowhere,
};

/// The maximum length of a name, in bytes.
const MAX_NAME: usize = 128;

/// How long a receipt is kept after its job has ended. A second copy of a job on SQS lives for at
/// most 14 days.
const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);
/// How long a receipt is kept while its job may run again, beyond a planned wait.
const KEEP: Duration = Duration::from_secs(400 * 24 * 3600);
/// Longer waits count as this one, since backends cannot store any time.
const LONGEST_WAIT: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

#[derive(Serialize, Deserialize)]
struct Receipt {
    /// The stored name of the step around the call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    step: Option<String>,
}

/// The backend that has a receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Jobs,
    /// The one that is configured as `state.url`.
    State,
}

impl Place {
    fn store(self, queue: &Queue) -> Option<Store<'_>> {
        match self {
            Self::Jobs => queue.backend_store(),
            Self::State => queue.state_lender().and(queue.optional_store()),
        }
    }
}

/// The receipts that one run has written or found, each with whether a further call for it is a
/// mistake. It is none after a step has failed, or when a layer calls the handler again.
#[derive(Debug, Default)]
struct Receipts(Mutex<BTreeMap<(Place, RecordKey), bool>>);

impl Attachment for Receipts {
    fn restart(&self) {
        let mut receipts = self.0.lock();
        receipts.values_mut().for_each(|is_asked| *is_asked = false);
    }
}

impl JobContext {
    /// Lets the handler use the names of its effects once more, after a step has failed. The next
    /// try of that step may come in the same run.
    pub(crate) fn allow_effects_again(&self) {
        if let Some(receipts) = self.running().attachments.get::<Receipts>() {
            receipts.restart();
        }
    }

    /// Returns whether the effect with this name is still to be done for this job, and if so,
    /// stores a receipt in `tx`. For one job and name, at most one transaction that got `true`
    /// commits, however often the job is delivered.
    ///
    /// ```
    /// # use goqueue_core::{JobContext, JobResult, transaction::SqlClient};
    /// # async fn debit(_: &mut impl SqlClient) -> JobResult { Ok(()) }
    /// # async fn example(cx: JobContext, mut tx: impl SqlClient) -> JobResult {
    /// if cx.once_in(&mut tx, "debit").await? {
    ///     debit(&mut tx).await?;
    /// }
    /// // Then commit.
    /// # Ok(()) }
    /// ```
    ///
    /// `tx` is a transaction of any [client](crate::transaction) on the database of the queue, or
    /// on that of `state.url`. While another transaction that got `true` is open, the call waits
    /// for its end. The receipt is kept while the job waits or is a dead letter, and for 30 days
    /// after it has ended. A run may ask for a name again after a rollback, but not after a commit.
    ///
    /// # Locks
    /// The transaction locks its receipt and no job, so workers go on while it is open. There are
    /// two exceptions:
    ///
    /// - SQLite has one writer at a time. Workers wait for any transaction that has written.
    /// - On MySQL and MariaDB, a transaction that has waited for a receipt which was then rolled
    ///   back holds a gap lock. Writes of neighbouring rows of the table wait until it ends.
    ///
    /// At `REPEATABLE READ` and `SERIALIZABLE`, PostgreSQL may fail a transaction that has waited
    /// for another one.
    ///
    /// # Errors
    /// [`Error::RepeatedEffect`], which is permanent, if the run uses one name for two effects.
    /// [`Error::Invalid`] unless the name has 1 to 128 bytes without control characters, and
    /// [`Error::Unsupported`] if neither the queue nor `state.url` is on the transaction's kind of
    /// database. Otherwise the error of the database, such as a serialization failure if another
    /// delivery has just committed. Roll back after an error, and if the future is dropped.
    pub fn once_in<'a, Kind>(
        &'a self,
        tx: &'a mut impl Transaction<Kind>,
        name: impl AsRef<str>,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(self.write_receipt(tx.connection(), name.as_ref().to_owned()))
    }

    async fn write_receipt(&self, mut connection: Connection<'_>, name: String) -> Result<bool> {
        if !(1..=MAX_NAME).contains(&name.len()) || name.chars().any(char::is_control) {
            return Err(Error::Invalid {
                what: "name for `once_in`",
                given: name,
                allowed: "1 to 128 bytes without control characters",
            });
        }

        let stored = stored_name(self.envelope().own_restarts(), &name);
        let key = RECEIPT.key(format!("{}/{stored}", self.id()));
        let queue = self.queue_handle();
        let step = current_step();
        let receipt = Receipt { step: step.clone() };
        let record = Record::new(serde_json::to_vec(&receipt).unwrap_or_default());

        for place in [Place::Jobs, Place::State] {
            let Some(store) = place.store(queue) else {
                continue;
            };

            match store
                .insert_in(&mut connection, &key, &record, Lifetime::ExpiresIn(KEEP))
                .await
            {
                Err(Error::Unsupported { .. }) => {}
                Err(mut error) => {
                    if let Error::Backend { operation, .. } = &mut error {
                        *operation = "write the receipt of `once_in`";
                    }
                    return Err(error);
                }
                Ok(is_new) => {
                    let receipts = self.running().attachments.get_or_default::<Receipts>();
                    let was_asked =
                        receipts.0.lock().insert((place, key.clone()), true) == Some(true);
                    let is_of_other_step = async {
                        let first = store.get_found_in::<Receipt>(&mut connection, &key).await?;
                        let other = first.and_then(|first| first.step);
                        let other = other.filter(|other| Some(other) != step.as_ref());
                        // The former name of a renamed step is not passed, and its effect counts.
                        Result::<_>::Ok(other.is_some_and(|other| self.has_passed_step(&other)))
                    };
                    if !is_new && (was_asked || (self.has_steps() && is_of_other_step.await?)) {
                        let cure = "give each effect its own name, also in each round of a loop";
                        let source = JobError::permanent(cure).into_boxed();
                        return Err(Error::RepeatedEffect { name, source });
                    }

                    return Ok(is_new);
                }
            }
        }

        Err(queue.unsupported(capability::ONCE_IN))
    }
}

/// Gives receipts the expiry that fits the outcome of their job.
pub(crate) struct ReceiptKeeper;

impl AtEnd for ReceiptKeeper {
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let mut changes = Vec::new();
        for run in runs {
            if let Some(receipts) = run.running.attachments.get::<Receipts>()
                && let Some(keep) = new_expiry(&shared.queue, run)
            {
                let receipts = receipts.0.lock();
                changes.extend(
                    receipts
                        .keys()
                        .map(|(place, key)| (*place, keep, key.clone())),
                );
            }
        }

        if changes.is_empty() {
            return;
        }

        // No call may contain a key twice.
        changes.sort_unstable();
        changes.dedup();

        let queue = shared.patient.clone();
        let task = async move {
            for alike in changes.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
                let (place, keep, _) = alike[0];
                let keys = Vec::from_iter(alike.iter().map(|(.., key)| key.clone()));
                if let Some(store) = place.store(&queue)
                    && let Err(error) = store.renew(&keys, keep).await
                {
                    tracing::debug!(%error, "failed to change the expiry of receipts");
                }
            }
        };
        shared.tasks.spawn(task.boxed());
    }
}

/// Returns how long to keep the receipts of a run from now on, unless their first expiry is still
/// good.
fn new_expiry(queue: &Queue, run: &Run) -> Option<Duration> {
    let wait = match run.decision.outcome {
        JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay) => delay,
        JobOutcome::Dead(_) => queue.config().dead_letter.retention,
        outcome if outcome.is_final() => return Some(MONTH),
        _ => Duration::ZERO,
    };

    // Renew receipts only rarely, since a write can fail a serializable transaction of the next
    // delivery.
    let age = run.running.lease().id.age();
    (age.saturating_add(wait) > MONTH).then(|| wait.min(LONGEST_WAIT) + KEEP)
}
