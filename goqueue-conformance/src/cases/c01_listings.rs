//! Listings leave out no job.

use std::time::Duration;

use goqueue_core::driver::{FilteredPage, InspectCapability, JobState, NewJob, PageRequest};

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
                .peek_containing(&client.queue, state, "", request.clone())
                .await
                .map(|found| found.page);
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

pub(crate) async fn a_search_for_a_text_leaves_out_no_job_that_has_it(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let (Some(inspect), InspectCapability::Full) = (client.inspect(), b.can().inspect) else {
        return not_applicable("the backend cannot list jobs");
    };

    let large = "x".repeat(FilteredPage::MAX_COMPARED as usize) + "a_%";
    let bodies: [&[u8]; 8] = [
        b"a_%",
        b"ab%",
        b"A_%",
        b"\xff\0a_%",
        b"other",
        large.as_bytes(),
        b"(a_%)",
        b"last",
    ];

    for (state, delay) in [
        (JobState::Ready, Duration::ZERO),
        (JobState::Scheduled, FAR),
    ] {
        let mut expected = Vec::new();
        for ordering_key in [None, b.can().ordering.then(|| state.to_string())] {
            for body in bodies {
                let job = NewJob {
                    delay,
                    ordering_key: ordering_key.clone(),
                    ..client.job(body.to_vec())
                };
                let id = client.store(job).await;
                expected.extend(body.windows(3).any(|part| part == b"a_%").then_some(id));
            }
        }

        let mut request = PageRequest::first(2);
        let mut found = Vec::new();
        let mut checked = 0;
        for turn in 0..20 {
            // A selection changes its text between two pages.
            let text = if turn == 1 { "" } else { "a_%" };
            let page = inspect
                .peek_containing(&client.queue, state, text, request.clone())
                .await;
            let FilteredPage { page, skipped, .. } =
                page.unwrap_or_else(|error| panic!("listing jobs failed: {error}"));

            promise!(page.items.len() <= 2, "a page keeps its limit"; "{} jobs", page.items.len());
            checked += skipped + page.items.len() as u64;
            found.extend(page.items.iter().map(|job| job.id));
            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }

        found.retain(|id| expected.contains(id));
        found.sort_unstable();
        expected.sort_unstable();
        promise!(found == expected, "the {state} jobs with the text are {expected:?}"; "{found:?}");
        promise!(checked == 16, "each of 16 {state} jobs is returned or skipped"; "{checked}");
    }
}
