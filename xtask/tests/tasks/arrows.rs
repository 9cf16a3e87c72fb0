//! Checks the dependencies between the crates against the diagram in ARCHITECTURE.md. A new crate
//! or a new dependency needs a line here.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use cargo_metadata::{DependencyKind, MetadataCommand, Package};

/// A crate, and the crates of this workspace that it may depend on.
type Rule = (&'static str, &'static [&'static str]);

const RULES: &[Rule] = &[
    ("goqueue-core", &[]),
    ("goqueue-log", &["goqueue-core"]),
    ("goqueue-macros", &[]),
    ("goqueue-macros-ui", &[]),
    ("goqueue-memory", &["goqueue-core"]),
    ("goqueue-redis", &["goqueue-core"]),
    ("goqueue-sql", &["goqueue-core"]),
    (
        "goqueue-mysql",
        &["goqueue-core", "goqueue-log", "goqueue-sql"],
    ),
    ("goqueue-postgres", &["goqueue-core", "goqueue-sql"]),
    ("goqueue-sqlite", &["goqueue-core"]),
    ("goqueue-sqs", &["goqueue-core"]),
    ("goqueue-report", &["goqueue-core", "goqueue-log"]),
    // The reports only with the feature `metrics`, for their test of health.
    (
        "goqueue-middleware",
        &["goqueue-core", "goqueue-log", "goqueue-report"],
    ),
    (
        "goqueue-web",
        &["goqueue-core", "goqueue-log", "goqueue-report"],
    ),
    (
        "goqueue-serve",
        &[
            "goqueue-core",
            "goqueue-log",
            "goqueue-middleware",
            "goqueue-report",
            "goqueue-web",
        ],
    ),
    (
        "goqueue-conformance",
        &["goqueue-core", "goqueue-log", "goqueue-memory"],
    ),
    (
        "goqueue",
        &[
            "goqueue-core",
            "goqueue-log",
            "goqueue-macros",
            "goqueue-middleware",
            "goqueue-memory",
            "goqueue-redis",
            "goqueue-mysql",
            "goqueue-postgres",
            "goqueue-sqlite",
            "goqueue-sqs",
            "goqueue-web",
            "goqueue-serve",
        ],
    ),
    ("goqueue-cli", &["goqueue", "goqueue-report"]),
    // Core only for its feature `simulation`.
    ("goqueue-sim", &["goqueue", "goqueue-core"]),
    // Tests the public crate with the servers and proxies of the conformance suite.
    (
        "goqueue-chaos",
        &["goqueue", "goqueue-conformance", "goqueue-sim"],
    ),
    ("goqueue-table", &[]),
    ("goqueue-compat", &["goqueue"]),
    ("goqueue-http-tests", &[]),
    ("goqueue-service", &["goqueue"]),
    ("goqueue-shop", &["goqueue"]),
    ("goqueue-documents", &["goqueue"]),
    ("goqueue-examples", &["goqueue"]),
    ("goqueue-examples-observability", &["goqueue"]),
    ("goqueue-guides", &["goqueue"]),
    ("goqueue-bench", &["goqueue"]),
    ("xtask", &[]),
];

/// The crates that must be optional dependencies, except in the conformance suite and in the crate
/// that serves the dashboard.
const OPTIONAL: &[&str] = &[
    "goqueue-memory",
    "goqueue-redis",
    "goqueue-mysql",
    "goqueue-postgres",
    "goqueue-sqlite",
    "goqueue-sqs",
    "goqueue-web",
    "goqueue-serve",
];

/// A dependency between two crates of the workspace. Dev-dependencies are ignored.
#[derive(Clone, Debug)]
struct Arrow {
    from: String,
    to: String,
    optional: bool,
}

fn arrows(packages: &[&Package]) -> Vec<Arrow> {
    let ours = |name: &str| packages.iter().any(|package| *package.name == name);
    let of = |package: &Package| -> Vec<Arrow> {
        let dependencies = package.dependencies.iter();
        let drawn = dependencies.filter(|d| d.kind != DependencyKind::Development && ours(&d.name));
        drawn
            .map(|dependency| Arrow {
                from: package.name.to_string(),
                to: dependency.name.clone(),
                optional: dependency.optional,
            })
            .collect()
    };
    packages.iter().flat_map(|package| of(package)).collect()
}

fn faults(crates: &[String], arrows: &[Arrow]) -> Vec<String> {
    let rule = |name: &str| {
        RULES
            .iter()
            .find(|(from, _)| *from == name)
            .map(|(_, to)| *to)
    };
    let unknown = crates
        .iter()
        .filter(|name| rule(name).is_none())
        .map(|name| format!("{name} has no rule"));
    let wrong = arrows.iter().filter_map(|Arrow { from, to, optional }| {
        if !rule(from)?.contains(&to.as_str()) {
            Some(format!("{from} -> {to} is not allowed"))
        } else if OPTIONAL.contains(&to.as_str())
            && !optional
            && !["goqueue-conformance", "goqueue-serve"].contains(&from.as_str())
        {
            Some(format!("{from} -> {to} is not optional"))
        } else {
            None
        }
    });
    unknown.chain(wrong).collect()
}

#[test]
fn every_arrow_is_allowed() {
    let metadata = MetadataCommand::new().no_deps().exec().unwrap();
    let packages = metadata.workspace_packages();
    let crates: Vec<_> = packages
        .iter()
        .map(|package| package.name.to_string())
        .collect();
    let arrows = arrows(&packages);
    assert!(
        arrows
            .iter()
            .any(|arrow| arrow.from == "goqueue" && arrow.to == "goqueue-core"),
        "the dependencies are incomplete: {arrows:?}"
    );
    assert_eq!(faults(&crates, &arrows), [""; 0]);
}

#[test]
fn a_wrong_arrow_is_found() {
    let arrow = |from: &str, to: &str, optional| Arrow {
        from: from.into(),
        to: to.into(),
        optional,
    };
    let crates = ["goqueue", "goqueue-rabbit", "goqueue-core"].map(String::from);
    let arrows = [
        arrow("goqueue", "goqueue-core", false),
        arrow("goqueue", "goqueue-memory", true),
        arrow("goqueue", "goqueue-redis", false),
        arrow("goqueue-core", "goqueue-memory", true),
        arrow("goqueue-memory", "goqueue", false),
    ];
    assert_eq!(
        faults(&crates, &arrows),
        [
            "goqueue-rabbit has no rule",
            "goqueue -> goqueue-redis is not optional",
            "goqueue-core -> goqueue-memory is not allowed",
            "goqueue-memory -> goqueue is not allowed",
        ]
    );
}
