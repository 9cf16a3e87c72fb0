//! The *history* of a job: a record of the events that a later run has to repeat, and cannot derive
//! from the results of its steps.
//!
//! A handler that awaits one step or wait at a time, and catches no error, has no such record.

use std::{fmt::Write as _, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    codec::Texts,
    driver::{Record, RecordKey},
    error::Result,
    job::{JobId, is_zero},
    store::{Store, Write, decode, millis},
    system::hash,
};

/// The name of the history among the steps of its job. No handler can choose it, and earlier
/// releases keep and delete it with the others.
pub(crate) const NAME: &str = "\u{7f}";
/// How many events fit into the record. The limit on steps keeps a job below it.
const MAX_EVENTS: usize = 5_000;
/// The number of hexadecimal digits of an id in the stored events.
const DIGITS: usize = 10;

pub(crate) fn key(job: JobId) -> RecordKey {
    super::key(job, NAME)
}

/// Stands for the name of a step or wait, since the names of a job may not fit into one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id(u64);

impl Id {
    pub(crate) fn of(name: &str) -> Self {
        let hash = hash(super::shown(name).bytes().map(u64::from));
        Self((hash ^ (hash >> 32)) % (1 << (DIGITS * 4)))
    }

    /// Returns what takes the place of an id in an [`Event::Pause`].
    pub(crate) fn of_pause(time: Duration) -> Self {
        Self(millis(time))
    }

    pub(crate) fn as_pause(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

/// What has happened to a step or wait. Each is stored as its letter, and a release skips the
/// letters that it does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Event {
    /// The handler has got its result.
    Result = b'R',
    /// The handler has got an error from it, and has handled that.
    Failure = b'F',
    /// Likewise, but it has only gone on to other steps. If the job fails, the step is tried again.
    Caught = b'C',
    /// The wait was pending, or the step has begun others inside it.
    Began = b'B',
    /// The step was open. A later run has to come to it before it gets new results.
    Open = b'P',
    /// The handler has dropped it because of something that is not stored, such as a timer of
    /// tokio.
    Dropped = b'D',
    /// Like `Dropped`, but only steps have followed and no wait. It is tried again if the job fails
    /// with an error that is not a step's.
    Left = b'E',
    /// Like `Dropped`, but nothing has followed yet, so it has no place in the order. A later run
    /// holds the step back for a while.
    Recent = b'T',
    /// The handler has dropped the running step because of the result before this event.
    Outrun = b'O',
    /// The step has failed beside a wait, and the handler still has the error. It is tried again
    /// when its [`StepRetry`] is due.
    Held = b'H',
    /// `has_step` has returned false for it.
    Denied = b'N',
    /// The wait has lost a race, and has not begun again. Only used to display the job.
    Lost = b'L',
    /// It has failed or was dropped, and is to be tried again. From here on, a run may differ from
    /// the last one.
    Again = b'A',
    /// The job has died without the result of this call. If the child is dead when the job runs
    /// again, it is retried.
    Retry = b'X',
    /// The job was suspended here, after other awaits than steps and waits had ended. In place of
    /// an id, it has the milliseconds for which a later run pauses.
    Pause = b'W',
}

impl Event {
    /// Returns whether the handler has got a value or an error.
    pub(crate) fn is_result(self) -> bool {
        self == Self::Result || self.is_failure()
    }

    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Failure | Self::Caught | Self::Held)
    }

    /// Returns whether it only says that the handler has come to the leaf.
    pub(crate) fn is_start(self) -> bool {
        matches!(self, Self::Began | Self::Open)
    }

    pub(crate) fn is_drop(self) -> bool {
        matches!(self, Self::Dropped | Self::Left | Self::Outrun)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct History {
    events: String,
    /// Pairs of a step or wait and the step around it. A stored history may lack them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) outer: Vec<(Id, Id)>,
    /// When the retry of the job is due, by the clock of the store. Signals and children may wake
    /// it before.
    pub(crate) not_before: Option<u64>,
    /// For about how many milliseconds a run has awaited other things beside its steps and waits.
    #[serde(default)]
    pub(crate) busy_for: u64,
    /// For up to how many milliseconds a run has lasted before it dropped a step or wait. A stored
    /// history may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dropped_after: Option<u64>,
    /// How often steps have failed beside a wait and were tried again.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) retries: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) step_retry: Option<StepRetry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) catch_up: Option<CatchUp>,
    /// The error of a step that waits for its next attempt, or that a `join!` keeps while other
    /// branches wait. Only used to display the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept_error: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) death: Option<Death>,
    /// How often the job had started afresh when this was stored.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) restarts: u32,
}

/// How far a run had come with the results that the job had missed, if more of them were left.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct CatchUp {
    /// The number of the run. It rises when the job fails, and not when its worker is lost.
    pub(crate) run: u32,
    /// The stamp of the last missed result that the handler had got.
    pub(crate) reached: (u64, u64),
    /// A time of the store by which the job was back. The run that has stored this has missed no
    /// later result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) back_at: Option<u64>,
    /// The open steps that had followed from those results.
    pub(crate) steps: Vec<Id>,
}

/// The run that has made its job a dead letter.
///
/// That run stores the history for a retry of the dead letter, and only then is the job dead. If
/// its worker is lost in between, the next run has to die too instead of trying the failed steps
/// again. The number of its delivery tells it from a retry: a crash raises that number, and a retry
/// starts again at 1.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Death {
    /// The number of the delivery, which also rises when a worker is lost.
    pub(crate) attempt: u32,
    /// The number of the run, which does not.
    pub(crate) run: u32,
    pub(crate) error: String,
    pub(crate) is_permanent: bool,
    /// A step that the handler has given up before a later one succeeded, and that a retry runs
    /// again. Only old histories have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) given_up: Option<String>,
}

/// The next try of the steps that have failed beside a wait.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StepRetry {
    /// When it is due, by the clock of the store.
    pub(crate) due: u64,
    /// The error to show on the job.
    pub(crate) error: String,
}

impl Texts for History {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        let retry = self.step_retry.as_mut().map(|retry| &mut retry.error);
        let death = self.death.as_mut().map(|death| &mut death.error);
        [retry, death, self.kept_error.as_mut()]
            .into_iter()
            .flatten()
            .for_each(change);
    }
}

impl History {
    pub(crate) fn events(&self) -> impl Iterator<Item = (Event, Id)> {
        use Event::*;
        const ALL: [Event; 15] = [
            Result, Failure, Caught, Began, Open, Dropped, Left, Outrun, Held, Denied, Lost, Again,
            Retry, Pause, Recent,
        ];

        self.events
            .as_bytes()
            .chunks(1 + DIGITS)
            .filter_map(|text| {
                let event = ALL.into_iter().find(|event| *event as u8 == text[0])?;
                let id = u64::from_str_radix(str::from_utf8(&text[1..]).ok()?, 16).ok()?;
                Some((event, Id(id)))
            })
    }

    /// Returns the steps and waits that have an event of this kind.
    pub(crate) fn with(&self, is_meant: impl Fn(Event) -> bool) -> impl Iterator<Item = Id> {
        self.events()
            .filter_map(move |(event, id)| is_meant(event).then_some(id))
    }

    pub(crate) fn set_events(&mut self, events: impl IntoIterator<Item = (Event, Id)>) {
        self.events.clear();
        for (event, Id(id)) in events.into_iter().take(MAX_EVENTS) {
            // Writing to a string cannot fail.
            let _ = write!(self.events, "{}{id:0DIGITS$x}", char::from(event as u8));
        }
    }

    /// Keeps as many pairs as fit beside the events. Each takes the room of three events.
    pub(crate) fn set_outer(&mut self, pairs: impl IntoIterator<Item = (Id, Id)>) {
        let room = MAX_EVENTS - self.events.len() / (1 + DIGITS);
        self.outer = Vec::from_iter(pairs.into_iter().take(room / 3));
    }
}

/// Changes the histories of these jobs. Skips jobs without a history.
pub(crate) async fn edit(
    store: Store<'_>,
    jobs: &[JobId],
    change: impl Fn(&mut History),
) -> Result<()> {
    let mut jobs = jobs.to_vec();
    jobs.sort_unstable();
    jobs.dedup();

    let change = |job: &JobId, stored: Option<&Record>| {
        let Some(before) = decode::<History>(&key(*job), stored)? else {
            return Ok(None);
        };

        let mut after = before.clone();
        change(&mut after);
        Ok((after != before)
            .then(|| Write::replace(key(*job), stored, &after).expires_in(super::KEEP)))
    };

    store.update_all(&mut jobs, |job| key(*job), change).await
}
