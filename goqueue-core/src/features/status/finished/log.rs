//! The log of one attempt: its first and its last lines.

use std::{cell::RefCell, collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The room for the first lines, and for the last ones, in bytes.
#[cfg(feature = "job-logs")]
const PART: usize = 8 * 1024;
/// What a line counts besides its text, so that empty lines are bounded too.
#[cfg(feature = "job-logs")]
const OVERHEAD: usize = 40;

/// A line that a handler has logged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogLine {
    /// When, in milliseconds since the Unix epoch.
    pub at: u64,
    /// `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`; `CUT` marks where lines were left out.
    pub level: String,
    /// The message, and then the fields as `name=value`. Cut after 4 KiB, and then ends with `…`.
    pub text: String,
}

#[derive(Debug, Default)]
pub(super) struct Log {
    first: Vec<LogLine>,
    last: VecDeque<LogLine>,
    /// The bytes of `first`, with the overhead of each line.
    #[cfg(feature = "job-logs")]
    first_size: usize,
    /// The same for `last`.
    #[cfg(feature = "job-logs")]
    last_size: usize,
    /// The number of lines between `first` and `last`.
    left_out: u64,
    /// The bytes of text that are not kept.
    cut: u64,
}

pub(super) type SharedLog = Arc<Mutex<Log>>;

thread_local! {
    /// The logs of the handlers that this thread is polling. A handler may run a worker of its own.
    pub(super) static POLLED: RefCell<Vec<SharedLog>> = const { RefCell::new(Vec::new()) };
}

impl Log {
    /// Adds a line whose text has lost `cut` bytes.
    #[cfg(feature = "job-logs")]
    pub(super) fn add(&mut self, line: LogLine, cut: u64) {
        let size = line.text.len() + OVERHEAD;
        self.cut += cut;

        if self.last.is_empty() && self.first_size + size <= PART {
            self.first_size += size;
            return self.first.push(line);
        }

        self.last_size += size;
        self.last.push_back(line);

        while self.last_size > PART
            && let Some(old) = self.last.pop_front()
        {
            self.last_size -= old.text.len() + OVERHEAD;
            self.cut += old.text.len() as u64;
            self.left_out += 1;
        }
    }

    /// Returns the lines, and how many bytes were cut.
    pub(super) fn lines(&self) -> (Vec<LogLine>, u64) {
        let mut lines = self.first.clone();
        lines.extend((self.left_out > 0).then(|| LogLine {
            at: lines.last().map_or(0, |line| line.at),
            level: "CUT".into(),
            text: format!("lines left out: {}", self.left_out),
        }));
        lines.extend(self.last.iter().cloned());
        (lines, self.cut)
    }
}
