//! Checks the archives of the published crates without building them. `cargo xtask package` builds
//! them.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use cargo_metadata::semver::VersionReq;
use cargo_metadata::{DependencyKind, MetadataCommand, Package};

use crate::files::root;

fn archived(package: &Package) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args("package --list --offline --allow-dirty --exclude-lockfile".split(' '))
        .args(["--manifest-path", package.manifest_path.as_str()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout)
        .unwrap()
        .lines()
        .map(String::from)
        .collect()
}

/// Returns the files that a source file includes by a literal path, relative to its crate.
fn included(file: &str, text: &str) -> Vec<String> {
    let starts = ["include_str!(", "include_bytes!(", "include!(", "#[path ="];
    let rests = starts.iter().flat_map(|start| text.split(start).skip(1));
    let paths = rests.filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next());
    let resolve = |path: &str| {
        let mut parts = Vec::new();
        for part in file.split('/').chain([".."]).chain(path.split('/')) {
            if part == ".." && parts.last().is_some_and(|last| *last != "..") {
                parts.pop();
            } else {
                parts.push(part);
            }
        }
        parts.join("/")
    };
    paths.map(resolve).collect()
}

/// Returns whether an example in a doc comment uses a crate.
fn examples_use(text: &str, name: &str) -> bool {
    let is_doc = |line: &&str| line.starts_with("///") || line.starts_with("//!");
    let docs: String = text.lines().map(str::trim).filter(is_doc).collect();
    let path = format!("{}::", name.replace('-', "_"));
    docs.split("```")
        .skip(1)
        .step_by(2)
        .any(|code| code.contains(&path))
}

fn faults(package: &Package) -> Vec<String> {
    let (files, dir) = (archived(package), package.manifest_path.parent().unwrap());
    let mut faults = Vec::new();
    for licence in ["LICENSE-APACHE", "LICENSE-MIT"] {
        let is_same = fs::read(dir.join(licence)).ok() == fs::read(root().join(licence)).ok();
        if !files.contains(licence) || !is_same {
            faults.push(format!("{licence} is missing"));
        }
    }
    if package.readme.is_none() || !files.contains("README.md") {
        faults.push("README.md is missing".into());
    }
    if package.metadata["docs"]["rs"]["all-features"] != true {
        faults.push("`package.metadata.docs.rs.all-features` is missing".into());
    }
    for file in files.iter().filter(|file| file.ends_with(".rs")) {
        let text = fs::read_to_string(dir.join(file)).unwrap();
        for path in included(file, &text)
            .iter()
            .filter(|path| !files.contains(*path))
        {
            faults.push(format!(
                "{file} includes {path}, which is not in the archive"
            ));
        }
        // Packaging removes dev-dependencies without a version.
        for used in &package.dependencies {
            let is_other = used.name != *package.name;
            if is_other && used.req == VersionReq::STAR && examples_use(&text, &used.name) {
                faults.push(format!("an example in {file} needs {}", used.name));
            }
        }
    }
    faults
}

#[test]
fn every_archive_is_complete() {
    let mut packages = MetadataCommand::new().no_deps().exec().unwrap().packages;
    packages.retain(|package| package.publish.is_none());
    assert!(packages.iter().any(|package| *package.name == "goqueue"));
    let mut found: Vec<_> = packages
        .iter()
        .map(|package| (&package.name, faults(package)))
        .collect();
    found.retain(|(_, faults)| !faults.is_empty());
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn what_leaves_an_archive_is_found() {
    let text = r#"include_str!("../../README.md") include_bytes!( "../a/b.sql")"#;
    assert_eq!(included("src/lib.rs", text), ["../README.md", "a/b.sql"]);
    assert!(examples_use("/// ```\n/// use a_b::C;\n/// ```", "a-b"));
    assert!(!examples_use("/// See `a_b::C`.\nuse a_b::C;", "a-b"));
}

/// The crates use each other's hidden items, which any release may change.
#[test]
fn our_crates_require_each_other_exactly() {
    let packages = MetadataCommand::new().no_deps().exec().unwrap().packages;
    for package in packages.iter().filter(|one| one.publish.is_none()) {
        let exact = VersionReq::parse(&format!("={}", package.version)).unwrap();
        for used in package.dependencies.iter().filter(|one| one.path.is_some()) {
            if used.kind != DependencyKind::Development {
                assert_eq!(used.req, exact, "{} in {}", used.name, package.name);
            }
        }
    }
}
