//! What a stored job says about its batch or workflow.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Envelope, JobId, RERUN, is_zero, reserved::BATCH_START};
use crate::error::Error;

/// The id of a batch or workflow. A UUIDv7, so that ids sort by creation time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BatchId(pub(crate) Uuid);

impl BatchId {
    /// Returns the id of the job that has the role [`Role::Start`].
    pub(crate) fn start(self) -> JobId {
        Uuid::from_u128(self.0.as_u128() | 1).into()
    }
}

impl FromStr for BatchId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        text.parse().map(Self).map_err(|_| Error::Invalid {
            what: "id of a batch or workflow",
            given: text.into(),
            allowed: "a UUID such as `0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e`",
        })
    }
}

impl fmt::Display for BatchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The field `member_of` of an envelope.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Membership {
    pub(crate) id: BatchId,
    pub(crate) role: Role,
    /// Set if the job may have been pushed more than once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copy: Option<JobCopy>,
    /// Set if the job creates a batch with a key. That is stored as a word of `requires`.
    #[serde(skip)]
    pub(crate) has_key: bool,
    /// For a part of a fan-out, its workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) workflow: Option<BatchId>,
    /// For a job that was stored before its push, when its batch was defined. The envelope has the
    /// time of the push.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) declared_at: Option<u64>,
    /// The number of the rerun that has enqueued it, or 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) run: u32,
}

/// A rerun lets a job begin with this many restarts more than the run before. The names of steps
/// have that number, so the job finds no step of an earlier run.
const RESTARTS_PER_RUN: u32 = 1 << 20;
/// The most reruns of one workflow.
pub(crate) const MAX_RERUNS: u32 = u32::MAX / RESTARTS_PER_RUN;

impl Membership {
    pub(crate) fn new(id: BatchId, role: Role) -> Self {
        Self {
            id,
            role,
            copy: None,
            has_key: false,
            workflow: None,
            declared_at: None,
            run: 0,
        }
    }

    /// Returns whether the job was stored before its push: in a record, or inside the job that
    /// creates the batch.
    pub(crate) fn has_waited(&self) -> bool {
        match self.role {
            Role::Dependent(_) => true,
            // The keys of added members have a hyphen.
            Role::Member(_) => self
                .copy
                .as_ref()
                .is_some_and(|copy| !copy.key.contains('-')),
            Role::Start => false,
        }
    }
}

impl Envelope {
    /// Returns the number of the rerun that has enqueued this job, or 0.
    pub(crate) fn run(&self) -> u32 {
        self.batch.as_ref().map_or(0, |of| of.run)
    }

    /// Returns whether a rerun may run this job again: it is a job, a callback or a part of a workflow,
    /// or a descendant of one. The callbacks of a batch count too, since they look the same.
    pub(crate) fn is_in_workflow(&self) -> bool {
        let is_own =
            |of: &Membership| of.workflow.is_some() || matches!(of.role, Role::Dependent(_));
        self.batch.as_deref().is_some_and(is_own)
            || self
                .parent
                .as_ref()
                .is_some_and(|parent| parent.is_in_workflow)
    }

    /// Makes this a job of the rerun with this number.
    pub(crate) fn join_rerun(&mut self, run: u32) {
        if let Some(of) = self.batch.as_mut().filter(|_| run > 0) {
            (of.run, self.restarts) = (run, run * RESTARTS_PER_RUN);
            self.requires.retain(|word| word != RERUN);
            self.requires.push(RERUN.into());
        }
    }

    /// Returns how often the job's handler has restarted it. What has to outlast a rerun is named
    /// after this number.
    pub(crate) fn own_restarts(&self) -> u32 {
        self.restarts.wrapping_sub(self.run() * RESTARTS_PER_RUN)
    }

    /// Returns whether this is a *packed job*: a whole batch or workflow from `into_job`.
    ///
    /// Its role is [`Role::Start`], unless it is itself a job of another workflow.
    pub(crate) fn is_packed(&self) -> bool {
        self.batch.is_some() && self.name == BATCH_START
    }

    /// Returns the batch or workflow that a packed job stands for.
    pub(crate) fn packed_id(&self) -> Option<BatchId> {
        #[derive(Deserialize)]
        struct Packed {
            id: BatchId,
        }

        let of = self.batch.as_ref().filter(|_| self.is_packed())?;
        if of.role == Role::Start {
            return Some(of.id);
        }
        let packed: Packed = serde_json::from_str(self.payload.get()).ok()?;
        Some(packed.id)
    }

    /// Returns when the program asked for this job. For a job that a worker pushes later, that is
    /// when its batch or workflow was defined.
    pub(crate) fn declared_at(&self) -> u64 {
        let declared_at = self.batch.as_ref().and_then(|of| of.declared_at);
        declared_at.unwrap_or(self.enqueued_at)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    /// The member of a batch with this number.
    Member(u64),
    /// A job that waited in the state store: a callback, or a job of a workflow.
    Dependent(usize),
    /// The job that creates the batch.
    Start,
}

/// The first dependents are the callbacks. The jobs of a workflow follow.
pub(crate) const CALLBACKS: usize = 3;

impl Role {
    pub(crate) fn is_callback(self) -> bool {
        matches!(self, Self::Dependent(..CALLBACKS))
    }
}

/// Tells the pushes of one job apart. Of all copies with the same key, only one runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct JobCopy {
    pub(crate) key: String,
    pub(crate) token: u64,
}
