//! Checks that each folder of this crate uses only those below it, by imports and by calls.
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

/// The calls of methods that a higher folder adds to `Queue` or `JobContext`: from, to, the methods,
/// and the reason. Any folder may call those of `wiring`, which is there to plug features in.
const UPWARD_CALLS: &[(&str, &str, &[&str], &str)] = &[
    (
        "worker",
        "outcome",
        &["require_output"],
        "`WorkerBuilder::handle` takes a closure that returns an output",
    ),
    (
        "registry",
        "worker",
        &["answer_to_unreadable"],
        "only the type finds that it cannot read a payload",
    ),
    (
        "journal",
        "batch",
        &["begin_parts", "conclude_parts"],
        "the parts of a fan-out count for the step that has added them",
    ),
    (
        "journal",
        "once",
        &["allow_effects_again"],
        "each attempt of a step may ask for its receipts",
    ),
    (
        "wait",
        "outcome",
        &["forget_ends"],
        "a child that is called again has its former id",
    ),
    (
        "batch",
        "outcome",
        &["forget_ends"],
        "so has a member that is added again",
    ),
    (
        "workflow",
        "outcome",
        &["forget_ends"],
        "so has a job that is rerun",
    ),
    (
        "batch",
        "control",
        &["letters_among"],
        "the retry of a batch requeues its dead letters",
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

fn folders() -> BTreeMap<String, String> {
    folders_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"))
}

/// Returns the names of all folders, from the bottom.
fn order() -> Vec<&'static str> {
    let floors = FLOORS.iter();
    floors.flat_map(|(_, names)| *names).copied().collect()
}

fn name_after<'a>(start: &str, line: &'a str) -> Option<&'a str> {
    let (_, rest) = line.split_once(start)?;
    rest.split(['(', '<']).next()
}

/// Returns the methods that this code adds to `Queue` and `JobContext`, each with the text of a call.
/// Other crates have methods with names such as `send` and `store` too. So the calls of public methods,
/// and of `store`, are only recognized on a variable with the usual name.
fn added_methods(code: &str) -> Vec<(&str, String)> {
    let mut methods = Vec::new();
    let mut receiver = None;

    for line in code.lines() {
        match line {
            "impl Queue {" => receiver = Some("queue"),
            "impl JobContext {" => receiver = Some("cx"),
            "}" => receiver = None,
            _ => {}
        }

        if let (Some(receiver), Some(name)) = (receiver, name_after(" fn ", line)) {
            if line.starts_with("    pub ") || name == "store" {
                methods.push((name, format!("{receiver}.{name}(")));
            } else if line.starts_with("    pub(") {
                methods.push((name, format!(".{name}(")));
            }
        }
    }
    methods
}

#[test]
fn calls_of_methods_point_downwards_unless_they_are_listed() {
    let folders = folders();
    let order = order();
    let mut defined = BTreeSet::new();
    let mut upward = BTreeSet::new();

    for (height, from) in order.iter().enumerate() {
        // A call of a name that a lower folder has too is taken to mean that one.
        let lines = folders[*from].lines();
        defined.extend(lines.filter_map(|line| name_after("fn ", line)));

        // Messages quote calls, as in "call `queue.enqueue(job)`".
        let unquoted = folders[*from].lines().filter(|line| !line.contains('`'));
        let code = String::from_iter(unquoted.flat_map(str::split_whitespace));

        for to in order[height + 1..].iter().filter(|to| **to != "wiring") {
            for (name, call) in added_methods(&folders[*to]) {
                if !defined.contains(name) && code.contains(&call) {
                    upward.insert((*from, *to, name));
                }
            }
        }
    }

    let listed = UPWARD_CALLS
        .iter()
        .flat_map(|(from, to, names, _)| names.iter().map(move |name| (*from, *to, *name)));
    assert_eq!(upward, BTreeSet::from_iter(listed));
}

#[test]
fn imports_point_downwards_unless_a_released_type_forces_them() {
    let folders = folders();
    let order = order();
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
