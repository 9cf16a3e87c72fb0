//! Finishes the intentions of callers that have failed or were lost. `mod.rs` explains intentions.

use std::time::Duration;

use futures_util::future::join_all;

use super::{
    Cause, Ends, Intention,
    intention::{self, KIND, TAKE_OVER},
};
use crate::{
    driver::{PageRequest, RecordKey},
    error::Result,
    job::JobId,
    queue::Queue,
    store::{Pages, Versioned},
    system::now_millis,
};

/// How long an intention that is due belongs to one worker.
const HOLD: Duration = Duration::from_secs(15);
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);
const PAGE: usize = 8;

/// Finishes the intentions that are due and that no other worker holds. Returns the time until the
/// next one is due.
pub(crate) async fn finish_due(queue: &Queue) -> Result<Option<Duration>> {
    let Some(store) = queue.optional_store() else {
        return Ok(None);
    };

    let mut pages = Pages::of(PAGE);
    while let Some(due) = store.next_due::<Ends>(KIND, &mut pages, HOLD).await? {
        let all = due
            .timers
            .into_iter()
            .map(|(key, ends)| finish(queue, key, ends.value));
        for error in join_all(all).await.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "failed to record the end of removed jobs; retrying");
        }
    }

    Ok(pages.until_due())
}

/// Finishes what earlier calls have begun for a job that is in no queue.
pub(crate) async fn finish_earlier(queue: &Queue, job: JobId) -> Result<()> {
    let Some(store) = queue.optional_store() else {
        return Ok(());
    };

    let prefix = intention::key(job, "").id;
    let page = PageRequest {
        limit: PAGE,
        after: Some(prefix.clone()),
    };

    for (key, record) in store.list(KIND, page).await?.items {
        // An intention with several jobs is skipped, since its caller may still be removing the
        // others.
        if key.id.starts_with(&prefix)
            && let Some(ends) = Versioned::<Ends>::decode_or_warn(&key, &record)
            && ends.value.jobs.len() == 1
        {
            finish(queue, key, ends.value).await?;
        }
    }

    Ok(())
}

async fn finish(queue: &Queue, key: RecordKey, ends: Ends) -> Result<()> {
    let mut intention = Intention::unstored(queue, ends);
    intention.keys.push(key.clone());

    if intention.ends.cause == Cause::Replaced && intention.resume_replacing().await? {
        let age = Duration::from_millis(now_millis().saturating_sub(intention.ends.seen_at));
        let again = intention::write(key, &intention.ends, age.clamp(TAKE_OVER, LONGEST_PAUSE));
        return queue.store("replace")?.write_one(again).await.map(drop);
    }

    intention.tell().await
}
