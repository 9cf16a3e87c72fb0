//! Compiles the programs in the docs and the examples of the last release with this version, and
//! runs those that need no server.
//!
//! Generating code and linking take most of the time. So the blocks of the guides share one
//! program, as they do under rustdoc, and whatever is not run is built as a library, in which
//! `main` is dead code.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use cargo_metadata::{Metadata, MetadataCommand};
use tokio::time::timeout;

use super::breaks::{self, BREAKS};
use super::{LAST_RELEASE, Result, cargo, example, mirror, release, run, write};

/// The files with programs, as patterns for git.
const FILES: [&str; 4] = [
    "README.md",
    "docs/src/*.md",
    "goqueue*/README.md",
    "examples/*.rs",
];
/// The examples that end by themselves, with their arguments. They run in the release's source.
const ENDING_EXAMPLES: [(&str, &[&str]); 3] = [
    ("custom_middleware", &[]),
    ("files", &["examples/sample"]),
    ("log_groups", &[]),
];
/// How long a program may run.
const PATIENCE: Duration = Duration::from_secs(120);

/// A target of the generated package.
struct Target {
    name: String,
    path: String,
    /// The arguments of each of its runs.
    runs: Vec<Vec<String>>,
}

/// A block of Rust code on a page.
#[derive(Debug, PartialEq)]
struct Block {
    /// Its page and line, as an identifier.
    name: String,
    /// Includes the hidden lines.
    code: String,
    is_run: bool,
    /// Whether it needs a program of its own, since job types register for the whole program.
    is_standalone: bool,
}

pub(super) async fn check(workspace: &Metadata) -> Result {
    let source = release::source(workspace)?;
    let mut files = read_files(&source, workspace)?;
    let changelog = fs::read_to_string(workspace.workspace_root.join("CHANGELOG.md"))?;
    breaks::apply(BREAKS, &changelog, &mut files)?;

    let mut targets = examples(&source)?;
    let pages = files.extract_if(.., |path, _| path.ends_with(".md"));
    let blocks = Vec::from_iter(pages.flat_map(|(path, page)| blocks_of(&path, &page)));
    for (name, blocks) in programs_of(blocks) {
        let path = format!("{name}.rs");
        files.insert(path.clone(), program(&blocks));
        let run = blocks.into_iter().filter(|block| block.is_run);
        let runs = run.map(|block| vec![block.name]).collect();
        targets.push(Target { name, path, runs });
    }

    let dir = mirror("programs", &manifest(&targets), workspace)?;
    for (path, text) in &files {
        write(&dir.join("programs").join(path), text)?;
    }
    let mut build = cargo("build", &dir, workspace);
    build.args(["--keep-going", "--test=released-shop-jobs"]);
    for target in &targets {
        build.arg(format!("--example=released-{}", target.name));
    }
    run(&mut build)?;

    run(cargo("test", &dir, workspace).arg("--test=released-shop-jobs"))?;
    run_all(&targets, &source, workspace).await
}

/// Returns the texts of the release's files with programs, by their paths.
fn read_files(source: &Path, workspace: &Metadata) -> Result<BTreeMap<String, String>> {
    let mut git = Command::new("git");
    git.current_dir(&workspace.workspace_root)
        .args(["grep", "--name-only", "", LAST_RELEASE, "--"])
        .args(FILES);

    let mut files = BTreeMap::new();
    for line in run(&mut git)?.lines() {
        let (_, path) = line.split_once(':').ok_or("git has listed no path")?;
        files.insert(path.to_owned(), fs::read_to_string(source.join(path))?);
    }
    Ok(files)
}

/// Returns the examples of the release, and the programs of its example applications.
fn examples(source: &Path) -> Result<Vec<Target>> {
    let mut metadata = MetadataCommand::new();
    metadata.cargo_path(crate::cargo()).current_dir(source);
    let released = metadata.no_deps().exec()?;

    let mut examples = Vec::new();
    for target in released.packages.iter().flat_map(|one| &one.targets) {
        let path = target.src_path.strip_prefix(&released.workspace_root)?;
        if !path.starts_with("examples") || !(target.is_example() || target.is_bin()) {
            continue;
        }
        let ending = ENDING_EXAMPLES.iter().filter(|one| one.0 == target.name);
        let runs = ending.map(|(_, args)| args.iter().map(|&arg| arg.into()).collect());
        examples.push(Target {
            name: target.name.clone(),
            path: path.to_string(),
            runs: runs.collect(),
        });
    }
    Ok(examples)
}

fn manifest(targets: &[Target]) -> String {
    let mut manifest = include_str!("programs.toml").to_owned();
    for Target { name, path, runs } in targets {
        manifest += &format!("\n[[example]]\nname = \"released-{name}\"\npath = {path:?}\n");
        if runs.is_empty() {
            manifest += "crate-type = [\"lib\"]\n";
        }
    }
    manifest
}

/// Returns the blocks of a page that rustdoc compiles.
fn blocks_of(path: &str, page: &str) -> Vec<Block> {
    let stem = path.trim_start_matches("docs/src/").trim_end_matches(".md");
    let stem = stem.to_lowercase().replace(['/', '-'], "_");

    let (mut blocks, mut lines) = (Vec::new(), page.lines().zip(1..));
    while let Some((line, number)) = lines.next() {
        let Some(attributes) = line.trim().strip_prefix("```rust") else {
            continue;
        };

        let mut code = String::new();
        for (line, _) in lines.by_ref().take_while(|(line, _)| line.trim() != "```") {
            if line.trim() != "#" {
                code.extend([line.trim_start().strip_prefix("# ").unwrap_or(line), "\n"]);
            }
        }
        if attributes.contains("ignore") || attributes.contains("compile_fail") {
            continue;
        }
        blocks.push(Block {
            name: format!("{stem}_{number}"),
            code,
            is_run: !attributes.contains("no_run"),
            is_standalone: attributes.contains("standalone_crate"),
        });
    }
    blocks
}

impl Block {
    fn has_main(&self) -> bool {
        self.code.contains("fn main(")
    }
}

/// Distributes the blocks over as few programs as possible, and returns those by name.
fn programs_of(blocks: Vec<Block>) -> BTreeMap<String, Vec<Block>> {
    let mut programs = BTreeMap::<_, Vec<_>>::new();
    for mut block in blocks {
        let name = if !block.is_standalone {
            "guides".to_owned()
        } else if block.is_run && block.has_main() {
            block.name.clone()
        } else {
            // A standalone block without `main` only declares a job type.
            block.is_run = false;
            "declarations".to_owned()
        };
        programs.entry(name).or_default().push(block);
    }
    programs
}

/// Returns a program that runs the block which its argument names.
fn program(blocks: &[Block]) -> String {
    let (mut modules, mut arms) = (String::new(), String::new());
    for block in blocks {
        let Block { name, code, .. } = block;
        modules += &format!("mod {name} {{\n");
        if block.has_main() {
            modules += code;
        } else {
            modules += &format!("fn main() -> impl std::process::Termination {{\n{code}}}\n");
        }
        modules += "pub fn run_block() -> std::process::ExitCode {\n    \
            std::process::Termination::report(main())\n}\n}\n\n";
        if block.is_run {
            arms += &format!("        Some({name:?}) => {name}::run_block(),\n");
        }
    }
    format!(
        "{modules}fn main() -> std::process::ExitCode {{\n    \
            match std::env::args().nth(1).as_deref() {{\n{arms}        \
            other => panic!(\"no such block: {{other:?}}\"),\n    }}\n}}\n"
    )
}

/// Runs each program in a process of its own, even if some fail.
async fn run_all(targets: &[Target], source: &Path, workspace: &Metadata) -> Result {
    let (mut count, mut failures) = (0, String::new());
    for Target { name, runs, .. } in targets {
        for args in runs {
            let program = example(&format!("released-{name}"), workspace);
            let mut command = tokio::process::Command::new(program);
            command
                .args(args)
                .current_dir(source)
                .env_remove("GOQUEUE_CONFIG")
                .env_remove("GOQUEUE_DRIVER")
                .stdin(Stdio::null())
                .kill_on_drop(true);

            count += 1;
            let Ok(output) = timeout(PATIENCE, command.output()).await else {
                failures += &format!("\n{name} {args:?} timed out");
                continue;
            };
            let output = output?;
            if !output.status.success() {
                let errors = String::from_utf8_lossy(&output.stderr);
                failures += &format!("\n{name} {args:?} failed ({})\n{errors}", output.status);
            }
        }
    }

    eprintln!("xtask: ran {count} programs of {LAST_RELEASE}");
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_have_their_hidden_lines_and_attributes() {
        let page =
            "```sh\nls\n```\n```rust,no_run\n# use a;\n#\n#[b]\n```\n```rust,ignore\nc\n```\n";
        let expected = Block {
            name: "going_live_4".into(),
            code: "use a;\n#[b]\n".into(),
            is_run: false,
            is_standalone: false,
        };
        assert_eq!(blocks_of("docs/src/going-live.md", page), [expected]);
    }

    #[test]
    fn only_a_standalone_block_that_runs_gets_its_own_program() {
        let page = "```rust\nfn main() {}\n```\n\
            ```rust,standalone_crate\nfn main() {}\n```\n\
            ```rust,standalone_crate\nstruct A;\n```\n\
            ```rust,no_run,standalone_crate\nfn main() {}\n```\n";
        let programs = programs_of(blocks_of("a.md", page));
        let sizes = programs.iter().map(|(name, all)| (&**name, all.len()));
        assert_eq!(
            Vec::from_iter(sizes),
            [("a_4", 1), ("declarations", 2), ("guides", 1)]
        );
    }
}
