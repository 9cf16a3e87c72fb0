//! The rows of the table: the kinds of work, and the ways to enqueue them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::jobs::Stage::{self, AfterEnd, First, Last, Middle, OnEnd, Part};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Kind {
    Job,
    /// Two members.
    Batch,
    /// Three jobs, one after the other.
    Workflow,
    /// A workflow whose first job adds two parts, and whose last job waits for them.
    FanOut,
    /// A job that waits for two children.
    Parent,
}

impl Kind {
    const ALL: [Self; 5] = [
        Self::Job,
        Self::Batch,
        Self::Workflow,
        Self::FanOut,
        Self::Parent,
    ];

    /// Returns whether it has a `BatchId`.
    pub(super) fn is_batch(self) -> bool {
        self == Self::Batch || self.is_workflow()
    }

    pub(super) fn is_workflow(self) -> bool {
        matches!(self, Self::Workflow | Self::FanOut)
    }

    /// Returns the jobs that do the work.
    pub(super) fn tasks(self) -> &'static [Stage] {
        match self {
            Self::Job => &[Middle],
            Self::Batch => &[First, Middle],
            Self::Workflow => &[First, Middle, Last],
            Self::FanOut => &[First, Part, Middle, Last],
            Self::Parent => &[First, Part, Middle],
        }
    }

    /// Returns the tasks that wait for no other.
    pub(super) fn first_tasks(self) -> &'static [Stage] {
        match self {
            Self::Job | Self::Batch => self.tasks(),
            Self::Workflow | Self::FanOut | Self::Parent => &[First],
        }
    }

    /// Returns the tasks that succeed whatever the middle one does.
    pub(super) fn early_tasks(self) -> &'static [Stage] {
        match self {
            Self::Job => &[],
            Self::Batch | Self::Workflow => &[First],
            Self::FanOut => &[First, Part],
            Self::Parent => &[Part],
        }
    }

    /// Returns the jobs that follow a success or a failure.
    pub(super) fn callbacks(self) -> &'static [Stage] {
        match self {
            Self::Job | Self::Parent => &[],
            Self::Batch => &[OnEnd],
            Self::Workflow | Self::FanOut => &[AfterEnd, OnEnd],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Way {
    /// `enqueue`, of the queue or of the builder.
    Direct,
    /// `into_job`, and then a plain `enqueue`.
    Packed,
    Transaction,
    /// Into another backend, from which a mover forwards it.
    Outbox,
}

/// What deploys do to the work of a cell.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Deploy {
    /// The first work is stored under the former names of its types, by a build before the rename.
    Renamed,
    /// The worker is replaced whenever the work rests, as by deploys every hour.
    Hourly,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Row {
    pub(super) kind: Kind,
    pub(super) way: Way,
    pub(super) deploy: Option<Deploy>,
}

impl Row {
    pub(super) fn all(has_transactions: bool) -> Vec<Self> {
        let ways = [Way::Direct, Way::Packed, Way::Transaction, Way::Outbox];
        let rows = Kind::ALL.map(|kind| {
            ways.map(|way| Self {
                kind,
                way,
                deploy: None,
            })
        });

        let exists = |row: &Self| match row.way {
            Way::Packed => row.kind.is_batch(),
            Way::Transaction => has_transactions,
            Way::Direct | Way::Outbox => true,
        };
        let mut rows = Vec::from_iter(rows.into_iter().flatten().filter(exists));

        // A deploy does not care how the work was enqueued.
        for deploy in [Deploy::Renamed, Deploy::Hourly].map(Some) {
            let works = [
                (Kind::Job, Way::Direct),
                (Kind::Batch, Way::Direct),
                (Kind::FanOut, Way::Packed),
                (Kind::Parent, Way::Direct),
            ];
            rows.extend(works.map(|(kind, way)| Self { kind, way, deploy }));
        }
        rows
    }

    pub(super) fn is_packed(self) -> bool {
        self.kind.is_batch() && self.way != Way::Direct
    }

    /// Returns whether one call of `enqueue` stands for the whole work.
    pub(super) fn has_call(self) -> bool {
        !self.kind.is_batch() || self.is_packed()
    }

    /// Returns whether the work is one job that is passed to a plain `enqueue`. Only such a row can
    /// be given to a schedule, a parent or another workflow.
    pub(super) fn is_one_plain_call(self) -> bool {
        self.has_call() && matches!(self.way, Way::Direct | Way::Packed)
    }

    /// Returns the tasks that get the options of a [plan](super::work::Plan::options). A child has
    /// its own options, and so has a part unless its workflow is packed.
    pub(super) fn tasks_with_options(self) -> &'static [Stage] {
        match self.kind {
            Kind::Parent => &[First],
            Kind::FanOut if !self.is_packed() => &[First, Last],
            kind => kind.tasks(),
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{:?}", self.kind, self.way)?;
        self.deploy
            .map_or(Ok(()), |deploy| write!(f, "/{deploy:?}"))
    }
}
