//! The order in which several jobs are removed, so that none of them starts or fails because another one was removed first.

use crate::job::Envelope;

/// The number of stages.
pub(crate) const STAGES: u8 = 5;

/// All jobs of one stage are removed before any of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Its removal lets no job start that would not have started anyway. This includes the jobs that others block.
    Free,
    /// It is not due or is running, and may block the later jobs of its ordering key or its group.
    Blocking,
    /// A child comes after all other jobs, since its parent fails if it is removed first. One that waits may be a parent itself.
    WaitingChild,
    ReadyChild,
    BlockingChild,
}

impl Stage {
    pub(crate) fn blocks_others(self) -> bool {
        matches!(self, Self::Blocking | Self::BlockingChild)
    }
}

/// Returns the stage of a job. `job` is `None` if it cannot be decoded.
pub(crate) fn stage_of(job: Option<&Envelope>, is_ready: bool) -> Stage {
    let may_block =
        !is_ready && job.is_none_or(|job| job.ordering_key.is_some() || job.group.is_some());
    match (job.is_some_and(|job| job.parent.is_some()), may_block) {
        (false, false) => Stage::Free,
        (false, true) => Stage::Blocking,
        (true, false) if is_ready => Stage::ReadyChild,
        (true, false) => Stage::WaitingChild,
        (true, true) => Stage::BlockingChild,
    }
}
