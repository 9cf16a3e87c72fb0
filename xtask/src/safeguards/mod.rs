//! Shows that the simulation can fail: switches safeguards of the core off, one at a time, and
//! looks for a seed that notices.
//!
//! The switches are only in a copy of the workspace, which is built once.

mod list;

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use cargo_metadata::Metadata;
use clap::Args;

use list::{ALL, Safeguard};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The variable with the name of the safeguard that is off.
const SWITCH: &str = "GOQUEUE_SAFEGUARD_OFF";
const CORE: &str = "goqueue-core/src";
/// The share of safeguards that has to be noticed, in percent.
const ENOUGH: usize = 80;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Switch off only the safeguards with one of these in their name
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The most seeds for each safeguard
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    seeds: u64,
}

pub(crate) fn check(options: &Options, workspace: &Metadata) -> Result<u8> {
    let target = workspace.target_directory.as_std_path();
    let copy = target.join("safeguards");
    copy_with_switches(workspace.workspace_root.as_std_path(), &copy)?;
    let mut build = Command::new(crate::cargo());
    build.args(["build", "--release", "--package", "goqueue-sim"]);
    if !build
        .current_dir(&copy)
        .env_remove("CARGO_TARGET_DIR")
        .status()?
        .success()
    {
        return Err("the copy with the switches does not compile".into());
    }
    let program = copy.join("target/release/goqueue-sim");

    let mut failing = BTreeSet::new();
    simulate(&program, options, "", |seed, line| {
        println!("fails with all safeguards, and is left out: {line}");
        failing.insert(seed);
        true
    })?;
    let is_selected = |one: &&Safeguard| {
        options.filters.is_empty() || options.filters.iter().any(|text| one.name.contains(text))
    };
    let (mut tried, mut noticed) = (0, 0);
    for Safeguard { name, .. } in ALL.iter().filter(is_selected) {
        let mut found = None;
        simulate(&program, options, name, |seed, line| {
            found = (!failing.contains(&seed)).then(|| line.to_owned());
            found.is_none()
        })?;
        (tried, noticed) = (tried + 1, noticed + usize::from(found.is_some()));
        println!("{name}: {}", found.as_deref().unwrap_or("NOT NOTICED"));
    }
    println!(
        "{noticed} of {tried} safeguards were noticed within {} seeds each",
        options.seeds
    );
    Ok(u8::from(tried == 0 || noticed * 100 < tried * ENOUGH))
}

/// Passes each failure to `goes_on`, with its seed.
fn simulate(
    program: &Path,
    options: &Options,
    off: &str,
    mut goes_on: impl FnMut(u64, &str) -> bool,
) -> Result<()> {
    let mut run = Command::new(program);
    run.args(["--examples", "0", "--list"]);
    run.args([
        format!("--seed={}", options.seed),
        format!("--seeds={}", options.seeds),
    ]);
    let mut run = run.env(SWITCH, off).stdout(Stdio::piped()).spawn()?;
    let output = run.stdout.take().ok_or("the simulation has no output")?;
    for line in BufReader::new(output).lines() {
        let line = line?;
        let seed = line
            .strip_prefix("seed ")
            .and_then(|rest| rest.split(':').next()?.parse().ok());
        if seed.is_some_and(|seed| !goes_on(seed, &line)) {
            run.kill()?;
            break;
        }
    }
    run.wait()?;
    Ok(())
}

/// Leaves the files alone that have not changed, so that cargo does not build them again.
fn copy_with_switches(root: &Path, copy: &Path) -> Result<()> {
    let mut list = Command::new("git");
    list.args(["ls-files", "--cached", "--others", "--exclude-standard"]);
    let listed = String::from_utf8(list.current_dir(root).output()?.stdout)?;
    let (exists, last_list) = (|file: &&str| root.join(file).is_file(), copy.join("copied"));
    let copied = fs::read_to_string(&last_list).unwrap_or_default();
    for file in copied.lines().filter(|file| !exists(file)) {
        let _ = fs::remove_file(copy.join(file));
    }
    for file in listed.lines().filter(exists) {
        let (mut content, to) = (fs::read(root.join(file))?, copy.join(file));
        if let Some(file) = file
            .strip_prefix(CORE)
            .and_then(|rest| rest.strip_prefix('/'))
        {
            content = with_switches(file, String::from_utf8(content)?)?.into_bytes();
        }
        if fs::read(&to).ok().as_ref() != Some(&content) {
            fs::create_dir_all(to.parent().unwrap_or(copy))?;
            fs::write(to, content)?;
        }
    }
    Ok(fs::write(last_list, listed)?)
}

fn with_switches(file: &str, mut text: String) -> Result<String> {
    for Safeguard { name, on, off, .. } in ALL.iter().filter(|one| one.file == file) {
        if text.matches(on).count() != 1 {
            return Err(
                format!("the safeguard `{name}` needs `{on}` once in {CORE}/{file}").into(),
            );
        }
        let off = off.replace("OFF", &format!("(*crate::SWITCH == {name:?})"));
        text = text.replace(on, &off.replace("ON", on));
    }
    if file == "lib.rs" {
        text.insert_str(0, "#![allow(warnings)]\n");
        text += &format!(
            "static SWITCH: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| std::env::var({SWITCH:?}).unwrap_or_default());\n"
        );
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_safeguard_is_in_its_file() {
        let core = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(CORE);
        for Safeguard { name, file, .. } in ALL {
            let text = fs::read_to_string(core.join(file)).unwrap();
            assert!(with_switches(file, text).unwrap().contains(name));
        }
    }
}
