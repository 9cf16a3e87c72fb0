//! Compiles the examples and guide programs of every release with this version, and with the
//! features of the facade that they had.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::Metadata;

use super::release::{RELEASES, Release};
use super::{Result, api::metadata, cargo, profiles, run, write};

struct Program {
    name: String,
    path: PathBuf,
    features: Vec<String>,
}

pub(super) fn check(workspace: &Metadata) -> Result {
    let (root, dir) = (
        &workspace.workspace_root,
        workspace.target_directory.join_os("compat/programs"),
    );
    let mut manifest =
        include_str!("programs.toml").replace("ROOT", root.as_str()) + &profiles(workspace)?;
    let mut by_features = BTreeMap::<_, Vec<_>>::new();
    for release in RELEASES {
        for Program {
            name,
            path,
            features,
        } in programs(release, &dir, workspace)?
        {
            let name = format!("{name}-{}", release.commit);
            manifest += &format!("\n[[example]]\nname = {name:?}\npath = {path:?}\n");
            by_features
                .entry(features)
                .or_default()
                .push(format!("--example={name}"));
        }
    }
    write(&dir.join("Cargo.toml"), &manifest)?;
    fs::copy(root.join("Cargo.lock"), dir.join("Cargo.lock"))?;
    for (features, examples) in by_features {
        eprintln!(
            "xtask: {} released programs with {features:?}",
            examples.len()
        );
        let features = features
            .iter()
            .map(|name| format!("--features=goqueue/{name}"));
        run(cargo(&dir, workspace)
            .args(["check", "--keep-going"])
            .args(features)
            .args(examples))?;
    }
    for release in RELEASES {
        for name in ["goqueue-shop", "goqueue-documents"] {
            check_application(release, name, &manifest, &dir, workspace)?;
        }
    }
    Ok(())
}

/// Compiles an example application of a release, if it has it, as the library and the program of
/// the package.
fn check_application(
    release: &Release,
    name: &str,
    manifest: &str,
    dir: &Path,
    workspace: &Metadata,
) -> Result {
    let packages = metadata(&release.source(workspace)?)?.packages;
    let Some(package) = packages.iter().find(|one| *one.name == name) else {
        return Ok(());
    };
    let mut manifest = manifest.to_owned();
    for target in package
        .targets
        .iter()
        .filter(|one| one.is_lib() || one.is_bin())
    {
        let table = if target.is_lib() { "[lib]" } else { "[[bin]]" };
        let (name, path) = (&target.name, &target.src_path);
        manifest += &format!("\n{table}\nname = {name:?}\npath = {path:?}\n");
    }
    write(&dir.join("Cargo.toml"), &manifest)?;
    eprintln!("xtask: {name} of {}", release.commit);
    let facade = package
        .dependencies
        .iter()
        .filter(|one| one.name == "goqueue");
    let features = facade.flat_map(|facade| &facade.features);
    run(cargo(dir, workspace)
        .args(["check", "--bins"])
        .args(features.map(|name| format!("--features=goqueue/{name}"))))
    .map(drop)
}

/// Returns the examples of a release, and a program in `dir` for each of its guides.
fn programs(release: &Release, dir: &Path, workspace: &Metadata) -> Result<Vec<Program>> {
    let (source, mut programs) = (release.source(workspace)?, Vec::new());
    for package in metadata(&source)?.packages {
        // Its example is part of these checks, not a user's program.
        if *package.name == "goqueue-compat" {
            continue;
        }
        let Some(facade) = package
            .dependencies
            .iter()
            .find(|other| other.name == "goqueue")
        else {
            continue;
        };
        for example in package.targets.iter().filter(|target| target.is_example()) {
            programs.push(Program {
                name: example.name.clone(),
                path: example.src_path.clone().into(),
                features: [&facade.features[..], &example.required_features].concat(),
            });
        }
        if *package.name != "goqueue-guides" {
            continue;
        }
        // The crate of the guides includes each page, after the feature that it needs, if any.
        for item in fs::read_to_string(source.join("docs/lib.rs"))?.split("{}") {
            let mut quoted: Vec<_> = item
                .split('"')
                .skip(1)
                .step_by(2)
                .map(String::from)
                .collect();
            let Some(page) = quoted.pop().map(|page| source.join("docs").join(page)) else {
                continue;
            };
            let name = page.file_stem().unwrap_or_default().to_string_lossy();
            let code = code_of(&fs::read_to_string(&page)?);
            if !code.is_empty() && !release.outdated.contains(&&*name) {
                let path = dir.join(release.commit).join(format!("{name}.rs"));
                // One page has got that feature from another crate of the workspace.
                quoted.extend(code.contains("mysql::").then(|| "mysql".into()));
                quoted.dedup();
                write(&path, &(code + "fn main() {}\n"))?;
                let features = [facade.features.clone(), quoted].concat();
                programs.push(Program {
                    name: format!("guide-{name}"),
                    path,
                    features,
                });
            }
        }
    }
    Ok(programs)
}

/// Returns each Rust block of a page as a function, including its hidden lines.
fn code_of(page: &str) -> String {
    let mut code = String::new();
    for (index, block) in page.split("```rust").skip(1).enumerate() {
        code += &format!("fn block_{index}() -> impl Sized {{\n");
        for line in block
            .lines()
            .skip(1)
            .map(str::trim)
            .take_while(|line| *line != "```")
        {
            if line != "#" {
                code.extend([line.strip_prefix("# ").unwrap_or(line), "\n"]);
            }
        }
        code += "}\n";
    }
    code
}
