//! The commands, flags and JSON fields of every release still exist. `cargo xtask fixtures` lists
//! them.

use std::{collections::BTreeSet, fs};

use crate::{
    program::{goqueue, run},
    references::json_fields,
};

/// Returns the lines of a fixture of all releases.
fn released(file: &str) -> BTreeSet<String> {
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../rigs/compat/fixtures");
    let paths = fs::read_dir(fixtures)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let text: String = paths
        .filter(|path| path.is_dir())
        .map(|release| fs::read_to_string(release.join(file)).unwrap())
        .collect();
    assert!(!text.is_empty());
    text.lines().map(String::from).collect()
}

#[test]
fn every_released_flag_is_accepted() {
    for line in released("flags.txt") {
        let (command, flags) = line.split_once(':').unwrap();
        let with = |args: &[&str]| run(goqueue().args(command.split(' ').skip(1)).args(args));
        let help = with(&["-h"]).out();
        let options = help
            .lines()
            .filter(|line| line.trim_start().starts_with('-'));
        let options = options.filter_map(|line| line.trim_start().split("  ").next());
        let listed: Vec<_> = options
            .flat_map(|option| option.split([' ', ',']))
            .collect();
        // A deprecated flag may be hidden.
        for flag in flags
            .split_whitespace()
            .filter(|flag| !listed.contains(flag))
        {
            let error = with(&[flag, "--help"]).stderr;
            assert!(
                error.is_empty() || error.contains("a value is required"),
                "{command} {flag}: {error}"
            );
        }
    }
}

/// The tests in `schema` compare the list of all fields with the output of the command.
#[test]
fn every_released_json_field_keeps_its_name_and_type() {
    let fields = json_fields();
    for line in released("json.txt") {
        assert!(fields.lines().any(|field| field == line), "{line}");
    }
}
