//! Lists and counts the jobs of a selection.

use std::{
    collections::BTreeSet,
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{
    Stream, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};

use super::{JobSelection, Reader, SelectedJob};
use crate::{
    driver::{Page, PageRequest},
    error::{Error, Result},
    job::JobId,
};

/// The most jobs whose ids a list or a change keeps in memory.
pub(super) const MOST_IDS: usize = 250_000;

/// The jobs of a selection, from [`JobSelection::list`]. This is a `Stream`, which ends after an
/// error.
#[must_use = "nothing is read until `next` is called"]
pub struct JobList(BoxStream<'static, Result<SelectedJob>>);

impl JobList {
    /// Returns the next job.
    pub async fn next(&mut self) -> Option<Result<SelectedJob>> {
        self.0.next().await
    }
}

impl Stream for JobList {
    type Item = Result<SelectedJob>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for JobList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobList").finish_non_exhaustive()
    }
}

/// Returns each job once. If there are several lists, it reads them again, for the jobs that have
/// moved to an earlier one meanwhile.
#[derive(Debug)]
pub struct Listing {
    selection: JobSelection,
    /// The first pass, and then the second.
    pub reader: Reader,
    seen: BTreeSet<JobId>,
    pass: Pass,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    Only,
    First,
    Second,
}

impl Listing {
    /// Returns up to `most` further jobs, which may be none, or `None` at the end.
    pub async fn next(&mut self, most: usize) -> Result<Option<Vec<SelectedJob>>> {
        if self.reader.is_done() {
            // With more jobs than it remembers, a second pass would repeat some.
            if self.pass != Pass::First || self.seen.len() >= MOST_IDS {
                return Ok(None);
            }

            let lists = self.selection.states.lists_by_life_cycle();
            let mut second = self.selection.reader_of(lists, None).await?;
            second.now = self.reader.now;
            second.checked = self.reader.checked;
            self.reader = second;
            self.pass = Pass::Second;
        }

        let seen = &mut self.seen;
        let mut is_new = |job: &SelectedJob| {
            if seen.len() < MOST_IDS {
                seen.insert(job.id())
            } else {
                !seen.contains(&job.id())
            }
        };

        self.reader.next(most, &mut is_new).await.map(Some)
    }

    /// Leaves out the second pass, for a caller that may stop at any time and needs a cursor then.
    #[must_use]
    pub fn in_one_pass(mut self) -> Self {
        self.pass = Pass::Only;
        self
    }

    /// Returns the cursor of the next page. A second pass has none, since that page would repeat
    /// jobs.
    #[must_use]
    pub fn position(&self) -> Option<String> {
        self.reader.position().filter(|_| self.pass != Pass::Second)
    }
}

impl JobSelection {
    /// Returns the jobs, by queue and then by state: scheduled, ready, running, dead. The jobs of
    /// one state and priority are in the order in which they will run. The order of different
    /// priorities depends on the backend.
    ///
    /// A job may end or change its state while the list is read. The list has each job once, unless
    /// more than 250,000 are selected.
    pub fn list(&self) -> JobList {
        let selection = self.clone();
        let start = stream::once(async move { selection.listing(None).await });
        let pages = start.map_ok(|listing| {
            stream::try_unfold(listing, |mut listing| async move {
                let page = listing.next(usize::MAX).await?;
                let jobs = page.map(|jobs| stream::iter(jobs.into_iter().map(Ok)));
                Result::<_>::Ok(jobs.map(|jobs| (jobs, listing)))
            })
        });

        JobList(pages.try_flatten().try_flatten().boxed())
    }

    /// Returns one page of the [list](Self::list), for a caller that continues with another
    /// request.
    ///
    /// A job that becomes due, starts, gets a longer lease or dies between two requests may be on
    /// two pages. A job is left out only if it goes back to a place that earlier pages have
    /// covered: for example, it runs between two requests and then waits for a retry.
    ///
    /// # Errors
    /// An invalid condition, cursor or limit, [`Error::Unsupported`] for live jobs on SQS, or the
    /// error of the backend.
    pub async fn page(&self, page: PageRequest) -> Result<Page<SelectedJob>> {
        if page.limit == 0 {
            return Err(Error::InvalidSetting {
                setting: "limit",
                given: "0".into(),
                allowed: "at least 1",
            });
        }

        let mut listing = self.listing(page.after.as_deref()).await?;
        let mut items = Vec::new();
        while items.len() < page.limit
            && let Some(jobs) = listing.next(page.limit - items.len()).await?
        {
            items.extend(jobs);
        }

        let next = listing.position();
        Ok(Page { items, next })
    }

    /// Returns the number of jobs. This reads them as [`list`](Self::list) does; for the size of a
    /// whole queue, use [`Inspect::stats`](crate::driver::Inspect::stats).
    ///
    /// # Errors
    /// An invalid condition, [`Error::Unsupported`] for live jobs on SQS, or the error of the
    /// backend.
    pub async fn count(&self) -> Result<u64> {
        self.list()
            .try_fold(0, async |count, _| Ok(count + 1))
            .await
    }

    /// Begins a list, or continues one at the cursor of a page.
    #[doc(hidden)]
    pub async fn listing(&self, after: Option<&str>) -> Result<Listing> {
        let lists = self.states.lists_by_life_cycle();
        let reads_twice = after.is_none() && lists.len() > 1 && !self.has_index();

        Ok(Listing {
            selection: self.clone(),
            reader: self.reader_of(lists, after).await?,
            seen: BTreeSet::new(),
            pass: if reads_twice { Pass::First } else { Pass::Only },
        })
    }
}
