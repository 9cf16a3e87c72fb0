//! One reservation: which queues it asks, and where their jobs come from.

use std::{mem, sync::Arc};

use tokio::time::{Instant, timeout};

use super::{WAIT_AHEAD, has_kept_jobs, queue_slots::FreeQueueSlots, rationing};
use crate::{
    dispatch::Weights,
    driver::{QueueShare, ReserveRequest, Reserved},
    error::Result,
    job::QueueName,
    worker::{Shared, hooks::Grants, settle},
};

/// Makes a reservation that ends a drain if it is empty, and so must miss no job that is due.
pub(super) async fn reserve_last(
    shared: &Arc<Shared>,
    request: ReserveRequest,
    weights: &mut Weights,
    queue_slots: &FreeQueueSlots<'_>,
    grants: &mut Grants,
) -> Result<Vec<Reserved>> {
    let mut is_maintained = false;
    loop {
        // A reservation that is interrupted may have missed jobs.
        let change = shared.claim_token();
        rationing(shared).inspect(|rationing| rationing.expect_jobs());
        let jobs = reserve(shared, request.clone(), weights, queue_slots, grants).await?;
        if !jobs.is_empty()
            || shared.stop.is_cancelled()
            || (is_maintained && !change.is_cancelled())
        {
            return Ok(jobs);
        }
        // A driver may leave due jobs and expired leases to its maintenance.
        let done = shared
            .driver()
            .maintain(&shared.settings.queue_names())
            .await?;
        is_maintained = done.promoted == 0 && done.recovered == 0;
    }
}

/// Reserves jobs of the queues that are served now.
pub(super) async fn reserve(
    shared: &Arc<Shared>,
    mut request: ReserveRequest,
    weights: &mut Weights,
    queue_slots: &FreeQueueSlots<'_>,
    grants: &mut Grants,
) -> Result<Vec<Reserved>> {
    let (change, asked) = (shared.claim_token(), Instant::now());
    if !shared.has_read_watched() {
        shared.read_watched().await?;
    }
    request.cancel = change.clone();
    let turns = has_kept_jobs(shared).then(|| weights.clone());
    request.queues = weights.shares(
        request.max,
        |queue| shared.serves(queue) && !is_closed(shared, queue),
        |queue| queue_slots.room(queue),
    );
    if request.queues.is_empty() {
        // Ends early when a queue is resumed, or has a free slot again.
        let _ = timeout(request.wait, request.cancel.cancelled()).await;
        return Ok(Vec::new());
    }
    let (kept, most) = (leave_out_kept(shared, &mut request), request.max);
    let mut jobs = match rationing(shared) {
        _ if request.queues.is_empty() => Vec::new(),
        Some(rationing) => rationing.reserve(shared, request, weights, grants).await?,
        None => shared.driver().reserve_by(request, weights).await?,
    };
    if jobs.len() > most && shared.queue.capabilities().direct_dispatch {
        shared.give_back(jobs.split_off(most), asked).await;
    }
    if let Some(queue) = kept.filter(|_| jobs.is_empty()) {
        let permit = async {
            match rationing(shared) {
                Some(rationing) => rationing.grant_one(&queue, grants).await,
                None => true,
            }
        };
        let reclaim = Box::pin(settle::reclaim(shared, &queue, permit));
        jobs.extend(shared.stop.run_until_cancelled(reclaim).await.flatten());
    }
    if let Some(turns) = turns.filter(|_| jobs.is_empty()) {
        // An empty reservation uses up no turn. Otherwise one queue could get all its turns while a shared limit is full.
        *weights = turns;
    }
    if !jobs.is_empty() && shared.catch_up().await && change.is_cancelled() {
        // A queue was paused or got a limit while the worker was dormant.
        shared.give_back(mem::take(&mut jobs), asked).await;
    }
    Ok(jobs)
}

/// Returns whether the worker keeps jobs of this queue, and none of them can start now.
fn is_closed(shared: &Shared, queue: &QueueName) -> bool {
    let kept = &shared.settle.kept;
    let lacks_room = || rationing(shared).is_some_and(|rationing| !rationing.may_have_room(queue));
    kept.holds_back(queue) && (!kept.may_reclaim(queue) || lacks_room())
}

/// Removes the queues with kept jobs from a request, and returns the one of them that is next in turn. The request then only asks
/// the queues whose turn is earlier, and does not wait for their jobs. If the returned queue has a share, the request is left empty.
fn leave_out_kept(shared: &Shared, request: &mut ReserveRequest) -> Option<QueueName> {
    let mut next: Option<QueueShare> = None;
    request.queues.retain(|from| {
        let is_kept = shared.settle.kept.holds_back(&from.queue);
        let is_earlier = next.as_ref().is_none_or(|next| from.share > next.share);
        if is_kept && is_earlier {
            next = Some(from.clone());
        }
        !is_kept && is_earlier
    });
    let next = next?;
    if next.share > 0 {
        request.queues.clear();
    }
    request.wait = request.wait.min(WAIT_AHEAD);
    Some(next.queue)
}
