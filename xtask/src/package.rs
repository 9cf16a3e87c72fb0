//! Uses the crates as their users get them: outside the checkout, from the archives and from a git
//! URL.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use cargo_metadata::{Metadata, Package};
use clap::{Args, ValueEnum};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const GUIDE: &str = "docs/src/getting-started.md";
/// How the guide depends on goqueue.
const IN_GUIDE: &str = r#"path = "../goqueue/goqueue""#;
/// Selects the package that gives dependencies the features with which they are already built.
const SAME_FEATURES: &str = "--package=same-features";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run only these checks
    #[arg(value_name = "CHECK")]
    only: Vec<Check>,
    /// Limit the check `docs` to these crates
    #[arg(short, long, value_name = "CRATE")]
    package: Vec<String>,
    /// Build each archive of `docs` alone, with all its features. This finds features of
    /// dependencies that only another crate enables, and builds dependencies many times
    #[arg(long)]
    alone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Check {
    /// The archives build, and their doc tests pass
    Docs,
    /// The first program and the installed command run, built from the archives
    Archives,
    /// The same from a git URL, at the last commit
    Git,
}

pub(crate) fn check(options: &Options, workspace: &Metadata) -> Result {
    let wants = |check| options.only.is_empty() || options.only.contains(&check);
    let outside = env::temp_dir().join(format!("goqueue-package-{}", std::process::id()));
    fs::create_dir(&outside)?;
    let project = |name| Project {
        dir: outside.join(name),
        workspace,
    };
    if wants(Check::Docs) || wants(Check::Archives) {
        let project = project("archives");
        let version = &published(workspace)
            .next()
            .ok_or("no crate is published")?
            .version;
        project.create(&format!("version = \"{version}\""), &project.unpack()?)?;
        if wants(Check::Docs) {
            project.doc_tests(options)?;
        }
        if wants(Check::Archives) {
            project.first_steps(&["--path", &format!("crates/goqueue-cli-{version}")])?;
        }
    }
    if wants(Check::Git) {
        let (project, root) = (project("git"), &workspace.workspace_root);
        let head = output(
            Command::new("git")
                .args(["rev-parse", "HEAD"])
                .current_dir(root),
        )?;
        let (url, head) = (format!("file://{root}"), head.trim());
        project.create(&format!("git = {url:?}, rev = {head:?}"), "")?;
        project.first_steps(&["goqueue-cli", "--git", &url, "--rev", head])?;
    }
    // After a failure the files stay, and the error names their directory.
    fs::remove_dir_all(outside)?;
    println!("xtask: package: passed");
    Ok(())
}

fn published(workspace: &Metadata) -> impl Iterator<Item = &Package> {
    workspace
        .packages
        .iter()
        .filter(|package| package.publish.is_none())
}

/// A workspace outside the checkout, with the same target directory, lock file and profiles.
struct Project<'a> {
    dir: PathBuf,
    workspace: &'a Metadata,
}

impl Project<'_> {
    fn cargo(&self, args: &str) -> Command {
        let mut cargo = Command::new(crate::cargo());
        cargo.args(args.split(' ')).current_dir(&self.dir);
        cargo.env("CARGO_TARGET_DIR", &self.workspace.target_directory);
        cargo
    }

    /// Packages and unpacks the crates. Returns the table that puts them in the place of the
    /// registry's.
    fn unpack(&self) -> Result<String> {
        let mut package = self.cargo("package --quiet --no-verify --allow-dirty");
        package.args(published(self.workspace).map(|one| format!("--package={}", one.name)));
        output(package.current_dir(&self.workspace.workspace_root))?;
        let (crates, mut patches) = (self.dir.join("crates"), "[patch.crates-io]\n".to_owned());
        fs::create_dir_all(&crates)?;
        for Package { name, version, .. } in published(self.workspace) {
            let target = &self.workspace.target_directory;
            let archive = format!("{target}/package/{name}-{version}.crate");
            // With the fixed times in the archive, cargo would reuse the build of an earlier one.
            output(
                Command::new("tar")
                    .args(["-xmzf", &archive])
                    .current_dir(&crates),
            )?;
            patches += &format!("{name} = {{ path = \"crates/{name}-{version}\" }}\n");
        }
        Ok(patches)
    }

    /// Writes the workspace and the first program of the guide, which takes goqueue from `source`.
    fn create(&self, source: &str, patches: &str) -> Result {
        let root = &self.workspace.workspace_root;
        let guide = fs::read_to_string(root.join(GUIDE))?;
        let block = |fence| Some(guide.split_once(fence)?.1.split_once("```")?.0);
        let dependencies = block("```toml\n").filter(|block| block.contains(IN_GUIDE));
        let blocks = dependencies.zip(block("```rust,no_run,standalone_crate\n"));
        let (dependencies, program) = blocks.ok_or(format!("{GUIDE} has no first program"))?;
        self.add(
            "first-program",
            &dependencies.replace(IN_GUIDE, source),
            program,
        )?;
        self.add(
            "same-features",
            &all_dependencies(self.workspace),
            "fn main() {}",
        )?;

        let manifest = fs::read_to_string(root.join("Cargo.toml"))?;
        let profiles = manifest.find("[profile.").map_or("", |at| &manifest[at..]);
        let head = "[workspace]\nresolver = \"3\"\nmembers = [\"crates/*\"]\n";
        fs::write(
            self.dir.join("Cargo.toml"),
            [head, patches, profiles].concat(),
        )?;
        fs::copy(root.join("Cargo.lock"), self.dir.join("Cargo.lock"))?;
        Ok(())
    }

    fn add(&self, name: &str, dependencies: &str, program: &str) -> Result {
        let dir = self.dir.join("crates").join(name);
        fs::create_dir_all(dir.join("src"))?;
        fs::write(dir.join("src/main.rs"), program)?;
        let manifest = format!("[package]\nname = \"{name}\"\nedition = \"2024\"\n{dependencies}");
        Ok(fs::write(dir.join("Cargo.toml"), manifest)?)
    }

    fn doc_tests(&self, options: &Options) -> Result {
        let mut names = options.package.clone();
        if names.is_empty() {
            names.extend(published(self.workspace).map(|one| one.name.to_string()));
        }
        let (at_once, features) = match options.alone {
            true => (1, "--all-features"),
            false => (names.len(), SAME_FEATURES),
        };
        for names in names.chunks(at_once) {
            let selection = format!("{features} --package={}", names.join(" --package="));
            // The only crate without a library.
            if names.iter().any(|name| name == "goqueue-cli") {
                output(&mut self.cargo(&format!("build --bin=goqueue {selection}")))?;
            }
            if names != ["goqueue-cli"] {
                let mut test = self.cargo(&format!("test --doc --no-fail-fast {selection}"));
                output(test.stdout(Stdio::inherit()))?;
            }
        }
        Ok(())
    }

    /// Runs the first program, installs the command from `source`, and lists the program's queue
    /// with it.
    fn first_steps(&self, source: &[&str]) -> Result {
        let mut build = self.cargo("build --package=first-program --bin=first-program");
        output(build.arg(SAME_FEATURES))?;
        let program = self
            .workspace
            .target_directory
            .join_os("debug/first-program");
        self.expect(&program, "", "welcome, user 1")?;

        // `cargo install` chooses the features of dependencies again, so each driver would be built
        // again.
        let install = "install --debug --locked --no-default-features --features=sqlite --root=.";
        output(self.cargo(install).args(source))?;
        self.expect(&self.dir.join("bin/goqueue"), "queues", "mail")
    }

    fn expect(&self, program: &Path, args: &str, expected: &str) -> Result {
        let mut command = Command::new(program);
        command.args(args.split_whitespace()).current_dir(&self.dir);
        let text = output(
            command
                .env_clear()
                .env("GOQUEUE_DRIVER", "sqlite://jobs.db"),
        )?;
        if !text.contains(expected) {
            return Err(format!("{command:?}: expected `{expected}`, got `{text}`").into());
        }
        print!("{text}");
        Ok(())
    }
}

/// Returns a table with the workspace's dependencies on other projects, and all features that it
/// names.
fn all_dependencies(workspace: &Metadata) -> String {
    let mut all = BTreeMap::new();
    // The dependencies of macros have features of their own.
    let is_macro = |package: &Package| package.targets.iter().any(|target| target.is_proc_macro());
    for package in workspace
        .packages
        .iter()
        .filter(|package| !is_macro(package))
    {
        for used in package
            .dependencies
            .iter()
            .filter(|used| used.path.is_none())
        {
            let (_, default, features) =
                all.entry(&used.name)
                    .or_insert((&used.req, false, BTreeSet::new()));
            *default |= used.uses_default_features;
            features.extend(&used.features);
        }
    }
    let mut table = String::new();
    for (name, (version, default, features)) in all {
        let features = Vec::from_iter(features);
        table += &format!("[dependencies.{name}]\nversion = \"{version}\"\n");
        table += &format!("default-features = {default}\nfeatures = {features:?}\n");
    }
    table
}

/// Runs a command and returns its standard output.
fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("failed to start {command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed").into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
