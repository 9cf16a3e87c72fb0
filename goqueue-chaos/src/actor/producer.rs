use std::{future::IntoFuture, time::Duration};

use fastrand::Rng;
use goqueue::{Enqueued, Error, JobId, Queue, driver::UniqueCapability, state::Cancelled};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Part, transaction::Pool};
use crate::{
    ledger::{Answer, Event, Ledger},
    scenario::Scenario,
    task::{Ending, HEADER, LONGEST_HOLD, QUEUES, Task},
};

/// The number of unique keys, shared by all producers.
const UNIQUE_KEYS: usize = 6;
/// The number of ordering keys per producer.
const ORDERING_KEYS: usize = 3;
/// High enough that only few jobs die because of crashes.
const MANY: u32 = 12;

/// Enqueues jobs, one by one, in bulk and in transactions, until `stop` is cancelled.
pub(super) async fn produce(part: &Part, queue: &Queue, ledger: &Ledger, stop: &CancellationToken) {
    let mut producer = Producer {
        queue,
        ledger,
        name: &part.name,
        rng: Rng::with_seed(part.seed),
        count: 0,
        recent: Vec::new(),
        paused_until: Instant::now(),
    };
    // In other scenarios, a pause or the program's own pool would hide whether goqueue works.
    let is_mixed = part.scenario == Scenario::Mixed;
    let pool = Pool::of(queue).filter(|_| is_mixed);
    let (has_state, is_first) = (queue.state_store().is_some(), part.name.contains("-0-"));
    // The current call is completed, so that its result is in the ledger.
    while !stop.is_cancelled() {
        match (producer.rng.u8(0..20), &pool) {
            (0, _) => producer.enqueue_many().await,
            (19, _) if has_state => producer.cancel_one().await,
            // Only one producer pauses queues, so that it is known when a pause ends.
            (18, _) if has_state && is_first && is_mixed => producer.pause().await,
            (1..4, Some(pool)) => producer.enqueue_in_transaction(pool).await,
            _ => producer.enqueue_one().await,
        }
        let pause = producer.rng.u32(0..12 * part.pace);
        tokio::select! {
            () = stop.cancelled() => {}
            () = sleep(Duration::from_millis(pause.into())) => {}
        }
    }
}

pub(super) struct Producer<'a> {
    pub(super) queue: &'a Queue,
    ledger: &'a Ledger,
    name: &'a str,
    pub(super) rng: Rng,
    count: u32,
    /// The last jobs that were stored: their labels, queues and ids.
    recent: Vec<(String, String, JobId)>,
    paused_until: Instant,
}

impl Producer<'_> {
    /// Cancels one of the last jobs, which may be waiting, running or done.
    async fn cancel_one(&mut self) {
        if self.recent.is_empty() {
            return;
        }
        let (label, queue, id) = self.recent.swap_remove(self.rng.usize(..self.recent.len()));
        let cancelling = Event::Cancelling {
            label: label.clone(),
        };
        self.ledger.note(cancelling);
        let cancel = self.queue.job(queue, id);
        if let Some(Ok(Cancelled::Cancelled)) = self.unless_given_up(cancel.cancel()).await {
            self.ledger.note(Event::Cancelled { label });
        }
    }

    /// Pauses a queue for some seconds, if none is paused.
    async fn pause(&mut self) {
        if Instant::now() < self.paused_until {
            return;
        }
        let queue = QUEUES[self.rng.usize(..QUEUES.len())].to_owned();
        let lasts = Duration::from_millis(self.rng.u64(100..6_000));
        self.ledger.note(Event::Pausing {
            queue: queue.clone(),
            lasts,
        });
        self.paused_until = Instant::now() + lasts * 2;
        if self.queue.pause(&*queue).resume_after(lasts).await.is_ok() {
            self.ledger.note(Event::Paused { queue });
        }
    }

    async fn enqueue_one(&mut self) {
        let (queue, delay) = self.place();
        let task = self.task(queue, delay);
        let enqueue = self.queue.enqueue(task.clone()).queue(queue);
        let enqueue = enqueue.delay(delay).header(HEADER, queue);
        let answer = match self.unless_given_up(enqueue).await {
            Some(answer) => answer_of(answer.as_ref()),
            None => Answer::given_up(),
        };
        self.answered(task, answer);
    }

    async fn enqueue_many(&mut self) {
        let (queue, delay) = self.place();
        let tasks: Vec<_> = (0..self.rng.usize(2..30))
            .map(|_| self.task(queue, delay))
            .collect();
        let enqueue = self.queue.enqueue_all(tasks.clone()).queue(queue);
        let enqueue = enqueue.delay(delay).header(HEADER, queue);
        let answers: Vec<_> = match self.unless_given_up(enqueue).await {
            Some(Ok(all)) => all.iter().map(|one| answer_of(Ok(one))).collect(),
            Some(Err(Error::PartialBatch(partial))) => {
                let outcomes = partial.outcomes().iter();
                outcomes.map(|one| answer_of(one.as_ref())).collect()
            }
            Some(Err(error)) => vec![answer_of(Err(&error)); tasks.len()],
            None => vec![Answer::given_up(); tasks.len()],
        };
        for (task, answer) in tasks.into_iter().zip(answers) {
            self.answered(task, answer);
        }
    }

    /// Drops some calls before they return, as a timeout does.
    pub(super) async fn unless_given_up<F: IntoFuture>(&mut self, call: F) -> Option<F::Output> {
        let patience = match self.rng.usize(0..30) {
            short @ 0..5 => Duration::from_millis([0, 1, 3, 10, 100][short]),
            _ => Duration::MAX,
        };
        timeout(patience, call).await.ok()
    }

    pub(super) fn answered(&mut self, task: Task, answer: Answer) {
        const RECENT: usize = 50;
        let label = task.label;
        if let Answer::Stored(id) = &answer
            && let Ok(id) = id.parse()
        {
            if self.recent.len() == RECENT {
                self.recent.remove(0);
            }
            self.recent.push((label.clone(), task.queue, id));
        }
        self.ledger.note(Event::Answer { label, answer });
    }

    /// Chooses a queue and a delay.
    pub(super) fn place(&mut self) -> (&'static str, Duration) {
        let delay = match self.rng.u8(0..10) {
            0 => Duration::from_millis(self.rng.u64(0..2_000)),
            _ => Duration::ZERO,
        };
        (QUEUES[self.rng.usize(..QUEUES.len())], delay)
    }

    /// Creates a job and records in the ledger that it will be enqueued.
    pub(super) fn task(&mut self, queue: &str, delay: Duration) -> Task {
        self.count += 1;
        let (ending, max_attempts) = match self.rng.u8(0..20) {
            0 => (Ending::Permanent, MANY),
            1 => (Ending::Fail, self.rng.u32(1..4)),
            2 => (Ending::Snooze, MANY),
            3..5 => (Ending::FailFirst(self.rng.u32(1..3)), MANY),
            _ => (Ending::Succeed, MANY),
        };
        let can = self.queue.capabilities();
        let (order, unique) = match self.rng.u8(0..10) {
            0..3 if can.ordering => {
                let key = self.rng.usize(0..ORDERING_KEYS);
                (Some(format!("{}-{key}", self.name)), None)
            }
            3..5 if can.unique == UniqueCapability::Exact => {
                let key = self.rng.usize(0..UNIQUE_KEYS);
                (None, Some(format!("only-{key}")))
            }
            _ => (None, None),
        };
        // Some jobs run longer than a lease.
        let takes = match self.rng.u8(..) {
            0..3 if order.is_none() => self.rng.u64(1_000..3_500),
            3..60 => 0,
            _ => self.rng.u64(0..40),
        };
        let hold = match self.rng.u8(0..4) {
            0 if unique.is_some() => LONGEST_HOLD.mul_f64(self.rng.f64()),
            _ => Duration::ZERO,
        };
        let task = Task {
            label: format!("{}-{}", self.name, self.count),
            queue: queue.into(),
            ending,
            max_attempts,
            order,
            unique,
            hold,
            delay,
            takes: Duration::from_millis(takes),
            padding: "x".repeat(self.rng.usize(0..400)),
            is_scheduled: false,
        };
        self.ledger.note(Event::Intent(task.clone()));
        task
    }
}

pub(super) fn answer_of(answer: Result<&Enqueued, &Error>) -> Answer {
    match answer {
        Ok(Enqueued::Stored(id)) => Answer::Stored(id.to_string()),
        Ok(Enqueued::Duplicate(id)) => Answer::Duplicate(id.to_string()),
        Err(error) => Answer::Failed(error.to_string()),
    }
}
