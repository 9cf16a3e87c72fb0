//! Lists batches and workflows, the newest first. Only their age has an index, so other conditions
//! read the heads in chunks.

use futures_util::{StreamExt, stream};

use super::{
    BatchId, BatchState, BatchStatus,
    creation::definition::Listed,
    records::{
        head::{Head, Kind},
        ledger::Ledger,
    },
};
use crate::{
    driver::{Page, PageRequest, Record, RecordKey},
    error::{Error, Result, capability},
    queue::Queue,
    store::{Pages, Versioned},
};

/// The number of heads per call.
pub(crate) const CHUNK: usize = 250;
const AT_ONCE: usize = 8;
/// How far the clock that has made an id may be ahead of the store's, in milliseconds.
const SKEW: u64 = 60_000;

/// What a batch or workflow has to meet. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchFilter {
    /// Its state.
    pub state: Option<BatchState>,
    /// One of its tags.
    pub tag: Option<String>,
    /// Its whole name.
    pub name: Option<String>,
    /// A part of its name, ignoring case.
    pub name_contains: Option<String>,
    /// It was created at this time or before.
    pub created_before: Option<u64>,
    /// It was created at this time or after.
    pub created_after: Option<u64>,
}

impl BatchFilter {
    pub(crate) fn matches(&self, head: &Head) -> bool {
        let is_in_name = |text: &String| head.name.to_lowercase().contains(&text.to_lowercase());

        // A fan-out is shown as a part of its workflow.
        head.parent.is_none()
            && self.state.is_none_or(|state| state == head.state)
            && self.tag.as_ref().is_none_or(|tag| head.tags.contains(tag))
            && self.name.as_ref().is_none_or(|name| *name == head.name)
            && self.name_contains.as_ref().is_none_or(is_in_name)
            && self.created_before.is_none_or(|at| head.created_at <= at)
            && self.created_after.is_none_or(|at| head.created_at >= at)
    }

    /// Returns the position in the list before which no match can be.
    fn start(&self) -> Option<String> {
        let newest = self.created_before?.saturating_add(SKEW).min((1 << 48) - 1);
        Some(format!("{:032x}", !(u128::from(newest) << 80)))
    }
}

impl Queue {
    /// Lists the batches, the newest first. A page may be short although others follow.
    ///
    /// # Errors
    /// [`Error::Unsupported`] without a state store, or its error.
    pub async fn batches(&self, page: PageRequest) -> Result<Page<BatchStatus>> {
        let all = BatchFilter::default();
        let of_workflows = false;
        // The limit is checked after each chunk, so this reads exactly one.
        let most_read = 0;

        let (found, _read) = self
            .find_batches(of_workflows, &all, page, most_read)
            .await?;
        Ok(found)
    }

    /// Lists the matching batches or workflows. The page ends when about `most` are read. Also
    /// returns how many were read.
    #[doc(hidden)]
    pub async fn find_batches(
        &self,
        of_workflows: bool,
        filter: &BatchFilter,
        page: PageRequest,
        most: u64,
    ) -> Result<(Page<BatchStatus>, u64)> {
        let kind = if of_workflows {
            Kind::Workflow
        } else {
            Kind::Batch
        };
        let chunk = if *filter == BatchFilter::default() {
            page.limit
        } else {
            CHUNK
        };
        let mut pages = match page.after.or_else(|| filter.start()) {
            Some(id) => Pages::after(id, chunk),
            None => Pages::of(chunk),
        };

        let mut found = Vec::new();
        let mut read = 0;
        let next = loop {
            let mut heads = self.next_heads(kind, &mut pages).await?.into_iter();
            while found.len() < page.limit
                && let Some((ledger, head)) = heads.next()
            {
                read += 1;
                found.extend(filter.matches(&head).then_some((ledger, head)));
            }

            if heads.next().is_some() {
                break found.last().map(|(last, _)| last.index_key(kind).id);
            }
            if found.len() >= page.limit || read >= most || pages.is_done() {
                break pages.position().map(String::from);
            }
        };

        let items = statuses(&found).await?;
        Ok((Page { items, next }, read))
    }

    pub(crate) async fn next_heads(
        &self,
        kind: Kind,
        pages: &mut Pages,
    ) -> Result<Vec<(Ledger, Head)>> {
        let store = self.store(capability::BATCHES)?;
        let listed = pages.next(|page| store.list(kind.listed(), page)).await?;
        let id = |(key, record): &(RecordKey, Record)| {
            Some(Versioned::<Listed>::decode_or_warn(key, record)?.value.id)
        };
        let ids = listed.iter().flatten().filter_map(id);
        let ledgers = Vec::from_iter(ids.map(|id: BatchId| Ledger::new(self, id)));

        let keys = Vec::from_iter(ledgers.iter().map(Ledger::head_key));
        let records = store.read(&keys).await?;

        let with_head = |(ledger, record): (Ledger, Option<Record>)| {
            let head = Versioned::<Head>::decode_or_warn(&ledger.head_key(), &record?)?;
            Some((ledger, head.value))
        };
        let all = ledgers.into_iter().zip(records);
        Ok(all.filter_map(with_head).collect())
    }
}

/// Returns the status of each batch. Leaves out the batches that were deleted meanwhile, or cannot
/// be read.
pub(super) async fn statuses(found: &[(Ledger, Head)]) -> Result<Vec<BatchStatus>> {
    let reads = Vec::from_iter(found.iter().map(|(ledger, head)| ledger.status(head)));
    let mut reads = stream::iter(reads).buffered(AT_ONCE);

    let mut all = Vec::new();
    while let Some(status) = reads.next().await {
        match status {
            Err(Error::UnknownBatch { .. }) => {}
            Err(error @ Error::Record { .. }) => {
                tracing::warn!(%error, "ignoring a record that this program cannot read");
            }
            status => all.push(status?),
        }
    }

    Ok(all)
}
