//! Builds the test programs and lists their tests.

use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;

use cargo_metadata::{Artifact, Message, Metadata, Package};
use tokio::process::Command;

use crate::cargo;
use crate::services::Service;

/// The features of the facade that no crate of the first tier turns on.
const FACADE_FEATURES: &str = "--features=goqueue/metrics,goqueue/opentelemetry";

/// Adds the crates of the second tier. Examples and guides leave some drivers out by default, so
/// that they build quickly.
const SECOND_TIER: [&str; 2] = [
    "--workspace",
    "--features=goqueue-http-tests/extended,goqueue-examples/mysql,goqueue-examples/sqlite,goqueue-guides/mysql",
];

/// Makes the first build of all crates shorter. `CARGO_INCREMENTAL=1` overrides it.
const NOT_INCREMENTAL: &str = "--config=profile.dev.incremental=false";

/// Returns the arguments with which another command of cargo reuses the build of the second tier.
pub(crate) fn second_tier_args() -> Vec<&'static str> {
    [&[FACADE_FEATURES, NOT_INCREMENTAL][..], &SECOND_TIER].concat()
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
    /// Whether it repeats a test of the first tier.
    pub(super) is_repetition: bool,
    /// Whether it takes too much processor time for the first tier.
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

/// Returns the tests of these crates. If none is named, these are the default members of the
/// workspace, or all members for the second tier. The tests of the documentation count as one.
pub(super) async fn tests(
    crates: &[String],
    is_second_tier: bool,
    workspace: &Metadata,
) -> Result<Vec<Test>, Box<dyn Error>> {
    let mut args = vec!["test".to_owned()];
    if crates.is_empty() {
        args.extend([FACADE_FEATURES, NOT_INCREMENTAL].map(String::from));
        if is_second_tier {
            args.extend(SECOND_TIER.map(String::from));
        }
    } else {
        args.extend(crates.iter().map(|name| format!("--package={name}")));
        args.push("--all-features".into());
    }
    let packages = match (crates, is_second_tier) {
        ([], false) => workspace.workspace_default_packages(),
        _ => workspace.workspace_packages(),
    };
    let selected = packages
        .into_iter()
        .filter(|package| crates.is_empty() || crates.contains(&package.name));
    let with_servers = programs_with_servers(selected);
    let mut messages = build(&args, &[], workspace).await?;
    if !with_servers.is_empty() {
        messages += &build(&args, &with_servers, workspace).await?;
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
    let targets = packages.into_iter().flat_map(|package| &package.targets);
    let left_out = targets.filter(|target| target.is_test() && !target.test);
    left_out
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
    let listed = output(Command::new(program).args(["--list", "--format=terse"])).await?;
    let paths = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    let test = |path: &str| Test {
        name: format!("{} {path}", artifact.target.name),
        package: package.name.to_string(),
        kind,
        is_repetition: false,
        is_slow: false,
        dir: dir.into(),
        program: program.into(),
        args: [path, "--exact", "--nocapture", "--include-ignored"]
            .map(String::from)
            .into(),
    };
    Ok(paths.map(test).collect())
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
