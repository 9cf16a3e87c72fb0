//! The checks of the facade with the stated Rust version and the lowest version of each direct
//! dependency, for Linux and for Windows.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::process::Command;

use cargo_metadata::{DependencyKind, Metadata, Package, semver::Version};

use crate::check::{FACADE, Step, package};

const WINDOWS: &str = "x86_64-pc-windows-msvc";

/// Returns the checks. Installs the compiler from conda-forge if it is missing.
pub(crate) fn checks(workspace: &Metadata) -> Result<Vec<Step>, Box<dyn Error>> {
    let facade = member(workspace, FACADE).ok_or("the workspace has no facade")?;
    let rust = facade.rust_version.as_ref().ok_or("no rust-version")?;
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
    let linux = vec![
        "check".into(),
        format!("--manifest-path={manifest}"),
        format!("--target-dir={}/oldest-build", workspace.target_directory),
        format!("--config=build.rustc='{}'", install(workspace, rust)?),
    ];
    let mut windows = linux.clone();
    // Nothing is linked, so the C code of dependencies needs no compiler for Windows.
    let (target, archiver) = (WINDOWS.replace('-', "_"), "xtask/services/empty-archive.sh");
    windows.push(format!("--config=env.CC_{target}='true'"));
    windows.push(format!("--config=env.AR_{target}='{root}/{archiver}'"));
    windows.push(format!("--target={WINDOWS}"));
    Ok(vec![linux, windows])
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

/// Installs a compiler with the standard library for Windows, and returns its path.
fn install(workspace: &Metadata, rust: &Version) -> Result<String, Box<dyn Error>> {
    let cache = crate::services::cache();
    let status = Command::new("sh")
        .current_dir(&workspace.workspace_root)
        .env("cache", &cache)
        .args(["-eu", "xtask/services/install/conda.sh", "rust"])
        .args([rust.to_string(), format!("rust-std-{WINDOWS}={rust}")])
        .status()?;
    if !status.success() {
        return Err(format!("cannot install Rust {rust}").into());
    }
    Ok(format!("{}/conda/rust-{rust}/bin/rustc", cache.display()))
}
