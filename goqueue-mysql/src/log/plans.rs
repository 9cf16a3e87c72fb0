//! Tests that the server executes the log's statements through an index, without a sort.

use goqueue_core::{Config, JobId};
use sqlx::{
    AssertSqlSafe, ConnectOptions, MySqlConnection, Row,
    mysql::{MySqlConnectOptions, MySqlRow},
};

use crate::{
    MysqlDriver,
    clock::NOW,
    session::send,
    sql::{Message as Text, without_comments},
};

/// Values for the placeholders of all statements.
const VALUES: &[(&str, &str)] = &[
    ("prefix", "goqueue"),
    ("now", NOW),
    ("topic", "'orders'"),
    ("group", "'g'"),
    ("groups", "'g', 'h'"),
    ("partition", "x'7031'"),
    ("partitions", "x'7031', x'7032'"),
    ("subscriber", "'s'"),
    ("instance", "7"),
    ("is_serial", "0"),
    ("offset", "500"),
    ("offsets", "500, 501, 502"),
    ("inline", "1024"),
    ("takeovers", "x'7031'"),
    ("changes", "last_offset = 7"),
    ("at", "1700000000000"),
    ("limit", "100"),
    ("new_at", "1700000000000"),
    ("receipt", "9"),
    ("visibility", "60000"),
    ("duration", "60000"),
    ("by", "60000"),
    ("retention", "60000"),
    ("dead", "60000"),
    ("valid", "60000"),
    ("by_pending", "FORCE INDEX (pending)"),
    ("which", ""),
    ("lock", "LOCK IN SHARE MODE"),
    ("after", ""),
    ("id", "x'31'"),
    (
        "deliveries",
        "(partition_key = x'7031' AND receipt = 9 AND `offset` IN (1,2,3)) OR \
         (partition_key = x'7032' AND receipt = 9 AND `offset` IN (1))",
    ),
    (
        "ranges",
        "(partition_key = x'7031' AND `offset` <= 100) OR (partition_key = x'7032' AND `offset` <= 9)",
    ),
    (
        "ids",
        "(id = x'31' AND partition_key = x'7031') OR (id = x'32' AND partition_key = x'7032')",
    ),
    ("places", "(partition_key = x'7031' AND `offset` IN (1, 2))"),
];

struct Tables {
    connection: MySqlConnection,
    database: String,
}

impl Tables {
    /// Creates a hundred partitions, ten with a thousand messages, some read by a group, and one
    /// with many open messages, on the server whose URL is in this variable.
    async fn on(variable: &str) -> Self {
        let url = std::env::var(variable).unwrap_or_else(|_| {
            panic!("{variable} is not set: `cargo xtask test` starts the server and sets it")
        });
        let (scheme, rest) = url.split_once("://").unwrap();
        let server = format!("{scheme}://{}", rest.split('/').next().unwrap());
        let database = format!("goqueue_log_plans_{}", JobId::new().as_uuid().simple());

        let options: MySqlConnectOptions = format!("{server}/mysql").parse().unwrap();
        let connection = options.disable_statement_logging().connect().await.unwrap();
        let mut tables = Self {
            connection,
            database,
        };

        let database = tables.database.clone();
        tables.run(&format!("CREATE DATABASE {database}")).await;
        tables.run(&format!("USE {database}")).await;
        let config = format!("driver = '{server}/{database}'\nmysql.acquire_timeout = '2m'");
        let config = Config::from_toml(&config).unwrap();
        MysqlDriver::connect(&config).await.unwrap();

        let ten = "(SELECT 0 AS d UNION ALL SELECT 1 UNION ALL SELECT 2 UNION ALL SELECT 3 \
                   UNION ALL SELECT 4 UNION ALL SELECT 5 UNION ALL SELECT 6 UNION ALL SELECT 7 \
                   UNION ALL SELECT 8 UNION ALL SELECT 9)";
        tables
            .run(&format!(
                "INSERT INTO goqueue_queue_messages (topic, partition_key, `offset`, id, \
                 published_at, payload) SELECT 'orders', CONCAT('p', a.d), \
                 1 + c.d + 10 * d.d + 100 * e.d, c.d + 10 * d.d + 100 * e.d, 1, 'x' \
                 FROM {ten} a, {ten} c, {ten} d, {ten} e"
            ))
            .await;

        for (group, done) in [("''", 0), ("'g'", 100), ("'h'", 200)] {
            tables
                .run(&format!(
                    "INSERT INTO goqueue_queue_offsets (topic, consumer_group, partition_key, \
                     last_offset, done_offset, announced_offset) SELECT 'orders', {group}, \
                     CONCAT('p', a.d + 10 * b.d), 1000, {done}, 1000 FROM {ten} a, {ten} b"
                ))
                .await;
        }

        tables
            .run(
                "INSERT INTO goqueue_queue_delivery_state SELECT topic, partition_key, 'g', \
                 `offset`, `offset` % 3, 1, 9, `offset` * 1000000000, NULL, NULL, 0 \
                 FROM goqueue_queue_messages WHERE partition_key IN ('p1', 'p2', 'p3')",
            )
            .await;

        tables
            .run(
                "INSERT INTO goqueue_queue_partition_leases SELECT topic, 'g', partition_key, 's', \
                 7, 1 FROM goqueue_queue_offsets WHERE consumer_group = ''",
            )
            .await;

        for table in ["messages", "offsets", "delivery_state", "partition_leases"] {
            tables
                .run(&format!("ANALYZE TABLE goqueue_queue_{table}"))
                .await;
        }

        tables
    }

    async fn run(&mut self, text: &str) {
        send(&mut self.connection, Text::of(text)).await.unwrap();
    }

    /// Requires that every table is read through one of `keys`, without a sort or a scan.
    async fn uses(&mut self, name: &str, keys: &[&str]) {
        let read = |name: &str| {
            let file = format!("{}/src/sql/log/{name}.sql", env!("CARGO_MANIFEST_DIR"));
            without_comments(std::fs::read_to_string(file).unwrap())
        };

        let mut statements = read(name)
            .replace("{unacked}", &read("across/lag_unacked"))
            .replace("{oldest}", &read("across/lag_oldest"))
            .replace("{states}", &format!(", {}", read("across/state")));
        for (slot, value) in VALUES {
            statements = statements.replace(&format!("{{{slot}}}"), value);
        }

        for statement in statements.split(';').filter(|text| !text.trim().is_empty()) {
            let text = format!("EXPLAIN FORMAT=TRADITIONAL {statement}");
            let rows = sqlx::raw_sql(AssertSqlSafe(text))
                .fetch_all(&mut self.connection)
                .await;
            let column = |row: &MySqlRow, name: &str| {
                let value: Option<String> = row.try_get_unchecked(name).unwrap();
                value.unwrap_or_default()
            };

            for row in rows.unwrap() {
                let [table, kind, key, extra] =
                    ["table", "type", "key", "Extra"].map(|name| column(&row, name));
                let plan = format!("{name}: {table} {kind} {key} {extra}");
                // Derived tables in the statement are always read completely.
                if table.is_empty() || table.starts_with('<') {
                    continue;
                }

                assert!(keys.contains(&key.as_str()), "{plan}\n{statement}");
                assert!(!matches!(kind.as_str(), "ALL" | "index"), "{plan}");
                assert!(
                    !extra.contains("filesort") && !extra.contains("temporary"),
                    "{plan}\n{statement}"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test --pass unit`"]
async fn every_statement_of_a_busy_log_uses_its_index() {
    every_statement_uses_its_index("GOQUEUE_TEST_MYSQL_URL").await;
}

async fn every_statement_uses_its_index(variable: &str) {
    let mut tables = Tables::on(variable).await;
    let primary = &["PRIMARY"][..];
    for (name, keys) in [
        ("across/heads", primary),
        ("across/try_heads", primary),
        ("across/ready", &["PRIMARY", "due"][..]),
        ("across/offsets_of_ids", &["ids"][..]),
        ("across/look", primary),
        ("across/look_open", &["PRIMARY", "due"][..]),
        ("across/waiting", &["PRIMARY", "pending"][..]),
        ("across/lag", &["PRIMARY", "pending"][..]),
        ("across/lags", primary),
        ("across/oldest", primary),
        ("across/window", primary),
        ("across/with_messages", primary),
        ("offsets/next_topic", primary),
        ("across/in_use", primary),
        ("offsets/forget", primary),
        ("offsets/finished", &["pending"][..]),
        ("across/ranges", &["PRIMARY", "pending"][..]),
        ("messages/times", primary),
        ("across/delete_places", primary),
        ("across/due", &["PRIMARY", "due"][..]),
        ("across/unread", primary),
        ("across/take", primary),
        ("across/forget_removed", primary),
        ("offsets/update", primary),
        ("across/lock_places", primary),
        ("across/deliveries", primary),
        ("across/ack", primary),
        ("across/move_watermarks", primary),
        ("across/read", primary),
        ("across/remove_some", primary),
        ("offsets/try_lock", primary),
        ("offsets/by_key", primary),
        ("offsets/group_keys", primary),
        ("offsets/groups", &["pending"][..]),
        ("offsets/stored", &["pending"][..]),
        ("deliveries/confirm", primary),
        ("deliveries/release", primary),
        ("across/stands", primary),
        ("offsets/partitions", primary),
        ("offsets/group_offsets", primary),
        ("leases/renew", primary),
        ("leases/held", primary),
        ("leases/release", primary),
        ("deliveries/extend", primary),
        ("deliveries/open", primary),
        ("messages/find", &["ids"][..]),
        ("messages/list", primary),
    ] {
        tables.uses(name, keys).await;
    }

    let database = tables.database.clone();
    tables.run(&format!("DROP DATABASE {database}")).await;
}
