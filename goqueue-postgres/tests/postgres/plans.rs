//! Each statement uses the same indexes, whatever the statistics say.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{collections::BTreeMap, fs};

use goqueue_core::driver::NewJob;
use goqueue_postgres::sqlx::{self, AssertSqlSafe, Executor, PgConnection, Row};

use crate::{
    growth::{BEGIN, reading},
    sql,
    support::*,
};

/// The files with slots, and the statements that are made of them.
const FILLED: [(&str, &str); 37] = [
    ("ack", sql::ACK),
    ("ack_ordered", sql::ACK_ORDERED),
    ("extend", sql::EXTEND),
    ("restart", sql::RESTART),
    ("claim", sql::CLAIM),
    ("claim within size", sql::CLAIM_WITHIN_SIZE),
    ("claim priority", sql::CLAIM_PRIORITY),
    ("export_remove", sql::EXPORT_REMOVE),
    ("join_claimed", sql::JOIN_CLAIMED),
    ("key_holders", sql::KEY_HOLDERS),
    ("key_holders pinned", sql::PIN_HOLDERS),
    ("may_number", sql::MAY_NUMBER),
    ("peek", sql::PEEK),
    ("peek_among", sql::PEEK_AMONG),
    ("peek_containing", sql::PEEK_CONTAINING),
    ("purge", sql::PURGE),
    ("push_if_free", sql::PUSH_IF_FREE),
    ("push_unique", sql::PUSH_UNIQUE),
    ("push_unique by key", sql::PUSH_BY_KEY),
    ("raise", sql::RAISE),
    ("raise uncommitted", sql::RAISE_UNCOMMITTED),
    ("set_priority", sql::SET_PRIORITY),
    ("remove_job", sql::REMOVE_JOB),
    ("remove_job keeping hold", sql::REMOVE_JOB_KEEPING_HOLD),
    ("remove_job_in", sql::REMOVE_JOB_IN),
    ("remove_jobs", sql::REMOVE_JOBS),
    ("runs", sql::RUNS),
    ("runs_of_jobs", sql::RUNS_OF_JOBS),
    ("runs_with", sql::RUNS_WITH),
    ("runs_with_tag", sql::RUNS_WITH_TAG),
    ("settle", sql::SETTLE),
    ("settle_groups", sql::SETTLE_GROUPS),
    ("skip_window", sql::SKIP_WINDOW),
    ("sort", sql::SORT),
    ("standing", sql::STANDING),
    ("take_keys", sql::TAKE_KEYS),
    ("try_keys", sql::TRY_KEYS),
];

/// These are planned for each call, so a plan for small tables never runs on large ones.
const NOT_PREPARED: [&str; 13] = [
    "dead_letter",
    "delete_dead",
    "delete_runs",
    "due_records",
    "maintain",
    "old_runs",
    "peek",
    "peek_among",
    "peek_containing",
    "remove_jobs",
    "requeue",
    "runs_with_tag",
    "skip_window",
];

const PLAIN_JOBS: &str = "INSERT INTO goqueue_jobs (queue, body) SELECT 'q', repeat('x', 100)::bytea FROM generate_series(1, 3000);";
const ANALYZE: &str = "ANALYZE goqueue_jobs, goqueue_held_keys, goqueue_dead_letters, goqueue_records, goqueue_finished, goqueue_finished_tags;";
/// Leaves a row or two, in indexes that are large.
const DRAIN: &str = "UPDATE goqueue_jobs SET ordering_key = NULL, group_key = NULL WHERE seq < (SELECT max(seq) FROM goqueue_jobs);
    DELETE FROM goqueue_jobs WHERE ordering_key IS NULL;
    DELETE FROM goqueue_records WHERE id NOT IN ('2999', '3000'); DELETE FROM goqueue_held_keys WHERE unique_key <> '3000';";

/// Adds rows to all tables and partial indexes.
fn fill(rows: usize) -> String {
    let rows = format!("FROM generate_series(1, {rows}) AS n");
    format!(
        r#"INSERT INTO goqueue_jobs (queue, body, group_key, ordering_key, unique_key, has_key, visible_after)
        SELECT 'q', '{{"route":"hc0001', 'q ' || n % 50 || '-', n, n, true, now() + n * interval '1 s' {rows};
        INSERT INTO goqueue_held_keys SELECT 'q', n, gen_random_uuid(), now() {rows};
        INSERT INTO goqueue_dead_letters (queue, id, reason, attempts, error, body) SELECT 'q', gen_random_uuid(), '', 1, '', '' {rows};
        INSERT INTO goqueue_records SELECT 'k', n, 1, '', CASE WHEN n % 2 = 0 THEN now() END {rows};
        INSERT INTO goqueue_finished (ended_at, id, name, queue, outcome, tags, details)
        SELECT now(), gen_random_uuid(), 'n', 'q', 'dead', '{{}}', '{{}}' {rows};
        INSERT INTO goqueue_finished_tags SELECT now(), n, 't' {rows};"#
    )
}

fn statements() -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/sql")).unwrap() {
        let path = file.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        // That one is a script.
        if path.is_file() && name != "sequences" {
            all.insert(name.into(), fs::read_to_string(&path).unwrap());
        }
    }
    all.extend(FILLED.map(|(name, text)| (name.into(), text.into())));
    for text in all.values_mut() {
        *text = text.replace("{column}", "name").replace("{condition}", "");
        // The driver binds these as numbers.
        for (word, n) in [("LIMIT", 2), ("LIMIT", 3), ("OFFSET", 3), ("FIRST", 5)] {
            let limit = format!("{word} (SELECT ${n}");
            *text = text.replace(&limit, &format!("{limit}::bigint"));
        }
    }
    all.retain(|_, text| text.contains("goqueue_"));
    all
}

/// Returns the scans of the driver's tables in the plan for any parameters, each with the number of
/// its conditions.
async fn scans(connection: &mut PgConnection, statement: &str) -> Vec<String> {
    let prepare = format!("PREPARE explained AS {statement}");
    connection.execute(AssertSqlSafe(prepare)).await.unwrap();
    let count =
        "SELECT cardinality(parameter_types) FROM pg_prepared_statements WHERE name = 'explained'";
    let count: i32 = connection.fetch_one(count).await.unwrap().get(0);
    let values = format!("({})", vec!["NULL"; count as usize].join(", ")).replace("()", "");
    let explain = format!("EXPLAIN (COSTS OFF) EXECUTE explained {values}; DEALLOCATE explained");
    let mut scans = Vec::<String>::new();
    for row in connection.fetch_all(AssertSqlSafe(explain)).await.unwrap() {
        let line = row.get::<&str, _>(0).trim_start_matches([' ', '-', '>']);
        if line.contains("Scan") && line.contains(" on goqueue_") {
            let table = line.split(' ').find(|word| word.starts_with("goqueue_"));
            let way = line.split(' ').next().unwrap();
            scans.push(format!("{way} {}", table.unwrap()));
        } else if line.starts_with("Index Cond:")
            && let Some(scan) = scans.last_mut().filter(|scan| !scan.contains(':'))
        {
            *scan += &format!(": {}", line.matches(" AND ").count() + 1);
        }
    }
    scans.sort();
    scans.dedup();
    scans
}

#[tokio::test]
async fn each_statement_has_the_same_plan_with_any_statistics() {
    let (all, few) = (PLAIN_JOBS.to_owned() + &fill(3_000), fill(2));
    let (statements, mut expected) = (statements(), BTreeMap::new());
    for (statistics, setup, is_large) in [
        ("fresh", [&*all, ANALYZE, ""], true),
        ("none", ["", "", ""], false),
        ("empty", [ANALYZE, "", ""], false),
        ("few", [&few, ANALYZE, ""], false),
        ("empty, then filled", [ANALYZE, &all, ""], true),
        (
            "plain, then filled",
            [PLAIN_JOBS, ANALYZE, &fill(3_000)],
            true,
        ),
        ("drained", [&all, DRAIN, ANALYZE], false),
    ] {
        let database = Database::new().await;
        database.driver().await;
        let mut connection = database.connection().await;
        // In one transaction, which no autovacuum sees.
        let begin = format!(
            "{BEGIN}; SET LOCAL plan_cache_mode = force_generic_plan; {}",
            setup.concat()
        );
        connection.execute(AssertSqlSafe(begin)).await.unwrap();
        for (name, statement) in &statements {
            if is_large || !NOT_PREPARED.contains(&name.as_str()) {
                let scans = scans(&mut connection, statement).await;
                assert!(
                    !scans.concat().contains("Seq "),
                    "{name}, {statistics}: {scans:?}"
                );
                let fresh = expected.entry(name).or_insert(scans.clone());
                assert_eq!(&scans, fresh, "{name}, {statistics}");
            }
        }
        drop(connection);
        database.drop().await;
    }
    assert!(expected.values().flatten().count() > 80, "{expected:?}");
}

#[tokio::test]
async fn the_functions_read_few_rows_of_jobs_that_the_statistics_lack() {
    for jobs in [400, 4_000] {
        let database = Database::new().await;
        let driver = database.driver().await;
        let analyzed = format!(
            "ALTER TABLE goqueue_jobs SET (autovacuum_enabled = off); {PLAIN_JOBS} {ANALYZE}"
        );
        database.run(&analyzed).await;
        let grouped = |n: usize| NewJob {
            queue: queue("g"),
            body: format!(r#"{{"route":"hc0001{:032}"}}"#, n % 40).into(),
            ..job("")
        };
        for first in (0..jobs).step_by(400) {
            push(&driver, (first..first + 400).map(grouped).collect()).await;
        }
        let mut tx = database.connection().await;
        tx.execute(BEGIN).await.unwrap();
        let end = sqlx::query("DELETE FROM goqueue_jobs WHERE seq = 3001 RETURNING has_key");
        let (rows, read) = reading(&mut tx, end).await;
        assert!(rows == 1 && read < 30, "{jobs}: {rows} rows, {read} read");
        drop(tx);
        database.drop().await;
    }
}

#[tokio::test]
async fn a_list_does_not_pass_deleted_records() {
    for deleted in [60, 600] {
        let database = Database::new().await;
        database.driver().await;
        let fill = format!(
            "INSERT INTO goqueue_records SELECT 'waiter', 'a', 1, '', NULL
            UNION ALL SELECT 'waiter', 'b' || n, -1, ''::bytea, now() FROM generate_series(1, {deleted}) AS n"
        );
        database.run(&fill).await;
        let mut tx = database.connection().await;
        tx.execute(BEGIN).await.unwrap();
        let list = sqlx::query(sql!("list_records"))
            .bind("waiter")
            .bind("")
            .bind(4_i64);
        assert_eq!(reading(&mut tx, list).await, (1, 1));
        drop(tx);
        database.drop().await;
    }
}

/// Planning one of these takes longer than running it for one job.
#[tokio::test]
async fn the_statements_of_single_jobs_are_not_planned_for_each_call() {
    let database = Database::new().await;
    database.driver().await;
    let mut connection = database.connection().await;
    connection.execute(BEGIN).await.unwrap();

    let job = "'{q}', ARRAY[gen_random_uuid()::text], '{0}', '{k}', '{body}'";
    let record = "'{kind}', '{id}', '{1}', '{value}', '{60}', '{NULL}', '{-1}'";
    for (name, statement, values) in [
        ("push", sql!("push"), job.to_owned()),
        ("push_one", sql!("push_one"), job.to_owned()),
        (
            "push_ordered",
            sql!("push_ordered"),
            format!("{job}, '{{f}}'"),
        ),
        (
            "push_unique",
            sql::PUSH_UNIQUE,
            format!("{job}, '{{key}}', '{{0}}', '{{0}}', '{{0}}', '{{NULL}}', '{{}}'"),
        ),
        ("write_records", sql!("write_records"), record.to_owned()),
        (
            "forget_records",
            sql!("forget_records"),
            "'{kind}', '{id}'".to_owned(),
        ),
    ] {
        // The server makes five plans for the values before it considers one for any values.
        let calls = format!("EXECUTE {name} ({values});").repeat(8);
        let script = format!("PREPARE {name} AS {statement}; {calls}");
        connection.execute(AssertSqlSafe(script)).await.unwrap();

        let plans =
            sqlx::query_scalar("SELECT custom_plans FROM pg_prepared_statements WHERE name = $1");
        let plans: i64 = plans.bind(name).fetch_one(&mut connection).await.unwrap();
        assert_eq!(plans, 5, "{name}");
    }

    drop(connection);
    database.drop().await;
}
