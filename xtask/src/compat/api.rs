//! Compares the public API and the features of every library with those of the last release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use cargo_metadata::{Metadata, MetadataCommand, Package};

use super::release::LATEST;
use super::{Result, cached, cargo, paths, run};

/// The version of cargo-semver-checks. It has to know the JSON format of the toolchain's rustdoc.
const TOOL: &str = "0.51.0";
pub(super) const JSON: &str = "-Z unstable-options --output-format=json --document-private-items \
    --document-hidden-items --cap-lints=allow";

pub(super) fn check(workspace: &Metadata) -> Result {
    let (tool, source) = (install()?, LATEST.source(workspace)?);
    let released = metadata(&source)?;
    let rustdoc = run(Command::new("rustdoc").arg("--version"))?;
    let version = rustdoc.split(' ').nth(1).unwrap_or_default();
    let baseline = cached(
        &format!("releases/{}-api-{version}", LATEST.commit),
        |dir| document(&released, dir, workspace),
    )?;
    let present = workspace.target_directory.join_os("compat/api");
    document(workspace, &present, workspace)?;

    let mut faults = Vec::new();
    for old in libraries(&released) {
        let Some(new) = libraries(workspace).find(|new| new.name == old.name) else {
            faults.push(format!("the crate {} is gone", old.name));
            continue;
        };
        faults.extend(lost_features(old, new));
        let mut semver = Command::new(&tool);
        semver.args(["semver-checks", "--release-type=minor"]);
        semver.arg("--baseline-rustdoc").arg(json(&baseline, old));
        semver.arg("--current-rustdoc").arg(json(&present, new));
        faults.extend(run(&mut semver).err().map(|error| error.to_string()));
    }
    for new in libraries(workspace) {
        let old = json(&baseline, new);
        let old = old.exists().then(|| paths::read(&old)).transpose()?;
        faults.extend(paths::faults(
            &old.unwrap_or_default(),
            &paths::read(&json(&present, new))?,
        ));
    }
    if faults.is_empty() {
        Ok(())
    } else {
        Err(format!("\n{}", faults.join("\n")).into())
    }
}

fn install() -> Result<PathBuf> {
    let dir = cached(&format!("cargo-semver-checks-{TOOL}"), |dir| {
        let mut install = Command::new(crate::cargo());
        install.args([
            "install",
            "--locked",
            "--debug",
            "cargo-semver-checks",
            "--version",
            TOOL,
        ]);
        // Its own profile optimizes all dependencies, which takes several times as long.
        for setting in [
            "debug=false",
            "package.'*'.opt-level=0",
            "package.'*'.debug-assertions=false",
        ] {
            install.arg(format!("--config=profile.dev.{setting}"));
        }
        run(install
            .arg("--root")
            .arg(dir)
            .env_remove("CARGO_TARGET_DIR"))
        .map(drop)
    })?;
    Ok(dir.join("bin/cargo-semver-checks"))
}

pub(super) fn metadata(dir: &Path) -> Result<Metadata> {
    Ok(MetadataCommand::new()
        .cargo_path(crate::cargo())
        .current_dir(dir)
        .no_deps()
        .exec()?)
}

fn libraries(of: &Metadata) -> impl Iterator<Item = &Package> {
    let published = of
        .packages
        .iter()
        .filter(|package| package.publish.is_none());
    published.filter(|package| {
        package
            .targets
            .iter()
            .any(|target| target.is_lib() || target.is_proc_macro())
    })
}

fn json(dir: &Path, package: &Package) -> PathBuf {
    dir.join(format!("{}.json", package.name.replace('-', "_")))
}

/// Writes rustdoc's JSON for each library to `dir`.
fn document(of: &Metadata, dir: &Path, workspace: &Metadata) -> Result {
    // Cargo does not track these files, so a new flag makes it run rustdoc each time.
    let flags = format!("{JSON} --cfg run_{}", UNIX_EPOCH.elapsed()?.as_millis());
    // With an example, dependencies have the features with which clippy has checked them.
    run(cargo(of.workspace_root.as_ref(), workspace)
        .args("doc --workspace --all-features --no-deps --lib --example quickstart".split(' '))
        .env(
            "RUSTDOC",
            workspace.workspace_root.join("xtask/src/compat/rustdoc.sh"),
        )
        .env("RUSTDOCFLAGS", flags))?;
    fs::create_dir_all(dir)?;
    for package in libraries(of) {
        let made = json(&workspace.target_directory.join_os("doc"), package);
        fs::copy(&made, json(dir, package))?;
        fs::remove_file(made)?;
    }
    Ok(())
}

fn lost_features(old: &Package, new: &Package) -> Vec<String> {
    let mut faults = Vec::new();
    for (name, before) in &old.features {
        let mut implied = before
            .iter()
            .filter(|other| old.features.contains_key(*other));
        if !new
            .features
            .get(name)
            .is_some_and(|now| implied.all(|other| now.contains(other)))
        {
            faults.push(format!(
                "the feature {}/{name} is gone or enables less",
                old.name
            ));
        }
    }
    faults
}
