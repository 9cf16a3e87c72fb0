//! Pausing queues and cancelling jobs. The public types are exported by [`state`](crate::state).

mod cancel;
mod pause;
mod requeue;
pub(crate) mod watch;

pub use cancel::MAX_CANCELLED;
use cancel::{Cancellations, cancellations_key};
pub(crate) use cancel::{Cancelling, cancel_running};
use pause::pause_key;
pub use pause::{Pause, PauseInfo};
use requeue::is_requeued;
pub(crate) use requeue::lift_cancellations;
