//! Checks against the last release, and the fixtures that its code writes.

mod breaks;
mod interface;
mod programs;
mod release;

use std::error::Error;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cargo_metadata::Metadata;
use clap::ValueEnum;
use tokio::time::Instant;

/// The commit of the last release. No other release is ever built.
pub(crate) const LAST_RELEASE: &str = "5d815bab";
/// Its version, as the changelog's heading "Upgrading from" has it.
const LAST_VERSION: &str = "0.2.0";

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// One of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Check {
    /// The programs in the docs of the last release compile and run, after the listed upgrade steps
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
            Check::Programs => programs::check(workspace).await,
            Check::Rollback => with_release("roll-back", workspace).await,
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

/// Lists the flags, JSON fields and routes of the last release, and writes those of its fixtures
/// that are missing.
pub(crate) async fn fixtures(workspace: &Metadata) -> Result<u8> {
    let fixtures = workspace.workspace_root.join_os("rigs/compat/fixtures");
    let (source, dir) = (release::source(workspace)?, fixtures.join("interface"));
    let commands = fs::read_to_string(source.join("docs/src/commands.md"))?;
    write(&dir.join("flags.txt"), &interface::flags(&commands))?;
    let fields = source.join("goqueue-cli/tests/cli/references/json.txt");
    fs::copy(fields, dir.join("json.txt"))?;
    let scenario = release::scenario(workspace)?;
    let routes = run(Command::new(scenario).arg("openapi"))?;
    write(&dir.join("openapi.json"), &routes)?;

    with_release("record", workspace).await?;
    Ok(0)
}

/// Runs a task of `rigs/compat/examples/with_release.rs` on all durable backends.
async fn with_release(task: &str, workspace: &Metadata) -> Result {
    let scenario = release::scenario(workspace)?;
    let root = workspace.workspace_root.as_std_path();
    run(cargo("build", root, workspace).arg("--example=with_release"))?;

    let mut command = tokio::process::Command::new(example("with_release", workspace));
    command.args([task, LAST_RELEASE]).arg(scenario);
    let services = ["redis", "mariadb", "postgres", "sqs"];
    match crate::with(&services, task, command, workspace).await? {
        0 => Ok(()),
        code => Err(format!("{task} exited with code {code}").into()),
    }
}

/// Creates a mirror of the workspace with one more member, and returns the mirror's directory. The
/// member is in the subdirectory `name`.
///
/// Cargo only reuses a built crate if its features, its profile and its path within the workspace
/// are the same. A package outside the workspace would therefore build most crates again.
fn mirror(name: &str, manifest: &str, workspace: &Metadata) -> Result<PathBuf> {
    let root = &workspace.workspace_root;
    let mirror = workspace.target_directory.join_os("compat").join(name);
    write(&mirror.join(name).join("Cargo.toml"), manifest)?;

    let members = fs::read_to_string(root.join("Cargo.toml"))?;
    let members = members.replace("\nmembers = [", &format!("\nmembers = [{name:?},"));
    write(&mirror.join("Cargo.toml"), &members)?;
    fs::copy(root.join("Cargo.lock"), mirror.join("Cargo.lock"))?;

    for entry in root.read_dir_utf8()? {
        let entry = entry?;
        if entry.path().join("Cargo.toml").exists() || entry.file_name() == "rigs" {
            let link = mirror.join(entry.file_name());
            let _ = fs::remove_file(&link);
            symlink(entry.path(), link)?;
        }
    }
    Ok(mirror)
}

/// Returns a command of cargo for the workspace or its mirror in `dir`. It selects what the second
/// tier of tests does, so that it reuses the crates that were built for those.
fn cargo(task: &str, dir: &Path, workspace: &Metadata) -> Command {
    let mut cargo = Command::new(crate::cargo());
    cargo
        .arg(task)
        .args(crate::test::second_tier_args())
        .arg("--manifest-path")
        .arg(dir.join("Cargo.toml"))
        .current_dir(&workspace.workspace_root)
        .env("CARGO_TARGET_DIR", &workspace.target_directory);
    cargo
}

/// Returns the path of a built example.
fn example(name: &str, workspace: &Metadata) -> PathBuf {
    let examples = workspace.target_directory.join_os("debug/examples");
    examples.join(name)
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
