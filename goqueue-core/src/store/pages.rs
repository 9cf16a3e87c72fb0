//! Goes through a list that a backend returns in pages.

use crate::{
    driver::{Page, PageRequest},
    error::Result,
};

/// The request for the next page; `None` after the last one.
#[derive(Debug)]
pub(crate) struct Pages(Option<PageRequest>);

impl Pages {
    /// Starts at the first page, with this many items on each.
    pub(crate) fn of(limit: usize) -> Self {
        Self(Some(PageRequest::first(limit)))
    }

    /// Starts behind the item with this id.
    pub(crate) fn after(id: String, limit: usize) -> Self {
        let after = Some(id);
        Self(Some(PageRequest { limit, after }))
    }

    /// Returns the items that `read` gets for the next page, or `None` if there is no further page.
    pub(crate) async fn next<T, F: Future<Output = Result<Page<T>>>>(
        &mut self,
        read: impl FnOnce(PageRequest) -> F,
    ) -> Result<Option<Vec<T>>> {
        let Some(request) = self.0.clone() else {
            return Ok(None);
        };
        let limit = request.limit;
        let page = read(request).await?;
        self.0 = page.next.and_then(|id| Self::after(id, limit).0);
        Ok(Some(page.items))
    }

    pub(crate) fn is_done(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the id behind which the next page begins. `None` before the first page and after the last.
    pub(crate) fn position(&self) -> Option<&str> {
        self.0.as_ref()?.after.as_deref()
    }
}
