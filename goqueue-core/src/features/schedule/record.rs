//! The stored state of a schedule, and the ids of its jobs.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Schedule, periods::Periods, timetable::Timetable};
use crate::{
    driver::{self, RecordKey},
    job::{Envelope, JobId, QueueName},
    retry::fraction,
    store::{Labels, OnMove, Owner, RecordKind, Setting, Write, encode},
    system::hash,
};

/// How long a worker that fires a schedule has for it, before another one may try.
pub(crate) const HOLD: Duration = Duration::from_secs(10);

/// How long the outcome of a job is kept after the next time of its schedule, to know whether it
/// was enqueued and whether it has ended.
const KEEP: Duration = Duration::from_secs(3600);
const LONGEST_KEEP: Duration = Duration::from_secs(7 * 24 * 3600);

/// The [`Record`] of a declared schedule, which has no job.
pub(crate) const DECLARED: RecordKind = RecordKind {
    name: "schedule",
    owner: Owner::None,
    on_move: OnMove::Setting(Setting::DeclaredSchedule),
    labels: Labels::Nowhere,
};

pub(crate) fn schedule_key(name: &str) -> RecordKey {
    DECLARED.key(name)
}

/// The stored state of a schedule. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) schedule: Schedule,
    /// All times up to this one are decided (`owed.rs`).
    pub(crate) last: u64,
    /// The times that are still to get their jobs, in the order in which they will.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) owed: Vec<u64>,
    /// When to poll whether the first of them may have its job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) look_at: Option<u64>,
    /// The periods in which no time was skipped, as far as they are known.
    #[serde(default, skip_serializing_if = "Periods::is_empty")]
    pub(crate) served: Periods,
    /// The periods of backfills.
    #[serde(default, skip_serializing_if = "Periods::is_empty")]
    pub(crate) backfilled: Periods,
    /// The last job.
    #[serde(default)]
    pub(crate) job: Option<LastJob>,
    /// How many times were left out.
    #[serde(default)]
    pub(crate) skipped: u64,
    #[serde(default)]
    pub(crate) is_paused: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) paused_at: Option<u64>,
    /// When a run was requested by hand.
    #[serde(default)]
    pub(crate) requested: Option<u64>,
    /// The one owed time of an old record, which has no `owed`.
    #[serde(default)]
    pub(crate) outstanding: Option<u64>,
    /// Whether it was changed after its last run. A worker may have enqueued a job at that moment,
    /// whose write then failed.
    #[serde(default)]
    pub(crate) is_changed: bool,
    /// The job of a schedule that was set at run time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) template: Option<Box<Envelope>>,
    /// Its earlier jobs that owed times still need, the oldest first. Each comes with the time at which
    /// it was replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_templates: Vec<(u64, Envelope)>,
    /// The id of the timer of such a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) timer: Option<String>,
    /// The present name of a declared schedule whose job type was renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) renamed_to: Option<String>,
    /// The name that its jobs keep for old workers, and until when.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former_name: Option<(String, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastJob {
    pub(crate) queue: QueueName,
    pub(crate) id: JobId,
    pub(crate) slot: u64,
    /// When it was enqueued, or last made due.
    #[serde(default)]
    pub(crate) since: u64,
    /// The hash of its ordering key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) order: Option<u64>,
    /// The time of the earliest job that may still be ahead of it with that key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) behind: Option<u64>,
}

impl Record {
    /// Creates the record of a new schedule. Without a start, it starts now.
    pub(crate) fn new(schedule: Schedule, now: u64) -> Self {
        let start = schedule.bounds().start;
        Self {
            last: start.map_or(now, |start| start.saturating_sub(1).min(now)),
            schedule,
            owed: Vec::new(),
            look_at: None,
            served: Periods::default(),
            backfilled: Periods::default(),
            paused_at: None,
            job: None,
            skipped: 0,
            is_paused: false,
            requested: None,
            outstanding: None,
            is_changed: false,
            template: None,
            former_templates: Vec::new(),
            timer: None,
            renamed_to: None,
            former_name: None,
        }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        encode(self).value == encode(other).value
    }

    /// Returns when the schedule is due, including the jitter. `None` if the schedule is paused or
    /// has no more times.
    pub(crate) fn due(&self, name: &str, timetable: &Timetable) -> Option<u64> {
        if self.requested.is_some() || self.is_paused {
            return self.requested;
        }

        let owed = self.outstanding.or(self.owed.first().copied());
        let owed = owed.map(|time| time.max(self.look_at.unwrap_or_default()));
        let next = timetable.next(self.last);
        let next = next.map(|next| next.saturating_add(self.schedule.delay_of(name, next)));
        owed.into_iter().chain(next).min()
    }

    /// Returns the write of this record in place of `stored`, which wakes a worker at the next
    /// time.
    pub(crate) fn write(
        &self,
        name: &str,
        timetable: &Timetable,
        stored: Option<&driver::Record>,
        now: u64,
    ) -> Write {
        let next = self.due(name, timetable);
        Write::replace(schedule_key(name), stored, self)
            .listed()
            .wakes_in(next.map(|next| Duration::from_millis(next.saturating_sub(now))))
    }
}

impl Schedule {
    fn delay_of(&self, name: &str, slot: u64) -> u64 {
        let share = fraction(hash(words(name, slot)));
        (self.jitter.as_millis() as f64 * share) as u64
    }
}

/// Returns the id for a second job of a schedule at this time. It is the first id of a name that no
/// schedule can have, since names have no control characters. Workers of all releases have to compute
/// the same id.
pub(super) fn second_job_id(name: &str, time: u64) -> JobId {
    job_id(&format!("{name}\n"), time)
}

/// Returns the id of the job for this time of a schedule. It is always the same, so that a worker
/// that takes over finds the job of the worker that was lost.
pub(super) fn job_id(name: &str, time: u64) -> JobId {
    let first = hash(words(name, time));
    let second = hash(words(name, time).chain([1]));

    let mut random = [0; 10];
    random[..8].copy_from_slice(&first.to_le_bytes());
    random[8..].copy_from_slice(&second.to_le_bytes()[..2]);

    uuid::Builder::from_unix_timestamp_millis(time, &random)
        .into_uuid()
        .into()
}

fn words(name: &str, slot: u64) -> impl Iterator<Item = u64> {
    name.bytes().map(u64::from).chain([slot])
}

/// Returns how long to keep the outcome of a job whose schedule is due again at `next`.
pub(crate) fn keep_until(next: Option<u64>, now: u64) -> Duration {
    let next = next.map_or(Duration::ZERO, |next| {
        Duration::from_millis(next.saturating_sub(now))
    });
    next.saturating_add(KEEP).min(LONGEST_KEEP)
}
