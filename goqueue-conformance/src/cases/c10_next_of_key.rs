//! When a job ends, the next job with the same ordering key runs before jobs that were pushed
//! later.

use goqueue_core::driver::InspectCapability;

use super::c10_order::is_refused;
use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, listed},
};

pub(crate) async fn the_next_job_of_a_key_runs_before_later_jobs(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().ordering {
        return is_refused(&b).await;
    }
    if b.can().inspect != InspectCapability::Full {
        return not_applicable("the backend has no order among different keys");
    }

    let client = b.client();
    // The two jobs of key `a` are pushed in separate calls, and those of key `b` in the same call.
    client.store(client.keyed("first", "a")).await;
    let mut jobs = vec![
        client.keyed("first", "b"),
        client.keyed("next", "a"),
        client.keyed("next", "b"),
    ];
    jobs.extend((0..6).map(|_| client.job("later")));
    for jobs in jobs.chunks(b.can().batch.jobs) {
        client.push_all(jobs.to_vec()).await;
    }

    // This reservation has to pass the blocked jobs.
    for job in client.take(3).await {
        client.ack(&job.lease).await;
    }

    let next = client.take(2).await;
    promise!(
        next.iter().all(|job| job.body == "next"),
        "the next job of each key is delivered before jobs that were pushed later";
        "{}", listed(&next)
    );
}
