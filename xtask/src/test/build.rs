//! Builds the test programs and lists their tests.

use std::collections::BTreeSet;
use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;

use cargo_metadata::camino::Utf8Path;
use cargo_metadata::{Artifact, Message, Metadata, Package, Target};
use tokio::process::Command;

use crate::cargo;
use crate::services::Service;

/// The features of the facade that no crate of the first tier turns on.
const FACADE_FEATURES: &str = "--features=goqueue/metrics,goqueue/opentelemetry";

/// Adds the crates of the second tier. Examples and guides leave some drivers out by default, so
/// that they build quickly.
const SECOND_TIER: [&str; 2] = [
    "--workspace",
    "--features=goqueue-examples/mysql,goqueue-examples/sqlite,goqueue-guides/mysql",
];

/// Adds the tests in a browser. Their crate is always selected, so that dependencies have the same
/// features in every build.
const BROWSERS: &str = "--features=goqueue-http-tests/extended";

/// The gate only lints these crates. Few of their tests run without a server, and they take minutes
/// to build.
pub(super) const ONLY_FOR_RELEASES: [&str; 5] = [
    "goqueue-bench",
    "goqueue-chaos",
    "goqueue-documents",
    "goqueue-examples-observability",
    "goqueue-service",
];

/// Makes the first build of all crates shorter. `CARGO_INCREMENTAL=1` overrides it.
const NOT_INCREMENTAL: &str = "--config=profile.dev.incremental=false";

/// Optimizes the core. That pays when all tests run, but not for a few after each change.
const OPTIMIZED: &str = concat!(
    "--config=build.rustc-workspace-wrapper='",
    env!("CARGO_MANIFEST_DIR"),
    "/rustc-wrapper'"
);

/// The arguments of a build of all crates of a tier.
const WHOLE: [&str; 3] = [FACADE_FEATURES, NOT_INCREMENTAL, OPTIMIZED];

/// Returns the arguments with which another command of cargo reuses the build of the second tier.
pub(crate) fn second_tier_args() -> Vec<&'static str> {
    [&WHOLE[..], &SECOND_TIER, &[BROWSERS]].concat()
}

/// The kinds of tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Documentation,
    Integration,
    Unit,
}

/// A test, and the command that runs it alone.
#[derive(Debug)]
pub(super) struct Test {
    /// The name of its program and its path, such as `redis faults::a_restart`.
    pub(super) name: String,
    pub(super) package: String,
    pub(super) kind: Kind,
    /// Whether plain `cargo test` leaves it out, since it needs a server or a tool.
    pub(super) needs_service: bool,
    /// Whether it repeats a test of the first tier.
    pub(super) is_repetition: bool,
    /// Whether it takes too much processor time for the first tier, to run or to build.
    pub(super) is_slow: bool,
    pub(super) dir: PathBuf,
    pub(super) program: OsString,
    pub(super) args: Vec<String>,
}

impl Test {
    #[cfg(test)]
    pub(super) fn named(package: &str, kind: Kind, name: &str) -> Self {
        Self {
            name: name.into(),
            package: package.into(),
            kind,
            needs_service: true,
            is_repetition: false,
            is_slow: false,
            dir: PathBuf::new(),
            program: OsString::new(),
            args: Vec::new(),
        }
    }

    pub(super) fn needs(&self, service: &Service) -> bool {
        service.crates.contains(&self.package.as_str())
    }
}

/// Which test programs are built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The integration tests of the default members. Unit tests would compile each crate a second time.
    FirstTier,
    DefaultMembers,
    Gate,
    Workspace,
}

/// Returns the tests of these crates, or those of the scope if none is named. The tests of the
/// documentation count as one.
pub(super) async fn tests(
    crates: &[String],
    scope: Scope,
    workspace: &Metadata,
) -> Result<Vec<Test>, Box<dyn Error>> {
    let mut args = vec!["test".to_owned()];
    let mut packages = workspace.workspace_packages();
    if !crates.is_empty() {
        args.extend(crates.iter().map(|name| format!("--package={name}")));
        args.push("--all-features".into());
        packages.retain(|package| crates.contains(&package.name));
    } else if scope == Scope::Workspace {
        args.extend(second_tier_args().into_iter().map(String::from));
    } else if scope == Scope::Gate {
        args.extend(WHOLE.into_iter().chain(SECOND_TIER).map(String::from));
        args.extend(ONLY_FOR_RELEASES.map(|name| format!("--exclude={name}")));
        packages.retain(|package| !ONLY_FOR_RELEASES.contains(&package.name.as_str()));
    } else {
        args.extend(WHOLE.map(String::from));
        packages = workspace.workspace_default_packages();
    }

    let mut messages = String::new();
    let named = if scope == Scope::FirstTier {
        programs(packages, |target| target.required_features.is_empty())
    } else {
        messages += &build(&args, &[], workspace).await?;
        programs_with_servers(packages)
    };
    if !named.is_empty() {
        messages += &build(&args, &named, workspace).await?;
    }

    let (mut tests, mut has_documentation) = (Vec::new(), false);
    for message in Message::parse_stream(messages.as_bytes()) {
        if let Message::CompilerArtifact(artifact) = message?
            && artifact.profile.test
        {
            let package = &workspace[&artifact.package_id];
            has_documentation |= package.targets.iter().any(|target| target.doctest);
            tests.extend(list(&artifact, package).await?);
        }
    }
    if has_documentation {
        args.extend(["--doc", "--no-fail-fast"].map(String::from));
        tests.push(Test {
            name: "documentation".into(),
            package: String::new(),
            kind: Kind::Documentation,
            needs_service: false,
            is_repetition: false,
            is_slow: false,
            dir: workspace.workspace_root.clone().into(),
            program: cargo(),
            args,
        });
    }
    Ok(tests)
}

/// Returns the arguments of cargo that select the test programs with `test = false`. Those need
/// servers, and cargo only builds them if they are named.
pub(crate) fn programs_with_servers<'a>(
    packages: impl IntoIterator<Item = &'a Package>,
) -> Vec<String> {
    programs(packages, |target| !target.test)
}

/// Returns the arguments of cargo that select some programs of integration tests.
fn programs<'a>(
    packages: impl IntoIterator<Item = &'a Package>,
    is_meant: fn(&Target) -> bool,
) -> Vec<String> {
    let targets = packages.into_iter().flat_map(|package| &package.targets);
    let meant = targets.filter(|target| target.is_test() && is_meant(target));
    meant
        .map(|target| format!("--test={}", target.name))
        .collect()
}

/// Builds test programs, and returns the messages of cargo.
async fn build(
    args: &[String],
    targets: &[String],
    workspace: &Metadata,
) -> Result<String, Box<dyn Error>> {
    let mut build = Command::new(cargo());
    build
        .args(args)
        .args(targets)
        .current_dir(&workspace.workspace_root);
    output(build.args(["--no-run", "--message-format=json-render-diagnostics"])).await
}

async fn list(artifact: &Artifact, package: &Package) -> Result<Vec<Test>, Box<dyn Error>> {
    let program = artifact
        .executable
        .as_ref()
        .ok_or("a test has no program")?;
    let dir = package
        .manifest_path
        .parent()
        .ok_or("a crate has no directory")?;
    let kind = if artifact.target.is_test() {
        Kind::Integration
    } else {
        Kind::Unit
    };
    let paths = paths_in(program, &[]).await?;
    let ignored = paths_in(program, &["--ignored"]).await?;

    let test = |path: &String| Test {
        name: format!("{} {path}", artifact.target.name),
        package: package.name.to_string(),
        kind,
        needs_service: !artifact.target.test || ignored.contains(path),
        is_repetition: false,
        is_slow: false,
        dir: dir.into(),
        program: program.into(),
        args: [path, "--exact", "--nocapture", "--include-ignored"]
            .map(String::from)
            .into(),
    };
    Ok(paths.iter().map(test).collect())
}

/// Returns the paths of the tests that these arguments select in a program.
async fn paths_in(program: &Utf8Path, args: &[&str]) -> Result<BTreeSet<String>, Box<dyn Error>> {
    let mut list = Command::new(program);
    let listed = output(list.args(["--list", "--format=terse"]).args(args)).await?;

    let paths = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    Ok(paths.map(String::from).collect())
}

/// Returns the standard output of a command that has to succeed.
async fn output(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let output = command
        .stdout(Stdio::piped())
        .spawn()?
        .wait_with_output()
        .await?;
    if !output.status.success() {
        let program = command.as_std().get_program().display();
        return Err(format!("`{program}` failed ({})", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
