//! Encryption, by every path.

use goqueue::{BoxError, codec::PayloadCodec, driver::PageRequest};

use super::prelude::*;

columns![error_is_encrypted, producer_without_keys];

/// Stands for a key.
struct Reversed;

impl PayloadCodec for Reversed {
    fn encode(&self, _: &str, data: &mut Vec<u8>) -> Result<Option<&str>, BoxError> {
        data.reverse();
        Ok(Some("reversed"))
    }

    fn knows(&self, label: &str) -> bool {
        label == "reversed"
    }

    fn decode(&self, _: &str, _: &str, data: &mut Vec<u8>) -> Result<(), BoxError> {
        data.reverse();
        Ok(())
    }

    fn encrypts(&self) -> bool {
        true
    }
}

pub(super) async fn encrypt(cell: &mut Cell) {
    // The other cells have no keys.
    cell.use_own_backend().await;
    cell.queue = cell.queue.with_codec(Reversed);
    cell.outbox = cell.outbox.with_codec(Reversed);
}

/// With the key, a selection finds a dead job by its error. No record or dead letter has that text.
async fn error_is_encrypted(cell: &mut Cell) -> Check {
    only_if(cell.row.deploy.is_none())?;
    encrypt(cell).await;
    let plan = cell.plan("a").conduct(Conduct::Dies).tracked();
    let work = cell.enqueue(&plan).await?;
    cell.start()?;
    cell.reaches(&work, State::Failed).await?;

    let with_error = |queue: &Queue| {
        let dead = queue
            .jobs()
            .queue(&cell.name)
            .state(goqueue::select::State::Dead);
        async { dead.error(ERROR).count().await }
    };
    let is_found = async || Ok(with_error(&cell.queue).await? > 0);
    cell.until("the dead letter is found by its error", is_found)
        .await?;
    let readable = with_error(&cell.backend.queue).await?;
    ensure!(
        readable == 0,
        "{readable} dead letters have the error without the key"
    );

    let store = cell.queue.state_store().unwrap();
    for write in store.scan(PageRequest::first(1_000)).await?.items {
        let value = write.record.map(|record| record.value).unwrap_or_default();
        let text = String::from_utf8_lossy(&value);
        ensure!(!text.contains(ERROR), "a record has the error: {text}");
    }
    Ok(())
}

/// Where programs encrypt, a producer without keys stores nothing, until encryption is turned off.
async fn producer_without_keys(cell: &mut Cell) -> Check {
    only_if(cell.row.deploy.is_none())?;
    encrypt(cell).await;
    cell.enqueue(&cell.plan("a")).await?;

    let with_keys = cell.queue.clone();
    cell.queue = cell.backend.queue.clone();
    cell.outbox = cell.backend.outbox.clone();
    let answer = format!("{:?}", cell.enqueue(&cell.plan("b")).await.err());
    ensure!(answer.contains("has no keys"), "the call returns {answer}");

    // The first call stores its mark in the background, so that may come after the removal.
    let mut work = None;
    let is_accepted = async || {
        for backend in [&cell.queue, &cell.outbox] {
            backend.stop_requiring_encryption().await?;
        }
        work = cell.enqueue(&cell.plan("c")).await.ok();
        Ok(work.is_some())
    };
    cell.until("a job is accepted", is_accepted).await?;
    let work = work.unwrap();
    cell.queue = with_keys;
    cell.succeeds(&work).await?;

    let refused = cell.plan("b").unidentified();
    cell.never_started(&refused, cell.row.kind.tasks())
}
