//! Checks the length of the source files.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::fs;

use crate::files::{files, root};

const MAX_LINES: usize = 500;

#[test]
fn no_source_file_is_too_long() {
    let too_long: Vec<String> = files()
        .iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "rs"))
        .map(|path| {
            (
                path,
                fs::read_to_string(root().join(path))
                    .unwrap()
                    .lines()
                    .count(),
            )
        })
        .filter(|(_, lines)| *lines > MAX_LINES)
        .map(|(path, lines)| format!("{}: {lines} lines", path.display()))
        .collect();
    assert!(
        too_long.is_empty(),
        "split by idea:\n{}",
        too_long.join("\n")
    );
}
