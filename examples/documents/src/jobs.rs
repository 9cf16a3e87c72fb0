//! The workflow of a document: a job for each page, then the review, then the archive.

use std::time::Duration;

use goqueue::{BatchId, OutputHandler, OutputOf, prelude::*};
use serde::{Deserialize, Serialize};

use crate::archive::Archive;

const REVIEW_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// Starts the workflow. A repeated call returns the id of the existing workflow.
pub(crate) async fn start(
    queue: &Queue,
    tenant: &str,
    document: u32,
    text: &str,
) -> goqueue::Result<BatchId> {
    let tag = format!("document:{document}");
    let mut flow = queue.workflow(&tag).key(&tag).tag(&tag);

    let mut counted = Vec::new();
    for (page, text) in text.split('\x0c').enumerate() {
        let tenant = tenant.into();
        let text = text.into();
        let count = CountWords { tenant, text };
        counted.push(flow.add(format!("page {page}"), count).id());
    }

    let pages = counted.len();
    let review = flow.add("review", Review { document, pages });
    let reviewed = counted
        .into_iter()
        .fold(review, |job, page| job.after(page));
    let reviewed = reviewed.id();

    flow.add("store", Store { document }).after(reviewed);
    Ok(flow.enqueue().await?.id())
}

/// Its handler is `count.py`, which gets at most two pages of a tenant at a time.
#[derive(Serialize, Deserialize, Job)]
#[job(
    name = "page.count",
    queue = "pages",
    timeout = "30s",
    register = false
)]
#[job(group = "self.tenant", group_concurrency = 2, output = u32)]
struct CountWords {
    tenant: String,
    text: String,
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "document.review", queue = "documents", timeout = "30s", output = u32)]
struct Review {
    document: u32,
    pages: usize,
}

impl OutputHandler for Review {
    async fn run(self, cx: JobContext) -> Result<u32, JobError> {
        let key = format!("approved:{}", self.document);
        match cx.wait_for(&key, REVIEW_TIME).await? {
            Some(true) => {}
            Some(false) => return Err(JobError::discard("rejected")),
            None => return Err(JobError::discard("not reviewed in time")),
        }

        let mut words = 0;
        for page in 0..self.pages {
            words += cx
                .output_of::<OutputOf<CountWords>>(&format!("page {page}"))
                .await?;
        }
        Ok(words)
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "document.store", queue = "documents", timeout = "30s")]
struct Store {
    document: u32,
}

impl Handler for Store {
    async fn handle(self, cx: JobContext) -> JobResult {
        let words = cx.output_of::<OutputOf<Review>>("review").await?;

        let mut tx = cx.state::<Archive>()?.begin().await?;
        if cx.once_in(&mut tx, "store").await? {
            tx.insert(self.document, words)?;
        }
        Ok(tx.commit()?)
    }
}
