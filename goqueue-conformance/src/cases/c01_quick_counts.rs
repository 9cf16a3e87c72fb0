//! Quick counts of a short queue leave out no job.

use goqueue_core::driver::{InspectCapability, NewJob};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, FAR, is_counted_as},
};

pub(crate) async fn quick_counts_of_a_short_queue_are_exact(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let can = b.can().inspect;
    let (Some(inspect), InspectCapability::Full) = (client.inspect(), can) else {
        return not_applicable("the backend cannot tell all states apart");
    };

    let ordered = || NewJob {
        ordering_key: b.can().ordering.then(|| "k".into()),
        ..client.job("ordered")
    };
    let later = |job| NewJob { delay: FAR, ..job };
    client.put("dead").await;
    client.dead_letter(&client.take_one().await.lease).await;

    let jobs = [
        ordered(),
        ordered(),
        ordered(),
        later(ordered()),
        client.job("plain"),
        later(client.job("plain")),
    ];
    for jobs in jobs.chunks(b.can().batch.jobs) {
        client.push_all(jobs.to_vec()).await;
    }
    client.take_one().await;

    let counts = inspect.quick_stats(&client.queue).await;
    let is_right = counts.as_ref().is_ok_and(|counts| {
        counts.is_exact()
            && is_counted_as(can, &counts.stats, [3, 2, 1, 1])
            && counts.stats.oldest_ready.is_some()
    });
    promise!(is_right, "3 ready, 2 scheduled, 1 running and 1 dead, none estimated"; "{counts:?}");
}
