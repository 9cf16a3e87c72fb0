//! Goes through a list that a backend returns in pages.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    driver::{Page, PageRequest},
    error::Result,
};

/// A position in such a list.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    /// `None` after the last page.
    next: Option<PageRequest>,
    /// The number of pages so far.
    pub(crate) read: usize,
    pub(crate) has_turn: bool,
    /// When the first timer of these pages is due.
    pub(super) due_at: Option<Instant>,
}

impl Pages {
    /// Starts at the first page, with this many items on each.
    pub(crate) fn of(limit: usize) -> Self {
        let next = Some(PageRequest::first(limit));
        Self {
            next,
            ..Self::default()
        }
    }

    /// Starts behind the item with this id.
    pub(crate) fn after(id: String, limit: usize) -> Self {
        let after = Some(id);
        let next = Some(PageRequest { limit, after });
        Self {
            next,
            ..Self::default()
        }
    }

    /// Returns the items that `read` gets for the next page, or `None` if there is no further page.
    pub(crate) async fn next<T, F: Future<Output = Result<Page<T>>>>(
        &mut self,
        read: impl FnOnce(PageRequest) -> F,
    ) -> Result<Option<Vec<T>>> {
        let Some(request) = self.next.clone() else {
            return Ok(None);
        };

        let limit = request.limit;
        let page = read(request).await?;

        self.next = page.next.and_then(|id| Self::after(id, limit).next);
        self.read += 1;
        Ok(Some(page.items))
    }

    /// Returns the time until the first of the timers is due that
    /// [`next_due`](super::Store::next_due) has come across.
    pub(crate) fn until_due(&self) -> Option<Duration> {
        self.due_at.map(|at| at - Instant::now())
    }

    /// Sets the number of items on the next pages.
    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.next.iter_mut().for_each(|page| page.limit = limit);
    }

    pub(crate) fn is_done(&self) -> bool {
        self.next.is_none()
    }

    /// Returns the id behind which the next page begins. `None` before the first page and after the
    /// last.
    pub(crate) fn position(&self) -> Option<&str> {
        self.next.as_ref()?.after.as_deref()
    }
}
