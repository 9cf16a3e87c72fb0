//! The record of all events of a run, outside of the backend.
//!
//! Each process appends one line per event to its own file. Lines are written with one system call each,
//! so they survive the death of the process. Only the last event can be missing.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::task::Task;

/// An event with its time, from a clock that all processes share.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Line {
    /// Microseconds since the machine started.
    pub at: u64,
    /// The process that recorded the event.
    pub who: String,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

/// An event of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// A producer is about to enqueue a job.
    Intent(Task),
    /// `enqueue` returned.
    Answer {
        /// The job's label.
        label: String,
        /// The result.
        answer: Answer,
    },
    /// A handler started.
    Start {
        /// The job's label.
        label: String,
        /// The job's id.
        id: String,
        /// The attempt.
        attempt: u32,
    },
    /// A handler is about to return.
    End {
        /// The job's label.
        label: String,
        /// The attempt.
        attempt: u32,
        /// Whether it succeeded.
        succeeded: bool,
    },
    /// A worker reported the outcome of a run.
    Settled {
        /// The job's id.
        id: String,
        /// The attempt.
        attempt: u32,
        /// The name of the outcome.
        outcome: String,
    },
    /// A batch or workflow was created.
    Batch {
        /// Its label.
        label: String,
        /// Its id.
        id: goqueue::BatchId,
        /// Whether it is a workflow.
        is_workflow: bool,
    },
    /// A job of a batch or workflow is about to succeed.
    Piece {
        /// The label of the batch or workflow.
        label: String,
        /// The job's name in it.
        name: String,
    },
    /// A handler of the limited queue started.
    LimitedStart,
    /// It is about to return.
    LimitedEnd {
        /// When it started.
        began: u64,
    },
    /// The heartbeat of a worker process, after a reply from the backend.
    Beat,
    /// A fault began.
    Broken {
        /// The process or the server.
        target: String,
        /// The fault.
        fault: String,
    },
    /// A fault ended.
    Restored {
        /// The process or the server.
        target: String,
    },
    /// A producer is about to cancel a job.
    Cancelling {
        /// The job's label.
        label: String,
    },
    /// The job was waiting and has been removed.
    Cancelled {
        /// The job's label.
        label: String,
    },
    /// A producer is about to pause a queue.
    Pausing {
        /// The queue.
        queue: String,
        /// How long it will be paused, from now on.
        lasts: Duration,
    },
    /// The queue is paused.
    Paused {
        /// The queue.
        queue: String,
    },
    /// A dead letter that was found at the end.
    Dead(Letter),
    /// The jobs left in a queue at the end.
    Left {
        /// The queue.
        queue: String,
        /// The number of ready, scheduled and running jobs.
        live: u64,
    },
    /// A unique key that was still taken when no jobs were left.
    Taken {
        /// The queue.
        queue: String,
        /// The key.
        key: String,
    },
}

/// The result of `enqueue`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The job was stored with this id.
    Stored(String),
    /// The job with this id already has the unique key.
    Duplicate(String),
    /// The call failed, so the job may be stored or not.
    Failed(String),
    /// The job was not stored, because its transaction was not committed.
    RolledBack,
}

impl Answer {
    /// Returns the result of a call that was dropped.
    #[must_use]
    pub fn given_up() -> Self {
        Self::Failed("dropped".into())
    }
}

/// A dead letter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letter {
    /// The job's id.
    pub id: String,
    /// The queue that lists it.
    pub queue: String,
    /// The reason.
    pub reason: String,
    /// The last error.
    pub error: String,
    /// The number of deliveries.
    pub attempts: u32,
    /// The stored body, as text.
    pub body: String,
}

/// The ledger file of one process.
#[derive(Clone, Debug)]
pub struct Ledger {
    who: String,
    file: Arc<Mutex<File>>,
}

impl Ledger {
    /// Opens or creates the ledger of `who` in a folder.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(folder: &Path, who: &str) -> io::Result<Self> {
        let path = folder.join(format!("{who}.ledger"));
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        Ok(Self {
            who: who.into(),
            file: Arc::new(Mutex::new(file)),
        })
    }

    /// Appends an event with the current time.
    ///
    /// # Panics
    /// When the file cannot be written, because a run without a ledger is worthless.
    pub fn note(&self, event: Event) {
        let who = self.who.clone();
        let line = Line {
            at: now(),
            who,
            event,
        };
        let mut text = serde_json::to_string(&line).expect("a line encodes");
        text.push('\n');
        // One call for the whole line, so that it is written completely or not at all.
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        file.write_all(text.as_bytes())
            .expect("the ledger can be written");
    }
}

/// Returns the microseconds since the machine started.
///
/// # Panics
/// When the system has no monotonic clock.
#[must_use]
pub fn now() -> u64 {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("the clock can be read");
    micros(time.into())
}

/// Converts a duration to microseconds.
pub(crate) fn micros(time: Duration) -> u64 {
    time.as_micros().try_into().unwrap_or(u64::MAX)
}

/// Reads all ledgers in a folder, and sorts their lines by time.
///
/// # Errors
/// When a file cannot be read or has an invalid line.
pub fn read(folder: &Path) -> io::Result<Vec<Line>> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_none_or(|name| name != "ledger") {
            continue;
        }
        let text = fs::read_to_string(&path)?;
        for line in text.lines() {
            let line = serde_json::from_str(line).map_err(|error| {
                io::Error::other(format!("{}: {error}: `{line}`", path.display()))
            })?;
            lines.push(line);
        }
    }
    lines.sort_by_key(|line: &Line| line.at);
    Ok(lines)
}
