//! Administration of dead letters and queues.

use std::time::Duration;

use goqueue_core::{
    Error, JobId,
    driver::{
        Inspect, InspectCapability, JobInfo, JobState, NewJob, PageRequest, PushOutcome, Selection,
        UniqueCapability, Verdict,
    },
};
use tokio::time::Instant;

use super::{inspected, inspection_is_refused, make_dead_letters};
use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Client, FAR, RESOLUTION},
};

pub(crate) async fn requeueing_twice_moves_once(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let inspect = inspected!(b, client);
    let ids = make_dead_letters(&client, 2).await;

    let which = || Selection::Ids(vec![ids[0], ids[0]]);
    let first = inspect.requeue_dead(&client.queue, which()).await;
    promise!(matches!(first, Ok(1)), "the first requeue_dead moves one dead letter"; "{first:?}");
    let second = inspect.requeue_dead(&client.queue, which()).await;
    promise!(matches!(second, Ok(0)), "the second requeue_dead moves nothing"; "{second:?}");

    let job = client.take_one().await;
    promise!(job.lease.id == ids[0], "job {} is ready again", ids[0]; "{job:?}");
    client
        .finds_nothing("the dead letter was moved only once")
        .await;
    client.ack(&job.lease).await;
    client.is_over(1).await;

    let elsewhere = inspect
        .requeue_dead(&client.on("elsewhere").queue, Selection::All)
        .await;
    promise!(
        matches!(elsewhere, Ok(0)),
        "requeue_dead of a queue without dead letters returns 0";
        "{elsewhere:?}"
    );
}

pub(crate) async fn requeueing_skips_taken_unique_keys(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if b.can().unique != UniqueCapability::Exact {
        return crate::cases::c11_unique::keeps_what_it_claims(&b).await;
    }

    let client = b.client();
    let inspect = inspected!(b, client);

    let dead = client.store(client.unique("key", Duration::ZERO)).await;
    let job = client.take_one().await;
    client.dead_letter(&job.lease).await;
    let live = client.store(client.unique("key", Duration::ZERO)).await;

    let moved = inspect.requeue_dead(&client.queue, Selection::All).await;
    promise!(
        matches!(moved, Ok(0)),
        "requeue_dead does not move a dead letter whose unique key is taken by job {live}";
        "{moved:?}"
    );

    let job = client.take_one().await;
    client.ack(&job.lease).await;
    let moved = inspect.requeue_dead(&client.queue, Selection::All).await;
    promise!(
        matches!(moved, Ok(1)),
        "requeue_dead moves the dead letter once its unique key is free";
        "{moved:?}"
    );

    let again = client.push(client.unique("key", Duration::ZERO)).await;
    promise!(
        matches!(again, PushOutcome::Duplicate(id) if id == dead),
        "the unique key is taken by the requeued job {dead}";
        "{again:?}"
    );
}

pub(crate) async fn dead_letters_are_listed_in_pages(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let inspect = inspected!(b, client);
    let ids = make_dead_letters(&client, 25).await;
    client.expect_dead_letters(25).await;

    let mut listed = Vec::new();
    let mut after = None;
    for _ in 0..10 {
        let page = inspect
            .dead_letters(&client.queue, PageRequest { limit: 10, after })
            .await;
        let page = page.unwrap_or_else(|error| panic!("listing dead letters failed: {error}"));
        promise!(
            page.items.len() <= 10,
            "a page has at most 10 dead letters";
            "{} items", page.items.len()
        );

        listed.extend(page.items.iter().map(|letter| letter.id));
        after = page.next;
        if after.is_none() {
            break;
        }
    }

    promise!(
        listed == ids,
        "the pages list every dead letter once, oldest first: {ids:?}";
        "{listed:?}"
    );
}

pub(crate) async fn the_newest_dead_letters_can_be_listed_first(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let inspect = inspected!(b, client);
    let ids = make_dead_letters(&client, 7).await;

    let mut listed = Vec::new();
    let mut after = None;
    for _ in 0..5 {
        let request = PageRequest { limit: 3, after };
        let page = inspect.newest_dead_letters(&client.queue, request).await;
        let page = page.unwrap_or_else(|error| panic!("listing dead letters failed: {error}"));

        listed.extend(page.items.iter().map(|letter| letter.id));
        after = page.next;
        if after.is_none() {
            break;
        }
    }

    let expected: Vec<_> = ids.into_iter().rev().collect();
    promise!(
        listed == expected,
        "the pages list every dead letter once, newest first: {expected:?}";
        "{listed:?}"
    );
}

/// More messages than any backend returns in one call.
const OF_ONE_KEY: usize = 12;
/// An upper bound for the age of a job in a test. A wrong unit or epoch exceeds it.
const MUCH_TOO_LONG: Duration = Duration::from_secs(3600);

/// The jobs have an ordering key if the backend supports it.
pub(crate) async fn dead_letters_with_the_same_key_are_all_listed(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let inspect = inspected!(b, client);

    let has_key = b.can().ordering;
    let mut ids = Vec::new();
    for n in 0..OF_ONE_KEY {
        let body = format!("dead {n}");
        let job = if has_key {
            client.keyed(body, "key")
        } else {
            client.job(body)
        };
        ids.push(client.store(job).await);
        client.dead_letter(&client.take_one().await.lease).await;
    }

    let listed = client
        .expect_dead_letters(OF_ONE_KEY)
        .await
        .unwrap_or_default();
    let listed: Vec<_> = listed.iter().map(|letter| letter.id).collect();
    promise!(listed == ids, "all dead letters are listed, oldest first: {ids:?}"; "{listed:?}");

    let which = Selection::Ids(ids[..2].to_vec());
    let moved = inspect.requeue_dead(&client.queue, which).await;
    promise!(matches!(moved, Ok(2)), "requeue_dead moves the two selected dead letters"; "{moved:?}");

    let first = client.take_one().await;
    if has_key {
        client
            .finds_nothing(
                "the requeued jobs have the same ordering key, so the second one is blocked",
            )
            .await;
    }

    client.ack(&first.lease).await;
    client.ack(&client.take_one().await.lease).await;
    client.is_over(OF_ONE_KEY as u64 - 2).await;
}

pub(crate) async fn deleted_dead_letters_are_gone(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let inspect = inspected!(b, client);
    let ids = make_dead_letters(&client, 3).await;

    let which = || Selection::Ids(vec![ids[1], JobId::new()]);
    for expected in [1, 0] {
        let deleted = inspect.delete_dead(&client.queue, which()).await;
        let is_right = matches!(deleted, Ok(count) if count == expected);
        promise!(
            is_right,
            "delete_dead removes {expected} of the selected dead letters";
            "{deleted:?}"
        );
    }

    let left: Vec<_> = client
        .expect_dead_letters(2)
        .await
        .unwrap_or_default()
        .iter()
        .map(|letter| letter.id)
        .collect();
    promise!(
        left == [ids[0], ids[2]],
        "the other two dead letters remain: {}, {}", ids[0], ids[2];
        "{left:?}"
    );

    let deleted = inspect.delete_dead(&client.queue, Selection::All).await;
    promise!(
        matches!(deleted, Ok(2)),
        "delete_dead removes the remaining two dead letters";
        "{deleted:?}"
    );

    client.finds_nothing("the dead letters were deleted").await;
    client.is_over(0).await;
}

pub(crate) async fn a_purge_keeps_dead_letters_and_running_jobs(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let inspect = inspected!(b, client);

    make_dead_letters(&client, 1).await;
    client.put("running").await;
    let running = client.take_one().await;
    client.put("ready").await;
    client
        .store(NewJob {
            delay: FAR,
            ..client.job("scheduled")
        })
        .await;
    client.on("other").put("elsewhere").await;

    let purged = inspect.purge(&client.queue).await;
    if b.can().inspect != InspectCapability::Full && purged.is_err() {
        return a_refused_purge_leaves_everything(&b, &client, &purged).await;
    }

    promise!(matches!(purged, Ok(2)), "purge removes the ready and the scheduled job"; "{purged:?}");
    client
        .counts("one running job and one dead letter", |stats| {
            (stats.ready, stats.scheduled, stats.running, stats.dead) == (0, 0, 1, 1)
        })
        .await;

    client.ack(&running.lease).await;
    client.finds_nothing("the jobs were purged").await;
    client.on("other").take_one().await;
}

/// Checks that a purge is refused where the backend cannot remove scheduled jobs.
async fn a_refused_purge_leaves_everything(
    b: &Bench<'_>,
    client: &Client,
    purged: &Result<u64, Error>,
) {
    promise!(
        matches!(purged, Err(Error::Unsupported { .. })),
        "purge removes the ready and the scheduled job, or returns `Unsupported`";
        "{purged:?}"
    );
    client
        .holds("that the refused purge removed nothing", [1, 1, 1, 1])
        .await;

    let other = client.on("other");
    let purged = match other.inspect() {
        Some(inspect) => inspect.purge(&other.queue).await,
        None => Ok(0),
    };
    promise!(
        matches!(purged, Ok(1)),
        "purge removes the ready job of a queue without scheduled jobs";
        "{purged:?}"
    );

    other.finds_nothing("the jobs were purged").await;
    b.client().on("other").is_over(0).await;
}

pub(crate) async fn jobs_are_listed_in_every_state(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let inspect = inspected!(b, client);
    let is_full = b.can().inspect == InspectCapability::Full;

    let since = Instant::now();
    client.put("first").await;
    let job = client.take_one().await;
    client
        .end(
            &job.lease,
            Verdict::Retry {
                delay: FAR,
                error: "busy".into(),
            },
        )
        .await;

    let running = client.put("running").await;
    client.take_one().await;
    let ready = [client.put("ready 1").await, client.put("ready 2").await];

    client
        .holds("2 ready, 1 scheduled, 1 running", [2, 1, 1, 0])
        .await;
    client
        .counts("the age of the oldest ready job", |stats| {
            stats
                .oldest_ready
                .is_some_and(|waited| !waited.is_zero() && waited < MUCH_TOO_LONG)
                || !is_full
        })
        .await;

    let queues = inspect.queues().await;
    promise!(
        matches!(&queues, Ok(queues) if *queues == [client.queue.clone()]),
        "the only queue with jobs is listed";
        "{queues:?}"
    );

    if !is_full {
        let refused = inspect
            .peek(&client.queue, JobState::Ready, PageRequest::first(9))
            .await;
        promise!(
            matches!(refused, Err(Error::Unsupported { .. })),
            "peek returns `Unsupported`, as the capability `inspect` says";
            "{refused:?}"
        );
        return;
    }

    let states = [
        (JobState::Ready, ready.to_vec(), 0),
        (JobState::Scheduled, vec![job.lease.id], 1),
        (JobState::Running, vec![running], 1),
    ];
    for (state, ids, attempts) in states {
        let infos = peeked(inspect, &client, state).await;
        promise!(
            infos.iter().all(|info| info.due_in.is_zero() == (state == JobState::Ready)),
            "only ready jobs have a `due_in` of zero";
            "{infos:?}"
        );
        promise!(
            infos.iter().map(|info| info.id).collect::<Vec<_>>() == ids
                && infos.iter().all(|info| info.state == state && info.attempts == attempts),
            "peek lists the {state} jobs {ids:?}, each with {attempts} attempts";
            "{infos:?}"
        );
    }

    let retried = peeked(inspect, &client, JobState::Scheduled)
        .await
        .remove(0);
    promise!(
        retried.last_error.as_deref() == Some("busy")
            && retried.due_in <= FAR
            && retried.due_in + since.elapsed() + RESOLUTION >= FAR,
        "the retried job has its last error, `busy`, and is due in about {:?}",
        FAR;
        "{retried:?}"
    );
}

async fn peeked(inspect: &dyn Inspect, client: &Client, state: JobState) -> Vec<JobInfo> {
    let page = inspect
        .peek(&client.queue, state, PageRequest::first(9))
        .await;
    page.unwrap_or_else(|error| panic!("peek failed: {error}"))
        .items
}
