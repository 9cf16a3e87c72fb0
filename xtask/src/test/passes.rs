//! Which tests run on which servers.

use super::build::{Kind, ONLY_FOR_RELEASES, Test};
use super::repetitions;

/// A run of some tests with one set of servers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pass {
    pub(super) name: &'static str,
    pub(super) services: &'static [&'static str],
    /// Pairs of a variable that tests read and the one that gives its value, without
    /// `GOQUEUE_TEST_`.
    pub(super) aliases: &'static [(&'static str, &'static str)],
    /// How many tests run at once. A number that followed the load would give a test other
    /// neighbours in each run.
    pub(super) jobs: usize,
    pub(super) runs: fn(&Test) -> bool,
}

/// The servers of the first tier.
const SERVERS: &[&str] = &["redis", "mariadb", "postgres", "sqs"];

/// Most tests with a server wait for it, or for a lease or a delay.
const MANY: usize = 16;

/// An integration test with one of these words in its name is not in the first tier.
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

/// The crates that are not in the first tier: the rigs, the benchmark, the examples and the guides.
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
    "goqueue-table",
];

/// The starts of the names of the tests that open what releases have stored, or use their settings
/// and routes.
const STORED: &[&str] = &[
    "compat stored_data::",
    "compat waits::",
    "compat routes::",
    "compat settings::",
];

/// `.ci/run` has this many of the first passes, and `cargo xtask release` the rest.
pub(super) const IN_GATE: usize = 5;

/// The first pass is the first tier, and the others are the second.
pub(super) const PASSES: [Pass; 14] = [
    Pass::usual("main", SERVERS, MANY, |test| home(test) == Some("main")),
    Pass::usual("unit", SERVERS, MANY, |test| home(test) == Some("unit")),
    Pass::usual("local", &[], 12, |test| home(test) == Some("local")),
    // Those on SQS sleep for up to a minute, since nothing wakes a job there.
    Pass::usual("stored", SERVERS, 24, |test| home(test) == Some("stored")),
    // These run cargo, which would take the processors from any test beside them.
    Pass::usual("compiling", &[], 1, |test| home(test) == Some("compiling")),
    Pass::usual("repetitions", SERVERS, MANY, |test| {
        home(test) == Some("repetitions")
    }),
    Pass::usual(
        "extras",
        &[
            "redis",
            "redis-cluster",
            "mariadb",
            "postgres",
            "pgbouncer",
            "sqs",
            "sqs-strict",
            "clients",
            "languages",
            "prometheus",
            "promtool",
        ],
        16,
        |test| home(test) == Some("extras"),
    ),
    // Each of these has nine workers that poll, and needs about a third of a core.
    Pass::usual("table", SERVERS, 4, |test| home(test) == Some("table")),
    Pass::usual("chaos", SERVERS, 6, |test| home(test) == Some("chaos")),
    Pass::usual(
        "browsers",
        &["redis", "postgres", "chromium", "schemathesis"],
        4,
        |test| home(test) == Some("browsers"),
    ),
    Pass::usual(
        "providers",
        &[
            "redis",
            "redis-cluster",
            "mariadb",
            "postgres",
            "pgbouncer",
            "sqs",
        ],
        12,
        |test| home(test) == Some("providers"),
    ),
    Pass {
        name: "oldest",
        services: &["redis-old", "mysql-old"],
        aliases: &[("REDIS_URL", "REDIS_OLD_URL"), ("MYSQL_URL", "MYSQL8_URL")],
        jobs: MANY,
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
        jobs: MANY,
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
        jobs: MANY,
        runs: |test| is_of(test, &["goqueue-mysql"]) && is_of_a_driver(test),
    },
];

impl Pass {
    /// Returns a pass on the usual versions of its servers.
    const fn usual(
        name: &'static str,
        services: &'static [&'static str],
        jobs: usize,
        runs: fn(&Test) -> bool,
    ) -> Self {
        Self {
            name,
            services,
            aliases: &[],
            jobs,
            runs,
        }
    }
}

/// Returns the one pass in which a test runs on the usual versions of its servers, if it can.
fn home(test: &Test) -> Option<&'static str> {
    let is_in_first_tier = !is_extra(test) && !test.is_repetition && !test.is_slow;
    let is_in_gate = !ONLY_FOR_RELEASES.contains(&test.package.as_str());

    Some(match test.package.as_str() {
        _ if is_in_first_tier => "main",
        _ if test.kind == Kind::Documentation => "compiling",
        _ if is_in_gate && test.kind == Kind::Unit => "unit",
        "goqueue-macros-ui" => "compiling",
        // A feature keeps these from plain `cargo test`, so they are not marked as ignored.
        "goqueue-http-tests" => "browsers",
        // Before the passes of a release, so that the gate has each test of plain `cargo test`.
        _ if is_in_gate && !test.needs_service => "local",
        _ if needs_mysql9(test) => return None,
        "goqueue-compat" if STORED.iter().any(|start| test.name.starts_with(start)) => "stored",
        "goqueue-table" => "table",
        _ if test.name.contains("chaos") => "chaos",
        _ if test.name.starts_with("cli providers::") => "providers",
        _ if is_extra(test) => "extras",
        _ => "repetitions",
    })
}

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
    use crate::release::STAGES;

    fn passes(package: &str, kind: Kind, name: &str) -> Vec<&'static str> {
        passes_of(Test::named(package, kind, name))
    }

    fn passes_of(mut test: Test) -> Vec<&'static str> {
        repetitions::mark([&mut test].into_iter());
        let passes = PASSES.iter().filter(|pass| (pass.runs)(&test));
        passes.map(|pass| pass.name).collect()
    }

    #[test]
    fn a_test_runs_in_the_passes_that_have_its_servers() {
        use Kind::{Integration, Unit};
        assert_eq!(passes("goqueue-core", Unit, "a_cluster_url"), ["unit"]);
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
        let expected = ["repetitions", "oldest", "newest", "mariadb"];
        assert_eq!(passes("goqueue-mysql", Kind::Integration, name), expected);
    }

    /// Returns the passes that `.ci/run` names, and the one of `cargo xtask test` alone.
    fn gate() -> Vec<&'static str> {
        let lines = include_str!("../../../.ci/run").lines();
        let named = lines.filter_map(|line| line.strip_prefix("run cargo xtask test --pass "));
        named.chain([PASSES[0].name]).collect()
    }

    #[test]
    fn the_gate_has_each_test_that_needs_no_service() {
        for (package, name) in [
            (
                "goqueue-core",
                "runtime shares::busy_queues_get_their_weights",
            ),
            ("goqueue-sqlite", "sqlite conformance::one_handle::c02::a"),
            ("goqueue-cli", "cli providers::a"),
            ("goqueue-macros-ui", "compile_errors a"),
            ("goqueue-table", "table like_sqs::keys"),
            ("goqueue-sim", "sim a"),
        ] {
            let mut test = Test::named(package, Kind::Integration, name);
            test.needs_service = false;

            let passes = passes_of(test);
            assert!(gate().contains(&passes[0]), "{name}: {passes:?}");
        }
    }

    #[test]
    fn each_pass_is_in_the_gate_or_in_the_checks_of_a_release() {
        for (number, pass) in PASSES.iter().enumerate() {
            assert_eq!(gate().contains(&pass.name), number < IN_GATE);

            let args = ["test", "--pass", pass.name];
            let is_in_release = STAGES.iter().any(|stage| stage.args == args);
            assert!(
                gate().contains(&pass.name) != is_in_release,
                "{}",
                pass.name
            );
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
