//! Searches the records outside the queues: finished jobs, batches and workflows.

use goqueue_core::{
    BatchStatus, Error, Result,
    batch::BatchMatches,
    driver::{Page, PageRequest},
    finished::{FinishedJob, FinishedQuery},
};
use maud::{Markup, html};
use serde::Serialize;
use serde_json::Value;

use super::{batches, finished, parts::count};
use crate::{
    dashboard::RequestContext,
    filter::Filter,
    link::link,
    report::{
        batch::status_json,
        finished::Finished,
        human::{counted, plain},
        repair::Conditions,
    },
};

/// How many of the latest finished jobs are searched for a text that is no tag and no name.
const LATEST: usize = 500;
/// How many of the newest batches are searched, and of the newest workflows.
const BATCHES: u64 = 2_000;
const MAX_JOBS: usize = 50;

#[derive(Default, Serialize)]
pub(super) struct Ended {
    finished: Vec<Finished>,
    /// How the jobs were found: `id`, `tag` or `name` for a lookup among all finished jobs, `text`
    /// for a search of only the latest.
    finished_by: Option<&'static str>,
    /// How many finished jobs were searched for a text.
    finished_checked: usize,
    finished_complete: bool,
    batches: Vec<Value>,
    workflows: Vec<Value>,
    batches_checked: u64,
    batches_complete: bool,
    /// Why a part was not searched.
    errors: Vec<String>,
    #[serde(skip)]
    found: BatchMatches,
    /// The link to the list of the finished jobs.
    #[serde(skip)]
    all_finished: String,
    /// Whether nothing was searched, because of the conditions.
    #[serde(skip)]
    is_skipped: bool,
}

impl Ended {
    pub(super) fn jobs(&self) -> usize {
        self.finished.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.finished.is_empty() && self.batches.is_empty() && self.workflows.is_empty()
    }

    pub(super) fn batch_tags(&self) -> impl Iterator<Item = &String> {
        let all = self.found.batches.iter().chain(&self.found.workflows);
        all.flat_map(|status| &status.tags)
    }

    /// Leaves out the finished jobs that are shown elsewhere.
    pub(super) fn without(&mut self, is_shown: impl Fn(&str) -> bool) {
        self.finished.retain(|job| !is_shown(&job.id.to_string()));
    }

    /// Looks up the id of a finished job, a batch or a workflow.
    pub(super) async fn by_id(cx: &RequestContext<'_>, text: &str) -> Self {
        let mut ended = Self::default();

        if let Ok(id) = text.parse() {
            ended.finished = ended
                .ok(finished::find(cx, &[id]).await)
                .unwrap_or_default();
            (ended.finished_by, ended.finished_complete) = (Some("id"), true);
        }

        if let Ok(id) = text.parse()
            && ended.finished.is_empty()
            && cx.queue().state_store().is_some()
        {
            let mut found = BatchMatches::default();
            match batches::find(cx.queue(), id).await {
                Ok((status, Some(_))) => found.workflows.push(status),
                Ok((status, None)) => found.batches.push(status),
                Err(Error::UnknownBatch { .. }) => {}
                Err(error) => ended.errors.push(error.to_string()),
            }

            found.is_complete = true;
            ended.set(found);
        }

        ended
    }

    pub(super) async fn by_text(cx: &RequestContext<'_>, text: &str) -> Self {
        let queue = cx.queue();
        let mut ended = Self::default();

        if queue.has_finished_store() {
            let searched = ended.search_finished(cx, text).await;
            ended.ok(searched);
        }

        if queue.state_store().is_some()
            && let Some(found) = ended.ok(queue.search_batches(text, BATCHES).await)
        {
            ended.set(found);
        }

        ended
    }

    /// Finds by a tag or a name. Skips the search if the filter has any other condition.
    pub(super) async fn by_labels(cx: &RequestContext<'_>, filter: &Filter<'_>) -> Self {
        let queue = cx.queue();
        let mut ended = Self::default();

        let mut others = filter.exact.clone();
        let tag = others.tag.take();
        let name = others.name.take();
        let is_enough =
            others.is_empty() && filter.search.is_none() && cx.params.typed("in").is_none();
        if !is_enough || (tag.is_none() && name.is_none()) {
            ended.is_skipped = true;
            return ended;
        }

        if queue.has_finished_store() {
            let mut query = queue.finished().limit(MAX_JOBS);
            let by = if tag.is_some() { "tag" } else { "name" };
            query = tag.iter().fold(query, |query, tag| query.tag(tag));
            query = name.iter().fold(query, |query, name| query.name(name));

            if let Some(page) = ended.ok(query.await) {
                ended.set_finished(cx, page, by);
                let [tag, name] = [&tag, &name].map(|text| text.as_deref().unwrap_or_default());
                ended.all_finished = link(&[("view", "finished"), ("tag", tag), ("name", name)]);
            }
        }

        let conditions = Conditions {
            tag,
            name,
            ..Conditions::default()
        };
        let filter = conditions.filter();
        let mut all = BatchMatches::default();
        all.is_complete = true;
        for (of_workflows, found) in [(false, &mut all.batches), (true, &mut all.workflows)] {
            let read =
                queue.find_batches(of_workflows, &filter, PageRequest::first(MAX_JOBS), BATCHES);
            if queue.state_store().is_some()
                && let Some((page, read)) = ended.ok(read.await)
            {
                all.is_complete &= page.next.is_none();
                (*found, all.looked_at) = (page.items, all.looked_at + read);
            }
        }

        ended.set(all);
        ended
    }

    fn set_finished(&mut self, cx: &RequestContext<'_>, page: Page<FinishedJob>, by: &'static str) {
        (self.finished_by, self.finished_complete) = (Some(by), page.next.is_none());
        self.finished = Vec::from_iter(
            page.items
                .into_iter()
                .map(|job| finished::redacted(cx, job)),
        );
    }

    fn ok<T>(&mut self, result: Result<T>) -> Option<T> {
        result
            .map_err(|error| self.errors.push(error.to_string()))
            .ok()
    }

    fn set(&mut self, found: BatchMatches) {
        let json = |all: &[BatchStatus]| all.iter().map(status_json).collect();
        (self.batches, self.workflows) = (json(&found.batches), json(&found.workflows));
        (self.batches_checked, self.batches_complete) = (found.looked_at, found.is_complete);
        self.found = found;
    }

    async fn search_finished(&mut self, cx: &RequestContext<'_>, text: &str) -> Result<()> {
        let all = || cx.queue().finished().limit(MAX_JOBS);
        let shown = |job: FinishedJob| finished::redacted(cx, job);

        let exact: [(_, FinishedQuery); 2] = [("tag", all().tag(text)), ("name", all().name(text))];
        for (by, query) in exact {
            let page = match query.await {
                // The text is no valid tag or name.
                Err(Error::Invalid { .. }) => continue,
                page => page?,
            };
            if !page.items.is_empty() {
                self.set_finished(cx, page, by);
                self.all_finished = link(&[("view", "finished"), (by, text)]);
                return Ok(());
            }
        }

        let page = all().limit(LATEST).await?;
        let lower = text.to_lowercase();
        // Searches the redacted job, since a search in the stored job would confirm guesses of
        // hidden values.
        let has_text = |job: &Finished| {
            let payload = job.payload.as_ref().map(|json| json.get());
            let others = [
                payload,
                job.payload_start.as_deref(),
                Some(job.result()),
                Some(&job.name),
            ];
            let mut texts = job
                .tags
                .iter()
                .map(String::as_str)
                .chain(others.into_iter().flatten());
            texts.any(|text| text.to_lowercase().contains(&lower))
        };

        self.finished_checked = page.items.len();
        self.finished = page.items.into_iter().map(shown).filter(has_text).collect();
        self.finished_complete = page.next.is_none() && self.finished.len() <= MAX_JOBS;
        self.finished.truncate(MAX_JOBS);
        self.finished_by = Some("text");
        Ok(())
    }

    /// Returns the other things that were found, as in "Found 3 jobs, 1 workflow".
    pub(super) fn others(&self) -> String {
        let batches = match self.batches.len() {
            0 => String::new(),
            1 => ", 1 batch".into(),
            many => format!(", {many} batches"),
        };
        match self.workflows.len() as u64 {
            0 => batches,
            workflows => format!("{batches}, {}", counted(workflows, "workflow")),
        }
    }

    pub(super) fn batch_tables(&self, cx: &RequestContext<'_>) -> Markup {
        html! {
            @if !self.workflows.is_empty() { h2 { "Workflows" } (batches::table(cx, "workflows", &self.found.workflows)) }
            @if !self.batches.is_empty() { h2 { "Batches" } (batches::table(cx, "batches", &self.found.batches)) }
        }
    }

    pub(super) fn job_table(&self, cx: &RequestContext<'_>) -> Markup {
        html! { @if !self.finished.is_empty() {
            h2 { "Finished jobs" }
            (finished::table(cx, &self.finished))
            @if let Some(by @ ("tag" | "name")) = self.finished_by && !self.finished_complete {
                p { a href=(self.all_finished) { "All finished jobs with this " (by) } }
            }
        } }
    }

    /// Says how far the search has looked.
    pub(super) fn coverage(&self) -> Markup {
        html! {
            @for error in &self.errors { p.notice { "Not checked: " (plain(error)) } }
            @if self.is_skipped { p.faint { "Finished jobs, batches and workflows are only searched by a tag, a name, or a text alone." } }
            @match self.finished_by {
                Some("text") => p.faint {
                    "No finished job has exactly this tag or name. Searched the text of "
                    @if self.finished_checked < LATEST { "all " } @else { "the latest " }
                    (count(self.finished_checked as u64)) "."
                },
                Some(by) => p.faint { "Looked up this " (by) " among all finished jobs." },
                None => {}
            }
            @if self.batches_checked > 0 {
                p.faint {
                    "Checked " @if self.batches_complete { "all" } @else { "only the newest" }
                    " batches and workflows: " (count(self.batches_checked)) "."
                }
            }
        }
    }
}
