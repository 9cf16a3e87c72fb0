//! Listings leave out no job.

use goqueue_core::driver::{InspectCapability, JobState, NewJob, PageRequest};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, FAR},
};

pub(crate) async fn pages_list_each_job_once_in_its_state(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let (Some(inspect), InspectCapability::Full) = (client.inspect(), b.can().inspect) else {
        return not_applicable("the backend cannot list jobs");
    };

    let ordered = || NewJob {
        ordering_key: b.can().ordering.then(|| "k".into()),
        ..client.job("ordered")
    };
    let running = vec![client.store(ordered()).await];
    client.take_one().await;

    let mut ready = Vec::new();
    let mut scheduled = Vec::new();
    for n in 0..6 {
        let job = || {
            if n % 2 == 0 {
                ordered()
            } else {
                client.job("plain")
            }
        };
        ready.push(client.store(job()).await);
        scheduled.push(
            client
                .store(NewJob {
                    delay: FAR,
                    ..job()
                })
                .await,
        );
    }

    for (state, expected) in [
        (JobState::Ready, ready),
        (JobState::Scheduled, scheduled),
        (JobState::Running, running),
    ] {
        let mut request = PageRequest::first(2);
        let mut found = Vec::new();
        for _ in 0..20 {
            let page = inspect
                .quick_peek(&client.queue, state, request.clone())
                .await;
            let page = page.unwrap_or_else(|error| panic!("listing jobs failed: {error}"));
            found.extend(page.items.iter().map(|job| job.id));
            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }

        found.sort_unstable();
        promise!(found == expected, "the {state} jobs are {expected:?}"; "{found:?}");
    }
}
