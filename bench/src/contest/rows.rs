//! The rows of a contest, and who competes in each with which settings.

use super::{Place, ours};

/// What is timed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Timed {
    /// Enqueueing by one caller
    OneCaller,
    /// Enqueueing by 64 callers
    ManyCallers,
    /// Enqueueing 1,000 jobs per call
    Bulk,
    /// Running a backlog
    Drain,
    /// The time from enqueue to handler
    PickUp,
    /// The same for a job in a transaction
    InTransaction,
    /// The requests of an idle worker
    Idle,
}

/// The terms on which queues are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Terms {
    /// Each worker leases 100 jobs, and commits to an SQL database wait for the disk.
    Equal,
    /// As `Equal`, and the outcome of each job is stored.
    OutcomesKept,
    /// As `Equal`, but commits do not wait for the disk.
    NoDisk,
    /// As `Equal`, and goqueue polls as often as it can, which is still less often than the peer
    /// does.
    FrequentPolls,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) title: &'static str,
    pub(super) timed: Timed,
    pub(super) terms: Terms,
}

const fn row(title: &'static str, timed: Timed, terms: Terms) -> Row {
    Row {
        title,
        timed,
        terms,
    }
}

const ROWS: [Row; 13] = [
    row("enqueue, one caller", Timed::OneCaller, Terms::Equal),
    row("enqueue, 64 callers", Timed::ManyCallers, Terms::Equal),
    row("enqueue, 1,000 per call", Timed::Bulk, Terms::Equal),
    row("drain", Timed::Drain, Terms::Equal),
    row("drain, outcomes kept", Timed::Drain, Terms::OutcomesKept),
    row("pick-up", Timed::PickUp, Terms::Equal),
    row("requests of an idle worker", Timed::Idle, Terms::Equal),
    row(
        "a poll every 5 ms: pick-up",
        Timed::PickUp,
        Terms::FrequentPolls,
    ),
    row(
        "a poll every 5 ms: requests of an idle worker",
        Timed::Idle,
        Terms::FrequentPolls,
    ),
    row(
        "pick-up from a transaction",
        Timed::InTransaction,
        Terms::Equal,
    ),
    row(
        "no wait for the disk: enqueue, 1,000 per call",
        Timed::Bulk,
        Terms::NoDisk,
    ),
    row("no wait for the disk: drain", Timed::Drain, Terms::NoDisk),
    row(
        "no wait for the disk: pick-up",
        Timed::PickUp,
        Terms::NoDisk,
    ),
];

impl Row {
    pub(super) fn all(place: Place) -> impl Iterator<Item = Self> {
        ROWS.into_iter().filter(move |row| {
            (row.timed != Timed::InTransaction || place == Place::Postgres)
                && (row.timed != Timed::Idle || place != Place::Sqlite)
                && (row.terms != Terms::FrequentPolls || place == Place::Mysql)
                && (row.terms != Terms::NoDisk || place == Place::Sqlite)
        })
    }

    pub(super) fn unit(self) -> &'static str {
        match self.timed {
            Timed::PickUp | Timed::InTransaction => "ms",
            Timed::Idle => "requests/s",
            _ => "jobs/s",
        }
    }

    /// Returns the name under which goqueue competes.
    pub(super) fn ours(self) -> &'static str {
        match self.terms {
            Terms::Equal if self.timed == Timed::Drain => ours::EQUAL,
            Terms::Equal => ours::PLAIN,
            Terms::OutcomesKept => ours::TRACKED,
            Terms::FrequentPolls => ours::EAGER,
            Terms::NoDisk => ours::NO_DISK,
        }
    }

    /// Returns whether a peer can meet the terms.
    pub(super) fn admits(self, peer: &str) -> bool {
        let keeps_outcomes = !matches!(peer, "BullMQ" | "graphile_worker" | "rsmq_async");
        match self.terms {
            terms if (terms == Terms::NoDisk) != (peer == "effectum") => false,
            // Its worker stops with a script error on any backlog that fills a round.
            _ if peer == "apalis-redis" && self.timed == Timed::Drain => false,
            Terms::OutcomesKept => keeps_outcomes,
            Terms::Equal | Terms::NoDisk | Terms::FrequentPolls => true,
        }
    }
}
