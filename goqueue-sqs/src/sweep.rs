//! Dead letters are listed, requeued and deleted by receiving them, since SQS has no other way.
//! That hides them from other callers, so those that stay are made visible again at the end.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use goqueue_core::{
    Error, JobId, Result,
    dead_letter::DeadReason,
    driver::{DeadLetterInfo, Selection},
    retry::TransientBackoff,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    attributes::{ATTEMPTS, DIED_AT, ERROR, REASON, job_message},
    driver::{Inner, NAME},
    error::{Fault, Meaning},
    inspect::INSPECT,
    keys,
    message::Message,
    names::Kind,
    queues::SqsQueue,
    scan::{Scan, Until},
    settle::End,
};

/// The most attempts to move a throttled message.
const TRIES: usize = 4;
/// The most dead letters, and bytes of their bodies, of one listing. Later ones are found when the
/// first ones are requeued or deleted.
const MAX_LISTED: usize = 10_000;
const MAX_BYTES: usize = 64 * 1024 * 1024;

/// One pass over the messages of a queue.
pub(crate) struct Sweep {
    inner: Arc<Inner>,
    scan: Scan,
}

impl Inner {
    /// Runs a sweep in a task of its own. If the caller is cancelled, the sweep still completes its
    /// batch and makes the other messages visible again.
    pub(crate) async fn sweep<
        T: Send + 'static,
        Fut: Future<Output = Result<T>> + Send + 'static,
    >(
        self: &Arc<Self>,
        queue: Arc<SqsQueue>,
        kind: Kind,
        run: impl FnOnce(Sweep) -> Fut,
    ) -> Result<T> {
        let cancelled = CancellationToken::new();
        let _cancel_on_drop: DropGuard = cancelled.clone().drop_guard();
        let sweep = Sweep {
            inner: Arc::clone(self),
            scan: Scan::start(Arc::clone(self), queue, kind, cancelled).await?,
        };

        let done = self.tasks.spawn(run(sweep)).await;
        done.unwrap_or(Err(Error::Closed { driver: NAME }))
    }
}

impl Sweep {
    /// Returns the dead letters by id, or only those received until `wanted` was found. It only
    /// warns if SQS counts more, since that count may be old.
    pub(crate) async fn list(
        mut self,
        wanted: Option<JobId>,
    ) -> Result<BTreeMap<JobId, DeadLetterInfo>> {
        let listed = self.list_until(wanted).await;
        self.scan.end().await;
        listed
    }

    async fn list_until(
        &mut self,
        wanted: Option<JobId>,
    ) -> Result<BTreeMap<JobId, DeadLetterInfo>> {
        let mut listed = BTreeMap::new();
        let mut bytes = 0;
        let is_found = |listed: &BTreeMap<_, _>| wanted.is_some_and(|id| listed.contains_key(&id));
        let mut is_full = false;

        while !is_found(&listed) && !is_full {
            let messages = self.scan.next(Until::Counted).await?;
            if messages.is_empty() {
                break;
            }

            for message in messages {
                bytes += message.body.len();
                listed.insert(message.id, info(&message));
                self.scan.keep(message);
            }
            is_full = listed.len() >= MAX_LISTED || bytes >= MAX_BYTES;
        }

        if !is_found(&listed) && (is_full || self.scan.missed > 0) {
            let why = if is_full {
                "one listing covers no more".into()
            } else {
                self.missed()
            };
            tracing::warn!("only {} dead letters were read: {why}", listed.len());
        }

        Ok(listed)
    }

    fn missed(&self) -> String {
        format!(
            "about {} more could not be received, as while another process lists them; try again in a minute",
            self.scan.missed
        )
    }

    /// Moves the selected messages to another queue as new jobs, or deletes them if there is none.
    /// Returns the number of jobs. Fails if some stay.
    pub(crate) async fn remove(
        mut self,
        which: Selection,
        to: Option<Arc<SqsQueue>>,
    ) -> Result<u64> {
        let removed = self.remove_until(which, to.as_ref()).await;
        self.scan.end().await;
        removed
    }

    async fn remove_until(&mut self, which: Selection, to: Option<&Arc<SqsQueue>>) -> Result<u64> {
        let wanted: Option<HashSet<JobId>> = match which {
            Selection::All => None,
            Selection::Ids(ids) => Some(ids.into_iter().collect()),
        };

        // For each handled job, the latest send time among the messages that had been received when
        // it was handled.
        let mut done: HashMap<JobId, u64> = HashMap::new();
        let mut latest = 0;

        // The jobs that have left the queue, and the last error that has kept a job from leaving.
        let mut removed = HashSet::new();
        let mut failed = None;
        let has_all = |removed: &HashSet<JobId>| {
            wanted
                .as_ref()
                .is_some_and(|ids| ids.len() == removed.len())
        };

        loop {
            let until = if has_all(&removed) {
                Until::Counted
            } else {
                Until::Confirmed
            };
            let messages = match self.scan.next(until).await {
                Ok(messages) => messages,
                Err(fault) => {
                    failed = Some(fault);
                    break;
                }
            };
            if messages.is_empty() {
                break;
            }

            latest = messages.iter().map(|one| one.sent).fold(latest, u64::max);
            let mut ends = Vec::with_capacity(messages.len());
            for message in messages {
                let is_wanted = wanted.as_ref().is_none_or(|ids| ids.contains(&message.id));
                let end = match (to, done.get(&message.id)) {
                    _ if !is_wanted => None,
                    (None, _) => Some(End::Delete),
                    (Some(queue), None) => self
                        .requeued(&message, queue)
                        .map_err(|fault| failed = Some(fault))
                        .ok(),
                    // A lost response can leave a second dead letter of a job, which is removed
                    // with the first. A dead letter that was sent later stays: the job was requeued
                    // and has failed again.
                    (_, Some(by_then)) => (message.sent <= *by_then).then_some(End::Delete),
                };

                match end {
                    Some(end) => {
                        done.entry(message.id).or_insert(latest);
                        ends.push((message, end));
                    }
                    None => self.scan.keep(message),
                }
            }

            if let Err(fault) = self.end(ends, &mut removed).await {
                failed = Some(fault);
                break;
            }
        }

        let (meaning, why) = match failed {
            Some(fault) => (fault.meaning, format!("not all: {}", fault.text())),
            None if self.scan.missed > 0 && !has_all(&removed) => (Meaning::Refused, self.missed()),
            None => return Ok(removed.len() as u64),
        };
        Err(Fault::new(
            meaning,
            INSPECT,
            format!("{} done, but {why}", removed.len()),
        )
        .into())
    }

    /// Ends messages, and adds their jobs to `removed`. Those that fail are kept.
    async fn end(
        &mut self,
        mut ends: Vec<(Arc<Message>, End)>,
        removed: &mut HashSet<JobId>,
    ) -> Result<(), Fault> {
        let mut backoff = TransientBackoff::new();
        let mut outcome = Ok(());

        for left in (0..TRIES).rev() {
            let results = self.inner.end(ends.clone(), INSPECT).await;
            for ((message, end), result) in std::mem::take(&mut ends).into_iter().zip(results) {
                match result {
                    Ok(()) => drop(removed.insert(message.id)),
                    Err(fault) if fault.meaning == Meaning::Refused && left > 0 => {
                        ends.push((message, end));
                    }
                    Err(fault) => {
                        self.scan.keep(message);
                        outcome = Err(fault);
                    }
                }
            }

            if ends.is_empty() {
                break;
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }

        outcome
    }

    /// Replaces a dead letter with its job, without any attempts.
    fn requeued(&self, dead: &Message, queue: &Arc<SqsQueue>) -> Result<End, Fault> {
        let refused = |text: String| Fault::new(Meaning::Permanent, INSPECT, text);
        if dead.is_too_new() {
            let id = dead.id;
            return Err(refused(format!(
                "dead letter `{id}` was stored by a newer release; update goqueue"
            )));
        }

        let job = job_message(dead.id, &dead.body, [], &dead.foreign, queue.max_message);
        let mut job = job.map_err(|error| refused(error.to_string()))?;
        if self.inner.settings.names.is_fifo {
            job.message_group_id = dead.group.clone();
            job.message_deduplication_id = Some(keys::copy_of(dead.id, &dead.message_id));
        }

        Ok(End::Replace(Arc::clone(queue), job))
    }
}

fn info(message: &Message) -> DeadLetterInfo {
    let reason = message.text(REASON).and_then(|reason| reason.parse().ok());
    let foreign = "not a dead letter stored by goqueue";
    let no_error = if reason.is_none() { foreign } else { "" };

    DeadLetterInfo {
        id: message.id,
        queue: message.queue.name.clone(),
        reason: reason.unwrap_or(DeadReason::Undecodable),
        error: message.text(ERROR).unwrap_or(no_error).to_owned(),
        attempts: message.number(ATTEMPTS).unwrap_or(0),
        died_at: message.number(DIED_AT).unwrap_or(message.sent),
        body: message.body.clone(),
    }
}
