//! Finds the problems of the jobs and of the log, for `goqueue doctor`.

use goqueue::{Queue, driver::Finding};
use goqueue_report::problems::{LogSource, Overview};

const CHECK: &str = "jobs";

/// Each problem is a warning, since the exit code of `doctor` is about the backend and the
/// configuration.
pub(super) async fn diagnose(queue: &Queue) -> Vec<Finding> {
    let failed = |error: &String| Finding::unknown(CHECK, error, "run this again");
    let found = match Overview::read_quickly(queue, None, &LogSource::default()).await {
        Ok(overview) => overview.found,
        Err(error) => return vec![failed(&error.to_string())],
    };

    // The driver has reported a backend that is full or refuses writes, and in more detail.
    let problems = found
        .problems
        .iter()
        .filter(|one| !matches!(one.kind, "backend_full" | "backend_refuses"));
    let warnings = problems.map(|one| Finding::warning(one.kind, one.text(), one.fix.clone()));
    let mut findings = Vec::from_iter(warnings.chain(found.unchecked.iter().map(failed)));
    if findings.is_empty() && found.problems.is_empty() {
        findings.push(Finding::good(CHECK, "no problems found"));
    }

    let fix =
        "the guide on details of operation says what can be checked, under \"Reported problems\"";
    let spots = found.blind_spots.iter();
    findings.extend(spots.map(|spot| Finding::unknown("blind spot", spot, fix)));
    findings
}
