//! Claims that are bounded by the size of their jobs.

use goqueue_core::driver::{ClaimRequest, QueueShare};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, FAR, QUEUE, queue_name},
};

pub(crate) async fn a_claim_ends_at_its_size_and_leaves_the_other_jobs_ready(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let can = b.can();
    if !(can.release_without_attempt && can.lost_deliveries) || client.driver.state().is_none() {
        return not_applicable("workers reserve nothing ahead on this driver");
    }

    let mut ids = Vec::new();
    for size in [10, 10, 10, 30_000, 30_000, 30_000, 10, 30_000] {
        ids.push(client.put(&"x".repeat(size)).await);
    }

    for (max_bytes, expected) in [(40_000, &ids[..5]), (1, &ids[5..6]), (50_000, &ids[6..])] {
        let share = QueueShare::new(queue_name(QUEUE), 100);
        let mut request = ClaimRequest::new(vec![share], FAR);
        request.max_bytes = Some(max_bytes);
        let claims = client.driver.claim(request).await;
        promise!(claims.is_ok(), "a claim succeeds"; "{claims:?}");

        let claim = claims.unwrap_or_default().pop().unwrap_or_default();
        let found = Vec::from_iter(claim.jobs.iter().map(|job| job.lease.id));
        promise!(found == expected, "a claim of {max_bytes} bytes has {expected:?}"; "{found:?}");
        promise!(claim.jobs.iter().all(|job| job.attempt == 1), "jobs that were left out spend no attempt"; "one has");
        let is_last = expected.last() == ids.last();
        promise!(claim.has_more || is_last, "a claim that ends at its size says that there are more jobs"; "it does not");
    }
}
