//! Long polls. SQS cannot cancel a poll: even if its connection is closed, the poll takes the next
//! job, which is then hidden until its lease expires. So each poll runs to its end in a task of its
//! own.
//!
//! A *reservation* is one request of a worker for jobs. If it ends before its poll, the next
//! reservation takes the poll over. If there is no next reservation, the jobs are put back, and a
//! stopping worker waits for that. Polls are only taken over within one runtime, since another
//! runtime may end or stand still.
//!
//! On a FIFO queue, putting back a job with an ordering key costs it an attempt. So there each poll
//! needs a free slot until it ends, and with fewer free slots than queues, the queues take turns.

use std::{
    iter,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{
    Result,
    driver::{ReserveRequest, Reserved},
};
use parking_lot::Mutex;
use tokio::{
    runtime::{self, Handle},
    sync::mpsc,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    claim::Receive,
    driver::Inner,
    error::{Fault, Meaning},
    limits::MAX_WAIT,
    message::Message,
    queues::SqsQueue,
};

/// The shortest duration of a poll that returns nothing. Some implementations do not wait.
const SHORTEST: Duration = Duration::from_secs(1);
/// The longest wait of one reservation. It may end earlier than requested.
const LONGEST: Duration = Duration::from_secs(24 * 3600);
/// How long a job with an ordering key waits for the next reservation before it is put back.
const KEPT: Duration = Duration::from_secs(5);
/// The pause between two checks that cost no call.
const RECHECK: Duration = Duration::from_millis(50);

type Received = Result<Vec<Arc<Message>>, Fault>;
type Reservation = mpsc::UnboundedSender<Received>;

/// The long polls in progress. Each is dropped when its jobs have been passed on or put back.
pub(crate) type Polls = Mutex<Vec<Weak<Poll>>>;

#[derive(Debug)]
pub(crate) struct Poll {
    runtime: runtime::Id,
    queue: Arc<SqsQueue>,
    lease: Duration,
    /// The reservation that gets the result. `None` when it is too late to join.
    reservation: Mutex<Option<Reservation>>,
    /// Whether the poll has returned a job that waits for a reservation.
    has_job: AtomicBool,
}

impl Poll {
    /// Whether no reservation waits for it.
    fn is_abandoned(&self) -> bool {
        let reservation = self.reservation.lock();
        reservation
            .as_ref()
            .is_none_or(mpsc::UnboundedSender::is_closed)
    }

    /// Lets `reservation` take this poll over, if the result is still to come and no other
    /// reservation waits for it. Returns whether that succeeded.
    fn join(&self, queue: &SqsQueue, lease: Duration, reservation: &Reservation) -> bool {
        let mut current = self.reservation.lock();
        let can_join = *self.queue == *queue
            && self.lease == lease
            && current
                .as_ref()
                .is_some_and(mpsc::UnboundedSender::is_closed);

        if can_join {
            *current = Some(reservation.clone());
        }
        can_join
    }

    /// Sends the result to a reservation, waiting up to `patience` for one to join. Returns the
    /// result if no reservation takes it.
    async fn deliver(&self, mut result: Received, patience: Duration) -> Option<Received> {
        let until = Instant::now() + patience;
        loop {
            {
                let mut current = self.reservation.lock();
                let reservation = current.take()?;
                result = reservation.send(result).err()?.0;
                if Instant::now() >= until {
                    return Some(result);
                }
                *current = Some(reservation);
            }

            self.has_job.store(true, Relaxed);
            sleep(RECHECK).await;
        }
    }
}

impl Inner {
    pub(crate) async fn wait_for_jobs(
        self: &Arc<Self>,
        request: ReserveRequest,
    ) -> Result<Vec<Reserved>> {
        let mut ends = Instant::now() + request.wait.min(LONGEST);
        loop {
            let may_have_others = false;
            let queues: Vec<_> = self
                .served(&request.queues, may_have_others)
                .await?
                .into_iter()
                .flatten()
                .collect();

            let (reservation, mut results) = mpsc::unbounded_channel();
            if !self.poll_all(&queues, &request, ends, &reservation) {
                // The caller may have more free slots by then.
                ends = ends.min(Instant::now() + RECHECK);
            }
            drop(reservation);

            let first = tokio::select! {
                biased;
                first = results.recv() => first,
                () = request.cancel.cancelled() => None,
                () = self.gate.closed().cancelled() => None,
                () = sleep_until(ends) => None,
            };
            results.close();

            let mut messages = Vec::new();
            let mut failed = None;
            for result in first
                .into_iter()
                .chain(iter::from_fn(|| results.try_recv().ok()))
            {
                match result {
                    Ok(received) => messages.extend(received),
                    // The queue was deleted. It is looked up again.
                    Err(fault) if fault.meaning == Meaning::NoQueue => {}
                    Err(fault) => failed = Some(fault),
                }
            }

            // A poll that was started for another reservation may return more than requested.
            let beyond = messages.split_off(request.max.min(messages.len()));
            self.put_back(beyond).await;
            let jobs = self.accept(messages).await;

            let is_over = queues.is_empty()
                || request.cancel.is_cancelled()
                || self.gate.closed().is_cancelled()
                || Instant::now() >= ends;
            match failed {
                Some(fault) if jobs.is_empty() => return Err(fault.into()),
                _ if !jobs.is_empty() || is_over => return Ok(jobs),
                _ => {}
            }
        }
    }

    /// Polls the queues for a reservation. Takes over the polls in progress that no other
    /// reservation waits for, and starts polls for the other queues. Returns false if the polls in
    /// progress leave no slot for the other queues.
    fn poll_all(
        self: &Arc<Self>,
        queues: &[Arc<SqsQueue>],
        request: &ReserveRequest,
        ends: Instant,
        reservation: &Reservation,
    ) -> bool {
        let lease = request.lease;
        let in_progress = self.polls_in_progress();
        let join = |queue: &SqsQueue| {
            in_progress
                .iter()
                .any(|poll| poll.join(queue, lease, reservation))
        };
        let mut others = Vec::from_iter(queues.iter().filter(|queue| !join(queue)));

        let mut wait = poll_time(ends - Instant::now(), lease);
        if self.settings.names.is_fifo && request.max < queues.len() && !others.is_empty() {
            let free = request.max.saturating_sub(queues.len() - others.len());
            if free == 0 {
                return false;
            }

            others.sort_by_cached_key(|queue| *queue.empty_since.lock());
            others.truncate(free);
            wait = SHORTEST;
        }

        for queue in others {
            let asked = request.queues.iter().find(|from| from.queue == queue.name);
            let share = asked.map_or(request.max, |from| from.share);
            let max = share
                .min(request.max / queues.len())
                .clamp(1, self.max_receive());
            self.poll(queue, Receive { max, lease, wait }, reservation);
        }

        true
    }

    /// Returns how many of a reservation's slots are not needed by earlier polls. Returns zero if a
    /// poll already has a job for the reservation.
    pub(crate) fn room(&self, request: &ReserveRequest) -> usize {
        if !self.settings.names.is_fifo {
            return request.max;
        }

        let mut polls = self.polls_in_progress();
        polls.retain(|poll| {
            let is_asked = (request.queues.iter()).any(|from| from.queue == poll.queue.name);
            is_asked
                && poll.lease == request.lease
                && poll.is_abandoned()
                && poll.reservation.lock().is_some()
        });

        if polls.iter().any(|poll| poll.has_job.load(Relaxed)) {
            return 0;
        }
        request.max.saturating_sub(polls.len())
    }

    /// Returns the polls of the caller's runtime.
    fn polls_in_progress(&self) -> Vec<Arc<Poll>> {
        let mut polls = self.polls.lock();
        let runtime = Handle::current().id();
        polls.retain(|poll| poll.strong_count() > 0);
        let all = polls.iter().filter_map(Weak::upgrade);
        all.filter(|poll| poll.runtime == runtime).collect()
    }

    fn poll(self: &Arc<Self>, queue: &Arc<SqsQueue>, receive: Receive, reservation: &Reservation) {
        let poll = Arc::new(Poll {
            runtime: Handle::current().id(),
            queue: Arc::clone(queue),
            lease: receive.lease,
            reservation: Mutex::new(Some(reservation.clone())),
            has_job: AtomicBool::new(false),
        });
        self.polls.lock().push(Arc::downgrade(&poll));

        let inner = Arc::clone(self);
        tokio::spawn(async move {
            let began = Instant::now();
            let result = inner.receive(&poll.queue, receive).await;
            if result.as_ref().is_ok_and(Vec::is_empty) {
                sleep_until(began + SHORTEST).await;
            }

            let is_kept = |job: &Arc<Message>| inner.is_ordered(job) && inner.due_in(job).is_zero();
            let patience = if result.iter().flatten().any(is_kept) {
                KEPT.min(poll.lease / 8)
            } else {
                Duration::ZERO
            };
            if let Some(Ok(messages)) = poll.deliver(result, patience).await {
                inner.put_back(messages).await;
            }
        });
    }

    /// Whether a long poll of this queue is in progress.
    pub(crate) fn is_polling(&self, queue: &SqsQueue) -> bool {
        let polls = self.polls_in_progress();
        polls.iter().any(|poll| *poll.queue == *queue)
    }

    /// Waits until the polls that no reservation waits for have ended: at most as long as a long
    /// poll takes.
    pub(crate) async fn end_polls(&self) {
        let is_over = || {
            let polls = self.polls_in_progress();
            !polls.iter().any(|poll| poll.is_abandoned())
        };
        if is_over() {
            return;
        }

        tracing::info!("waiting for a long poll to end: it may still receive a job");
        let all_over = async {
            while !is_over() {
                sleep(RECHECK).await;
            }
        };

        let longest = MAX_WAIT + KEPT + self.settings.table.response_timeout;
        if timeout(longest, all_over).await.is_err() {
            tracing::warn!(
                "long poll did not end in time: a job that it receives is redelivered when its \
                 lease expires"
            );
        }
    }
}

/// Returns the duration of a poll, in the whole seconds of SQS, given the rest of the wait. Leases
/// count from the start of the poll, and a stopping worker waits for its end.
fn poll_time(left: Duration, lease: Duration) -> Duration {
    let exact = left.min(lease / 4).min(MAX_WAIT);
    let nearest = exact + Duration::from_millis(499);
    Duration::from_secs(nearest.as_secs().max(1))
}
