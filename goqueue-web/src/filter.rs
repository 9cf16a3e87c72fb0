//! Filters jobs by the parameters of a page: exact conditions, a cause, and a free text.

use std::time::Duration;

use goqueue_core::{
    QueueName, Result,
    config::parse_duration,
    select::{JobSelection, PayloadValue, Redaction, SelectedJob, has_words},
};
use maud::{Markup, html};

use crate::{
    causes::{CauseKey, constant_part},
    dashboard::{RequestContext, invalid},
    link::Params,
    report::json::Content,
    secrets::{hide_json, hide_text, redacted_dead_letter, redacted_job},
    select::Selector,
};

/// The parameters of the exact conditions, each with its label and an example. The parameter
/// `error` identifies a cause, so the condition is named `error_text`.
const CONDITIONS: [(&str, &str, &str); 8] = [
    ("name", "Job name", "mail.welcome"),
    ("tag", "Tag", "customer:7"),
    ("group", "Group", "acme"),
    ("error_text", "Error has", "timeout"),
    ("payload", "Payload value", "user.id=42"),
    ("older_than", "Older than", "2h"),
    ("newer_than", "Newer than", "30m"),
    ("running_for", "Running for", "10m"),
];

/// What a job has to meet to be listed.
pub(crate) struct Filter<'a> {
    cx: &'a RequestContext<'a>,
    pub(crate) exact: Selector,
    /// The jobs of all queues that meet `exact`.
    jobs: JobSelection,
    pub(crate) search: Option<&'a str>,
    pub(crate) cause: Option<CauseKey>,
    /// The id of the worker that runs the job.
    pub(crate) worker: Option<&'a str>,
}

/// Returns the value of a parameter that is an age.
pub(crate) fn age(params: &Params, name: &'static str) -> Result<Option<Duration>> {
    let expected = "a time with its unit, such as `30m` or `2h`";
    let parse = |text| parse_duration(text).ok_or_else(|| invalid(name, Some(text), expected));
    params.typed(name).map(parse).transpose()
}

impl<'a> Filter<'a> {
    pub(crate) fn new(cx: &'a RequestContext<'a>) -> Result<Self> {
        let params = &cx.params;
        let cause = cx.params.cause();

        // Only the first of two values would count, and select more than was meant.
        if let Some((name, ..)) = CONDITIONS
            .iter()
            .find(|(name, ..)| params.all(name).count() > 1)
        {
            return Err(invalid("parameter", Some(name), "each condition once"));
        }

        let exactly = |name| params.label(name).map(String::from);
        let exact = Selector {
            name: exactly("name").filter(|_| cause.is_none()),
            tag: exactly("tag"),
            group: exactly("group"),
            error: exactly("error_text"),
            payload: params.typed("payload").map(str::parse).transpose()?,
            older_than: age(params, "older_than")?,
            newer_than: age(params, "newer_than")?,
            running_for: age(params, "running_for")?,
            reason: None,
        };

        let redaction = Redaction {
            error: hide_text,
            payload: if cx.hides_payloads() {
                |_| None
            } else {
                |json| Some(hide_json(json))
            },
        };

        let search = params.typed("search");
        Ok(Self {
            cx,
            jobs: exact.select(cx.queue(), None).redacted(redaction),
            exact,
            search,
            cause,
            worker: params.get("worker"),
        })
    }

    /// Returns whether the parameters have any filter.
    pub(crate) fn is_in(params: &Params) -> bool {
        params.has("error")
            || params.get("worker").is_some()
            || params.typed("search").is_some()
            || Self::has_conditions(params)
    }

    fn has_conditions(params: &Params) -> bool {
        let is_set =
            |name| params.typed(name).is_some() && (name != "name" || !params.has("error"));
        CONDITIONS.iter().any(|(name, ..)| is_set(*name))
    }

    /// Returns the arguments with which the command selects the same jobs, if it can.
    pub(crate) fn arguments(&self) -> Option<String> {
        (self.search.is_none() && self.cause.is_none() && self.worker.is_none())
            .then(|| self.exact.arguments())
    }

    /// Returns the jobs of one queue or of all that meet the exact conditions.
    pub(crate) fn selection(&self, queue: Option<&QueueName>) -> JobSelection {
        let all = self.jobs.clone();
        queue
            .map(QueueName::as_str)
            .into_iter()
            .fold(all, JobSelection::queue)
    }

    /// Returns whether a job is listed.
    pub(crate) fn finds(&self, job: &SelectedJob) -> bool {
        self.jobs.matches(job, self.cx.now) == Some(true) && self.meets(job, false)
    }

    /// Returns whether a job of the [selection](Self::selection) is included in an action on all
    /// matches. A part of a name, a tag, a key or an id is not enough, also where an error or a
    /// payload quotes one: `customer:7` must leave `customer:71` alone.
    pub(crate) fn selects(&self, job: &SelectedJob) -> bool {
        self.meets(job, true)
    }

    fn meets(&self, job: &SelectedJob, is_whole: bool) -> bool {
        self.cause
            .as_ref()
            .is_none_or(|cause| has_cause(job, cause))
            && (self.worker).is_none_or(|id| job.run().is_some_and(|run| run.worker == id))
            && self
                .search
                .is_none_or(|text| self.has_text(job, text, is_whole))
    }

    /// Searches the redacted job, since a search in the stored job would confirm guesses of hidden
    /// values.
    fn has_text(&self, job: &SelectedJob, text: &str, is_whole: bool) -> bool {
        let (error, content): (_, Content) = match (job.live(), job.dead()) {
            (Some(job), _) => {
                let shown = redacted_job(self.cx, job);
                (shown.last_error.unwrap_or_default(), shown.content)
            }
            (_, Some(letter)) => {
                let shown = redacted_dead_letter(self.cx, letter);
                (shown.error, shown.content)
            }
            _ => return false,
        };

        let payload = content.payload.as_ref().map_or("", |payload| payload.get());
        if let Some(Ok(value)) = text
            .strip_prefix("payload.")
            .map(str::parse::<PayloadValue>)
        {
            return value.is_in(payload);
        }

        let id = job.id().to_string();
        let lower = text.to_lowercase();
        let mut labels = job.labels().into_iter().chain(job.name());
        if is_whole {
            id == lower
                || labels.any(|label| label == text)
                || [&error, payload].iter().any(|own| has_words(own, text))
        } else if text.contains(':') && !text.contains(' ') && !text.ends_with(':') {
            // This is how tags and keys look, and `tenant:acme-labs` is another tenant than
            // `tenant:acme`. A search for `tenant:` still finds both.
            let mut all = labels.chain([error.as_str(), payload]);
            all.any(|own| has_words(own, text))
        } else {
            labels
                .chain([&id, &error, payload])
                .any(|own| own.to_lowercase().contains(&lower))
        }
    }
}

pub(crate) fn has_cause(job: &SelectedJob, cause: &CauseKey) -> bool {
    job.name().unwrap_or_default() == cause.name
        && constant_part(job.error().unwrap_or_default()) == cause.error
}

/// Renders the search form of a list. `fixed` are the parameters that lead to its page, and `more`
/// has further fields.
pub(crate) fn form(cx: &RequestContext<'_>, fixed: &[(&str, &str)], more: &Markup) -> Markup {
    let params = &cx.params;
    let is_open =
        Filter::has_conditions(params) || (!more.0.is_empty() && params.get("in").is_some());

    html! {
        form method="get" {
            @for (name, value) in fixed { input type="hidden" name=(name) value=(value); }
            @if params.has("error") { input type="hidden" name="error" value=(params.get("error").unwrap_or_default()); }
            div.actions {
                input type="search" name="search" aria-label="Search" value=[params.get("search")] placeholder="Id, tag, key or any text";
                button { "Search" }
                @if Filter::is_in(params) { a href=(crate::link::link(fixed)) { "Clear" } }
            }
            details open[is_open] {
                summary { "Exact conditions" }
                div.conditions {
                    @for (name, label, example) in CONDITIONS {
                        label { (label) input name=(name) value=[params.get(name)] placeholder=(example); }
                    }
                    (more)
                    button { "Apply" }
                }
            }
        }
    }
}
