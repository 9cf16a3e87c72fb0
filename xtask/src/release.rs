//! `cargo xtask release`: the checks that take too long for the gate, or whose result may differ from
//! run to run.
//!
//! They take hours, so the result of each stage is kept, and a later run on the same files goes on
//! with the stages that have none. A failure is kept too: a second try that passes would only hide a
//! race.

use std::error::Error;
use std::fs::{self, File};
use std::path::Path;
use std::process::ExitStatus;
use std::time::UNIX_EPOCH;

use cargo_metadata::Metadata;
use clap::Args;
use clap::builder::PossibleValuesParser;
use tokio::process::Command;
use tokio::time::Instant;

use crate::group::{Group, code, until_interrupted};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Stage {
    name: &'static str,
    /// The arguments of `cargo xtask`.
    pub(crate) args: &'static [&'static str],
}

const fn stage(name: &'static str, args: &'static [&'static str]) -> Stage {
    Stage { name, args }
}

/// The stage in which seeded tests get seeds that they have not had before.
const TABLE_SEEDS: &str = "table-seeds";

/// Those that share the build of the tests come first.
pub(crate) const STAGES: [Stage; 19] = [
    stage("repetitions", &["test", "--pass", "repetitions"]),
    stage("extras", &["test", "--pass", "extras"]),
    stage("table", &["test", "--pass", "table"]),
    stage("chaos", &["test", "--pass", "chaos"]),
    stage("browsers", &["test", "--pass", "browsers"]),
    stage("providers", &["test", "--pass", "providers"]),
    stage("oldest", &["test", "--pass", "oldest"]),
    stage("newest", &["test", "--pass", "newest"]),
    stage("mariadb", &["test", "--pass", "mariadb"]),
    stage(
        TABLE_SEEDS,
        &[
            "test",
            "--pass",
            "local",
            "table delayed::",
            "table like_sqs::",
        ],
    ),
    stage("rollback", &["compat", "rollback"]),
    stage("programs", &["compat", "programs"]),
    stage("simulation", &["simulate", "--for", "30m"]),
    stage("builds", &["check", "--builds"]),
    stage("recipes", &["recipes"]),
    stage("package", &["package"]),
    stage("oldest-rust", &["oldest"]),
    stage("arm", &["arm"]),
    stage("advisories", &["check", "--lints", "--advisories"]),
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run only these stages
    #[arg(value_name = "STAGE", value_parser = PossibleValuesParser::new(STAGES.map(|stage| stage.name)))]
    only: Vec<String>,
    /// Also run the stages that have a result, for example after installing what one of them lacked
    #[arg(long)]
    again: bool,
}

/// Runs the stages that have no result for the files of the checkout. Returns the exit code.
pub(crate) async fn check(options: &Options, workspace: &Metadata) -> Result<u8> {
    let root = workspace.workspace_root.as_std_path();
    let results = workspace.target_directory.join_os("release-checks");
    fs::create_dir_all(&results)?;
    let dir = results.join(hash_of_files(root, &results.join("index")).await?);

    let mut stages = Vec::new();
    for stage in STAGES {
        if !options.only.is_empty() && !options.only.iter().any(|name| name == stage.name) {
            continue;
        }

        let mut command = Command::new(root.join(".ci/with-tools"));
        command.arg(crate::cargo()).arg("xtask").args(stage.args);
        command.current_dir(root);
        if stage.name == TABLE_SEEDS {
            let first = UNIX_EPOCH.elapsed()?.as_millis().to_string();
            command.env("GOQUEUE_TEST_FIRST_SEED", first);
        }
        stages.push((stage.name, command));
    }

    run(stages, &dir, options.again).await
}

/// Returns a hash of all files that git does not ignore, whether they are committed or not.
///
/// It builds a tree in an index of its own, so that what the user has staged stays as it is.
async fn hash_of_files(root: &Path, index: &Path) -> Result<String> {
    let mut git = Command::new("sh");
    git.args(["-c", "git add --all && git write-tree"]);
    let output = git.env("GIT_INDEX_FILE", index).current_dir(root).output();

    let output = output.await?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("failed to hash the files of the checkout: {error}").into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().into())
}

/// Runs the stages, also after a failure, and prints a line for each. `dir` has their logs and results.
async fn run(mut stages: Vec<(&str, Command)>, dir: &Path, again: bool) -> Result<u8> {
    fs::create_dir_all(dir)?;
    let result_of = |name: &str| dir.join(name).with_extension("result");
    if again {
        for (name, _) in stages.iter().filter(|(name, _)| result_of(name).exists()) {
            fs::remove_file(result_of(name))?;
        }
    }

    let mut group = Group::new()?;
    let ended = until_interrupted(async {
        for (name, command) in &mut stages {
            if !result_of(name).exists() {
                let result = run_stage(name, command, dir, &mut group).await?;
                fs::write(result_of(name), result)?;
            }
        }
        Ok(ExitStatus::default())
    })
    .await;
    group.stop().await;

    let mut exit = code(ended?);
    for (name, _) in &stages {
        let result = fs::read_to_string(result_of(name)).unwrap_or("did not end".into());
        println!("xtask: release: {name:12} {result}");
        if !result.starts_with("passed") {
            exit = exit.max(1);
        }
    }
    println!("xtask: release: the logs are in {}", dir.display());
    Ok(exit)
}

/// Runs one stage, and returns its result as text. Prints its log if it fails.
async fn run_stage(
    name: &str,
    command: &mut Command,
    dir: &Path,
    group: &mut Group,
) -> Result<String> {
    let path = dir.join(name).with_extension("log");
    let log = File::create(&path)?;
    println!("xtask: release: running `{name}`; see {}", path.display());

    let started = Instant::now();
    let status = group
        .run(command.stdout(log.try_clone()?).stderr(log))
        .await?;
    let seconds = started.elapsed().as_secs();

    if status.success() {
        return Ok(format!("passed in {seconds} s"));
    }
    print!("{}", String::from_utf8_lossy(&fs::read(path)?));
    Ok(format!("FAILED after {seconds} s ({status})"))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tokio::time::{Duration, sleep};

    use super::*;

    fn empty_dir(test: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("xtask-{test}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    /// Returns stages that add their names to the file `ran`, and then run their scripts.
    fn stages(dir: &Path, scripts: &[(&'static str, &str)]) -> Vec<(&'static str, Command)> {
        let mut stages = Vec::new();
        for (name, script) in scripts {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("printf {name} >>ran; {script}")]);
            command.current_dir(dir);
            stages.push((*name, command));
        }
        stages
    }

    fn ran(dir: &Path) -> String {
        fs::read_to_string(dir.join("ran")).unwrap_or_default()
    }

    #[tokio::test]
    async fn a_run_goes_on_with_the_stage_that_was_cut_off() {
        let dir = empty_dir("cut-off");
        let scripts = [("a", "true"), ("b", "exec sleep 600"), ("c", "true")];
        let has_started_b = async {
            while ran(&dir) != "ab" {
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            _ = run(stages(&dir, &scripts), &dir, false) => panic!("`b` has ended"),
            () = has_started_b => {}
        }

        let scripts = [("a", "true"), ("b", "true"), ("c", "true")];
        assert_eq!(run(stages(&dir, &scripts), &dir, false).await.unwrap(), 0);
        assert_eq!(ran(&dir), "abbc");
        fs::remove_dir_all(dir).unwrap();
    }

    #[tokio::test]
    async fn a_failure_stops_no_other_stage_and_gets_no_second_try() {
        let dir = empty_dir("failure");
        let failing = [("a", "false"), ("b", "true")];
        assert_eq!(run(stages(&dir, &failing), &dir, false).await.unwrap(), 1);

        let passing = [("a", "true"), ("b", "true")];
        assert_eq!(run(stages(&dir, &passing), &dir, false).await.unwrap(), 1);
        assert_eq!(ran(&dir), "ab");

        assert_eq!(run(stages(&dir, &passing), &dir, true).await.unwrap(), 0);
        assert_eq!(ran(&dir), "abab");
        fs::remove_dir_all(dir).unwrap();
    }

    #[tokio::test]
    async fn results_belong_to_the_files_and_not_to_the_commit() {
        let dir = empty_dir("files");
        let mut init = Command::new("git");
        init.args(["init", "--quiet"]).current_dir(&dir);
        assert!(init.status().await.unwrap().success());

        let mut hashes = Vec::new();
        for content in ["one", "two", "one"] {
            fs::write(dir.join("file"), content).unwrap();
            let index = dir.join(".git/other-index");
            hashes.push(hash_of_files(&dir, &index).await.unwrap());
        }
        assert!(hashes[0] != hashes[1] && hashes[0] == hashes[2]);
        fs::remove_dir_all(dir).unwrap();
    }
}
