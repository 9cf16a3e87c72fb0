//! The selection of many workflows, and what their repair has done.

use std::time::Duration;

use goqueue_core::{
    BatchState, Queue,
    batch::BatchFilter,
    workflow::{Repaired, WorkflowSelection},
};
use serde::Serialize;

use super::{
    human::{counted, now, plain},
    json::millis,
    select::quoted,
};

/// The conditions for batches or workflows, as the command, the dashboard and the HTTP API take them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conditions {
    pub state: Option<BatchState>,
    pub tag: Option<String>,
    pub name: Option<String>,
    pub name_contains: Option<String>,
    pub older_than: Option<Duration>,
    pub newer_than: Option<Duration>,
}

impl Conditions {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the filter of a list.
    pub fn filter(&self) -> BatchFilter {
        let own = self.clone();
        let ago = |age| now().saturating_sub(millis(age));

        let mut filter = BatchFilter::default();
        (filter.state, filter.tag) = (own.state, own.tag);
        (filter.name, filter.name_contains) = (own.name, own.name_contains);
        filter.created_before = own.older_than.map(ago);
        filter.created_after = own.newer_than.map(ago);
        filter
    }

    pub fn select(&self, queue: &Queue) -> WorkflowSelection {
        let mut all = queue.select_workflows();
        all = self.state.into_iter().fold(all, WorkflowSelection::state);
        all = self.tag.iter().fold(all, WorkflowSelection::tag);
        all = self.name.iter().fold(all, WorkflowSelection::name);
        all = (self.name_contains.iter()).fold(all, WorkflowSelection::name_contains);
        all = (self.older_than.into_iter()).fold(all, WorkflowSelection::older_than);
        (self.newer_than.into_iter()).fold(all, WorkflowSelection::newer_than)
    }

    /// Returns the same conditions as options of the command, each after a space.
    pub fn arguments(&self) -> String {
        let age = |age| humantime::format_duration(age).to_string();
        let all = [
            ("state", self.state.map(|state| state.to_string())),
            ("tag", self.tag.clone()),
            ("name", self.name.clone()),
            ("name-contains", self.name_contains.clone()),
            ("older-than", self.older_than.map(age)),
            ("newer-than", self.newer_than.map(age)),
        ];

        let option =
            |(name, value): (&str, Option<String>)| Some(format!(" --{name} {}", quoted(&value?)));
        all.into_iter().filter_map(option).collect()
    }
}

/// What a change of many workflows has done.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RepairOutcome {
    /// The workflows that meet the conditions.
    pub matched: u64,
    /// Those that this call has changed.
    pub done: u64,
    /// Those that are still to be changed: all of them in a dry run, and the rest after an interruption.
    pub left: u64,
    /// Those that an earlier call of the same repair has changed.
    pub done_before: u64,
    /// Those that stay as they are, the most frequent reason first.
    pub unchanged: Vec<Unchanged>,
    /// The jobs that run again or are cancelled, the most frequent name first.
    pub jobs: Vec<RepairedJobs>,
    /// When the repair has begun, if this call continues one.
    pub continued_from: Option<u64>,
}

/// The workflows that stay as they are for one reason.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Unchanged {
    /// The reason, as it applies to each of them.
    pub reason: String,
    /// Their number.
    pub workflows: u64,
}

/// The jobs with one name in their workflows.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RepairedJobs {
    /// The name.
    pub name: String,
    /// Their number.
    pub count: u64,
}

impl From<&Repaired> for RepairOutcome {
    fn from(report: &Repaired) -> Self {
        let by_count = |all: &std::collections::BTreeMap<String, u64>| {
            let mut all = Vec::from_iter(all.clone());
            all.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
            all.into_iter()
        };
        let unchanged =
            by_count(&report.unchanged).map(|(reason, workflows)| Unchanged { reason, workflows });
        let jobs = by_count(&report.jobs).map(|(name, count)| RepairedJobs { name, count });

        Self {
            matched: report.matched,
            done: report.done,
            left: report.left,
            done_before: report.done_before,
            unchanged: unchanged.collect(),
            jobs: jobs.collect(),
            continued_from: report.continued_from,
        }
    }
}

impl Unchanged {
    #[must_use]
    pub fn sentence(&self) -> String {
        let workflows = counted(self.workflows, "workflow");
        let each = if self.workflows == 1 { "" } else { ", each" };
        format!(
            "{workflows} unchanged{each} because {}",
            plain(&self.reason)
        )
    }
}
