//! Checks that each folder of this crate imports only from those below it.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

/// The folders of each floor, from the bottom. A folder may also import from those before it on its
/// own floor.
const FLOORS: &[(&str, &[&str])] = &[
    (
        "ground",
        &[
            "system",
            "error",
            "retry",
            "job",
            "codec",
            "dead_letter",
            "telemetry",
            "config",
            "driver",
            "dispatch",
        ],
    ),
    ("store", &["store"]),
    ("queue", &["queue", "transaction", "ending"]),
    ("worker", &["context", "registry", "middleware", "worker"]),
    (
        "features",
        &[
            "attempts",
            "history",
            "group_hold",
            "window",
            "group_rate",
            "limit",
            "step",
            "wait",
            "journal",
            "finished",
            "bulk",
            "batch",
            "workflow",
            "control",
            "remote",
            "outcome",
            "follow_up",
            "inspect",
            "backlog",
            "select",
            "schedule",
            "once",
            "unique",
            "erase",
            "mover",
            "key_usage",
        ],
    ),
    ("wiring", &["state", "wiring", "lib"]),
];

/// The folders that only hold features.
const GROUPS: &[&str] = &["features", "flow", "durable", "batches", "status", "admin"];

/// The imports that point upwards: from, to, the names that may be imported, and the public type
/// that forces it.
const EXCEPTIONS: &[(&str, &str, &[&str], &str)] = &[
    (
        "error",
        "job",
        &["JobId", "Enqueued", "JobStatus", "BatchId", "BatchStatus"],
        "`Error` has the ids, results and status of jobs and batches",
    ),
    (
        "retry",
        "job",
        &["JobId"],
        "`RetryPolicy::delay_after` takes the id, and `Envelope` has a policy",
    ),
    (
        "job",
        "context",
        &["JobContext", "MissingState"],
        "`Handler::handle` takes the context and may return its error",
    ),
    (
        "job",
        "schedule",
        &["Declared"],
        "`Job::schedule` returns it",
    ),
    (
        "config",
        "driver",
        &["DriverUrl", "tables"],
        "`Config` has the URL of a driver, which connects with a `Config`",
    ),
    (
        "driver",
        "dispatch",
        &["Dispatcher", "ReserveRequest"],
        "`Driver::dispatcher` returns the state of the code that calls drivers",
    ),
    (
        "registry",
        "schedule",
        &["Declared"],
        "`Registration` keeps `Job::schedule`",
    ),
];

/// Returns the code of a file or folder, without comments and unit tests.
fn code(path: &Path) -> String {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries.map(|entry| code(&entry.unwrap().path())).collect();
    }
    if path.to_str().unwrap().ends_with("tests.rs") {
        return String::new();
    }
    let text = fs::read_to_string(path).unwrap();
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Returns the code of each file or folder by its name, with the features in place of their groups.
fn folders_in(parent: &Path) -> BTreeMap<String, String> {
    let mut folders = BTreeMap::new();
    for entry in fs::read_dir(parent).unwrap() {
        let path = entry.unwrap().path();
        match path.file_stem().unwrap().to_str().unwrap() {
            "mod" => {}
            name if GROUPS.contains(&name) => folders.extend(folders_in(&path)),
            name => drop(folders.insert(name.to_owned(), code(&path))),
        }
    }
    folders
}

/// Reads a path or a group of paths from the start of `text`, and adds each one to `paths`. Returns
/// the rest.
fn read_paths<'a>(text: &'a str, mut path: Vec<&'a str>, paths: &mut Vec<Vec<&'a str>>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = rest.trim_start_matches([' ', '\n', ',']);
            if let Some(rest) = rest.strip_prefix('}') {
                return rest;
            }
            rest = read_paths(rest, path.clone(), paths);
            rest = &rest[rest.find([',', '}']).unwrap()..];
        }
    }
    let end = text
        .find(|c: char| !c.is_alphanumeric() && c != '_')
        .unwrap();
    path.push(&text[..end]);
    match text[end..].strip_prefix("::") {
        Some(rest) => read_paths(rest, path, paths),
        None => {
            paths.push(path);
            &text[end..]
        }
    }
}

fn paths_after<'a>(start: &str, code: &'a str) -> Vec<Vec<&'a str>> {
    let mut paths = Vec::new();
    for (at, _) in code.match_indices(start) {
        read_paths(&code[at + start.len()..], Vec::new(), &mut paths);
    }

    for path in paths.iter_mut().filter(|path| path[0] == "features") {
        let groups = path.iter().take_while(|name| GROUPS.contains(name)).count();
        path.drain(..groups);
    }

    // A path that ends at a group is the scope of a `pub(in …)`, and imports nothing.
    paths.retain(|path| !path.is_empty());
    paths
}

#[test]
fn imports_point_downwards_unless_a_released_type_forces_them() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let folders = folders_in(&source);
    let order = Vec::from_iter(
        FLOORS
            .iter()
            .flat_map(|(_, folders)| folders.iter().copied()),
    );
    assert_eq!(
        BTreeSet::from_iter(order.iter().copied()),
        folders.keys().map(String::as_str).collect(),
        "expected each folder on a floor"
    );
    let exported = paths_after("pub use ", &folders["lib"]);
    let mut upward = BTreeSet::new();
    for (height, from) in order.iter().enumerate() {
        for path in paths_after("crate::", &folders[*from]) {
            // A name at the root of the crate stands for its path.
            let is_meant = |export: &&Vec<&str>| export.len() > 1 && export.last() == path.first();
            let path = exported.iter().find(is_meant).unwrap_or(&path);
            if order[height + 1..].contains(&path[0]) {
                upward.insert((*from, path[0], path[path.len() - 1]));
            }
        }
    }
    let allowed = EXCEPTIONS
        .iter()
        .flat_map(|(from, to, names, _)| names.iter().map(move |name| (*from, *to, *name)));
    let allowed = BTreeSet::from_iter(allowed);
    let (new, unused) = (
        Vec::from_iter(upward.difference(&allowed)),
        Vec::from_iter(allowed.difference(&upward)),
    );
    assert!(new.is_empty(), "imports that point upwards: {new:?}");
    assert!(
        unused.is_empty(),
        "exceptions that are not needed: {unused:?}"
    );
}
