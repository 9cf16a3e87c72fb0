//! Pausing queues, cancelling and replacing jobs, stopping runs, and requeueing dead letters. The
//! public types are exported by [`state`](crate::state).

mod cancel;
mod keys;
mod pause;
pub(crate) mod replaced;
mod requeue;
mod review;
mod stop;
pub(crate) mod watch;

pub use cancel::MAX_CANCELLED;
pub(crate) use cancel::{CANCELLATIONS, Cancellations, cancel_running, cancellations_key};
pub(crate) use pause::PAUSE;
use pause::pause_key;
pub use pause::{Pause, PauseInfo};
pub(crate) use requeue::{
    DeadLetters, REQUEUED, exempt_from_names, is_requeued, lift_cancellations, only_runnable,
};
