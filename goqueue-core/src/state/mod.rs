//! What processes share besides jobs: paused queues, cancelled jobs, outcomes and schedules. All of it is
//! stored as records of a [`StateStore`](crate::driver::StateStore), which is the backend itself, or another one (`state.url`).

pub use crate::{
    attempts::FailedAttempt,
    codec::MAX_OUTPUT,
    control::{MAX_CANCELLED, Pause, PauseInfo},
    outcome::{Cancelled, JobDetails, JobRef, JobStatus, Progress},
    registry::endpoint::{EndpointInfo, EndpointState},
    worker::monitor::info::WorkerInfo,
};
