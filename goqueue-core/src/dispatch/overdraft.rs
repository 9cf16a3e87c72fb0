//! How much the running jobs of this process have stored in a backend that was full.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The bytes of the jobs that were stored beyond the backend's limit, less those of the jobs that
/// have ended since.
///
/// The memory usage that the backend reports cannot serve as the bound. That usage also grows with
/// the errors of the jobs that fail at the bound, and then no job could end any more.
#[derive(Debug, Default)]
pub(crate) struct Overdraft(AtomicUsize);

impl Overdraft {
    /// The debt at which a run can no longer borrow for the first job that it enqueues.
    pub(crate) const LIMIT: usize = 4 << 20;
    /// The higher limit for a run that has already borrowed.
    pub(crate) const LIMIT_WITHIN_RUN: usize = 32 << 20;

    /// Adds to the debt, unless it has reached `limit`. Returns the previous debt.
    pub(crate) fn borrow(&self, bytes: usize, limit: usize) -> Option<usize> {
        let add = |debt: usize| (debt < limit).then(|| debt.saturating_add(bytes));
        self.0.try_update(Relaxed, Relaxed, add).ok()
    }

    pub(crate) fn has_debt(&self) -> bool {
        self.0.load(Relaxed) > 0
    }

    /// Lowers the debt. Writes nothing if there is none, since each job that ends calls this.
    pub(crate) fn repay(&self, bytes: usize) {
        let subtract = |debt: usize| (debt > 0).then(|| debt.saturating_sub(bytes));
        let _ = self.0.try_update(Relaxed, Relaxed, subtract);
    }
}
