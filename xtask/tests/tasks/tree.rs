//! Checks of all files in the repository.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::fs;

use crate::files::{files, root};

const MAX_LINES: usize = 500;

/// The banned texts, in two parts each, so that this file does not contain them.
fn banned() -> Vec<String> {
    let pairs = [
        ("TO", "DO"),
        ("FIX", "ME"),
        ("to", "do!("),
        ("unimpl", "emented!("),
        ("crates", ".io"),
        ("npmjs", ".org"),
        ("npmjs", ".com"),
        ("pypi", ".org"),
        ("python", "hosted.org"),
        ("docker", ".io"),
        ("gh", "cr.io"),
        ("quay", ".io"),
        ("debian", ".org"),
    ];
    pairs.map(|(start, end)| format!("{start}{end}")).to_vec()
}

/// Returns the line number and the text of everything banned in `text`.
fn banned_in(text: &str) -> Vec<(usize, String)> {
    let banned = banned();
    let lines = text.lines().enumerate();
    lines
        .flat_map(|(index, line)| {
            let found = banned
                .iter()
                .filter(move |banned| line.contains(banned.as_str()));
            found.map(move |banned| (index + 1, banned.clone()))
        })
        .collect()
}

#[test]
fn no_file_is_unfinished_or_names_a_registry() {
    let files = files();
    assert!(
        files
            .iter()
            .any(|path| path.ends_with("goqueue-core/src/lib.rs")),
        "{files:?}"
    );
    let mut found = Vec::new();
    // The lock file contains the registry.
    for path in files.iter().filter(|path| !path.ends_with("Cargo.lock")) {
        let bytes = fs::read(root().join(path)).unwrap();
        for (line, what) in banned_in(&String::from_utf8_lossy(&bytes)) {
            found.push(format!("{}:{line}: {what}", path.display()));
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn what_is_banned_is_found() {
    for banned in banned() {
        let text = format!("first line\nsecond: see {banned} for more\n");
        assert_eq!(banned_in(&text), [(2, banned)]);
    }
}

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
