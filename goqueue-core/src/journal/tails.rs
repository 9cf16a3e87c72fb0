//! Finds the futures in a set, such as `FuturesUnordered`, that have got a result and now await something that is not a leaf.
//!
//! That await is the future's *tail*. The set yields its futures in the order of their ends, so a later run must not let the next
//! result overtake a tail. A set hides what its futures await. But it gives each one a waker, which stops working when that future
//! has ended. If that is misjudged, a run only has one pause too many or too few.

use std::task::Waker;

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Tails {
    /// The wakers of the futures that may be in a tail.
    futures: Vec<Waker>,
    /// The future that has got a result in the current poll of the handler, and the highest number of a leaf before that.
    newest: Option<(Waker, u32)>,
    is_pending: bool,
    /// When the last tail was found to have ended.
    ended_at: Option<Instant>,
}

impl Tails {
    pub(super) fn note_result(&mut self, future: Waker, last_leaf: u32) {
        self.newest = Some((future, last_leaf));
    }

    /// Called after each poll of the handler. If a result has led to new leaves, its future has either ended or gone on to those,
    /// perhaps in a set of its own.
    pub(super) fn note_last_leaf(&mut self, last_leaf: u32) {
        let newest = self.newest.take().filter(|(_, last)| *last == last_leaf);
        self.futures.extend(newest.map(|(future, _)| future));
    }

    /// Finds out whether a tail is pending. If so, its future was woken, and the handler has to be polled again.
    pub(super) fn probe(
        &mut self,
        has_leaf: impl Fn(&Waker) -> bool,
        is_handler_woken: impl Fn() -> bool,
    ) -> bool {
        let is_in_tail = |future: &Waker| {
            !has_leaf(future) && {
                future.wake_by_ref();
                is_handler_woken()
            }
        };
        while self.futures.pop_if(|future| !is_in_tail(future)).is_some() {}
        if self.is_pending && self.futures.is_empty() {
            self.ended_at = Some(Instant::now());
        }
        self.is_pending = !self.futures.is_empty();
        self.is_pending
    }

    pub(super) fn is_pending(&self) -> bool {
        self.is_pending
    }

    pub(super) fn ended_at(&self) -> Option<Instant> {
        self.ended_at
    }
}
