//! All checks except the tests.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::ExitStatus;

use cargo_metadata::Metadata;
use tokio::process::Command;
use tokio::time::Instant;

use crate::cargo;
use crate::group::{Group, code, until_interrupted};

/// The crate whose features choose the drivers.
pub(crate) const FACADE: &str = "goqueue";
/// The features that are checked together with one of the core.
const SHARED_CHECKS: [&str; 5] = ["mysql", "opentelemetry", "redis", "sqlite", "sqs"];
const GUIDE: &str = "docs/src/getting-started.md";

/// Packages with another crate that uses SQLite. A program can contain only one version of
/// `libsqlite3-sys`.
const BESIDE_SQLITE: [(&str, &str); 5] = [
    (
        "beside-sqlx",
        r#"sqlx = { version = "0.9", features = ["runtime-tokio", "sqlite"] }"#,
    ),
    (
        "beside-sqlx8",
        r#"sqlx = { version = "0.8", features = ["runtime-tokio", "sqlite"] }"#,
    ),
    (
        "beside-sea-orm",
        r#"sea-orm = { version = "1", features = ["runtime-tokio-rustls", "sqlx-sqlite"] }"#,
    ),
    (
        "beside-diesel",
        r#"diesel = { version = "2", features = ["sqlite"] }"#,
    ),
    ("beside-rusqlite", r#"rusqlite = "0.37""#),
];

/// The arguments of cargo for a check.
pub(crate) type Step = Vec<String>;

fn step(arguments: &str) -> Step {
    arguments.split(' ').map(String::from).collect()
}

/// Returns the lints. `advisories` adds the one that downloads the advisory database.
pub(crate) fn lints(advisories: bool, workspace: &Metadata) -> Vec<Step> {
    // `--all-targets` leaves these out.
    let with_servers = crate::test::programs_with_servers(workspace.workspace_packages()).join(" ");
    let clippy = format!(
        "clippy --workspace --all-targets {with_servers} --all-features --keep-going \
         --config=build.warnings='deny'"
    );

    // rustdoc needs each crate checked. With an example, and with the settings of `cargo clippy`, cargo
    // reuses what clippy has checked. If those settings change, this only takes longer.
    let mut doc = step("doc --workspace --no-deps --all-features --lib --example quickstart");
    let driver = Path::new(&cargo()).with_file_name("clippy-driver");
    doc.extend([
        format!("--config=build.rustc-workspace-wrapper={driver:?}"),
        "--config=env.CLIPPY_ARGS=''".into(),
    ]);

    let mut steps = vec![
        step("fmt --all --check"),
        step(&clippy),
        doc,
        step("deny --all-features check licenses bans sources"),
    ];
    if advisories {
        steps.push(step("deny --all-features check advisories"));
    }
    steps
}

/// Returns the check of the facade with a selection of features.
pub(crate) fn facade(selection: &str) -> Step {
    step(&format!(
        "clippy --package {FACADE} {selection} -- --deny warnings"
    ))
}

/// Returns the checks of the facade with each feature. The lints check all of them together.
///
/// Most features have the core checked again, which takes the most time. So each of its own
/// features shares the check of another one.
pub(crate) fn features(workspace: &Metadata) -> Vec<Step> {
    let mut selections = Vec::new();
    let facade = workspace
        .packages
        .iter()
        .find(|package| *package.name == FACADE);
    let features = facade.into_iter().flat_map(|facade| &facade.features);
    let (of_core, others): (Vec<_>, Vec<_>) = features
        .filter(|(name, _)| *name != "default")
        .partition(|(_, enables)| enables.iter().any(|one| one.starts_with("goqueue-core/")));
    let mut of_core = of_core.into_iter().map(|(name, _)| format!(",{name}"));
    for (feature, _) in others {
        let shares = SHARED_CHECKS.contains(&feature.as_str());
        let second = shares.then(|| of_core.next()).flatten().unwrap_or_default();
        selections.push(format!(
            "--no-default-features --features {feature}{second}"
        ));
    }
    selections.extend(of_core.map(|one| format!("--no-default-features --features log{one}")));
    selections.iter().map(|one| self::facade(one)).collect()
}

/// Returns the lints of the benchmark's programs for other queues. They use nothing of the
/// workspace, and have hundreds of dependencies. So clippy only checks those that have changed.
pub(crate) fn peers(workspace: &Metadata) -> Vec<Step> {
    let has_changed = |name: &str| has_new_code(&format!("bench/peers/{name}"), workspace);

    let mut steps = Vec::new();
    for name in ["common", "dbos", "effectum", "mysql"] {
        let manifest = format!("--manifest-path=bench/peers/{name}/Cargo.toml");
        steps.push(step(&format!("fmt {manifest} --check")));

        // All of them include the harness, and `effectum` has the fewest dependencies.
        if has_changed(name) || (name == "effectum" && has_changed("harness.rs")) {
            let mut clippy = step(&format!("clippy {manifest} -- --deny warnings"));
            clippy.insert(1, format!("--target-dir={}", workspace.target_directory));
            steps.push(clippy);
        }
    }
    steps
}

/// Returns whether more than comments has changed at a path since the last release, or git cannot
/// tell.
fn has_new_code(path: &str, workspace: &Metadata) -> bool {
    let diff = std::process::Command::new("git")
        .args(["diff", "--ignore-matching-lines=^ *//"])
        .args([crate::compat::LAST_RELEASE, "--", path])
        .current_dir(&workspace.workspace_root)
        .output();
    !diff.is_ok_and(|diff| diff.status.success() && diff.stdout.is_empty())
}

/// Returns the check that builds the first program of the guide as a new user would: in a separate
/// package without a lock file, with the latest version of every dependency.
pub(crate) fn first_program(workspace: &Metadata) -> Result<Step, Box<dyn Error>> {
    let root = &workspace.workspace_root;
    let guide = fs::read_to_string(root.join(GUIDE))?;
    let block = |fence: &str| {
        let rest = guide.split_once(&format!("```{fence}\n"))?.1;
        Some(rest.split_once("```")?.0)
    };
    let blocks = block("toml").zip(block("rust,no_run,standalone_crate"));
    let (dependencies, program) = blocks.ok_or(format!("{GUIDE} has no first program"))?;
    let ours = format!("goqueue = {{ path = \"{root}/goqueue\"");
    let dependencies = dependencies.replace("goqueue = { path = \"../goqueue/goqueue\"", &ours);
    // The macro of inventory 0.3.26 names a `target_os` that older compilers do not know.
    let program = format!("#![deny(warnings)]\n#![allow(unexpected_cfgs)]\n\n{program}");
    let manifest = package(workspace, "first-program", &dependencies, &program)?;
    let target = workspace.target_directory.to_string();
    let arguments = [
        "check",
        "--manifest-path",
        &manifest,
        "--target-dir",
        &target,
    ];
    Ok(arguments.map(String::from).to_vec())
}

/// Returns the checks that a program can use `goqueue-sqlite` beside other crates with SQLite. They
/// resolve dependencies, and build nothing.
pub(crate) fn beside_sqlite(workspace: &Metadata) -> Result<Vec<Step>, Box<dyn Error>> {
    let root = &workspace.workspace_root;
    let step = |(name, other): (&str, &str)| {
        let dependencies = format!(
            "[dependencies]\n{other}\ngoqueue-sqlite = {{ path = \"{root}/goqueue-sqlite\" }}\n"
        );
        let manifest = package(workspace, name, &dependencies, "fn main() {}")?;
        let arguments = ["generate-lockfile", "--manifest-path", &manifest];
        Ok(arguments.map(String::from).to_vec())
    };
    BESIDE_SQLITE.into_iter().map(step).collect()
}

/// Writes a separate package without a lock file, and returns the path of its manifest.
pub(crate) fn package(
    workspace: &Metadata,
    name: &str,
    dependencies: &str,
    program: &str,
) -> Result<String, Box<dyn Error>> {
    let package = workspace.target_directory.join(name);
    let manifest = package.join("Cargo.toml");
    let _ = fs::remove_dir_all(&package);
    fs::create_dir_all(package.join("src"))?;
    fs::write(package.join("src/main.rs"), program)?;
    fs::write(
        &manifest,
        format!("[package]\nname = \"{name}\"\nedition = \"2024\"\n{dependencies}\n[workspace]\n"),
    )?;
    Ok(manifest.into())
}

/// Runs all checks, even if some fail, and prints a summary. Returns the exit code.
pub(crate) async fn run(steps: &[Step], workspace: &Metadata) -> Result<u8, Box<dyn Error>> {
    let (mut group, mut failed) = (Group::new()?, Vec::new());
    let result = until_interrupted(async {
        let mut result = ExitStatus::default();
        for step in steps {
            let line = format!("cargo {}", step.join(" "));
            eprintln!("xtask: {line}");
            let mut command = Command::new(cargo());
            command
                .args(step)
                .current_dir(&workspace.workspace_root)
                .env("RUSTDOCFLAGS", "--deny warnings");
            let started = Instant::now();
            let status = group.run(&mut command).await?;
            eprintln!("xtask: took {:.0?}", started.elapsed());
            if !status.success() {
                failed.push(line);
                result = status;
            }
        }
        Ok(result)
    })
    .await?;
    group.stop().await;
    for line in &failed {
        println!("xtask: FAILED: {line}");
    }
    println!("xtask: {} of {} checks failed", failed.len(), steps.len());
    Ok(code(result))
}
