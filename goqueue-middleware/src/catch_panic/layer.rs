//! The layer that catches panics.

use super::place;

/// Turns panics of the job into failures with the error [`Panicked`](super::Panicked), which has
/// the location, and logs them at level `ERROR` with a backtrace, unless `RUST_BACKTRACE` is `0`.
///
/// Add it as the innermost layer, so that the other layers see an ordinary failure. Only unwinding
/// panics can be caught: with `panic = "abort"` the process ends.
///
/// The first layer installs a panic hook that calls the previous one. If your program sets a panic
/// hook, set it before creating the layer.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CatchPanicLayer {}

impl CatchPanicLayer {
    /// Creates the layer.
    #[must_use]
    pub fn new() -> Self {
        place::install();
        Self {}
    }
}

impl Default for CatchPanicLayer {
    fn default() -> Self {
        Self::new()
    }
}
