//! One open step or wait: what it is for, and how far it has come. `mod.rs` defines the terms.

use std::{task::Waker, time::Duration};

use tokio::time::Instant;

use super::state::Known;
use crate::{
    context::Polled,
    job::JobError,
    step::history::Id,
    system::now_millis,
    wait::{
        call::NewChild,
        inbox::{self, Unread},
        record::{Ending, On, Stamp},
    },
};

#[derive(Clone, Debug)]
pub(super) enum Goal {
    Step,
    Sleep(Duration),
    /// Has the time since the Unix epoch.
    SleepUntil(Duration),
    /// Has the key and the timeout. Also stands for a message.
    Signal(String, Duration),
    Child,
}

impl Goal {
    pub(super) fn is_wait(&self) -> bool {
        !matches!(self, Self::Step)
    }

    /// Returns whether its future has something to do before it can have a result.
    pub(super) fn needs_turn_to_begin(&self) -> bool {
        matches!(self, Self::Step | Self::Child)
    }

    /// Returns whether a sender or a child ends the wait, and needs a waiter record to find the
    /// job.
    pub(super) fn has_waiter(&self) -> bool {
        matches!(self, Self::Signal(..) | Self::Child)
    }

    pub(super) fn is_message(&self) -> bool {
        matches!(self, Self::Signal(key, _) if inbox::key_of(key).is_some())
    }

    /// Returns the duration or the time that the handler has given.
    pub(super) fn time(&self) -> Option<Duration> {
        match self {
            Self::Sleep(time) | Self::SleepUntil(time) | Self::Signal(_, time) => Some(*time),
            Self::Step | Self::Child => None,
        }
    }

    /// Returns whether a stored wait is of the same kind.
    pub(super) fn fits(&self, on: &On) -> bool {
        matches!(
            (self, on),
            (Self::Sleep(_) | Self::SleepUntil(_), On::Time { .. })
                | (Self::Signal(..), On::Signal { .. })
                | (Self::Child, On::Child(_))
        )
    }
}

/// What tells a wait for a key from the other waits for that key, besides its timeout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    /// The name of the first wait for the key.
    pub(super) base: String,
    /// A hash of the position of the call in the source code.
    pub(super) site: u32,
}

/// The order of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// An earlier run has got the result, at this position of its history.
    Listed(usize),
    /// An earlier run has stored the value of a step that has ended at this time, but has not
    /// listed it.
    Stored(Stamp),
    /// The result of a wait, and whether that came while no run was there to take it.
    Event(Stamp, bool),
    /// A step of this run has ended at this time.
    Step(Stamp),
}

impl Rank {
    /// The rank of an error that comes before all results that the history does not list.
    pub(super) const FIRST: Self = Self::Stored(Stamp(0, 0));

    pub(super) fn now() -> Self {
        Self::Step(Stamp::new(now_millis()))
    }

    pub(super) fn of(known: &Known, leaf: &Leaf, stamp: Stamp) -> Self {
        Self::Event(stamp, known.is_resumed && !leaf.is_live)
    }
}

/// How far a leaf has come, in the usual order.
#[derive(Debug)]
pub(super) enum Phase {
    /// Its records are to be read.
    Unread,
    /// The call has a child that is to be [taken up](crate::wait::call::take_up).
    Repair,
    /// An earlier run has dropped it, so it stays pending until the handler drops it again. After a
    /// recent drop, it only does so for a while.
    GivenUp,
    /// The step is to be run, the child to be pushed, or the wait to be stored.
    New,
    Running,
    Storing,
    Pushing,
    /// The wait is stored, and may have ended.
    Unchecked,
    Waiting {
        deadline: Option<Instant>,
        /// The longest time for which its job may be snoozed.
        snooze: Duration,
    },
    /// The result is this message, or else the timeout. It is only stored on the leaf's turn, so
    /// that a wait that loses a `select!` uses up no message.
    Found(Option<Box<Unread>>, Rank),
    Claiming(Option<Box<Unread>>, Rank),
    Ready(Result<Box<Ending>, JobError>, Rank),
    /// The store has failed. The step returns this error, which is not its own.
    Broken(JobError),
}

#[derive(Debug)]
pub(super) struct Leaf {
    pub(super) id: Id,
    pub(super) goal: Goal,
    /// Leaves that begin later have a higher number.
    pub(super) number: u32,
    /// The steps around it, the outermost first.
    pub(super) within: Vec<String>,
    pub(super) phase: Phase,
    /// When the code of its step began, in milliseconds since the Unix epoch.
    pub(super) began_at: u64,
    pub(super) opened_at: Instant,
    /// Set for a wait for a signal or a message.
    pub(super) origin: Option<Origin>,
    /// Whether another wait for its key has been open beside it.
    pub(super) has_rival: bool,
    /// Set if this wait and its twins (`twins.rs`) are polled in a random order. Twins in the same
    /// branch of the `select!` have the same number.
    pub(super) branch: Option<u32>,
    pub(super) child: Option<Box<NewChild>>,
    pub(super) polled: Polled,
    /// `None` if the handler polls it directly, so that the conductor can count the other users of
    /// that waker.
    pub(super) waker: Option<Waker>,
    /// The epoch of its last poll.
    pub(super) polled_in: u64,
    /// False if it has let its turn pass or was woken by a probe, and was not polled since.
    pub(super) is_listening: bool,
    /// Whether the conductor has woken this step without giving it a turn, to see if the handler
    /// polls it.
    pub(super) is_probed: bool,
    pub(super) has_turn: bool,
    /// Whether the run has held this step back after a recent drop, and the handler has not
    /// repeated that drop in time.
    pub(super) was_held: bool,
    /// Whether it has let the turn for its result pass. That result came before all that the
    /// handler has begun since.
    pub(super) is_overdue: bool,
    /// The number of results before it began.
    pub(super) results: u32,
    /// The revision of the log that has to be stored before its effect.
    pub(super) revision: u32,
    /// Whether it is a wait that was dropped before, and needs a new deadline.
    pub(super) is_renewed: bool,
    /// Whether the handler has dropped a leaf with its name before.
    pub(super) is_continued: bool,
    /// Whether this run has stored it, or found it pending.
    pub(super) is_live: bool,
}

impl Leaf {
    /// Returns whether the conductor can reach it, so that it needs turns.
    pub(super) fn is_inside(&self) -> bool {
        self.polled != Polled::Outside
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Waiting { .. })
    }

    pub(super) fn is_given_up(&self) -> bool {
        matches!(self.phase, Phase::GivenUp)
    }

    /// If the leaf is a wait that has its result, marks the result as having arrived in the job's
    /// absence. Called when the handler gets an earlier result from that absence, so that the steps
    /// which follow from the earlier result go first.
    pub(super) fn count_as_missed(&mut self) {
        if let Phase::Ready(_, rank) | Phase::Found(_, rank) = &mut self.phase
            && let Rank::Event(_, was_missed) = rank
        {
            *was_missed = true;
        }
    }

    pub(super) fn wake(&self) {
        self.waker.iter().for_each(Waker::wake_by_ref);
    }
}
