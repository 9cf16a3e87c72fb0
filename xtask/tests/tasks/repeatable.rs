//! Checks that the code which the simulation runs has no source of randomness or time of its own.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::fs;

use crate::files::{files, root};

const CRATES: [&str; 3] = [
    "goqueue-core/src",
    "goqueue-memory/src",
    "goqueue-middleware/src",
];

/// What differs from run to run, and what to write instead.
const SOURCES: [(&str, &str); 5] = [
    ("SystemTime::now()", "system::now()"),
    ("UNIX_EPOCH.elapsed()", "system::now()"),
    ("Uuid::now_v7()", "system::ordered_uuid()"),
    ("Uuid::new_v4()", "system::random_uuid()"),
    ("select! {", "biased;"),
];

/// Returns what has to be written in `source`, which may end with a module of tests.
fn missing_in(source: &str) -> Vec<&'static str> {
    let code = source
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    let lines = code
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with("//"));
    let code = lines.collect::<String>().replace("select! {biased;", "");
    let found = SOURCES.iter().filter(|(source, _)| code.contains(source));
    found.map(|(_, instead)| *instead).collect()
}

#[test]
fn a_seed_decides_all_that_the_runtime_does() {
    let mut found = Vec::new();
    for path in files() {
        let name = path.to_string_lossy();
        let is_runtime = CRATES.iter().any(|folder| path.starts_with(folder));
        if is_runtime
            && name.ends_with(".rs")
            && !name.contains("tests")
            && !name.contains("/system/")
        {
            let source = fs::read_to_string(root().join(&path)).unwrap();
            found.extend(
                missing_in(&source)
                    .iter()
                    .map(|instead| format!("{name}: write `{instead}`")),
            );
        }
    }
    assert_eq!(found, [""; 0]);
}

#[test]
fn a_select_has_to_be_biased() {
    assert_eq!(
        missing_in("select! {\n    // Why.\n    biased;\n}"),
        [""; 0]
    );
    assert_eq!(missing_in("select! {\n    () = a => {}\n}"), ["biased;"]);
}
