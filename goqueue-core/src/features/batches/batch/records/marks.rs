//! The state of each job, stored as one character. Setting it twice changes nothing, so no job
//! counts twice.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Mark {
    Unset = b'-',
    /// To be pushed.
    Released = b'r',
    Queued = b'q',
    /// A job of a workflow that has fanned out, and ends with its batch.
    FannedOut = b'f',
    /// The batch into which the job has fanned out has ended without success.
    FanFailed = b'e',
    Succeeded = b's',
    Dead = b'd',
    /// The job was cancelled, discarded or purged.
    Cancelled = b'c',
    /// There is no such job: a duplicate of another member, a callback that was not set, or a part
    /// that the last attempt has not added again.
    Void = b'x',
}

impl Mark {
    pub(crate) fn has_ended(self) -> bool {
        !matches!(
            self,
            Self::Unset | Self::Released | Self::Queued | Self::FannedOut
        )
    }

    pub(crate) fn has_fanned_out(self) -> bool {
        matches!(self, Self::FannedOut | Self::FanFailed)
    }

    fn parse(byte: u8) -> Result<Self, String> {
        Ok(match byte {
            b'-' => Self::Unset,
            b'r' => Self::Released,
            b'q' => Self::Queued,
            b'f' => Self::FannedOut,
            b'e' => Self::FanFailed,
            b's' => Self::Succeeded,
            b'd' => Self::Dead,
            b'c' => Self::Cancelled,
            b'x' => Self::Void,
            _ => return Err(format!("unknown state of a job: {:?}", char::from(byte))),
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Marks(pub(crate) Vec<Mark>);

impl Marks {
    pub(crate) fn get(&self, at: usize) -> Mark {
        self.0.get(at).copied().unwrap_or(Mark::Unset)
    }

    pub(crate) fn set(&mut self, at: usize, mark: Mark) {
        if self.0.len() <= at {
            self.0.resize(at + 1, Mark::Unset);
        }
        self.0[at] = mark;
    }

    /// Sets a mark if it is `from`.
    pub(crate) fn change(&mut self, at: usize, from: Mark, to: Mark) {
        if self.get(at) == from {
            self.set(at, to);
        }
    }

    /// Sets a mark. The first end stays, except that a dead job may still succeed. Returns whether
    /// the job had ended.
    pub(crate) fn record(&mut self, at: usize, mark: Mark) -> bool {
        let before = self.get(at);
        let heals = matches!(before, Mark::Dead | Mark::FanFailed) && mark == Mark::Succeeded;
        if !before.has_ended() || heals {
            self.set(at, mark);
        }
        before.has_ended()
    }

    pub(crate) fn positions(&self, mark: Mark) -> Vec<usize> {
        (0..self.0.len()).filter(|at| self.0[*at] == mark).collect()
    }
}

impl TryFrom<String> for Marks {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.bytes()
            .map(Mark::parse)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

impl From<Marks> for String {
    fn from(marks: Marks) -> Self {
        marks
            .0
            .into_iter()
            .map(|mark| char::from(mark as u8))
            .collect()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) succeeded: u64,
    pub(crate) dead: u64,
    pub(crate) cancelled: u64,
    pub(crate) skipped: u64,
    pub(crate) pending: u64,
}

impl Counts {
    pub(crate) fn total(&self) -> u64 {
        self.succeeded + self.dead + self.cancelled + self.skipped + self.pending
    }
}
