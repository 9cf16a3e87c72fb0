//! The id of a job is that of its batch, with its role in the last bits. So an id alone leads to
//! the batch, also while the job is in no queue. A stored batch may have an old form of id,
//! which is random in those bits. The ids of its jobs are then random too.

use uuid::Uuid;

use super::{head::Kind, pages::FIRST_ADDED};
use crate::{
    batch::BatchId,
    job::{JobId, membership::Role},
};

const NUMBER_BITS: u32 = 22;
const NUMBER: u128 = (1 << NUMBER_BITS) - 1;
/// The bits of a role: a number, and two bits that say what it counts. All are zero in the id of a
/// batch.
const ROLE: u128 = (4 << NUMBER_BITS) - 1;
const IS_WORKFLOW: u128 = ROLE + 1;
const IS_PACKED: u128 = IS_WORKFLOW << 1;

/// The values of the two bits that say what the number of a role counts.
const INITIAL_MEMBER: u128 = 1;
const ADDED_MEMBER: u128 = 2;
const DEPENDENT: u128 = 3;

/// The upper half of a UUIDv7 has 48 bits of time, and then this many other bits.
const BITS_AFTER_TIME: u32 = 16;

impl BatchId {
    /// Turns a random id into that of a new batch. `is_packed` if a
    /// [`BatchStart`](crate::batch::BatchStart) creates it.
    pub(crate) fn marked(self, kind: Kind, is_packed: bool) -> Self {
        let flags = Self::flags(kind, is_packed);
        let rest = self.0.as_u128() & !(ROLE | IS_WORKFLOW | IS_PACKED);
        Self(Uuid::from_u128(rest | flags))
    }

    fn flags(kind: Kind, is_packed: bool) -> u128 {
        (u128::from(kind == Kind::Workflow) * IS_WORKFLOW) | (u128::from(is_packed) * IS_PACKED)
    }

    /// Returns whether `into_job` has made this id.
    pub(crate) fn is_packed(self, kind: Kind) -> bool {
        self == self.marked(kind, true)
    }

    /// Like [`is_packed`](Self::is_packed), for either kind.
    pub(crate) fn has_packed_job(self) -> bool {
        self.0.as_u128() & (ROLE | IS_PACKED) == IS_PACKED
    }

    /// Returns the batch whose packed job may have this id. The packed job of a schedule or of
    /// another workflow has an id from that.
    pub(crate) fn of_packed_job(job: JobId) -> Option<Self> {
        let id = Self(Uuid::from_u128(job.as_uuid().as_u128() & !ROLE));
        (id.has_packed_job() && id.start() == job).then_some(id)
    }

    pub(crate) fn is_of_workflow(self) -> bool {
        self.0.as_u128() & (ROLE | IS_WORKFLOW) == IS_WORKFLOW
    }

    /// Returns whether its jobs have ids that follow from it. Not for the batch of a fan-out, whose
    /// id is a hash.
    pub(crate) fn names_its_jobs(self) -> bool {
        self.0.as_u128() & ROLE == 0
    }

    /// Returns when the id was made, in milliseconds since the Unix epoch.
    pub(crate) fn time(self) -> u64 {
        self.0.as_u64_pair().0 >> BITS_AFTER_TIME
    }

    /// Returns a lower bound of the ids that are made in this millisecond.
    pub(crate) fn lowest_at(time: u64) -> Self {
        Self(Uuid::from_u64_pair(time << BITS_AFTER_TIME, 0))
    }

    /// Returns the id of a job of this batch, unless its number is too large for that.
    pub(crate) fn job(self, role: Role) -> Option<JobId> {
        let (what, number): (u128, u128) = match role {
            Role::Member(number @ ..FIRST_ADDED) => (INITIAL_MEMBER, number.into()),
            Role::Member(number) => (ADDED_MEMBER, (number - FIRST_ADDED).into()),
            Role::Dependent(at) => (DEPENDENT, at as u128),
            Role::Start => return None,
        };

        let id = (self.0.as_u128() & !ROLE) | (what << NUMBER_BITS) | number;
        (number <= NUMBER).then(|| Uuid::from_u128(id).into())
    }

    /// Returns the role of a job, if its id is that of a job of this batch.
    pub(crate) fn role_of(self, job: JobId) -> Option<Role> {
        let (_, role) = Self::of_job(job)?;
        (self.job(role) == Some(job)).then_some(role)
    }

    /// Returns the batch and role that a job has if that batch exists.
    pub(crate) fn of_job(job: JobId) -> Option<(Self, Role)> {
        let id = job.as_uuid().as_u128();
        let number = (id & NUMBER) as u64;
        let role = match (id & ROLE) >> NUMBER_BITS {
            INITIAL_MEMBER => Role::Member(number),
            ADDED_MEMBER => Role::Member(FIRST_ADDED + number),
            DEPENDENT => Role::Dependent(number as usize),
            _ => return None,
        };

        Some((Self(Uuid::from_u128(id & !ROLE)), role))
    }
}
