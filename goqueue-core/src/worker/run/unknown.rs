//! Remembers the job names that this worker cannot run, to pace the release of their jobs and the
//! warnings about them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{decision::shortened_to, leaving::Lack};
use crate::job::JobId;

/// The minimum and maximum delay of a released job. During a deployment, a worker with the handler
/// is often available within a second.
pub(super) const SHORTEST: Duration = Duration::from_secs(1);
pub(super) const LONGEST: Duration = Duration::from_secs(60);
/// The time between the returns of two jobs that another worker has the handler for. It keeps a
/// backlog of such jobs from being claimed and released all the time.
const PACE: Duration = Duration::from_millis(20);
/// How often a job name without a handler is logged.
const REMIND: Duration = Duration::from_secs(60);
/// Names that were not seen for this long are forgotten, unless a job was released for longer.
/// Usually their jobs are redelivered once a minute, to any worker.
pub(super) const FORGET: Duration = Duration::from_secs(3600);
/// Replaces `FORGET` for a job that this worker has seen before. Among hundreds of workers, a
/// single job takes hours to come back.
const FORGET_JOB: Duration = Duration::from_secs(12 * 3600);
/// The number of jobs to remember for each name. With more of them, a worker sees the name often
/// enough.
const JOBS: usize = 8;
/// The maximum number of names to remember. Jobs with other names are treated as seen for the first
/// time.
const MOST: usize = 1_000;
/// The most names in the report of a worker.
const REPORTED: usize = 10;
/// The length of an error in that report, in bytes.
const REPORTED_ERROR: usize = 300;
/// Precedes the name of a job whose payload is unreadable. No name has a space.
const PAYLOAD: &str = "payload ";

impl Lack<'_> {
    /// Returns the key under which the jobs of a name with this lack are remembered.
    pub(super) fn key(self, name: &str) -> String {
        match self {
            Self::Handler => name.into(),
            Self::Payload(_) => format!("{PAYLOAD}{name}"),
        }
    }
}

/// Records what this worker lacks, and since when.
///
/// A key is the name of a job without a handler, `payload NAME` for an unreadable payload, or one
/// of the keys in `admission.rs` for a missing feature, codec or state store.
#[derive(Debug, Default)]
pub(crate) struct Unknown(Mutex<HashMap<Box<str>, Name>>);

#[derive(Debug)]
struct Name {
    /// When the current wait began.
    since: Instant,
    /// When the worker last got such a job.
    seen: Instant,
    /// When the worker last warned of it.
    logged: Instant,
    /// When another worker was last known to have the handler, or else when the name was first
    /// seen.
    handled: Instant,
    /// When one of its jobs was last released although no worker had taken it for a minute, and the
    /// error if its payload is unreadable.
    stranded: Option<(Instant, String)>,
    /// The times that other workers had counted for the name before this one first saw it.
    /// See `shared_clock.rs`.
    earlier: Waited,
    /// When the times were last exchanged with other workers.
    shared_at: Option<Instant>,
    /// Whether this worker has seen another one with the handler.
    was_handled: bool,
    /// When the last of the paced jobs is due again.
    last_return: Instant,
    /// The last jobs with this name that the worker has seen, oldest first.
    jobs: VecDeque<JobId>,
}

/// For how long the jobs of a name have been coming back.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waited {
    pub(super) in_all: Duration,
    /// The last part of that time, in which no worker was known to take them.
    pub(super) unhandled: Duration,
}

impl Name {
    fn waited(&self) -> Waited {
        Waited {
            in_all: self.since.elapsed() + self.earlier.in_all,
            unhandled: self.handled.elapsed() + self.earlier.unhandled,
        }
    }
}

/// What to do about a job without a handler.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    /// How long the job has been waiting for a worker with a handler.
    pub(crate) waited: Duration,
    /// Whether to log it now.
    pub(crate) is_news: bool,
}

impl Unknown {
    /// Notes that another worker has the handler for this name. Returns for how long to release one
    /// more of its jobs, so that they come back at a steady pace.
    pub(crate) fn pace(&self, name: &str, longest: Duration) -> Duration {
        let now = Instant::now();
        let mut names = self.0.lock();
        let Some(known) = names.get_mut(name) else {
            return longest;
        };

        // Each job is due `PACE` after the one before it. With one fixed delay, a backlog of 500
        // jobs for a busy worker would be claimed and released 500 times in each such delay.
        let delay = (known.last_return - now + PACE).min(longest);
        known.handled = now;
        known.was_handled = true;
        known.earlier.unhandled = Duration::ZERO;
        known.last_return = known.last_return.max(now + delay);
        delay
    }

    /// Returns for how long no worker with a handler for this name has been known.
    pub(crate) fn unhandled_for(&self, name: &str) -> Duration {
        self.0
            .lock()
            .get(name)
            .map_or(Duration::ZERO, |known| known.waited().unhandled)
    }

    /// Returns this worker's times for a name, at most once a minute, for `shared_clock.rs` to
    /// store. The flag says whether this worker has seen another one with the handler.
    pub(super) fn due_to_share(&self, name: &str) -> Option<(Waited, bool)> {
        let mut names = self.0.lock();
        let known = names.get_mut(name)?;
        if known.shared_at.is_some_and(|at| at.elapsed() < LONGEST) {
            return None;
        }

        known.shared_at = Some(Instant::now());
        Some((known.waited(), known.was_handled))
    }

    /// Takes over the times that all workers have counted together, and counts on from them.
    pub(super) fn adopt(&self, name: &str, all: Waited) {
        if let Some(known) = self.0.lock().get_mut(name) {
            known.earlier = Waited {
                in_all: all.in_all.saturating_sub(known.since.elapsed()),
                unhandled: all.unhandled.saturating_sub(known.handled.elapsed()),
            };
        }
    }

    /// Notes that no worker takes a job that this one releases.
    pub(super) fn note_stranded(&self, key: &str, lack: Lack<'_>) {
        let error = match lack {
            Lack::Handler => String::new(),
            Lack::Payload(error) => shortened_to(error.into(), REPORTED_ERROR),
        };
        if let Some(known) = self.0.lock().get_mut(key) {
            known.stranded = Some((Instant::now(), error));
        }
    }

    /// Returns the keys whose jobs keep coming back, each with its error.
    fn all_stranded(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for (key, known) in self.0.lock().iter() {
            if let Some((at, error)) = &known.stranded
                && at.elapsed() < LONGEST * 2
            {
                all.insert(key.to_string(), error.clone());
            }
        }
        all
    }

    /// Returns some names whose jobs keep coming back, since no worker has their handler.
    pub(crate) fn stranded(&self) -> Vec<String> {
        let keys = self.all_stranded().into_keys();
        let names = keys.filter(|key| !key.starts_with(PAYLOAD));
        names.take(REPORTED).collect()
    }

    /// Returns some names whose jobs keep coming back, each with the error of a payload.
    pub(crate) fn stranded_payloads(&self) -> BTreeMap<String, String> {
        let all = self.all_stranded().into_iter();
        let names = all.filter_map(|(key, error)| Some((key.strip_prefix(PAYLOAD)?.into(), error)));
        names.take(REPORTED).collect()
    }

    /// Returns the names of the jobs whose payload this worker has failed to read in the last hour.
    pub(crate) fn recent_payloads(&self) -> Vec<String> {
        let all = self.0.lock();
        let recent = all
            .iter()
            .filter(|(_, known)| known.seen.elapsed() < FORGET);
        let names = recent.filter_map(|(key, _)| Some(key.strip_prefix(PAYLOAD)?.to_owned()));
        BTreeSet::from_iter(names).into_iter().collect()
    }

    /// Records a job with this name and age.
    ///
    /// The waiting time starts when the worker first sees the name, since a job may be old before
    /// it is due. `away` is for how long the job may have been released beyond the usual minute.
    pub(crate) fn see(&self, name: &str, job: JobId, age: Duration, away: Duration) -> Seen {
        let now = Instant::now();
        let mut names = self.0.lock();
        if names.len() >= MOST {
            names.retain(|_, name| now - name.seen < FORGET);
        }

        let Some(known) = names.get_mut(name) else {
            let is_news = names.len() < MOST;
            if is_news {
                let name_now = Name {
                    since: now,
                    seen: now,
                    logged: now,
                    handled: now,
                    stranded: None,
                    earlier: Waited::default(),
                    shared_at: None,
                    was_handled: false,
                    last_return: now,
                    jobs: VecDeque::from([job]),
                };
                names.insert(name.into(), name_now);
            }
            return Seen {
                waited: Duration::ZERO,
                is_news,
            };
        };

        // After a long gap, the earlier jobs have probably been run, and a new wait begins.
        //
        // If the same job comes back, it has not been run, but has only gone to other workers.
        let is_back = known.jobs.contains(&job);
        let remembered = if is_back { FORGET_JOB } else { FORGET };
        if now - known.seen >= remembered.saturating_add(away) {
            known.since = now;
            known.earlier.in_all = Duration::ZERO;
        }

        if !is_back {
            if known.jobs.len() == JOBS {
                known.jobs.pop_front();
            }
            known.jobs.push_back(job);
        }
        known.seen = now;

        let is_news = now - known.logged >= REMIND;
        if is_news {
            known.logged = now;
        }

        // A new job has not waited as long as the earlier jobs of its name.
        Seen {
            waited: age.min(known.waited().in_all),
            is_news,
        }
    }
}

/// Returns for how long to release a job that has waited this long: the same time again, within
/// limits. There is no upper limit if each release is costly: if it counts as an attempt, or
/// if a test has to stop its clock for it.
pub(crate) fn pause(waited: Duration, is_costly: bool) -> Duration {
    let longest = if is_costly { Duration::MAX } else { LONGEST };
    waited.clamp(SHORTEST, longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_waiting_time_continues_through_pauses_of_hours() {
        let unknown = Unknown::default();
        let began = Instant::now();

        while began.elapsed() < FORGET * 24 {
            let age = began.elapsed();
            assert_eq!(unknown.see("job", JobId::new(), age, age).waited, age);
            tokio::time::sleep(pause(age, true)).await;
        }

        let first_delivery = unknown.see("job", JobId::new(), began.elapsed(), Duration::ZERO);
        assert_eq!(first_delivery.waited, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_waiting_time_continues_while_jobs_pass_a_hundred_other_workers() {
        let unknown = Unknown::default();
        let jobs = [JobId::new(), JobId::new()];
        let waited = |job| {
            unknown
                .see("job", job, Duration::MAX, Duration::ZERO)
                .waited
        };

        assert_eq!(jobs.map(waited), [Duration::ZERO; 2]);
        for turn in 1..=20 {
            tokio::time::sleep(LONGEST * 100).await;
            assert_eq!(waited(jobs[turn as usize % 2]), LONGEST * 100 * turn);
        }

        tokio::time::sleep(FORGET_JOB).await;
        assert_eq!(waited(jobs[0]), Duration::ZERO);
    }

    fn see(unknown: &Unknown, name: &str) -> Seen {
        unknown.see(name, JobId::new(), Duration::MAX, Duration::ZERO)
    }

    fn full() -> Unknown {
        let unknown = Unknown::default();
        for name in 0..MOST {
            assert!(see(&unknown, &name.to_string()).is_news);
        }
        unknown
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_too_many_is_not_logged_paced_or_reported() {
        let unknown = full();
        assert!(!see(&unknown, "extra").is_news);
        assert_eq!(unknown.pace("extra", LONGEST), LONGEST);
        assert_eq!(unknown.pace("0", LONGEST), PACE);

        let waited = Waited {
            in_all: FORGET,
            unhandled: FORGET,
        };
        unknown.adopt("extra", waited);
        unknown.note_stranded("extra", Lack::Handler);
        assert_eq!(see(&unknown, "extra").waited, Duration::ZERO);
        assert!(unknown.stranded().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn only_names_that_were_not_seen_for_an_hour_make_room() {
        let unknown = full();
        tokio::time::sleep(FORGET / 2).await;
        see(&unknown, "0");
        assert!(!see(&unknown, "extra").is_news);

        tokio::time::sleep(FORGET / 2).await;
        assert!(see(&unknown, "extra").is_news);
        assert_eq!(see(&unknown, "0").waited, FORGET);
    }
}
