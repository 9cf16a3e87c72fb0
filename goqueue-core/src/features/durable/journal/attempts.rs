//! A step with a timeout and attempts of its own.

use std::{collections::BTreeSet, iter, panic::AssertUnwindSafe, pin::pin, time::Duration};

use futures_util::FutureExt;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    Journal,
    leaf::{Open, check_waits},
    log::Kept,
    phase::Goal,
};
use crate::{
    context::JobContext,
    driver::{Record, RecordKey},
    error::Result,
    job::{JobError, JobErrorKind, JobId},
    retry::RetryPolicy,
    step::{
        KEEP, MAX_STEPS,
        index::{Index, index_key},
        shown,
    },
    store::{Store, Write, decode},
    wait::record::{On, PAUSE, START, Start, is_pause, start_key},
    worker::{Shared, panic_message},
};

/// The most attempts of one step. The pause after each counts as a step of the job.
const MAX_ATTEMPTS: u32 = MAX_STEPS as u32 / 10;

tokio::task_local! {
    static HAS_TIMEOUT: bool;
}

/// Returns whether the caller is in the code of a step that has a timeout.
pub(super) fn has_timeout() -> bool {
    HAS_TIMEOUT.try_with(|has| *has).unwrap_or(false)
}

/// A step with a timeout and attempts of its own, from [`JobContext::step_with`].
#[derive(Debug)]
#[must_use = "the step runs when `run` is awaited"]
pub struct StepBuilder<'a> {
    cx: &'a JobContext,
    name: String,
    timeout: Option<Duration>,
    attempts: Option<u32>,
    retry: Option<RetryPolicy>,
}

impl JobContext {
    /// Prepares a [step](Self::step) with a timeout and attempts of its own. Its failure is stored
    /// like a value, so the handler can branch on it.
    ///
    /// ```
    /// # use {goqueue_core::{JobContext, JobResult}, std::time::Duration};
    /// # async fn charge(bank: &str) -> std::io::Result<u64> { Ok(7) }
    /// # async fn example(cx: JobContext) -> JobResult {
    /// let first = cx.step_with("bank a").timeout(Duration::from_secs(6)).attempts(3);
    /// let receipt = match first.run(|| charge("a")).await {
    ///     Ok(receipt) => receipt,
    ///     Err(_) => cx.step("bank b", || charge("b")).await?,
    /// };
    /// # Ok(()) }
    /// ```
    pub fn step_with(&self, name: impl Into<String>) -> StepBuilder<'_> {
        StepBuilder {
            cx: self,
            name: name.into(),
            timeout: None,
            attempts: None,
            retry: None,
        }
    }
}

impl StepBuilder<'_> {
    /// Fails an attempt that takes longer than this, and drops its future. The timeout of the job
    /// still applies. The code of such a step must not wait, since waits have timeouts of their
    /// own. Default: none.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how often the step may run, from 1 to 100. Between two attempts the job
    /// [waits](crate::wait), and it spends none of its own attempts. Default: the number in the
    /// [policy](Self::retry), or else 1.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = Some(attempts);
        self
    }

    /// Sets the pauses between the attempts. [`Queue::run_now`](crate::Queue::run_now) ends a pause
    /// early. Default: the retry policy of the job.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.retry = Some(policy);
        self
    }

    /// Runs the step until it succeeds, returns a permanent error, or has no attempt left. A panic
    /// counts as a failure, and an attempt whose worker is lost does not count. Steps and waits
    /// inside it keep their results between the attempts.
    ///
    /// # Errors
    /// The last error of the step, as a permanent one. Later runs get it again without running the
    /// step, also after the job has failed for another reason. If the handler returns this error,
    /// the job becomes a dead letter, whose retry has one more attempt at the step. Otherwise as
    /// for [`JobContext::step`], and with several attempts as for [`JobContext::sleep`].
    pub async fn run<T, E, F>(self, mut code: impl FnMut() -> F) -> Result<T, JobError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<JobError>,
        F: Future<Output = Result<T, E>>,
    {
        let cx = self.cx;
        let name = &self.name;
        let limit = self.timeout;
        let (attempts, policy) = self.check()?;

        let mut attempt = 0;
        loop {
            attempt += 1;
            let is_last = attempt >= attempts;
            let once = || limited(cx, code(), name, limit, is_last);
            let error = match cx.step(name, once).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };

            let pause = match error.kind() {
                JobErrorKind::Retry if !is_last => policy.delay_after(attempt, cx.id()),
                JobErrorKind::RetryIn(pause) if !is_last => pause,
                JobErrorKind::Permanent => {
                    Journal::of(cx).lock().log.confirm_failure(&error);
                    return Err(error);
                }
                // The last attempt has an error that is not permanent. An earlier run has stored it
                // before a deploy lowered the attempts, or it comes from the state store.
                JobErrorKind::Retry | JobErrorKind::RetryIn(_) => Duration::ZERO,
                _ => return Err(error),
            };

            let journal = Journal::of(cx);
            journal.lock().log.note_kept(&error, Kept::UntilNextAttempt);

            // The start of a wait makes the failure final, so a later run skips this attempt.
            let sleep = format!("{PAUSE}{name}#{attempt}");
            let sleep = Open::internal(cx, &sleep, Goal::Sleep(pause))?;
            sleep.ending().await?;
        }
    }

    /// Returns the number of attempts, and the policy for their pauses.
    fn check(&self) -> Result<(u32, RetryPolicy), JobError> {
        let attempts = self.attempts.or(self.retry.and_then(|own| own.attempts()));
        let attempts = attempts.unwrap_or(1);
        if !(1..=MAX_ATTEMPTS).contains(&attempts) {
            return Err(JobError::permanent(format!(
                "invalid attempts of step `{}`: expected 1 to {MAX_ATTEMPTS}, got {attempts}",
                self.name
            )));
        }

        if attempts > 1 {
            check_waits(self.cx, &self.name)?;
        }

        let policy = self.retry.unwrap_or(self.cx.plan().retry);
        policy.check().map_err(JobError::permanent)?;

        let worker = Shared::of(self.cx);
        let policy = worker.map_or(policy, |worker| worker.settings.as_applied(policy));
        Ok((attempts, policy))
    }
}

/// Returns the keys of the pauses that these jobs have begun between attempts of their steps.
async fn pauses_of(store: Store<'_>, jobs: &[JobId]) -> Result<Vec<RecordKey>> {
    let jobs = BTreeSet::from_iter(jobs.iter().copied());
    let indexes = Vec::from_iter(jobs.iter().copied().map(index_key));

    let mut starts = Vec::new();
    for (job, index) in iter::zip(jobs, store.get_all::<Index>(&indexes).await?) {
        let names = index.iter().flat_map(|index| &index.names);
        let waits = names.filter_map(|name| name.strip_suffix(START));
        let pauses = waits.filter(|name| is_pause(shown(name)));
        starts.extend(pauses.map(|name| start_key(job, name)));
    }
    Ok(starts)
}

fn ends_after(pause: &Start, now: u64) -> bool {
    matches!(pause.on, On::Time { until } if until > now)
}

/// Returns whether a job waits for the next attempt of a step.
pub(crate) async fn is_pausing(store: Store<'_>, job: JobId) -> Result<bool> {
    let starts = pauses_of(store, &[job]).await?;
    if starts.is_empty() {
        return Ok(false);
    }

    let now = store.now().await?;
    let pauses = store.get_all::<Start>(&starts).await?;
    Ok(pauses.iter().flatten().any(|pause| ends_after(pause, now)))
}

/// Ends the pauses in which these jobs wait for the next attempt of a step, by moving their
/// deadlines to the present.
pub(crate) async fn end_pauses(store: Store<'_>, jobs: &[JobId]) -> Result<()> {
    let mut starts = pauses_of(store, jobs).await?;
    if starts.is_empty() {
        return Ok(());
    }

    let now = store.now().await?;
    let end = |key: &RecordKey, stored: Option<&Record>| {
        let ahead = decode::<Start>(key, stored)?.filter(|pause| ends_after(pause, now));
        Ok(ahead.map(|mut start| {
            start.on = On::Time { until: now };
            Write::replace(key.clone(), stored, &start).expires_in(KEEP)
        }))
    };
    store.update_all(&mut starts, RecordKey::clone, end).await
}

/// Runs one attempt. The error of the last one is permanent.
async fn limited<T, E: Into<JobError>>(
    cx: &JobContext,
    code: impl Future<Output = Result<T, E>>,
    name: &str,
    limit: Option<Duration>,
    is_last: bool,
) -> Result<T, JobError> {
    let code = HAS_TIMEOUT.scope(
        limit.is_some() || has_timeout(),
        AssertUnwindSafe(code).catch_unwind(),
    );

    let code = pin!(code);
    let ended = match limit {
        Some(limit) => cx.within(limit, code).await.ok_or(limit),
        None => Ok(code.await),
    };

    let error = match ended {
        Ok(Ok(Ok(value))) => return Ok(value),
        Ok(Ok(Err(error))) => error.into(),
        Ok(Err(panic)) => JobError::from(format!("panicked: {}", panic_message(&*panic))),
        Err(limit) => JobError::from(format!("step `{name}` timed out after {limit:?}")),
    };

    Err(match error.kind() {
        JobErrorKind::Retry | JobErrorKind::RetryIn(_) if is_last => error.into_permanent(),
        _ => error,
    })
}
