//! The diagnosis of healthy, misconfigured and unavailable servers.

use super::{
    places::{Kind, Place, on_backends},
    program::{closed, goqueue, run},
};

/// Returns each check with its status.
fn findings(answer: &serde_json::Value) -> Vec<(String, String)> {
    let findings = answer["findings"].as_array().unwrap().iter();
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    findings
        .map(|finding| (text(&finding["check"]), text(&finding["status"])))
        .collect()
}

on_backends!(servers_that_are_well_have_nothing_to_mend: all);
async fn servers_that_are_well_have_nothing_to_mend(kind: Kind) {
    let place = Place::new(kind).await;
    // The PostgreSQL of the tests may run without `fsync`, which is a problem.
    let is_excused = |check: &str| kind == Kind::Postgres && check == "persistence";
    if [Kind::Mysql, Kind::Postgres, Kind::Sqlite].contains(&kind) {
        if let Some(path) = place.url.strip_prefix("sqlite://") {
            std::fs::remove_file(path).unwrap();
        }
        let before = place.run(&["doctor"]).stdout;
        let missing = match kind {
            Kind::Mysql => {
                "warning  schema version         the tables `goqueue_*` do not exist yet"
            }
            Kind::Postgres => "warning  tables",
            _ => "will be created",
        };
        assert!(before.contains(missing), "{before}");
        let migrated = place.run(&["migrate"]).out();
        assert!(
            migrated.starts_with("migrated the schema from version 0 to "),
            "{migrated}"
        );
        let again = place.run(&["migrate"]).out();
        assert!(
            again.starts_with("schema is up to date (version "),
            "{again}"
        );
    } else {
        let migrated = place.run(&["migrate"]).out();
        assert!(!migrated.starts_with("migrated"), "{migrated}");
        // SQS queues are created on first use.
        place.run(&["enqueue", "n", "1"]).out();
    }
    let answer = serde_json::from_str(&place.run(&["doctor", "--json"]).stdout).unwrap();
    let found = findings(&answer);
    let bad: Vec<_> = found
        .iter()
        .filter(|(_, status)| status == "problem" || status == "unknown")
        .filter(|(check, _)| !is_excused(check))
        .filter(|(check, _)| !(kind.is_sqs() && check == "blind spot"))
        .collect();
    assert!(bad.is_empty(), "{answer:#}");
    let expected: &[&str] = match kind {
        Kind::Redis => &[
            "eviction policy",
            "persistence",
            "permissions",
            "wake-ups",
            "role",
        ],
        Kind::RedisCluster => &["cluster slots", "eviction policy", "permissions"],
        Kind::Mysql => &[
            "schema version",
            "isolation level",
            "time zone",
            "index plan",
            "permissions",
            "log",
        ],
        Kind::Postgres => &["tables", "notifications", "role", "rights"],
        Kind::Sqlite => &["file", "schema", "write lock", "content"],
        Kind::Sqs | Kind::SqsFifo | Kind::SqsWithState => &["permissions", "queues"],
    };
    let status = |check: &str| {
        let found = found.iter().find(|(name, _)| name == check);
        found.map(|(_, status)| status.as_str())
    };
    let mut common = vec!["configuration"];
    if kind != Kind::Sqlite {
        common.push("lease against timeout");
        // A slow machine turns these into warnings.
        for check in ["reachable", "clock offset"] {
            assert!(status(check).is_some(), "{check}: {answer:#}");
        }
    }
    if [Kind::Redis, Kind::RedisCluster, Kind::Mysql].contains(&kind) {
        common.push("version");
    }
    for check in expected.iter().chain(&common) {
        assert_eq!(status(check), Some("good"), "{check}: {answer:#}");
    }
    if status("persistence") != Some("problem") {
        let text = place.run(&["doctor"]).out();
        let end = if kind.is_sqs() {
            ", 0 problems, 1 unknown\n"
        } else {
            ", 0 problems\n"
        };
        assert!(text.ends_with(end), "{text}");
    }
    place.leave().await;
}

#[test]
fn a_server_that_is_not_there_is_a_problem_with_a_fix() {
    for url in [
        &closed("redis://CLOSED"),
        &closed("redis-cluster://CLOSED"),
        &closed("mysql://root@CLOSED/x"),
    ] {
        let answer = run(goqueue().args(["doctor", "--driver", url]));
        assert_eq!(answer.code, Some(1), "{answer:?}");
        assert!(answer.stdout.contains("problem  reachable"), "{answer:?}");
        assert!(
            answer.stdout.contains("-> check that a server is running"),
            "{answer:?}"
        );
        assert!(answer.stdout.contains(", 1 problem"), "{answer:?}");
    }
}

#[test]
fn a_configuration_that_cannot_be_used_is_a_problem() {
    let answer = run(goqueue().args(["doctor", "--driver", &closed("mysql://CLOSED")]));
    assert_eq!(answer.code, Some(1), "{answer:?}");
    assert!(
        answer
            .stdout
            .contains("problem  configuration  config key `driver`: the URL has no database name"),
        "{answer:?}"
    );
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn wrong_logins_and_databases_say_what_to_correct() {
    let place = Place::new(Kind::Mysql).await;
    let url = Kind::Mysql.url();
    let (scheme, rest) = url.split_once("://").unwrap();
    let host = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
    let host = host.split('/').next().unwrap();
    let stranger = format!("{scheme}://stranger:hunter2@{host}/mysql");
    let answer = run(place.command(&["doctor"]).env("GOQUEUE_DRIVER", stranger));
    assert!(
        answer
            .stdout
            .contains("-> correct the user and password in the URL"),
        "{answer:?}"
    );
    assert!(!answer.stdout.contains("hunter2"), "{answer:?}");
    let nowhere = format!("{}/goqueue_nowhere", super::places::server_of(&url));
    let answer = run(place.command(&["doctor"]).env("GOQUEUE_DRIVER", nowhere));
    assert!(
        answer
            .stdout
            .contains("-> create the database, or correct its name"),
        "{answer:?}"
    );
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn tables_that_are_missing_are_a_problem_where_nobody_makes_them() {
    let place = Place::with(Kind::Mysql, "mysql.auto_migrate = false").await;
    let answer = place.run(&["doctor"]);
    assert_eq!(answer.code, Some(1), "{answer:?}");
    assert!(
        answer.stdout.contains("-> run `goqueue migrate` as a user"),
        "{answer:?}"
    );
    let said = place.run(&["queues"]).refused(1);
    assert!(said.contains("run `goqueue migrate`"), "{said}");
    place.run(&["migrate"]).out();
    place.run(&["doctor"]).out();
    place
        .sql("ALTER TABLE goqueue_dead_letters ENGINE = MyISAM")
        .await;
    let answer = place.run(&["doctor"]);
    assert!(
        answer
            .stdout
            .contains("-> `ALTER TABLE goqueue_dead_letters ENGINE = InnoDB`"),
        "{answer:?}"
    );
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn the_state_store_is_diagnosed_and_migrated_too() {
    let state = Place::new(Kind::Mysql).await;
    let settings = format!("state.url = '{}'\nmysql.auto_migrate = false", state.url);
    let place = Place::with(Kind::Sqs, &settings).await;
    let before = place.run(&["doctor"]);
    assert_eq!(before.code, Some(1), "{before:?}");
    assert!(
        before.stdout.contains("`state.url`: the tables"),
        "{before:?}"
    );
    let migrated = place.run(&["migrate"]).out();
    assert!(migrated.contains("`state.url`: migrated"), "{migrated}");
    place.run(&["pause", "mail"]).out();
    let invalid = run(place
        .command(&["config", "check"])
        .env("GOQUEUE_STATE__URL", "sqlite://"));
    assert!(invalid.refused(1).contains("`state.url`"));
    place.leave().await;
    state.leave().await;
}

#[test]
fn a_missing_url_is_a_warning() {
    let text = run(goqueue().arg("doctor")).out();
    assert!(
        text.contains("jobs are kept in the memory of each process"),
        "{text}"
    );
    assert!(!text.contains(" 0 warnings"), "{text}");
}

#[test]
fn a_further_backend_in_memory_is_a_warning() {
    let file = format!("sqlite://{}/unused.db", env!("CARGO_TARGET_TMPDIR"));
    for (variable, key) in [
        ("GOQUEUE_STATE__URL", "state.url"),
        ("GOQUEUE_FINISHED__URL", "finished.url"),
    ] {
        let text = run(goqueue()
            .args(["doctor", "--driver", &file])
            .env(variable, "memory://"))
        .out();
        let warning = text
            .lines()
            .find(|line| line.contains("kept in the memory of each process"));
        assert!(
            warning.is_some_and(|line| line.starts_with("warning") && line.contains(key)),
            "{text}"
        );
    }
}
