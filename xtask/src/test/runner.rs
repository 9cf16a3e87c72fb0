//! Runs each test in a process of its own, many at once.
//!
//! `cargo test` runs one program after the other, and the processors are idle while its tests wait
//! for leases and delays.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroUsize;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;
use std::{env, io};

use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::build::{Kind, Test};
use super::passes::Pass;
use super::results::{Outcome, Results};
use crate::services;
use crate::session::Session;

/// How long the runner waits for the end of a test before it may print its progress.
const TICK: Duration = Duration::from_secs(1);
/// A test that runs longer than this hangs.
const LONGEST: Duration = Duration::from_secs(20 * 60);
/// A test that passes and prints a line with this start had nothing to check on its backend.
const NOT_APPLICABLE: &str = "not applicable: ";

/// Runs the tests and adds them to `results`. Succeeds if none of them fails.
pub(super) async fn run(
    pass: &Pass,
    mut tests: Vec<&Test>,
    jobs: Option<NonZeroUsize>,
    session: Session<'_>,
    results: &mut Results,
) -> io::Result<ExitStatus> {
    // A fixed order that mixes the crates, so that all servers share the load. Tests without a
    // server come last: they use the processors while the others wait for their leases to end.
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    tests.sort_by_cached_key(|test| {
        let waits = services::ALL.iter().any(|service| test.needs(service))
            || test.package == "goqueue-sqlite";
        (!waits, hasher.hash_one(&test.name))
    });
    let (all, failed_before) = (tests.len(), results.failures());
    let jobs = jobs.map_or(pass.jobs, usize::from);
    let mut waiting = tests.into_iter().enumerate();
    let mut running = JoinSet::new();
    let mut names = BTreeMap::new();

    loop {
        for (number, test) in waiting.by_ref().take(jobs - running.len()) {
            let command = command(test, pass, &session);
            let log = session.dir.join(format!("test-{number}.log"));
            names.insert(number, format!("[{}] {}", pass.name, test.name));
            let started = Instant::now();
            running.spawn(async move { (number, outcome(command, log).await, started.elapsed()) });
        }
        let Some(oldest) = names.values().next() else {
            let code = i32::from(results.failures() > failed_before);
            return Ok(ExitStatus::from_raw(code << 8));
        };
        results.show_progress(all - waiting.len() - running.len(), all, oldest);
        if let Ok(Some(ended)) = timeout(TICK, running.join_next()).await {
            let (number, outcome, took) = ended?;
            results.add(names.remove(&number).unwrap_or_default(), outcome?, took);
        }
    }
}

fn command(test: &Test, pass: &Pass, session: &Session<'_>) -> Command {
    // Tests have a lower priority than the servers, of which one thread serves dozens of tests. A
    // test of the table of operations keeps the servers' priority: its thread runs nine workers.
    let niceness = if pass.name == "table" { "0" } else { "4" };
    let mut command = Command::new("nice");
    command.args(["-n", niceness]).arg(&test.program);
    command.args(&test.args).current_dir(&test.dir);
    // Many tests panic on purpose, and a backtrace takes a long time.
    command
        .envs(&session.environment)
        .env_remove("RUST_BACKTRACE");
    if test.kind != Kind::Documentation {
        command
            .env("CARGO_MANIFEST_DIR", &test.dir)
            .env("CARGO_PKG_NAME", &test.package);
    }
    if test.package == "goqueue-sqs" {
        // The emulators need no root certificates, and reading them takes longer than most tests.
        command
            .env("SSL_CERT_FILE", "/dev/null")
            .env_remove("SSL_CERT_DIR");
    }
    for (alias, source) in pass.aliases {
        let source = format!("GOQUEUE_TEST_{source}");
        let started = session.environment.get(source.as_str()).cloned();
        if let Some(value) = started.or_else(|| env::var(source).ok()) {
            command.env(format!("GOQUEUE_TEST_{alias}"), value);
        }
    }
    session.tasks.include(&mut command);
    command
}

/// Runs a test. Its output goes to a file, since a pipe stays open while any of its children lives.
async fn outcome(mut command: Command, log: PathBuf) -> io::Result<Outcome> {
    let file = File::create(&log)?;
    command
        .stdout(file.try_clone()?)
        .stderr(file)
        .kill_on_drop(true);
    let ended = timeout(LONGEST, command.status()).await.ok().transpose()?;
    let output = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
    Ok(match ended {
        None => Outcome::Failed(format!("{output}killed after {LONGEST:?}")),
        Some(status) if !status.success() => Outcome::Failed(format!("{output}{status}")),
        Some(_) => {
            fs::remove_file(log)?;
            let reason = output
                .lines()
                .find_map(|line| line.strip_prefix(NOT_APPLICABLE));
            reason.map_or(Outcome::Passed, |reason| {
                Outcome::NotApplicable(reason.into())
            })
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_successful_exit_passes() {
        let log = env::temp_dir().join(format!("xtask-outcome-{}", std::process::id()));
        for (script, expected) in [
            ("kill -9 $$", Outcome::Failed("signal: 9 (SIGKILL)".into())),
            (
                "echo 'not applicable: x'; exit 3",
                Outcome::Failed("not applicable: x\nexit status: 3".into()),
            ),
            (
                "echo 'not applicable: x'",
                Outcome::NotApplicable("x".into()),
            ),
            ("echo FAILED", Outcome::Passed),
        ] {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            assert_eq!(outcome(command, log.clone()).await.unwrap(), expected);
        }
    }
}
