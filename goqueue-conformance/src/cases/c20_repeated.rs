//! A call that creates or purges a batch can be repeated, and planned waits do not count towards
//! the time limits of a batch.

use std::time::Duration;

use goqueue_core::{
    BatchState, Error,
    driver::{PageRequest, UniqueCapability},
};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{
        QUEUE,
        parts::{Part, Parts, ends_as},
        queue_name,
    },
};

const SECOND: Duration = Duration::from_secs(1);

fn rows() -> impl Iterator<Item = Part> + Send {
    (0..5).map(|row| Part::Note(row.to_string()))
}

pub(crate) async fn concurrent_calls_with_one_key_make_one_batch(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let create = || p.queue.batch("import").key("import:7").enqueue_all(rows());
    let (one, two) = tokio::try_join!(create(), create()).expect("the batch is stored");
    promise!(one.id() == two.id(), "both calls return the same batch"; "{one:?} and {two:?}");

    let _worker = p.worker();
    let status = one.wait(p.b.patience()).await;
    ends_as(&status, BatchState::Succeeded, [5, 0, 0, 0]);

    let notes = p.notes.all();
    promise!(notes.len() == 5, "each row runs once"; "{notes:?}");
}

pub(crate) async fn a_repeated_batch_runs_the_rows_of_a_cancelled_one(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let create = || {
        let rows = rows().enumerate();
        let rows = rows.map(|(key, row)| p.queue.enqueue(row).unique_key(key.to_string()));
        p.queue.batch("import").enqueue_all(Vec::from_iter(rows))
    };

    let first = create().await;
    if p.b.can().unique != UniqueCapability::Exact {
        promise!(matches!(first, Err(Error::Unsupported { .. })), "unique keys are refused"; "{first:?}");
        return;
    }

    let first = first.expect("the batch is stored");
    first.cancel().await.expect("the batch can be cancelled");
    let second = create().await.expect("the batch is stored");

    let _worker = p.worker();
    let status = second.wait(p.b.patience()).await;
    ends_as(&status, BatchState::Succeeded, [5, 0, 0, 0]);
}

pub(crate) async fn the_records_of_added_members_go_with_their_batch(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let batch = |key| p.queue.batch("import").key(key);
    let kept = batch("kept").enqueue_all([Part::Note("kept".into())]).await;
    kept.expect("the batch is stored");

    // The timer of this batch fires only after the batch has ended, since no worker runs earlier.
    let short = batch("short").keep(Duration::from_millis(1));
    let members = rows().map(|row| p.queue.enqueue(row).queue("unserved"));
    let short = short.enqueue_all(Vec::from_iter(members)).await;
    short.expect("the batch is stored");

    let (Ok(inspect), Some(store)) = (p.queue.inspect(), p.queue.state_store()) else {
        return not_applicable("the backend cannot purge");
    };
    let purged = inspect.purge(&queue_name("unserved")).await;
    promise!(matches!(purged, Ok(5)), "the members are purged"; "{purged:?}");

    let _worker = p.worker();
    p.b.until("the batch is deleted", async || {
        matches!(p.queue.batch_by_key("short").await, Ok(None))
    })
    .await;

    let left = store.list("batchcopy", PageRequest::first(10)).await;
    let left = left.expect("records can be listed").items;
    promise!(left.len() == 1, "only the record of the other batch is left"; "{left:?}");
}

pub(crate) async fn a_purge_counts_a_member_that_becomes_due(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let Ok(inspect) = p.queue.inspect() else {
        return not_applicable("the backend cannot purge");
    };

    let member = p.queue.enqueue(Part::Broken).delay(SECOND);
    let batch = p.queue.batch("import").enqueue_all([member]).await;
    let batch = batch.expect("the batch is stored");

    p.b.until("the member is purged", async || {
        matches!(inspect.purge(&queue_name(QUEUE)).await, Ok(1))
    })
    .await;
    ends_as(&batch.status().await, BatchState::Failed, [0, 0, 1, 0]);
}

pub(crate) async fn a_delay_does_not_count_towards_the_deadline(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let create = async |delay| {
        let member = p.queue.enqueue(Part::Broken).queue("unserved").delay(delay);
        let batch = p.queue.batch("import").deadline(SECOND);
        batch
            .enqueue_all([member])
            .await
            .expect("the batch is stored")
    };

    let delayed = create(600 * SECOND).await;
    let stuck = create(Duration::ZERO).await;

    let _worker = p.worker();
    let later = stuck.wait(p.b.patience()).await.map(|status| status.state);
    let earlier = delayed.status().await.map(|status| status.state);
    promise!(
        matches!((&earlier, &later), (Ok(BatchState::Running), Ok(BatchState::Expired))),
        "only the batch without a delay expires"; "{earlier:?} and {later:?}"
    );
}
