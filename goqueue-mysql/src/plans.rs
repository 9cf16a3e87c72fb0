//! Tests how the server executes the statements of a busy queue on large tables.

mod growth;

use std::time::Duration;

use goqueue_core::{
    Config, JobId, QueueName,
    driver::{ClaimRequest, Driver, QueueShare, Reserved},
};
use sqlx::{
    AssertSqlSafe, ConnectOptions, MySqlConnection, Row,
    mysql::{MySqlConnectOptions, MySqlRow},
};

use crate::{
    MysqlDriver,
    clock::{HELD, HELD_FROM},
    session::send,
    sql::{BEGIN, Message, Name, by_key, list, sql},
};

const PREFIX: &str = "goqueue";
const READY: usize = 5_000;
const DELAYED: usize = 1_000;

struct Tables {
    connection: MySqlConnection,
    driver: MysqlDriver,
    database: String,
}

impl Tables {
    /// Connects to the server whose URL is in this variable.
    async fn on(variable: &str) -> Self {
        let url = std::env::var(variable).unwrap_or_else(|_| {
            panic!("{variable} is not set: `cargo xtask test` starts the server and sets it")
        });
        let (scheme, rest) = url.split_once("://").unwrap();
        let server = format!("{scheme}://{}", rest.split('/').next().unwrap());
        let database = format!("goqueue_plans_{}", JobId::new().as_uuid().simple());

        let options: MySqlConnectOptions = format!("{server}/mysql").parse().unwrap();
        let mut connection = options.disable_statement_logging().connect().await.unwrap();
        run(&mut connection, &format!("CREATE DATABASE {database}")).await;
        run(&mut connection, &format!("USE {database}")).await;

        let config = Config::from_toml(
            "[mysql]\nacquire_timeout = '3m'\nanswer_timeout = '3m'\nidle_timeout = '20m'",
        )
        .unwrap()
        .with_driver(&*format!("{server}/{database}"));
        let driver = MysqlDriver::connect(&config).await.unwrap();

        Self {
            connection,
            driver,
            database,
        }
    }

    /// Inserts jobs directly, which is faster. `due` is an expression over `n`.
    async fn fill(&mut self, jobs: usize, due: &str) {
        // A table of ten rows, cross-joined.
        let ten = "(SELECT 0 AS d UNION ALL SELECT 1 UNION ALL SELECT 2 UNION ALL SELECT 3 \
                   UNION ALL SELECT 4 UNION ALL SELECT 5 UNION ALL SELECT 6 UNION ALL SELECT 7 \
                   UNION ALL SELECT 8 UNION ALL SELECT 9)";
        let numbers = format!(
            "SELECT a.d + 10 * b.d + 100 * c.d + 1000 * d.d AS n \
             FROM {ten} a, {ten} b, {ten} c, {ten} d"
        );

        let text = format!(
            "INSERT INTO goqueue_jobs (queue, id, visible_after, body) \
             SELECT 'q', UNHEX(REPLACE(UUID(), '-', '')), {due}, REPEAT('x', 100) FROM ({numbers}) numbers \
             WHERE n < {jobs} ORDER BY n"
        );
        run(&mut self.connection, &text).await;
        run(&mut self.connection, "ANALYZE TABLE goqueue_jobs").await;
    }

    /// Returns the EXPLAIN output of a statement: table, access type, key, extras.
    async fn explain(&mut self, statements: String) -> Vec<[String; 4]> {
        let mut plan = Vec::new();
        for statement in statements.split(';').filter(|text| !text.trim().is_empty()) {
            let text = format!("EXPLAIN FORMAT=TRADITIONAL {statement}");
            let rows = sqlx::raw_sql(AssertSqlSafe(text))
                .fetch_all(&mut self.connection)
                .await;

            let column = |row: &MySqlRow, name: &str| {
                let value: Option<String> = row.try_get_unchecked(name).unwrap();
                value.unwrap_or_default()
            };
            plan.extend(
                rows.unwrap()
                    .iter()
                    .map(|row| ["table", "type", "key", "Extra"].map(|name| column(row, name))),
            );
        }

        plan
    }

    async fn drop(mut self) {
        run(
            &mut self.connection,
            &format!("DROP DATABASE {}", self.database),
        )
        .await;
    }
}

async fn run(connection: &mut MySqlConnection, text: &str) {
    send(connection, Message::of(text)).await.unwrap();
}

/// Requires that every table is read through `key`, without a sort, a temporary table or a scan.
fn uses(plan: &[[String; 4]], key: &str) {
    let ours: Vec<_> = plan
        .iter()
        // Derived tables in the statement are always read completely.
        .filter(|[table, ..]| !table.is_empty() && !table.starts_with('<'))
        .filter(|[table, ..]| table != "verdict" && table != "ended")
        .collect();
    assert!(!ours.is_empty(), "{plan:?}");

    for [table, kind, used, extra] in ours {
        // See `scan.sql`.
        let key = if table == "claimed" { "PRIMARY" } else { key };
        assert_eq!(used, key, "{plan:?}");
        assert!(!matches!(kind.as_str(), "ALL" | "index"), "{plan:?}");
        assert!(
            !extra.contains("filesort") && !extra.contains("temporary"),
            "{plan:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn every_statement_of_a_busy_queue_uses_its_index() {
    every_statement_uses_its_index("GOQUEUE_TEST_MYSQL_URL").await;
}

async fn every_statement_uses_its_index(variable: &str) {
    let mut tables = Tables::on(variable).await;
    tables.fill(READY, "n").await;
    let far = format!("{} + 86400000 + n", crate::clock::NOW);
    tables.fill(DELAYED, &far).await;

    let name = QueueName::new("q").unwrap();
    let queue = Name(&name);
    let seqs = list(1000..1100);
    let leases =
        format!("leased = 1 AND ((token = 1 AND seq IN ({seqs}))) AND id IN (x'61', x'62')");
    let lanes = by_key(
        "ordering_key",
        [&[1], &[2], &[3]].map(|key| (&name, &key[..])),
    );
    let keys = lanes.replace("ordering_key", "unique_key");
    let verdicts = "SELECT 1 AS seq, 1 AS token, x'61' AS id, 100 AS delay, x'61' AS error, \
                    'x' AS reason UNION ALL SELECT 2, 1, x'62', 100, x'62', 'x'";

    // The optimizer scans small tables, so these need enough rows.
    let never = crate::clock::NEVER;
    for (table, columns, values) in [
        (
            "lanes",
            "queue, ordering_key, seq",
            "CONCAT('k', seq), seq + 1000000".to_owned(),
        ),
        (
            "lane_jobs",
            "queue, ordering_key, seq",
            "CONCAT('k', seq), seq + 1000000".to_owned(),
        ),
        (
            "unique_keys",
            "queue, unique_key, hold_until, taken_until, id",
            format!("CONCAT('k', seq), 0, {never} - seq % 2, id"),
        ),
        (
            "dead_letters",
            "queue, id, reason, attempts, died_at, error, body",
            format!("id, 'x', 1, {} - seq, 'x', 'x'", crate::clock::NOW),
        ),
        (
            "records",
            "kind, id, version, wakes_at, expires_at, value",
            format!("CONCAT('k', seq), seq, 0, {} + seq, 'x'", crate::clock::NOW),
        ),
    ] {
        let text = format!(
            "INSERT INTO goqueue_{table} ({columns}) SELECT 'q', {values} FROM goqueue_jobs \
             WHERE seq < 2000"
        );
        run(&mut tables.connection, &text).await;
        run(
            &mut tables.connection,
            &format!("ANALYZE TABLE goqueue_{table}"),
        )
        .await;
    }

    let none = "";
    uses(
        &tables
            .explain(sql!(
                "scan",
                PREFIX,
                queue = queue,
                from = none,
                except = none,
                limit = 100
            ))
            .await,
        "ready",
    );

    let from = "AND ((visible_after = 500 AND seq > 9) OR visible_after > 500)";
    uses(
        &tables
            .explain(sql!(
                "scan",
                PREFIX,
                queue = queue,
                from = from,
                except = none,
                limit = 100
            ))
            .await,
        "ready",
    );

    let plan = tables
        .explain(sql!("next_due", PREFIX, queue = queue))
        .await;
    assert_eq!(plan[0][3], "Select tables optimized away", "{plan:?}");

    uses(
        &tables
            .explain(sql!("take", PREFIX, lease = 1, seqs = seqs))
            .await,
        "PRIMARY",
    );
    uses(
        &tables.explain(sql!("fetch", PREFIX, seqs = seqs)).await,
        "PRIMARY",
    );

    uses(
        &tables
            .explain(sql!(
                "block",
                PREFIX,
                seqs = seqs,
                held = HELD,
                held_from = HELD_FROM
            ))
            .await,
        "PRIMARY",
    );
    uses(
        &tables
            .explain(sql!(
                "unblock",
                PREFIX,
                seqs = seqs,
                held = HELD,
                held_from = HELD_FROM
            ))
            .await,
        "PRIMARY",
    );

    uses(
        &tables.explain(sql!("lock_jobs", PREFIX, seqs = seqs)).await,
        "PRIMARY",
    );
    uses(
        &tables
            .explain(sql!("delete_jobs", PREFIX, leases = leases))
            .await,
        "PRIMARY",
    );

    uses(
        &tables
            .explain(sql!("extend", PREFIX, leases = leases, lease = 1))
            .await,
        "PRIMARY",
    );
    uses(
        &tables
            .explain(sql!("held_leases", PREFIX, leases = leases))
            .await,
        "PRIMARY",
    );

    uses(
        &tables
            .explain(sql!("retry", PREFIX, verdicts = verdicts))
            .await,
        "PRIMARY",
    );
    uses(
        &tables
            .explain(sql!(
                "release",
                PREFIX,
                offset = crate::routing::OFFSET,
                verdicts = verdicts
            ))
            .await,
        "PRIMARY",
    );

    let plan = tables
        .explain(sql!("dead_letter_jobs", PREFIX, verdicts = verdicts))
        .await;
    let jobs: Vec<_> = plan.iter().filter(|row| row[0] == "job").cloned().collect();
    uses(&jobs, "PRIMARY");

    uses(
        &tables
            .explain(sql!("key_holders", PREFIX, keys = keys))
            .await,
        "PRIMARY",
    );
    let places = "SELECT x'6b31' AS ordering_key, 1000001 AS seq UNION ALL SELECT x'6b32', 1000002";
    uses(
        &tables
            .explain(sql!("leave_lanes", PREFIX, queue = queue, places = places))
            .await,
        "PRIMARY",
    );
    uses(
        &tables.explain(sql!("free_keys", PREFIX, keys = keys)).await,
        "PRIMARY",
    );

    uses(
        &tables
            .explain(sql!("read_lanes", PREFIX, lanes = lanes))
            .await,
        "PRIMARY",
    );
    uses(
        &tables
            .explain(sql!("lock_lanes", PREFIX, lanes = lanes))
            .await,
        "PRIMARY",
    );
    uses(
        &tables
            .explain(sql!("close_lanes", PREFIX, lanes = lanes))
            .await,
        "PRIMARY",
    );

    uses(
        &tables
            .explain(sql!(
                "drop_letters",
                PREFIX,
                queue = queue,
                retention = 86_400_000,
                limit = 500
            ))
            .await,
        "died",
    );
    uses(
        &tables
            .explain(sql!("expired_keys", PREFIX, queue = queue, limit = 500))
            .await,
        "taken",
    );

    let plan = tables
        .explain(sql!(
            "find_job",
            PREFIX,
            queue = queue,
            id = "x'00'",
            held = HELD,
            held_from = HELD_FROM,
            lock = "FOR UPDATE"
        ))
        .await;
    // Only the subquery, which takes no locks, may read the whole table.
    assert_ne!(plan[0][1], "ALL", "{plan:?}");

    let records =
        "(kind = x'71' AND id IN (x'6b31', x'6b32')) OR (kind = x'72' AND id IN (x'6b31'))";
    for statement in [
        sql!("read_records", PREFIX, keys = records),
        sql!("record_versions", PREFIX, keys = records),
        sql!(
            "take_due_records",
            PREFIX,
            keys = records,
            hold = 1,
            caller = 1,
            never = never
        ),
        sql!(
            "dead_letters",
            PREFIX,
            queue = "'q'",
            which = "AND id < x'71'",
            order = "DESC",
            limit = 100
        ),
        sql!(
            "list_records",
            PREFIX,
            kind = "x'71'",
            after = "x'6b31'",
            never = never,
            limit = 100
        ),
    ] {
        uses(&tables.explain(statement).await, "PRIMARY");
    }

    uses(
        &tables
            .explain(sql!("expired_records", PREFIX, limit = 500))
            .await,
        "expired",
    );

    // The open reservation has locked only the rows it returned: the next reservation gets other
    // rows.
    let before = rows_read(&mut tables.connection).await;
    let mut open = Message::new();
    open.add(BEGIN);
    let place = open.add(sql!(
        "scan",
        PREFIX,
        queue = queue,
        from = none,
        except = none,
        limit = 10
    ));
    let answers = send(&mut tables.connection, open).await.unwrap();
    assert_eq!(answers[place].rows.len(), 10);

    let read = rows_read(&mut tables.connection).await - before;
    assert!(
        (10..=20).contains(&read),
        "{read} rows read for 10 of {READY} jobs"
    );

    let jobs = claim(&tables.driver, 10).await;
    assert_eq!(jobs.len(), 10, "one reservation must not block another");
    run(&mut tables.connection, "ROLLBACK").await;

    tables.drop().await;
}

/// Claims this many jobs.
async fn claim(driver: &MysqlDriver, max: usize) -> Vec<Reserved> {
    let from = QueueShare::new(QueueName::new("q").unwrap(), max);
    let request = ClaimRequest::new(vec![from], Duration::from_secs(60));
    driver.claim(request).await.unwrap().remove(0).jobs
}

/// Returns how many index entries this connection has read.
async fn rows_read(connection: &mut MySqlConnection) -> u64 {
    let text =
        "SHOW SESSION STATUS WHERE Variable_name IN ('Handler_read_key', 'Handler_read_next')";
    let rows = sqlx::raw_sql(text).fetch_all(connection).await.unwrap();
    let count = |row: &MySqlRow| row.get_unchecked::<String, _>(1).parse::<u64>().unwrap();
    rows.iter().map(count).sum()
}
