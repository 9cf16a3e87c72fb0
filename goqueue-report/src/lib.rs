//! What the command, the dashboard, the HTTP API and the metrics of goqueue share: the test of
//! health, the same objects as JSON, and the same formats as text.
//!
//! Only the other crates of goqueue use it. It is not part of the public API.
#![doc(hidden)]

pub mod advice;
pub mod backlog;
pub mod batch;
pub mod causes;
pub mod finished;
pub mod history;
pub mod human;
pub mod job;
pub mod json;
pub mod limits;
pub mod problems;
pub mod repair;
pub mod runs;
#[cfg(feature = "schema")]
pub mod schema;
pub mod secrets;
pub mod select;
pub mod steps;
pub mod timeline;
pub mod undone;

use goqueue_core::{
    Config, Queue, QueueName, Result,
    backlog::few_at_a_time,
    driver::{self, Finding, FindingStatus, InspectCapability, QuickStats},
};

use json::{QueueLine, WatchedQueue};

/// Returns whether reading a page of dead letters costs only that page, and not a scan of all of
/// them.
pub fn can_page(queue: &Queue) -> bool {
    queue.capabilities().inspect == InspectCapability::Full
}

/// Returns the counts of each queue.
pub async fn counts(queue: &Queue, names: &[QueueName]) -> Result<Vec<QueueLine>> {
    let inspect = queue.inspect()?;
    let stats = few_at_a_time(Vec::from_iter(names.iter().map(|name| inspect.stats(name)))).await?;
    let all = names.iter().zip(stats).zip(queue.pauses(names).await?);

    let line =
        |((name, stats), pause): ((&QueueName, _), _)| QueueLine::new(name.as_str(), &stats, pause);
    Ok(all.map(line).collect())
}

/// Returns the counts of each queue, with estimates for large backlogs.
pub async fn quick_counts(queue: &Queue, names: &[QueueName]) -> Result<Vec<WatchedQueue>> {
    let inspect = queue.inspect()?;
    let counts = few_at_a_time(Vec::from_iter(
        names.iter().map(|name| inspect.quick_stats(name)),
    ))
    .await?;
    let all = names.iter().zip(counts).zip(queue.pauses(names).await?);

    let line = |((name, counts), pause): ((&QueueName, QuickStats), _)| WatchedQueue {
        estimated: counts.estimated.iter().map(ToString::to_string).collect(),
        ..QueueLine::new(name.as_str(), &counts.stats, pause).into()
    };
    Ok(all.map(line).collect())
}

/// Returns the configuration of the backend that `state.url` names.
pub fn state_config(config: &Config) -> Option<Config> {
    let url = config.state.clone().filter(|url| *url != config.driver)?;
    Some(config.clone().with_driver(url))
}

/// Returns the configuration of the backend that `finished.url` names, unless another setting names
/// it too.
pub fn finished_config(config: &Config) -> Option<Config> {
    let is_other = |url: &_| *url != config.driver && config.state.as_ref() != Some(url);
    let url = config.finished.url.clone().filter(is_other)?;
    Some(config.clone().with_driver(url))
}

/// Checks the backend of the jobs, and those of `state.url` and `finished.url`.
pub async fn findings(config: &Config) -> Vec<Finding> {
    let mut findings = findings_of(config).await;

    for (key, other) in [
        ("state.url", state_config(config)),
        ("finished.url", finished_config(config)),
    ] {
        let Some(other) = other else { continue };
        let mut found = findings_of(&other).await;
        if other.driver.scheme() == "memory" {
            found.push(Finding::warning(
                "backend",
                "its data is kept in the memory of each process: no other process sees it, and it is lost when the process ends",
                format!("set a server as `{key}`, or remove the setting"),
            ));
        }

        for mut finding in found {
            finding.found = format!("`{key}`: {}", finding.found);
            findings.push(finding);
        }
    }

    findings
}

/// Checks the configuration, and the backend if that is valid.
async fn findings_of(config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    match driver::check(config) {
        Ok(()) => findings.push(Finding::good("configuration", "all settings are valid")),
        Err(error) => findings.push(Finding::problem(
            "configuration",
            error.to_string(),
            "correct the setting; `goqueue config check` shows where each one is set",
        )),
    }

    if findings[0].status == FindingStatus::Good {
        match driver::diagnose(config).await {
            Ok(found) => findings.extend(found),
            Err(error) => findings.push(Finding::unknown(
                "backend",
                error.to_string(),
                "check the backend with its own tools",
            )),
        }
    }

    // A server may quote what it was sent.
    for finding in &mut findings {
        finding.found = secrets::hide_text(&finding.found).into_owned();
    }

    findings
}
