//! One pass of a waiting reservation over the queues that may have jobs.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    ClaimOptions, Dispatcher, Quota, ReserveRequest, Weights,
    peers::Notice,
    queues::{Empty, Question},
    reserve::Found,
};
use crate::{
    driver::{Claim, Driver, Polling, QueueShare},
    error::Result,
    job::QueueName,
};

/// The most notices in one text. Each has less than 130 bytes.
const MAX_NOTICES: usize = 40;

impl dyn Driver {
    /// Polls the empty queues if it is time for that, and claims from those that may have jobs.
    pub(super) async fn poll_and_claim(
        &self,
        polling: &dyn Polling,
        request: &ReserveRequest,
        weights: &mut Weights,
        options: ClaimOptions,
        idle: Duration,
        wait: Duration,
    ) -> Result<Found> {
        let mut pass = Pass {
            dispatcher: self.dispatcher(),
            polling,
            claims: Vec::new(),
            notices: Vec::new(),
        };

        if !request.cancel.is_cancelled() {
            pass.poll(&request.queues, idle).await?;
        }

        let mut queues = pass.dispatcher.queues.lock().to_claim(&request.queues);
        // The shares of the empty queues are divided at once, which saves a second claim.
        let spare = (queues.iter()).fold(request.max, |left, from| left.saturating_sub(from.share));
        weights.divide(spare, &mut queues);

        let request_now = ReserveRequest {
            queues,
            cancel: request.cancel.clone(),
            ..*request
        };
        // The idle time is zero, since these queues most likely have jobs.
        let found = self.claim_round(
            &request_now,
            weights,
            options,
            Duration::ZERO,
            wait,
            &mut pass,
        );
        let jobs = found.await?.jobs;

        let next = pass.dispatcher.queues.lock().next(&request.queues);
        Ok(Found { jobs, next })
    }
}

/// Records the answers of a pass, and announces the empty queues at its end.
struct Pass<'a> {
    dispatcher: &'a Dispatcher,
    polling: &'a dyn Polling,
    /// The claims in progress.
    claims: Vec<(QueueName, Question)>,
    notices: Vec<Notice>,
}

impl Pass<'_> {
    async fn poll(&mut self, shares: &[QueueShare], idle: Duration) -> Result<()> {
        let (queues, questions) = self.dispatcher.queues.lock().begin_poll(shares);
        if queues.is_empty() {
            return Ok(());
        }

        let began = Instant::now();
        let answers = self.polling.poll(&queues, idle).await?;
        let time = began.elapsed();
        self.dispatcher.queues.lock().note_poll_time(time);

        for ((queue, question), next) in queues.iter().zip(questions).zip(answers) {
            if next.is_zero() {
                self.dispatcher.queues.lock().wake(queue);
            } else {
                self.found_empty(queue, question, Some(next));
            }
        }

        Ok(())
    }

    /// Records that a queue is empty. If `next` is `None`, the claim may have failed, so
    /// notifications are not relied on.
    fn found_empty(&mut self, queue: &QueueName, question: Question, next: Option<Duration>) {
        let interval = self.polling.poll_interval();
        let is_notified = next.is_some() && self.polling.is_notified(queue);
        let empty = Empty {
            next: next.unwrap_or(interval),
            notified_for: is_notified.then_some(interval),
        };

        let mut queues = self.dispatcher.queues.lock();
        self.notices
            .extend(queues.found_empty(queue, question, empty));
    }
}

impl Quota for Pass<'_> {
    fn take(&mut self, from: &QueueShare) -> usize {
        let question = self.dispatcher.queues.lock().begin_claim(&from.queue);
        self.claims
            .extend(question.map(|question| (from.queue.clone(), question)));
        from.share
    }

    fn claimed(&mut self, queue: &QueueName, claim: &Claim) {
        let Some(at) = self.claims.iter().position(|(asked, _)| asked == queue) else {
            return;
        };
        let (_, question) = self.claims.swap_remove(at);

        let has_jobs = !claim.jobs.is_empty();
        if has_jobs {
            self.dispatcher.queues.lock().found_jobs(queue);
        }

        let is_known_empty =
            || self.polling.last_claim_finds_empty() && claim.next != Some(Duration::ZERO);
        if !claim.has_more && (!has_jobs || is_known_empty()) {
            self.found_empty(queue, question, claim.next);
        } else if has_jobs {
            self.dispatcher.queues.lock().wake(queue);
        }
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        for notices in self.notices.chunks(MAX_NOTICES) {
            let lines: Vec<_> = notices.iter().map(Notice::to_string).collect();
            self.polling.announce(lines.join("\n"));
        }
    }
}
