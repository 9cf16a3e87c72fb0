//! The labels of codecs on the jobs that are not in a queue yet.

use super::ledger::Ledger;
use crate::{
    batch::{BatchId, BatchStart, creation::definition::StoredJob},
    driver::RecordKey,
    error::Result,
    job::{Envelope, membership::Role},
    queue::Queue,
};

/// Returns the labels of each job inside a [`BatchStart`], and `None` for any other job.
pub(crate) fn labels_of_packed(job: &Envelope) -> Option<Vec<String>> {
    job.batch.as_ref().filter(|of| of.role == Role::Start)?;
    let start: BatchStart = serde_json::from_str(job.payload.get()).ok()?;

    Some(
        start
            .jobs()
            .map(|job| job.envelope.labels().into())
            .collect(),
    )
}

/// Returns the labels of each callback or job of a workflow whose document begins with one of these
/// parts.
pub(crate) async fn labels_of_waiting(queue: &Queue, parts: &[RecordKey]) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    let mut any = None;
    for key in parts {
        if let Some((id, at)) = key.id.split_once('/')
            && let (Ok(id), Ok(_)) = (id.parse::<BatchId>(), at.parse::<usize>())
        {
            keys.push(key.clone());
            any = Some(id);
        }
    }

    // The ledger of any batch can read the documents of all batches.
    let Some(ledger) = any.map(|id| Ledger::new(queue, id)) else {
        return Ok(Vec::new());
    };

    let jobs = ledger.read_documents::<StoredJob>(&keys).await?;
    Ok(jobs
        .iter()
        .flatten()
        .map(|job| job.envelope.labels().into())
        .collect())
}
