//! The workflow of a document: a job for each page, the review, the summary and the archive.

use std::time::Duration;

use goqueue::{BatchId, OutputHandler, prelude::*, workflow::Input};
use serde::{Deserialize, Serialize};

use crate::{archive::Archive, model::Model};

const REVIEW_TIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// The characters of a document that the model gets.
const PROMPT_LENGTH: usize = 1_000;
const MAX_REPLY_TOKENS: u64 = 200;

/// Starts the workflow. A repeated call returns the id of the existing workflow.
pub(crate) async fn start(
    queue: &Queue,
    tenant: &str,
    document: u32,
    text: &str,
) -> goqueue::Result<BatchId> {
    let tag = format!("document:{document}");
    let mut flow = queue.workflow(&tag).key(&tag).tag(&tag);

    let mut pages = Vec::new();
    for (page, text) in text.split('\x0c').enumerate() {
        let (tenant, text) = (tenant.into(), text.into());
        pages.push(flow.wire(format!("page {page}"), |_| CountWords { tenant, text }));
    }

    let review = flow.wire("review", |w| Review {
        document,
        pages: pages.iter().map(|page| w.output(page)).collect(),
    });
    flow.wire("summary", |w| {
        w.after(&review);
        w.options().group(tenant);
        Summarize(text.chars().take(PROMPT_LENGTH).collect())
    });
    flow.wire("store", |w| Store {
        document,
        words: w.output(&review),
    });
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
    pages: Vec<Input<u32>>,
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
        for page in &self.pages {
            words += page.get(&cx).await?;
        }
        Ok(words)
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "document.summarize", queue = "model", timeout = "30s", output = String)]
struct Summarize(String);

impl OutputHandler for Summarize {
    async fn run(self, cx: JobContext) -> Result<String, JobError> {
        // The real cost is only known afterwards, and is at most this.
        let estimate = self.0.len() as u64 + MAX_REPLY_TOKENS;
        let spent = cx.spend_all(&["tenant", "model"], estimate).await?;
        let reply = cx.state::<Model>()?.summarize(&self.0)?;
        spent.correct(reply.tokens).await;
        Ok(reply.text)
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "document.store", queue = "documents", timeout = "30s")]
struct Store {
    document: u32,
    words: Input<u32>,
}

impl Handler for Store {
    async fn handle(self, cx: JobContext) -> JobResult {
        let words = self.words.get(&cx).await?;

        let mut tx = cx.state::<Archive>()?.begin().await?;
        if cx.once_in(&mut tx, "store").await? {
            tx.insert(self.document, words)?;
        }
        Ok(tx.commit()?)
    }
}
