//! Finds the problems of the jobs and of the log, for `goqueue doctor`.

use goqueue::{
    Config, Error, Queue,
    driver::Finding,
    web::report::{problems::Overview, quick_counts},
};

const CHECK: &str = "jobs";

/// Each problem is a warning, since the exit code of `doctor` is about the backend and the configuration.
pub(super) async fn diagnose(config: &Config) -> Vec<Finding> {
    let checked = async {
        let queue = Queue::connect(config).await?;
        let overview = read(&queue).await;
        let _ = queue.close().await;
        overview
    };
    let found = match checked.await {
        Ok(overview) => overview.found,
        Err(Error::Unsupported { .. }) => return Vec::new(),
        Err(error) => return vec![unknown(&error.to_string())],
    };
    let problems = found.problems.iter();
    let warnings = problems.map(|one| Finding::warning(one.kind, one.text(), one.fix.clone()));
    let mut findings =
        Vec::from_iter(warnings.chain(found.unchecked.iter().map(|error| unknown(error))));
    if findings.is_empty() {
        findings.push(Finding::good(CHECK, "no problems found"));
    }
    findings
}

async fn read(queue: &Queue) -> goqueue::Result<Overview> {
    let counts = quick_counts(queue, &queue.inspect()?.queues().await?).await?;
    Ok(Overview::read(queue, counts.into_iter().map(|one| one.line).collect()).await)
}

fn unknown(error: &str) -> Finding {
    Finding::unknown(CHECK, error, "run this again")
}
