//! Listings leave out no job while others leave the queue.

use goqueue_core::driver::{InspectCapability, JobState, NewJob, PageRequest};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, FAR},
};

pub(crate) async fn pages_skip_no_job_when_earlier_ones_leave(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let (Some(inspect), InspectCapability::Full) = (client.inspect(), b.can().inspect) else {
        return not_applicable("the backend cannot list jobs");
    };

    let ordered = || NewJob {
        ordering_key: b.can().ordering.then(|| "k".into()),
        ..client.job("ordered")
    };
    let delayed = || NewJob {
        delay: FAR,
        ..client.job("delayed")
    };
    let plain = || client.job("plain");
    let kinds: [(JobState, &(dyn Fn() -> NewJob + Sync)); 4] = [
        (JobState::Ready, &plain),
        (JobState::Ready, &ordered),
        (JobState::Scheduled, &delayed),
        (JobState::Running, &plain),
    ];

    for (state, job) in kinds {
        let jobs: Vec<_> = (0..12).map(|_| job()).collect();
        let mut expected: Vec<_> = jobs.iter().map(|job| job.id).collect();
        client.push_all(jobs).await;
        let running = client
            .take(if state == JobState::Running { 12 } else { 0 })
            .await;

        let mut request = PageRequest::first(3);
        let mut found = Vec::new();
        for _ in 0..20 {
            let page = inspect.peek(&client.queue, state, request.clone()).await;
            let page = page.unwrap_or_else(|error| panic!("listing jobs failed: {error}"));
            found.extend(page.items.iter().map(|job| job.id));

            // The first job of the page stays, and so blocks the same jobs as before.
            for job in page.items.iter().skip(1) {
                match running.iter().find(|one| one.lease.id == job.id) {
                    Some(job) => client.ack(&job.lease).await,
                    None => {
                        let removed = inspect.remove(&client.queue, job.id).await;
                        removed.unwrap_or_else(|error| panic!("removing a job failed: {error}"));
                    }
                }
            }

            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }

        expected.sort_unstable();
        found.sort_unstable();
        promise!(found == expected, "the {state} jobs are {expected:?}"; "{found:?}");

        let purged = inspect.purge(&client.queue).await;
        purged.unwrap_or_else(|error| panic!("purging failed: {error}"));
    }
}
