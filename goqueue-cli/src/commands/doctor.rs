//! `goqueue doctor`: checks the configuration, the backend and its jobs, and prints the findings.

use goqueue::{
    Config, Queue,
    driver::{Finding, FindingStatus},
};
use goqueue_report::findings;

use crate::{
    args::{Global, Output},
    backend,
    failure::{Failure, Result},
    output::{
        self,
        human::{counted, plain},
        json,
        style::{self, BOLD, RED, RESET},
    },
};

pub(super) async fn run(global: &Global, output: Output) -> Result {
    let config = backend::config(global)?;
    let mut findings = findings(&config).await;
    findings.extend(check_jobs(&config, &findings).await);

    if config.driver.scheme() == "memory" {
        findings.push(Finding::warning(
            "backend",
            "jobs are kept in the memory of each process: no other process sees them, and they are lost when it ends",
            "set a server as `driver` in goqueue.toml, or as GOQUEUE_DRIVER",
        ));
    }

    let driver = config.driver.to_string();
    let printed = if output.json {
        let lines = findings.iter().map(json::FindingLine::new).collect();
        output::json(&json::Doctor {
            driver,
            findings: lines,
        })
    } else {
        output::verbatim(&report(&plain(&driver), &findings))
    };

    if findings
        .iter()
        .any(|finding| finding.status == FindingStatus::Problem)
    {
        return Err(Failure::said());
    }
    printed
}

/// Runs the checks that need a connection, or says why they cannot run.
async fn check_jobs(config: &Config, so_far: &[Finding]) -> Vec<Finding> {
    let not_checked = |why: &str, fix: &str| {
        let found = format!("jobs, workers, limits, batches and keys were not checked: {why}");
        vec![Finding::unknown("jobs", found, fix)]
    };
    let again = "fix the problems above, and run this again";

    // A diagnosis leaves nothing behind.
    if so_far.iter().any(|finding| finding.needs_migration) {
        let fix = "run `goqueue migrate`, and then this again";
        return not_checked("the database has to be created or updated first", fix);
    }

    // A second try would only wait for the same timeout.
    if so_far
        .iter()
        .any(|one| one.check == Finding::REACHABLE && one.status == FindingStatus::Problem)
    {
        return not_checked("the backend cannot be reached", again);
    }

    let mut config = config.clone();
    config.is_for_diagnosis = true;
    let queue = match Queue::connect(&crate::backend::with_explicit_driver(config)).await {
        Ok(queue) => queue,
        Err(error) => return not_checked(&error.to_string(), again),
    };

    let mut findings = super::limit::diagnose(&queue).await;
    findings.extend(super::fleet::diagnose(&queue).await);
    findings.extend(super::stalled::diagnose(&queue).await);
    findings.extend(super::problems::diagnose(&queue).await);
    findings.extend(super::keys::diagnose(&queue).await);
    let _ = queue.close().await;
    findings
}

/// Formats the findings as a table, with the totals below it.
fn report(driver: &str, findings: &[Finding]) -> String {
    let has_colour = style::has_colour(&std::io::stdout());
    let widest = findings.iter().map(|finding| finding.check.len()).max();
    let widest = widest.unwrap_or_default();

    let mut text = format!("{driver}\n\n");
    for finding in findings {
        let (on, off) = match finding.status {
            FindingStatus::Problem if has_colour => (RED, RESET),
            FindingStatus::Warning if has_colour => (BOLD, RESET),
            _ => ("", ""),
        };
        let status = match finding.status {
            FindingStatus::Good => "ok",
            status => status.as_str(),
        };

        let check = finding.check;
        let found = plain(&finding.found);
        text += &format!("{on}{status:<7}{off}  {check:<widest$}  {found}\n");
        if let Some(fix) = &finding.fix {
            text += &format!("{:<7}  {:<widest$}  -> {}\n", "", "", plain(fix));
        }
    }

    text + &totals(findings)
}

fn totals(findings: &[Finding]) -> String {
    let count = |status| {
        let found = findings.iter().filter(|finding| finding.status == status);
        found.count() as u64
    };

    let mut text = format!(
        "\n{} ok, {}, {}",
        count(FindingStatus::Good),
        counted(count(FindingStatus::Warning), "warning"),
        counted(count(FindingStatus::Problem), "problem"),
    );
    match count(FindingStatus::Unknown) {
        0 => text.push('\n'),
        unknown => text += &format!(", {unknown} unknown\n"),
    }
    text
}
