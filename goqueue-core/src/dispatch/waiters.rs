//! The reservations that wait for a job, and direct dispatch of a pushed job to one of them.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ReserveRequest;
use crate::{
    driver::{NewJob, Reserved},
    error::Result,
    job::QueueName,
};

/// The reservations that wait for a job. A push can wake them or pass its job to one directly.
///
/// A job is passed directly only to a reservation that has polled, found nothing and was not woken
/// since. So it never overtakes jobs that were pushed earlier through the same driver.
#[derive(Debug, Default)]
pub(super) struct Waiters(Mutex<Vec<Arc<Waiter>>>);

#[derive(Debug)]
struct Waiter {
    queues: Vec<QueueName>,
    lease: Duration,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug)]
enum State {
    /// Polling the backend.
    Polling,
    /// Has to poll again.
    Woken,
    /// Has polled and found nothing. Accepts direct dispatch.
    Open,
    /// A push is storing a job for it.
    Promised,
    Dispatched(Reserved),
    Gone,
}

impl Waiters {
    /// Registers a reservation. Jobs pushed from now on are not missed.
    pub(super) fn wait(&self, request: &ReserveRequest) -> Waiting<'_> {
        let queues = request.queues.iter().map(|share| share.queue.clone());
        let waiter = Arc::new(Waiter {
            queues: queues.collect(),
            lease: request.lease,
            state: Mutex::new(State::Polling),
            changed: Notify::new(),
        });

        self.0.lock().push(Arc::clone(&waiter));
        Waiting {
            waiters: self,
            waiter,
        }
    }

    /// Wakes all reservations of a queue.
    pub(super) fn wake(&self, queue: &QueueName) {
        let waiters = self.0.lock();
        let waiting = waiters.iter().filter(|one| one.queues.contains(queue));
        waiting.for_each(|waiter| waiter.wake());
    }

    pub(super) fn any(&self) -> bool {
        !self.0.lock().is_empty()
    }

    pub(super) fn wake_all(&self) {
        self.0.lock().iter().for_each(|waiter| waiter.wake());
    }

    /// Finds a reservation to pass this job to directly. The job must be due at once and have no
    /// keys, and the reservation must have polled its queue and found nothing.
    pub(super) fn recipient(&self, job: &NewJob) -> Option<Recipient> {
        if !job.is_plain() || !crate::job::Route::of(&job.body).is_plain() {
            return None;
        }

        let waiters = self.0.lock();
        let mut waiting = waiters.iter().filter(|one| one.queues.contains(&job.queue));
        let waiter = waiting.find(|waiter| {
            let mut state = waiter.state.lock();
            let is_open = matches!(*state, State::Open);
            if is_open {
                *state = State::Promised;
            }
            is_open
        })?;

        Some(Recipient(Arc::clone(waiter)))
    }
}

impl Waiter {
    fn wake(&self) {
        let mut state = self.state.lock();
        if matches!(*state, State::Polling | State::Open) {
            *state = State::Woken;
        }
        self.changed.notify_one();
    }
}

/// A waiting reservation. Dropping it ends the wait.
#[derive(Debug)]
pub(super) struct Waiting<'a> {
    waiters: &'a Waiters,
    waiter: Arc<Waiter>,
}

impl Waiting<'_> {
    /// Accepts direct dispatch from now on. Call it after a poll has found nothing and before
    /// [`woken`](Self::woken).
    ///
    /// If a job was pushed during the poll, [`woken`](Self::woken) resolves at once.
    pub(super) fn open(&self) {
        let mut state = self.waiter.state.lock();
        if matches!(*state, State::Polling) {
            *state = State::Open;
        }
    }

    /// Resolves when a job was pushed since the last time it resolved. Cancel safe.
    pub(super) async fn woken(&self) {
        self.waiter.changed.notified().await;
    }

    /// Stops accepting direct dispatch. Call it before each poll. Returns the job that was passed
    /// directly, if any; the reservation must then end.
    #[must_use = "the job is under a lease"]
    pub(super) fn dispatched(&self) -> Option<Reserved> {
        let mut state = self.waiter.state.lock();
        if matches!(*state, State::Promised) {
            return None;
        }

        match mem::replace(&mut *state, State::Polling) {
            State::Dispatched(job) => Some(job),
            _ => None,
        }
    }

    /// Ends the wait with the result `found`. A job that was passed directly in the meantime comes
    /// first, since the producer may have pushed the others after it, and replaces an error. If
    /// there are then more than `max` jobs, the last one is returned separately and must be
    /// released.
    #[must_use = "the job is under a lease"]
    pub(super) fn end(
        self,
        found: Result<Vec<Reserved>>,
        max: usize,
    ) -> (Result<Vec<Reserved>>, Option<Reserved>) {
        let State::Dispatched(job) = mem::replace(&mut *self.waiter.state.lock(), State::Gone)
        else {
            return (found, None);
        };

        match found {
            Ok(mut jobs) => {
                jobs.insert(0, job);
                let unwanted = if jobs.len() > max { jobs.pop() } else { None };
                (Ok(jobs), unwanted)
            }
            Err(_) => (Ok(vec![job]), None),
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        *self.waiter.state.lock() = State::Gone;
        let mut waiters = self.waiters.0.lock();
        waiters.retain(|waiter| !Arc::ptr_eq(waiter, &self.waiter));
    }
}

/// The reservation that will receive the job about to be stored. Dropping it without a job wakes
/// the reservation.
#[derive(Debug)]
pub(super) struct Recipient(Arc<Waiter>);

impl Recipient {
    /// Returns the duration of the lease to store the job with.
    pub(super) fn lease(&self) -> Duration {
        self.0.lease
    }

    /// Passes the job to the reservation.
    ///
    /// # Errors
    /// Returns the job if the reservation has ended in the meantime. It must then be released.
    pub(super) fn pass(self, job: Reserved) -> Result<(), Reserved> {
        let mut state = self.0.state.lock();
        if !matches!(*state, State::Promised) {
            return Err(job);
        }

        *state = State::Dispatched(job);
        Ok(())
    }
}

impl Drop for Recipient {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if matches!(*state, State::Promised) {
            *state = State::Woken;
        }
        self.0.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{
        driver::{Lease, LeaseToken, QueueShare},
        error::Error,
        job::JobId,
    };

    fn queue(name: &str) -> QueueName {
        QueueName::new(name).unwrap()
    }

    fn request(queues: &[&str]) -> ReserveRequest {
        let queues = queues.iter().map(|name| QueueShare::new(queue(name), 1));
        ReserveRequest::new(queues.collect(), 1, Duration::from_secs(30))
    }

    fn job(name: &str) -> NewJob {
        NewJob {
            queue: queue(name),
            id: JobId::new(),
            body: Bytes::from_static(b"{}"),
            delay: Duration::ZERO,
            ordering_key: None,
            unique: None,
        }
    }

    fn reserved(job: &NewJob) -> Reserved {
        Reserved {
            body: job.body.clone(),
            attempt: 1,
            lost: 0,
            lease: Lease {
                queue: job.queue.clone(),
                id: job.id,
                token: LeaseToken::from(1),
            },
        }
    }

    type Found = Result<Vec<Reserved>>;

    fn failed() -> Found {
        Err(Error::NoRuntime)
    }

    fn nothing() -> Found {
        Ok(Vec::new())
    }

    /// Returns how many jobs the reservation has in the end, and whether one was returned
    /// separately.
    fn ended(waiting: Waiting<'_>, found: Found, max: usize) -> (Option<usize>, bool) {
        let (found, unwanted) = waiting.end(found, max);
        (found.ok().map(|jobs| jobs.len()), unwanted.is_some())
    }

    async fn is_woken(waiting: &Waiting<'_>) -> bool {
        let soon = Duration::from_millis(20);
        tokio::time::timeout(soon, waiting.woken()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_queues_waited_for_wake() {
        let waiters = Waiters::default();
        let waiting = waiters.wait(&request(&["a", "b"]));

        waiters.wake(&queue("c"));
        assert!(!is_woken(&waiting).await);

        waiters.wake(&queue("b"));
        assert!(is_woken(&waiting).await);

        drop(waiting);
        assert!(waiters.0.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_is_passed_to_a_reservation_that_has_polled_and_found_nothing() {
        let waiters = Waiters::default();
        let waiting = waiters.wait(&request(&["a"]));
        let job = job("a");
        assert!(waiters.recipient(&job).is_none(), "it is still polling");

        waiting.open();
        let recipient = waiters.recipient(&job).unwrap();
        assert_eq!(recipient.lease(), Duration::from_secs(30));
        assert!(waiters.recipient(&job).is_none(), "it gets one job");
        assert!(waiting.dispatched().is_none(), "it is promised, not stored");

        recipient.pass(reserved(&job)).unwrap();
        assert!(is_woken(&waiting).await);
        assert_eq!(waiting.dispatched().unwrap().lease.id, job.id);
        assert_eq!(ended(waiting, nothing(), 1), (Some(0), false));
    }

    #[test]
    fn a_job_that_was_passed_directly_is_not_overtaken() {
        let waiters = Waiters::default();
        let waiting = waiters.wait(&request(&["a"]));
        let first = job("a");
        let second = job("a");

        waiting.open();
        let recipient = waiters.recipient(&first).unwrap();
        assert!(waiting.dispatched().is_none());

        // While the reservation polls once more, the next push arrives.
        recipient.pass(reserved(&first)).unwrap();
        let (found, unwanted) = waiting.end(Ok(vec![reserved(&second)]), 1);

        assert_eq!(found.unwrap()[0].lease.id, first.id);
        assert_eq!(unwanted.unwrap().lease.id, second.id);
    }

    #[tokio::test(start_paused = true)]
    async fn no_job_overtakes_another_that_was_pushed_during_the_poll() {
        let waiters = Waiters::default();
        let waiting = waiters.wait(&request(&["a"]));

        waiters.wake(&queue("a"));
        waiting.open();
        assert!(waiters.recipient(&job("a")).is_none());
        assert!(is_woken(&waiting).await);
        assert!(waiting.dispatched().is_none());

        waiting.open();
        waiters.wake(&queue("a"));
        assert!(waiters.recipient(&job("a")).is_none());
    }

    #[test]
    fn only_plain_jobs_of_its_queues_are_passed() {
        let waiters = Waiters::default();
        let waiting = waiters.wait(&request(&["a"]));
        waiting.open();

        let delayed = NewJob {
            delay: Duration::from_millis(1),
            ..job("a")
        };
        let ordered = NewJob {
            ordering_key: Some("k".into()),
            ..job("a")
        };

        for other in [job("b"), delayed, ordered] {
            assert!(waiters.recipient(&other).is_none(), "{other:?}");
        }
        assert!(waiters.recipient(&job("a")).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_broken_promise_wakes() {
        let waiters = Waiters::default();
        let waiting = waiters.wait(&request(&["a"]));
        waiting.open();

        drop(waiters.recipient(&job("a")).unwrap());
        assert!(is_woken(&waiting).await);
        assert!(waiting.dispatched().is_none());
    }

    #[test]
    fn an_ended_reservation_gets_no_job_and_loses_none() {
        let waiters = Waiters::default();
        let waiting = waiters.wait(&request(&["a"]));
        waiting.open();
        let late = waiters.recipient(&job("a")).unwrap();
        assert_eq!(ended(waiting, nothing(), 1), (Some(0), false));
        assert!(late.pass(reserved(&job("a"))).is_err());

        let one = || Ok(vec![reserved(&job("a"))]);
        for (found, max, expected) in [
            (nothing(), 1, (Some(1), false)),
            (one(), 2, (Some(2), false)),
            (one(), 1, (Some(1), true)),
            (failed(), 1, (Some(1), false)),
        ] {
            let waiting = waiters.wait(&request(&["a"]));
            waiting.open();
            let recipient = waiters.recipient(&job("a")).unwrap();
            recipient.pass(reserved(&job("a"))).unwrap();

            assert_eq!(ended(waiting, found, max), expected);
        }

        let waiting = waiters.wait(&request(&["a"]));
        assert_eq!(ended(waiting, failed(), 1), (None, false));
    }
}
