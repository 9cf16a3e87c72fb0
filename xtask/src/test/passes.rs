//! Which tests run on which servers.

use super::build::{Kind, Test};
use super::repetitions;

/// A run of some tests with one set of servers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pass {
    pub(super) name: &'static str,
    pub(super) services: &'static [&'static str],
    /// Pairs of a variable that tests read and the one that gives its value, without
    /// `GOQUEUE_TEST_`.
    pub(super) aliases: &'static [(&'static str, &'static str)],
    pub(super) runs: fn(&Test) -> bool,
}

/// An integration test with one of these words in its name belongs to the pass `extras`.
const EXTRAS: &[&str] = &[
    "chaos",
    "cluster",
    "localstack",
    "pgbouncer",
    "sentinel",
    "cli health::prometheus::",
    "cli process_one::",
    "cli providers::",
    // They run the examples in Python and Node.
    "cli languages::",
    // trybuild compiles the dependencies again.
    "compile_errors",
    // Cases that have run on their driver in the first tier, in another set-up.
    "conformance::fifo::",
    "conformance::one_handle::",
    "::sqs_fifo",
];

/// The crates whose tests all belong to the pass `extras`: the rigs, the benchmark, the examples
/// and the guides.
const EXTRA_CRATES: &[&str] = &[
    "goqueue-bench",
    "goqueue-chaos",
    "goqueue-compat",
    "goqueue-documents",
    "goqueue-examples",
    "goqueue-examples-observability",
    "goqueue-guides",
    "goqueue-http-tests",
    "goqueue-service",
    "goqueue-shop",
    "goqueue-sim",
];

/// The first pass is the first tier, and the others are the second.
pub(super) const PASSES: [Pass; 7] = [
    Pass {
        name: "main",
        services: &["redis", "mariadb", "postgres", "sqs"],
        aliases: &[],
        runs: |test| !is_extra(test) && !test.is_repetition && !test.is_slow,
    },
    Pass {
        name: "extras",
        services: &[
            "redis",
            "redis-cluster",
            "mariadb",
            "postgres",
            "pgbouncer",
            "schemathesis",
            "sqs",
            "sqs-strict",
            "chromium",
            "clients",
            "languages",
            "prometheus",
            "promtool",
        ],
        aliases: &[],
        runs: |test| (is_extra(test) || test.is_slow) && !test.is_repetition && !needs_mysql9(test),
    },
    Pass {
        name: "repetitions",
        services: &["redis", "mariadb", "postgres", "sqs"],
        aliases: &[],
        runs: |test| test.is_repetition && !repeats_table(test),
    },
    // Each of these tests needs about a third of a core. Beside the tests of `extras` and the builds
    // of `.ci/run`, a slow machine gives them so little that their waits time out.
    Pass {
        name: "table",
        services: &["redis", "mariadb", "postgres", "sqs"],
        aliases: &[],
        runs: repeats_table,
    },
    Pass {
        name: "oldest",
        services: &["redis-old", "mysql-old"],
        aliases: &[("REDIS_URL", "REDIS_OLD_URL"), ("MYSQL_URL", "MYSQL8_URL")],
        runs: |test| is_of(test, &["goqueue-redis", "goqueue-mysql"]) && is_of_a_driver(test),
    },
    Pass {
        name: "newest",
        services: &["valkey", "mysql", "postgres-new", "clients"],
        aliases: &[
            ("REDIS_URL", "VALKEY_URL"),
            ("REDIS_SERVER", "VALKEY_SERVER"),
            ("MYSQL_URL", "MYSQL9_URL"),
            ("POSTGRES_URL", "POSTGRES_NEW_URL"),
        ],
        runs: |test| {
            let drivers = ["goqueue-redis", "goqueue-mysql", "goqueue-postgres"];
            (is_of(test, &drivers) && !(test.is_repetition && is_of_the_core(test)))
                || needs_mysql9(test)
        },
    },
    Pass {
        name: "mariadb",
        services: &["mariadb-new"],
        aliases: &[("MYSQL_URL", "MARIADB_NEW_URL")],
        runs: |test| is_of(test, &["goqueue-mysql"]) && is_of_a_driver(test),
    },
];

pub(super) fn is_extra(test: &Test) -> bool {
    let has_word =
        test.kind == Kind::Integration && EXTRAS.iter().any(|word| test.name.contains(word));
    has_word || test.kind == Kind::Documentation || EXTRA_CRATES.contains(&test.package.as_str())
}

/// Returns whether a test is about a feature that the core builds on the calls of a driver.
fn is_of_the_core(test: &Test) -> bool {
    repetitions::subject(&test.name).is_some()
}

fn is_of_a_driver(test: &Test) -> bool {
    !test.is_repetition && !is_of_the_core(test)
}

/// Returns whether a test repeats a part of the table of operations on a further backend.
fn repeats_table(test: &Test) -> bool {
    test.is_repetition && is_table_on_server(&test.name)
}

pub(super) fn is_table_on_server(name: &str) -> bool {
    name.contains("facade operations::") && !name.contains("operations::memory::")
}

fn needs_mysql9(test: &Test) -> bool {
    is_extra(test) && test.name.contains("mysql9")
}

/// Returns whether a test belongs to one of these crates, and needs no other server than theirs.
fn is_of(test: &Test, crates: &[&str]) -> bool {
    crates.contains(&test.package.as_str()) && !is_extra(test)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(package: &str, kind: Kind, name: &str) -> Vec<&'static str> {
        let mut test = Test::named(package, kind, name);
        repetitions::mark([&mut test].into_iter());
        let passes = PASSES.iter().filter(|pass| (pass.runs)(&test));
        passes.map(|pass| pass.name).collect()
    }

    #[test]
    fn a_test_runs_in_the_passes_that_have_its_servers() {
        use Kind::{Integration, Unit};
        assert_eq!(passes("goqueue-core", Unit, "a_cluster_url"), ["main"]);
        assert_eq!(
            passes("goqueue-redis", Integration, "cluster::a"),
            ["extras"]
        );
        assert_eq!(
            passes("goqueue-chaos", Integration, "chaos mysql9_a"),
            ["newest"]
        );
        assert_eq!(
            passes("goqueue-mysql", Integration, "log::a"),
            ["main", "oldest", "newest", "mariadb"]
        );
    }

    #[test]
    fn a_slow_test_still_runs_on_each_version_of_its_server() {
        let name = "mysql shared::copies_of_rows_are_current_at_read_committed";
        let expected = ["extras", "oldest", "newest", "mariadb"];
        assert_eq!(passes("goqueue-mysql", Kind::Integration, name), expected);
    }

    #[test]
    fn each_part_of_the_table_runs_in_one_pass() {
        for (backend, expected) in [
            ("memory", "main"),
            ("transactions", "table"),
            ("postgres", "table"),
        ] {
            let name = format!("facade operations::{backend}::keys");
            assert_eq!(passes("goqueue", Kind::Integration, &name), [expected]);
        }
    }

    #[test]
    fn every_service_is_in_a_pass() {
        for service in crate::services::ALL {
            let has_it = |pass: &Pass| pass.services.contains(&service.name);
            assert!(PASSES.iter().any(has_it), "{}", service.name);
        }
    }
}
