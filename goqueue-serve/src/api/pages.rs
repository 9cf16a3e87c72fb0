//! Reads pages of jobs, which are bounded in bytes as well as in number.

use goqueue_core::{
    Result,
    driver::{InspectCapability, Page, PageRequest},
};
use serde::Serialize;
use tokio::sync::Semaphore;

use super::Call;
use crate::problem::Problem;

/// A page ends once its entries reach this size.
const BYTES: usize = 4 << 20;
/// The most entries per call. The number is small, since the next entries may be far larger than
/// the earlier ones.
const STEP: usize = 16;

static READERS: Semaphore = Semaphore::const_new(2);

impl Call {
    /// Returns the page that the query asks for, from as many calls of `read` as it takes.
    pub(super) async fn read_page<T: Serialize, F: Future<Output = Result<Page<T>>>>(
        &self,
        read: impl Fn(PageRequest) -> F,
    ) -> Result<Page<T>, Problem> {
        let asked = self.page()?;
        let _turn = READERS.acquire().await;

        // Backends without full inspection only return a sample, which has no next page.
        if self.backend().capabilities().inspect != InspectCapability::Full {
            return Ok(read(asked).await?);
        }

        let mut items = Vec::new();
        let mut next = asked.after;
        let mut bytes = 0;
        let mut largest = 1;
        let mut step = 2;

        loop {
            let limit = step.min(asked.limit - items.len());
            let page = read(PageRequest { limit, after: next }).await?;
            for item in &page.items {
                let size = serde_json::to_vec(item).map_or(0, |json| json.len());
                (bytes, largest) = (bytes + size, size.max(largest));
            }

            let is_short = page.items.len() < limit;
            items.extend(page.items);
            (next, step) = (page.next, (BYTES.saturating_sub(bytes) / largest).min(STEP));
            if is_short || next.is_none() || step == 0 || items.len() >= asked.limit {
                return Ok(Page { items, next });
            }
        }
    }
}

/// Converts the items of a page, and leaves out those that give `None`.
pub(super) fn filter_map<A, B>(page: Page<A>, convert: impl FnMut(A) -> Option<B>) -> Page<B> {
    Page {
        items: Vec::from_iter(page.items.into_iter().filter_map(convert)),
        next: page.next,
    }
}
