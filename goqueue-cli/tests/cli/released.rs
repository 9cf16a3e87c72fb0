//! The commands, flags and JSON fields in the docs of the last release still exist.
//! `cargo xtask fixtures` lists them.

use crate::{
    program::{goqueue, run},
    references::json_fields,
};

const FLAGS: &str = include_str!("../../../rigs/compat/fixtures/interface/flags.txt");
const FIELDS: &str = include_str!("../../../rigs/compat/fixtures/interface/json.txt");

#[test]
fn every_released_flag_is_accepted() {
    for line in FLAGS.lines() {
        let (command, flags) = line.split_once(':').unwrap();
        let help = run(goqueue().args(command.split(' ').skip(1)).arg("-h")).out();
        let options = help
            .lines()
            .filter(|line| line.trim_start().starts_with('-'));
        let options = options.filter_map(|line| line.trim_start().split("  ").next());
        let listed: Vec<_> = options
            .flat_map(|option| option.split([' ', ',', '[']))
            .collect();
        for flag in flags.split_whitespace() {
            assert!(listed.contains(&flag), "{command} {flag}");
        }
    }
}

/// The tests in `schema` compare the list of all fields with the output of the command.
#[test]
fn every_released_json_field_keeps_its_name_and_type() {
    let fields = json_fields();
    for line in FIELDS.lines() {
        // A field that is no longer null breaks no reader.
        let allowed = [line, line.trim_end_matches(" or null")];
        assert!(
            fields.lines().any(|field| allowed.contains(&field)),
            "{line}"
        );
    }
}
