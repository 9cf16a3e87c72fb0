//! Cancels the batches and workflows that have a tag.

use crate::{
    backlog::few_at_a_time,
    batch::{BatchFilter, BatchState, BatchStatus},
    driver::PageRequest,
    error::Result,
    queue::Queue,
};

/// How many are cancelled before the search goes on.
const PAGE: usize = 200;

/// Cancels the batches and workflows with the tag that were created up to the time `before` and
/// have not ended, and returns their number.
pub(super) async fn cancel(queue: &Queue, tag: &str, before: u64, is_dry: bool) -> Result<u64> {
    if queue.state_store().is_none() {
        return Ok(0);
    }

    let mut filter = BatchFilter::default();
    (filter.state, filter.tag) = (Some(BatchState::Running), Some(tag.into()));
    filter.created_before = Some(before);

    let mut cancelled = 0;
    for is_workflow in [true, false] {
        let cancel = async |found: BatchStatus| match is_workflow {
            _ if is_dry => Ok(true),
            true => queue.workflow_by_id(found.id).cancel().await,
            false => queue.batch_by_id(found.id).cancel().await,
        };

        let mut next = Some(PageRequest::first(PAGE));
        while let Some(request) = next {
            let (page, _) = queue
                .find_batches(is_workflow, &filter, request, u64::MAX)
                .await?;

            let done = few_at_a_time(Vec::from_iter(page.items.into_iter().map(cancel))).await?;
            cancelled += done.into_iter().map(u64::from).sum::<u64>();

            next = page.next.map(|after| PageRequest {
                limit: PAGE,
                after: Some(after),
            });
        }
    }

    Ok(cancelled)
}
