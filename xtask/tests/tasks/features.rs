//! Checks that a program builds the dependencies of a feature only if it enables that feature.
//! Builds nothing.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{collections::BTreeSet, process::Command};

use crate::files::root;

/// Features of the facade, and the crates that only they bring.
const OPTIONAL: [(&str, &[&str]); 4] = [
    (
        "serve",
        &[
            "goqueue-serve",
            "axum",
            "hyper",
            "hyper-rustls",
            "hyper-util",
            "utoipa",
        ],
    ),
    ("encryption", &["chacha20poly1305"]),
    ("compression", &["miniz_oxide"]),
    ("job-logs", &["tracing-subscriber"]),
];
/// All other features but those for SQS, whose client uses hyper.
const OTHERS: &str = "redis,mysql,postgres,sqlite,web,metrics";

fn crates(features: &str) -> BTreeSet<String> {
    let tree = Command::new(env!("CARGO"))
        .args(
            "tree --locked --edges normal,build --prefix none --package goqueue --features"
                .split(' '),
        )
        .arg(features)
        .env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION")
        .current_dir(root())
        .output()
        .unwrap();
    assert!(tree.status.success(), "{tree:?}");
    let tree = String::from_utf8_lossy(&tree.stdout);
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    names.map(String::from).collect()
}

#[test]
fn a_feature_that_is_off_adds_no_dependency() {
    let without = crates(OTHERS);
    for (feature, own) in OPTIONAL {
        let with = crates(feature);
        for name in own {
            assert!(
                with.contains(*name) && !without.contains(*name),
                "{feature}: {name}"
            );
        }
    }
}

/// Otherwise the second tier would build the dependencies and all crates again.
#[test]
fn both_tiers_of_tests_build_dependencies_with_the_same_features() {
    let built = |selection: &[&str]| -> BTreeSet<String> {
        let tree = Command::new(env!("CARGO"))
            .args(["tree", "--locked", "--prefix=none", "--format={p} {f}"])
            .arg("--features=goqueue/metrics,goqueue/opentelemetry")
            .args(selection)
            .current_dir(root())
            .output()
            .unwrap();
        assert!(tree.status.success(), "{tree:?}");
        let tree = String::from_utf8_lossy(&tree.stdout).replace(" (*)", "");
        tree.lines().map(String::from).collect()
    };
    let (first, second) = (built(&[]), built(&["--workspace"]));
    assert_eq!(Vec::from_iter(first.difference(&second)), [""; 0]);
}

#[test]
fn only_the_feature_log_builds_the_log() {
    assert!(!crates(&format!("{OTHERS},serve,opentelemetry")).contains("goqueue-log"));
    assert!(crates("log").contains("goqueue-log"));
}

/// Otherwise a program with the feature would lack the log on MySQL, or its page in the dashboard.
#[test]
fn the_feature_log_reaches_each_crate_that_has_a_part_of_the_log() {
    let tree = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--locked",
            "--edges=normal",
            "--prefix=none",
            "--depth=1",
        ])
        .args([
            "--package=goqueue",
            "--features=log,mysql,serve",
            "--invert=goqueue-log",
        ])
        .env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION")
        .current_dir(root())
        .output()
        .unwrap();
    assert!(tree.status.success(), "{tree:?}");

    let tree = String::from_utf8_lossy(&tree.stdout);
    for part in ["middleware", "mysql", "report", "serve", "web"] {
        assert!(
            tree.contains(&format!("goqueue-{part} v")),
            "{part}: {tree}"
        );
    }
}

#[test]
fn the_metrics_build_no_dashboard() {
    let crates = crates("metrics");
    assert!(crates.contains("goqueue-report"));
    assert!(!crates.contains("goqueue-web") && !crates.contains("maud"));
}
