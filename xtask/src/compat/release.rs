//! The source of the last release, and the scenario as built with it.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use cargo_metadata::Metadata;

use super::{LAST_RELEASE, Result, cargo, example, mirror, run, write};

const MAIN: &str = r#"
#[path = "../rigs/compat/src/scenario/mod.rs"]
mod scenario;

#[tokio::main]
async fn main() -> scenario::Result {
    scenario::run(&Vec::from_iter(std::env::args().skip(1))).await
}
"#;

/// Returns the directory with the files of the release.
///
/// It is in the user's cache. Under the target directory it would usually be inside the workspace,
/// and its crates would be taken for members.
pub(super) fn source(workspace: &Metadata) -> Result<PathBuf> {
    let home = std::env::home_dir().map(|home| home.join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or(home).ok_or("HOME is not set")?;
    let dir = cache.join("goqueue/releases").join(LAST_RELEASE);
    if dir.exists() {
        return Ok(dir);
    }

    let partial = dir.with_added_extension("partial");
    let _ = fs::remove_dir_all(&partial);
    fs::create_dir_all(&partial)?;

    let archive = partial.join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(&workspace.workspace_root)
        .args(["archive", LAST_RELEASE, "--output"])
        .arg(&archive);
    run(&mut git)
        .map_err(|error| format!("{error}a shallow clone needs `git fetch --unshallow`"))?;
    run(Command::new("tar")
        .arg("-xf")
        .arg(&archive)
        .current_dir(&partial))?;
    fs::remove_file(archive)?;

    let manifest = partial.join("Cargo.toml");
    let renumbered = with_own_version(&fs::read_to_string(&manifest)?, LAST_RELEASE)?;
    write(&manifest, &renumbered)?;
    fs::rename(partial, &dir)?;
    Ok(dir)
}

/// Builds the scenario of `goqueue-compat` with the release, and returns its path.
pub(super) fn scenario(workspace: &Metadata) -> Result<PathBuf> {
    let source = source(workspace)?;
    let manifest = include_str!("release.toml").replace("SOURCE", &source.to_string_lossy());
    let dir = mirror("release", &manifest, workspace)?;
    write(&dir.join("release/main.rs"), MAIN)?;

    run(cargo("build", &dir, workspace).arg("--example=released-scenario"))?;
    Ok(example("released-scenario", workspace))
}

/// Replaces the version of the workspace, and the requirements of its crates on each other. A lock
/// file cannot hold two local crates with one name and version.
fn with_own_version(manifest: &str, commit: &str) -> Result<String> {
    let version = manifest.lines().find(|line| line.starts_with("version = "));
    let version = version.ok_or("the manifest of the release has no version")?;
    let exact = version.replacen('"', "\"=", 1);
    let own = format!("version = \"0.0.0-r{commit}\"");

    // A dependency may happen to have the same version.
    let mut renumbered = String::new();
    for line in manifest.split_inclusive('\n') {
        if line.starts_with(version) {
            renumbered += &line.replace(version, &own);
        } else if line.starts_with("goqueue") {
            renumbered += &line.replace(&exact, &own);
        } else {
            renumbered += line;
        }
    }
    Ok(renumbered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_requirements_follow_the_version_of_a_release() {
        let manifest = "version = \"0.1.5\"\ngoqueue = { version = \"=0.1.5\" }";
        assert_eq!(
            with_own_version(manifest, "abc").unwrap(),
            "version = \"0.0.0-rabc\"\ngoqueue = { version = \"0.0.0-rabc\" }"
        );
    }

    #[test]
    fn other_crates_keep_the_same_version() {
        let others = "a = { version = \"0.2.0\" }\nb = { version = \"=0.2.0\" }";
        let manifest = format!("version = \"0.2.0\"\n{others}");
        assert_eq!(
            with_own_version(&manifest, "abc").unwrap(),
            format!("version = \"0.0.0-rabc\"\n{others}")
        );
    }
}
