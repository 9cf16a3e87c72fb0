//! One reservation: which queues it asks, and where their jobs come from.

use std::{mem, sync::Arc};

use tokio::time::{Instant, timeout};

use super::{Room, rationing};
use crate::{
    dispatch::{ClaimOptions, Weights},
    driver::{ReserveRequest, Reserved},
    error::Result,
    worker::{Shared, hooks::Grants},
};

/// Makes a reservation that ends a drain if it is empty, and so must miss no job that is due.
pub(super) async fn reserve_last(
    shared: &Arc<Shared>,
    request: ReserveRequest,
    weights: &mut Weights,
    options: ClaimOptions,
    room: &Room<'_>,
    grants: &mut Grants,
) -> Result<Vec<Reserved>> {
    let mut is_maintained = false;
    loop {
        // A reservation that is interrupted may have missed jobs.
        let change = shared.claim_token();
        rationing(shared).inspect(|rationing| rationing.expect_jobs());

        let options = ClaimOptions {
            is_exhaustive: is_maintained,
            ..options
        };
        let jobs = reserve(shared, request.clone(), weights, options, room, grants).await?;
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
    options: ClaimOptions,
    room: &Room<'_>,
    grants: &mut Grants,
) -> Result<Vec<Reserved>> {
    let change = shared.claim_token();
    let asked = Instant::now();
    if !shared.has_read_watched() {
        shared.read_watched().await?;
    }

    request.cancel = change.clone();
    request.queues = weights.shares(
        request.max,
        |queue| room.is_for(queue) && shared.serves(queue),
        |queue| room.of(queue),
    );
    if request.queues.is_empty() {
        // Ends early when a queue is resumed, or has a free slot again.
        let _ = timeout(request.wait, request.cancel.cancelled()).await;
        return Ok(Vec::new());
    }

    let most = request.max;
    let mut jobs = match rationing(shared) {
        Some(rationing) => {
            rationing
                .reserve(shared, request, weights, options, grants)
                .await?
        }
        None => {
            shared
                .driver()
                .reserve_by(request, weights, options)
                .await?
        }
    };

    // A job may have arrived by direct dispatch during the claim.
    if jobs.len() > most && shared.queue.capabilities().direct_dispatch {
        shared.give_back(jobs.split_off(most), asked).await;
    }

    if !jobs.is_empty() && shared.catch_up().await && change.is_cancelled() {
        // A queue was paused or got a limit while the worker was dormant.
        shared.give_back(mem::take(&mut jobs), asked).await;
    }

    Ok(jobs)
}
