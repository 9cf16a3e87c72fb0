//! The checks with the stated Rust version, and those for other systems.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::process::Command;

use cargo_metadata::{DependencyKind, Metadata, Package, semver::Version};

use crate::check::{FACADE, Step, package};

const WINDOWS: &str = "x86_64-pc-windows-msvc";
const ARM_LINUX: &str = "aarch64-unknown-linux-gnu";
const APPLE_SILICON: &str = "aarch64-apple-darwin";

/// Returns the checks. The facade is checked for this system and for Windows, with the lowest
/// version of each direct dependency. The crates of the first tier are checked with their tests for
/// ARM Linux and Apple silicon.
pub(crate) fn checks(workspace: &Metadata) -> Result<Vec<Step>, Box<dyn Error>> {
    let (facade, rust) = facade(workspace)?;
    let features = Vec::from_iter(facade.features.keys());
    let root = &workspace.workspace_root;
    let mut manifest = format!(
        "rust-version = \"{rust}\"\n[dependencies]\n\
         {FACADE} = {{ path = \"{root}/{FACADE}\", features = {features:?} }}\n"
    );
    for (name, version) in lowest_versions(workspace, facade) {
        manifest += &format!("{name} = {{ version = \"={version}\", default-features = false }}\n");
    }
    let manifest = package(workspace, "oldest", &manifest, "fn main() {}")?;
    let mut check = vec!["check".into()];
    check.extend(with_oldest_rust(workspace)?);

    let lowest = [&check[..], &[format!("--manifest-path={manifest}")]].concat();
    let windows = [&lowest[..], &without_c(workspace, WINDOWS)].concat();

    let is_in_first_tier = |one: &&Package| one.publish.is_none() || *one.name == "xtask";
    let crates = workspace.packages.iter().filter(is_in_first_tier);
    check.extend(crates.map(|one| format!("--package={}", one.name)));
    // `--tests` would leave out the tests that need a server.
    check.extend(["--locked", "--tests", "--test=*"].map(String::from));
    let on = |target| [&check[..], &without_c(workspace, target)].concat();

    Ok(vec![lowest, windows, on(ARM_LINUX), on(APPLE_SILICON)])
}

/// Returns the step that builds the first program of the README for ARM Linux, and runs it under
/// qemu. Installs the tools if they are missing.
pub(crate) fn first_program_on_arm(workspace: &Metadata) -> Result<Step, Box<dyn Error>> {
    for (check, package) in [
        ("qemu-aarch64 --version", "qemu-user"),
        ("aarch64-linux-gnu-gcc --version", "gcc-aarch64-linux-gnu"),
        (
            "ls /usr/aarch64-linux-gnu/include/stdio.h",
            "libc6-dev-arm64-cross",
        ),
    ] {
        install(workspace, &["debian.sh", check, package, package])?;
    }

    let root = &workspace.workspace_root;
    let readme = fs::read_to_string(root.join("README.md"))?;
    let block = readme.split_once("```rust,no_run\n");
    let block = block.and_then(|(_, rest)| rest.split_once("```"));
    let (program, _) = block.ok_or("the README has no first program")?;
    let dependencies = format!(
        "[dependencies]\n\
         {FACADE} = {{ path = \"{root}/{FACADE}\", features = [\"sqlite\"] }}\n\
         serde = {{ version = \"1\", features = [\"derive\"] }}\n\
         tokio = {{ version = \"1\", features = [\"macros\", \"rt-multi-thread\"] }}\n"
    );
    let manifest = package(workspace, "on-arm", &dependencies, program)?;

    // The program creates its database where it runs.
    let folder = workspace.target_directory.join("on-arm");
    let script = r#"program=$(realpath "$1") && cd "$0" && exec qemu-aarch64 -L /usr/aarch64-linux-gnu "$program""#;
    let runner = ["sh", "-c", script, folder.as_str()];
    let mut step = vec![
        "run".into(),
        format!("--manifest-path={manifest}"),
        format!("--target={ARM_LINUX}"),
        format!("--config=target.{ARM_LINUX}.linker='aarch64-linux-gnu-gcc'"),
        format!("--config=target.{ARM_LINUX}.runner={runner:?}"),
        "--config=profile.dev.debug=false".into(),
    ];
    step.extend(with_oldest_rust(workspace)?);
    Ok(step)
}

/// Returns the arguments of a check for another system. Nothing is linked, so the C code of
/// dependencies needs no compiler for it.
fn without_c(workspace: &Metadata, target: &str) -> [String; 3] {
    let name = target.replace('-', "_");
    let archiver = workspace
        .workspace_root
        .join("xtask/services/empty-archive.sh");
    [
        format!("--config=env.CC_{name}='true'"),
        format!("--config=env.AR_{name}='{archiver}'"),
        format!("--target={target}"),
    ]
}

fn facade(workspace: &Metadata) -> Result<(&Package, &Version), Box<dyn Error>> {
    let facade = member(workspace, FACADE).ok_or("the workspace has no facade")?;
    let rust = facade.rust_version.as_ref().ok_or("no rust-version")?;
    Ok((facade, rust))
}

fn member<'a>(workspace: &'a Metadata, name: &str) -> Option<&'a Package> {
    workspace.packages.iter().find(|one| *one.name == name)
}

/// Returns the lowest version that the facade and its crates allow of each of their other
/// dependencies.
fn lowest_versions<'a>(workspace: &'a Metadata, facade: &'a Package) -> BTreeMap<&'a str, Version> {
    let (mut lowest, mut seen, mut crates) = (BTreeMap::new(), BTreeSet::new(), vec![facade]);
    while let Some(one) = crates.pop() {
        for needed in &one.dependencies {
            if needed.kind == DependencyKind::Development || !seen.insert(&needed.name) {
                continue;
            }
            if let Some(ours) = member(workspace, &needed.name) {
                crates.push(ours);
            } else if let Some(from) = needed.req.comparators.first() {
                let (minor, patch) = (from.minor.unwrap_or(0), from.patch.unwrap_or(0));
                lowest.insert(&*needed.name, Version::new(from.major, minor, patch));
            }
        }
    }
    lowest
}

/// Returns the arguments of cargo for the stated Rust version. Installs it from conda-forge if it is
/// missing, with the standard libraries of the other systems.
fn with_oldest_rust(workspace: &Metadata) -> Result<[String; 2], Box<dyn Error>> {
    let rust = facade(workspace)?.1.to_string();
    let targets = [WINDOWS, ARM_LINUX, APPLE_SILICON];
    let libraries = targets.map(|target| format!("rust-std-{target}={rust}"));
    install(
        workspace,
        &["conda.sh", "rust", &rust, &libraries.join(" ")],
    )?;

    let cache = crate::services::cache();
    Ok([
        format!("--target-dir={}/oldest-build", workspace.target_directory),
        format!(
            "--config=build.rustc='{}/conda/rust-{rust}/bin/rustc'",
            cache.display()
        ),
    ])
}

/// Runs a script of `services/install`.
fn install(workspace: &Metadata, script: &[&str]) -> Result<(), Box<dyn Error>> {
    let status = Command::new("sh")
        .current_dir(workspace.workspace_root.join("xtask/services/install"))
        .env("cache", crate::services::cache())
        .arg("-eu")
        .args(script)
        .status()?;
    if !status.success() {
        return Err(format!("failed to install with `{}`", script.join(" ")).into());
    }
    Ok(())
}
