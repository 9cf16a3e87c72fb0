//! A push that is repeated after a lost reply may store a job twice. Calls that name its id apply
//! to each copy.

use std::time::Duration;

use goqueue_core::{
    Error, JobId,
    driver::{InspectCapability, JobState, NewJob, PushOutcome, Removal},
};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, Client, FAR, QUEUE},
};

const NOW: Duration = Duration::ZERO;
const DELAYS: [[Duration; 3]; 4] = [[NOW; 3], [NOW, FAR, FAR], [FAR, NOW, FAR], [FAR; 3]];

/// Returns the ordering keys to try.
fn keys(b: &Bench<'_>) -> Vec<Option<&'static str>> {
    let ordered = b.can().ordering.then_some(Some("k"));
    [None].into_iter().chain(ordered).collect()
}

/// Pushes a job once for each delay. A driver may recognize it, and store it only once.
async fn push_copies(client: &Client, key: Option<&str>, delays: &[Duration]) -> JobId {
    let job = NewJob {
        ordering_key: key.map(String::from),
        ..client.job("copied")
    };

    for delay in delays.iter().copied() {
        client
            .push(NewJob {
                delay,
                ..job.clone()
            })
            .await;
    }

    job.id
}

pub(crate) async fn each_copy_of_a_job_is_removed(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if b.can().inspect != InspectCapability::Full {
        return not_applicable("the backend cannot remove jobs");
    }

    let client = b.client();
    let inspect = client.inspect().expect("the driver can be inspected");

    for key in keys(&b) {
        for delays in DELAYS {
            let id = push_copies(&client, key, &delays).await;
            let removed = inspect.remove(&client.queue, id).await;
            promise!(matches!(removed, Ok(Removal::Removed(_))), "the job is removed"; "{removed:?}");
            let left = inspect.job(&client.queue, id).await;
            promise!(matches!(left, Ok(None)), "no copy is left of {delays:?} with key {key:?}"; "{left:?}");
        }
    }

    client.is_over(0).await;
}

pub(crate) async fn a_removal_of_many_tells_which_jobs_are_gone(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if b.can().inspect != InspectCapability::Full {
        return not_applicable("the backend cannot remove jobs");
    }

    let client = b.client();
    let inspect = client.inspect().expect("the driver can be inspected");
    let running = client.put("running").await;
    let lease = client.take_one().await.lease;

    let mut waiting = vec![client.store(client.unique("key", FAR)).await];
    for key in keys(&b) {
        for delays in [&[NOW][..], &[FAR], &[NOW, FAR], &[NOW]] {
            waiting.push(push_copies(&client, key, delays).await);
        }
    }
    let last = push_copies(&client, keys(&b).pop().flatten(), &[NOW]).await;

    let elsewhere = inspect
        .remove_many(&client.on("other").queue, &waiting)
        .await;
    promise!(matches!(elsewhere.as_deref(), Ok([])), "another queue has none of the jobs"; "{elsewhere:?}");

    let asked = [&waiting[..], &[running, JobId::new()]].concat();
    let removed = inspect.remove_many(&client.queue, &asked).await;
    let removed = removed.expect("the call succeeds");
    promise!(removed.iter().all(|id| waiting.contains(id)), "only waiting jobs are removed"; "{removed:?}");

    for id in waiting {
        let single = inspect.remove(&client.queue, id).await;
        let is_gone = matches!(single, Ok(Removal::Missing));
        promise!(is_gone == removed.contains(&id), "exactly the returned jobs are gone"; "{single:?}");
    }

    let next = client.take_one().await.lease;
    promise!(next.id == last, "the job behind the removed ones is next"; "{}", next.id);
    let again = client.push(client.unique("key", NOW)).await;
    promise!(matches!(again, PushOutcome::Stored), "the unique key is free"; "{again:?}");
    client.ack(&lease).await;
}

pub(crate) async fn a_removed_job_can_keep_the_hold_of_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let Some(inspect) = client.inspect() else {
        return not_applicable("the backend cannot remove jobs");
    };

    let removed = inspect
        .remove_keeping_hold(&client.queue, JobId::new())
        .await;
    if let Err(Error::Unsupported { .. }) = removed {
        return not_applicable("a removal frees the key");
    }

    for ordering_key in keys(&b) {
        // With an ordering key, this job blocks the jobs that follow.
        let first = push_copies(&client, ordering_key, &[FAR]).await;

        for (hold, delay) in [(FAR, NOW), (FAR, FAR), (NOW, NOW)] {
            let key = JobId::new().to_string();
            let job = NewJob {
                delay,
                ordering_key: ordering_key.map(String::from),
                ..client.unique(&key, hold)
            };
            let id = client.store(job).await;

            let removed = inspect.remove_keeping_hold(&client.queue, id).await;
            promise!(matches!(removed, Ok(Removal::Removed(_))), "the job is removed"; "{removed:?}");
            let left = inspect.job(&client.queue, id).await;
            promise!(matches!(left, Ok(None)), "the job has left its queue"; "{left:?}");

            let again = client.push(client.unique(&key, NOW)).await;
            let is_taken = matches!(again, PushOutcome::Duplicate(holder) if holder == id);
            promise!(is_taken == (hold == FAR), "the key is taken for its hold of {hold:?}"; "{again:?}");
        }

        let removed = inspect.remove(&client.queue, first).await;
        promise!(matches!(removed, Ok(Removal::Removed(_))), "the first job has stayed"; "{removed:?}");
    }
}

pub(crate) async fn a_job_is_running_while_one_of_its_copies_is(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if b.can().inspect != InspectCapability::Full {
        return not_applicable("the backend cannot look up jobs");
    }

    let client = b.client();
    let inspect = client.inspect().expect("the driver can be inspected");
    let id = push_copies(&client, None, &[FAR, NOW, FAR]).await;
    let Some(running) = client.reserve(1).await.pop() else {
        return not_applicable("the driver stores a job only once");
    };

    let state = inspect.job(&client.queue, id).await;
    let state = state.map(|job| job.map(|job| job.state));
    promise!(matches!(state, Ok(Some(JobState::Running))), "the job is running"; "{state:?}");

    let removed = inspect.remove(&client.queue, id).await;
    promise!(matches!(removed, Ok(Removal::Running)), "a running job is not removed"; "{removed:?}");
    client.ack(&running.lease).await;
}

pub(crate) async fn each_copy_of_a_job_becomes_due(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !super::c05_run_now::is_supported(&b).await {
        return;
    }

    let client = b.client();
    let inspect = client.inspect().expect("the driver can be inspected");

    for key in keys(&b) {
        for delays in &DELAYS[1..] {
            let id = push_copies(&client, key, delays).await;
            let before = inspect
                .stats(&client.queue)
                .await
                .expect("jobs are counted");

            let changed = b.queue().run_now(QUEUE, &[id]).await;
            promise!(
                matches!(changed, Ok(changed) if changed == before.scheduled.min(1)),
                "the job counts once for {delays:?} with key {key:?}"; "{changed:?}"
            );

            let copies = before.ready + before.scheduled;
            client.holds("only ready jobs", [copies, 0, 0, 0]).await;
            for _ in 0..copies {
                client.ack(&client.take_one().await.lease).await;
            }
        }
    }

    client.is_over(0).await;
}

pub(crate) async fn an_export_tells_which_jobs_it_has_removed(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let transfer = b.driver.transfer();
    let Some(transfer) = transfer.filter(|_| b.can().inspect == InspectCapability::Full) else {
        return not_applicable("no export that shows jobs without reserving them");
    };

    for body in ["taken", "kept", "removed", "removed too"] {
        client.put(body).await;
    }

    let export = transfer.export(&client.queue).await;
    let mut export = export.expect("a pass begins").expect("there are jobs");
    let page = export.next().await.expect("the jobs are read");
    let taken = client.take_one().await.lease.id;

    let is_meant = |at: &usize| page[*at].job.body != "kept";
    let mut positions = Vec::from_iter((0..page.len()).filter(is_meant));
    let removed = export.remove(&positions).await.expect("the call succeeds");
    positions.retain(|at| page[*at].job.id != taken);
    promise!(removed == positions.len(), "the jobs that wait are removed"; "{removed} were");

    let told = Vec::from_iter((0..page.len()).filter(|at| export.has_removed(*at)));
    if told.is_empty() {
        return not_applicable("the export only counts its removals");
    }
    promise!(told == positions, "it tells of the positions {positions:?}"; "{told:?}");
}
