//! The calls of the store for finished jobs.

use std::sync::Arc;

use goqueue_core::{
    Error, JobId,
    driver::{Driver, FinishedStore, RunField, RunHead, RunPosition, StoredRun},
};
use goqueue_memory::MemoryDriver;

use crate::{check::promise, harness::Harness, tools::Bench};

const TIME: u64 = 1_800_000_000_001;
const END: u64 = (1 << 47) - 1;

/// Returns the backend that keeps finished jobs: the backend under test, or a separate backend as
/// with `finished.url`.
pub(super) async fn keeper(b: &Bench<'_>) -> Arc<dyn Driver> {
    if b.driver.finished().is_some() {
        return Arc::clone(&b.driver);
    }

    let refused = b.queue().finished().await;
    promise!(matches!(refused, Err(Error::Unsupported { .. })), "finished jobs are refused without a store"; "{refused:?}");
    Arc::new(MemoryDriver::new())
}

fn store(keeper: &Arc<dyn Driver>) -> &dyn FinishedStore {
    keeper.finished().expect("a keeper has a store")
}

fn run(id: JobId, ended_at: u64, [name, queue, outcome, tag]: [&str; 4]) -> StoredRun {
    let head = RunHead::new(
        RunPosition::new(ended_at, 0),
        id,
        name.into(),
        queue.into(),
        outcome.into(),
    );
    StoredRun::new(head, vec![tag.into()], "{}".into())
}

async fn add(store: &dyn FinishedStore, runs: &[StoredRun]) {
    store.add_runs(runs).await.expect("runs can be added");
}

/// Returns a whole listing, read in pages.
async fn list(
    store: &dyn FinishedStore,
    with: Option<(RunField, &str)>,
    page: usize,
) -> Vec<RunHead> {
    let mut all: Vec<RunHead> = Vec::new();
    loop {
        let before = all
            .last()
            .map_or(RunPosition::new(END, 0), |run| run.position);
        let runs = store
            .list_runs(with, before, page)
            .await
            .expect("runs can be listed");
        promise!(
            runs.len() <= page && runs.iter().all(|run| run.position < before),
            "a page has up to {page} runs before {before:?}"; "{runs:?}"
        );

        if runs.is_empty() {
            return all;
        }
        all.extend(runs);
    }
}

pub(crate) async fn runs_are_read_as_added(harness: &dyn Harness) {
    let b = Bench::new(harness).await;
    let keeper = keeper(&b).await;
    let store = store(&keeper);

    let [full, bare, often] = [(); 3].map(|()| JobId::new());
    let mut runs = vec![run(
        full,
        TIME,
        [&"n".repeat(128), &"q".repeat(64), "lease_lost", ""],
    )];
    let odd = ["'\"\\,{} NULL;", "😀 é", " ", "%_"].map(String::from);
    runs[0].tags = odd
        .into_iter()
        .chain((0..4).map(|n| n.to_string().repeat(128)))
        .collect();
    runs[0].details = format!(r#"{{"b": 1.0, "a":"😀\n{}"}}"#, "x".repeat(100_000));
    runs[0].payload = Some((0..=255).collect());
    runs[0].output = Some(vec![b'1'; 70_000].into());

    runs.push(run(bare, TIME, ["", "q", "succeeded", ""]));
    runs[1].tags.clear();

    // Clocks may go back.
    runs.extend((0..498).map(|n| run(often, TIME - n, ["n", "q", "snoozed", "t"])));
    add(store, &runs).await;

    let read = store.read_runs(&[often, JobId::new(), bare, full], 3).await;
    let mut read = read.expect("runs can be read");
    read.sort_by_key(|run| run.head.position.seq);
    read.iter_mut().for_each(|run| run.head.position.seq = 0);

    let expected = [&runs[..2], &runs[497..]].concat();
    promise!(
        read == expected,
        "the last three runs of each job are as they were added"; "{:?}", Vec::from_iter(read.iter().map(|run| (&run.head, &run.tags, run.size())))
    );

    for tag in &runs[0].tags {
        let found = list(store, Some((RunField::Tag, tag)), 9).await;
        promise!(found.len() == 1 && found[0].id == full, "the tag {tag:?} leads to its run"; "{found:?}");
    }
}

pub(crate) async fn runs_are_listed_by_each_field_in_pages(harness: &dyn Harness) {
    let b = Bench::new(harness).await;
    let keeper = keeper(&b).await;
    let store = store(&keeper);

    // These values are prefixes of each other, or equal under some collations.
    let names = ["a", "A", "ab"];
    let outcomes = ["dead", "succeeded", "discarded", "retried"];
    let tags = ["t", "T", "t ", "tt", "ť"];
    let nth = |n: usize| {
        let fields = [names[n % 3], names[n % 2], outcomes[n % 4], tags[n % 5]];
        run(JobId::new(), TIME + (n as u64 * 5) % 7, fields)
    };

    let mut runs = Vec::from_iter((0..60).map(nth));
    for runs in runs.chunks(25) {
        add(store, runs).await;
    }

    runs.sort_by_key(|run| run.head.position.ended_at);
    runs.reverse();
    let mut listings = Vec::from_iter(runs.iter().flat_map(StoredRun::fields).map(Some));
    listings.extend([
        None,
        Some((RunField::Tag, "a")),
        Some((RunField::Name, "t")),
    ]);
    listings.sort_unstable();
    listings.dedup();

    for with in listings {
        let has_it = |run: &&StoredRun| with.is_none_or(|with| run.fields().any(|own| own == with));
        let expected = Vec::from_iter(runs.iter().filter(has_it).map(|run| run.head.id));
        let found = Vec::from_iter(list(store, with, 7).await.iter().map(|run| run.id));
        promise!(found == expected, "{with:?} lists {expected:?}"; "{found:?}");
    }
}

pub(crate) async fn old_runs_are_found_and_deleted(harness: &dyn Harness) {
    let b = Bench::new(harness).await;
    let keeper = keeper(&b).await;
    let store = store(&keeper);

    let old = async |before, keep, limit| {
        let mut old = store
            .old_runs(before, keep, limit)
            .await
            .expect("old runs can be found");
        old.sort_unstable();
        old.dedup();
        old
    };
    promise!(old(END, 1, 9).await.is_empty(), "an empty store has no old runs"; "it has");

    // The run that is added first has the latest time.
    let runs =
        Vec::from_iter((0..10).map(|n| run(JobId::new(), TIME + 9 - n, ["n", "q", "dead", "t"])));
    add(store, &runs).await;

    for (before, keep, limit, expected) in [
        (TIME, 10, 9, &[][..]),
        (TIME + 3, 1 << 40, 9, &[0, 1, 2]),
        (TIME + 3, 10, 2, &[0, 1]),
        (0, 7, 9, &[7, 8, 9]),
        (TIME + 1, 7, 2, &[0, 8, 9]),
    ] {
        let found = Vec::from_iter(
            old(before, keep, limit)
                .await
                .iter()
                .map(|at| at.ended_at - TIME),
        );
        promise!(found == expected, "before {before} or beyond {keep}, the first {limit} are {expected:?}"; "{found:?}");
    }

    let gone = old(TIME + 4, 10, 9).await;
    for expected in [4, 0] {
        let deleted = store.delete_runs(&gone).await;
        promise!(matches!(deleted, Ok(count) if count == expected), "{expected} runs are deleted"; "{deleted:?}");
    }

    for with in runs[0].fields().map(Some).chain([None]) {
        let left = list(store, with, 3).await;
        promise!(left.len() == 6, "{with:?} lists the other six"; "{left:?}");
    }
    let read = store.read_runs(&[runs[9].head.id], 1).await;
    promise!(read.as_ref().is_ok_and(Vec::is_empty), "a deleted run cannot be read"; "{read:?}");
}
