//! Checks against the released commits, and the fixtures that their programs write.

mod api;
mod interface;
mod paths;
mod programs;
mod release;

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cargo_metadata::Metadata;
use clap::ValueEnum;
use tokio::time::Instant;

use release::{LATEST, RELEASES, Release};

/// The commit of the last release.
pub(crate) const LAST_RELEASE: &str = LATEST.commit;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// One of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Check {
    /// The public API and the features of the last release remain, and new types are extensible
    Api,
    /// The examples and guide programs of every release compile
    Programs,
    /// The last release runs what this version has migrated or written, and works beside it
    Rollback,
}

/// Runs these checks, or all, even if some fail. Returns the exit code.
pub(crate) async fn check(only: &[Check], workspace: &Metadata) -> u8 {
    let mut code = 0;
    for check in if only.is_empty() {
        Check::value_variants()
    } else {
        only
    } {
        let since = Instant::now();
        let result = match check {
            Check::Api => api::check(workspace),
            Check::Programs => programs::check(workspace),
            Check::Rollback => with_release("roll-back", LATEST, workspace).await,
        };
        match result {
            Ok(()) => println!("xtask: compat: {check:?} passed in {:.0?}", since.elapsed()),
            Err(error) => {
                println!("xtask: compat: {check:?} FAILED: {error}");
                code = 1;
            }
        }
    }
    code
}

/// Writes the fixtures of every release that has no directory for them.
pub(crate) async fn fixtures(workspace: &Metadata) -> Result<u8> {
    for release in RELEASES {
        let dir = workspace
            .workspace_root
            .join_os("rigs/compat/fixtures")
            .join(release.commit);
        if dir.exists() {
            println!("xtask: keeping {}", dir.display());
            continue;
        }
        let command = release.build("command", workspace)?;
        write(
            &dir.join("flags.txt"),
            &interface::flags(&command, "goqueue")?,
        )?;
        let fields = interface::json_fields(&release.source(workspace)?)?;
        write(&dir.join("json.txt"), &fields)?;
        if release.has_http_api() {
            let scenario = release.build("scenario", workspace)?;
            let description = run(Command::new(scenario).arg("openapi"))?;
            write(&dir.join("openapi.json"), &description)?;
        }
        with_release("record", release, workspace).await?;
    }
    Ok(0)
}

/// Runs a task of `rigs/compat/examples/with_release.rs` on all durable backends.
async fn with_release(task: &str, release: &Release, workspace: &Metadata) -> Result {
    let scenario = release.build("scenario", workspace)?;
    let program = build_example("with_release", workspace.workspace_root.as_ref(), workspace)?;
    let mut command = tokio::process::Command::new(program);
    command.args([task, release.commit]).arg(scenario);
    let services = ["redis", "mariadb", "postgres", "sqs"];
    match crate::with(&services, task, command, workspace).await? {
        0 => Ok(()),
        code => Err(format!("{task} {} exited with code {code}", release.commit).into()),
    }
}

/// Builds an example and returns its path. With `--workspace`, dependencies have the features with
/// which they were built for the tests.
fn build_example(name: &str, dir: &Path, workspace: &Metadata) -> Result<PathBuf> {
    run(cargo(dir, workspace).args(["build", "--workspace", "--example", name]))?;
    Ok(workspace
        .target_directory
        .join_os("debug/examples")
        .join(name))
}

/// Returns cargo for any directory, with the target directory of the workspace.
fn cargo(dir: &Path, workspace: &Metadata) -> Command {
    let mut cargo = Command::new(crate::cargo());
    cargo
        .current_dir(dir)
        .env("CARGO_TARGET_DIR", &workspace.target_directory);
    cargo
}

/// Runs a command and returns its standard output.
fn run(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("failed to start {command:?}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        return Err(format!("{command:?} failed\n{text}").into());
    }
    Ok(text)
}

/// Writes a file unless it has this content, so that cargo does not build it again.
fn write(path: &Path, content: &str) -> Result {
    if !fs::read_to_string(path).is_ok_and(|old| old == content) {
        fs::create_dir_all(path.parent().ok_or("a file has no directory")?)?;
        fs::write(path, content)?;
    }
    Ok(())
}

/// Returns a directory in the user's cache, which `fill` creates if it is missing.
fn cached(name: &str, fill: impl FnOnce(&Path) -> Result) -> Result<PathBuf> {
    let home = std::env::home_dir().map(|home| home.join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or(home);
    let dir = cache
        .ok_or("neither XDG_CACHE_HOME nor HOME is set")?
        .join("goqueue")
        .join(name);
    if !dir.exists() {
        let partial = dir.with_added_extension("partial");
        let _ = fs::remove_dir_all(&partial);
        fs::create_dir_all(&partial)?;
        fill(&partial)?;
        fs::rename(partial, &dir)?;
    }
    Ok(dir)
}

/// Returns the profiles in the workspace's manifest. Built dependencies are only reused with the
/// same ones.
fn profiles(workspace: &Metadata) -> Result<String> {
    let manifest = fs::read_to_string(workspace.workspace_root.join("Cargo.toml"))?;
    Ok(manifest[manifest.find("[profile.").unwrap_or(manifest.len())..].into())
}
