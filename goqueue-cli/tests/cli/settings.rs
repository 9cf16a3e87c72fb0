//! Compares the table of all settings with what the runtime and the drivers accept. This crate has
//! all drivers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use goqueue::{
    Config, Queue,
    memory::{MemoryConfig, MemoryDriver},
    mysql::MysqlConfig,
    postgres::PostgresConfig,
    redis::RedisConfig,
    serve::Server,
    sqlite::SqliteConfig,
    sqs::SqsConfig,
};

use crate::references::page;

static PAGE: LazyLock<String> = LazyLock::new(|| page("settings.md"));
const UNKNOWN: &str = "unknown field `unknown`";

/// Returns the default of each key on the page. It is in backticks if it is a value.
fn documented() -> BTreeMap<&'static str, &'static str> {
    let mut rows = BTreeMap::new();
    for row in PAGE.lines().filter_map(|line| line.strip_prefix("| `")) {
        let [key, default, meaning] = row.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("expected three cells, got {row}");
        };
        assert!(meaning.ends_with(". |"), "expected a sentence, got {row}");
        let key = key.trim_end_matches('`');
        assert_eq!(rows.insert(key, default), None, "{key} has two rows");
    }
    rows
}

/// Everything that a file configures.
#[derive(Debug, PartialEq)]
struct Loaded {
    runtime: String,
    memory: MemoryConfig,
    mysql: MysqlConfig,
    postgres: PostgresConfig,
    redis: RedisConfig,
    sqlite: SqliteConfig,
    sqs: SqsConfig,
}

fn load(file: &str) -> goqueue::Result<Loaded> {
    let config = Config::from_toml(file)?;
    // The values of `[serve]` and `[forward]` are private, so only their keys are compared.
    Server::check(&Queue::new(MemoryDriver::new()).with_config(config.clone()))?;
    Ok(Loaded {
        runtime: format!("{config:?}"),
        memory: config.driver_table("memory")?,
        mysql: config.driver_table("mysql")?,
        postgres: config.driver_table("postgres")?,
        redis: config.driver_table("redis")?,
        sqlite: config.driver_table("sqlite")?,
        sqs: config.driver_table("sqs")?,
    })
}

/// Returns the names that the error about `file` lists after `problem`.
fn suggested(file: &str, problem: &str) -> Option<Vec<String>> {
    let error = load(file).err()?.to_string();
    let (_, list) = error.split_once(problem)?;
    let names = list.split('`').skip(1).step_by(2);
    Some(names.map(str::to_owned).collect())
}

/// Adds the keys at and below `path`. A table reveals its keys in the error about an unknown one.
fn add_accepted(path: &str, keys: &mut BTreeSet<String>) {
    assert!(path.matches('.').count() < 4, "{path} is nested too deeply");
    for table in [path.to_owned(), format!("{path}.NAME")] {
        if let Some(names) = suggested(&format!("{table}.unknown = 1"), UNKNOWN) {
            for name in names {
                add_accepted(&format!("{table}.{name}"), keys);
            }
            return;
        }
    }
    keys.insert(path.to_owned());
}

#[test]
fn the_table_has_exactly_the_keys_that_are_accepted() {
    let mut accepted = BTreeSet::new();
    for (file, problem) in [("unknown = 1", UNKNOWN), ("[unknown]", "unknown table")] {
        for name in suggested(file, problem).unwrap() {
            add_accepted(&name, &mut accepted);
        }
    }
    let documented: BTreeSet<_> = documented().into_keys().map(str::to_owned).collect();
    let missing: Vec<_> = accepted.difference(&documented).collect();
    let unknown: Vec<_> = documented.difference(&accepted).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "docs/src/settings.md lacks {missing:?}, and has the unknown keys {unknown:?}; references/settings.rs lists its tables"
    );
}

#[test]
fn setting_a_key_to_its_documented_default_changes_nothing() {
    let mut compared = 0;
    for (key, default) in documented() {
        let Some(value) = default.strip_prefix('`') else {
            continue;
        };
        let empty_table = key.rsplit_once('.').map(|(table, _)| format!("[{table}]"));
        let mut without = empty_table.unwrap_or_default();
        let mut with = format!("{key} = {}", value.trim_end_matches('`'));
        // The default of the jitter depends on whether a delay is set.
        if key.starts_with("retry.") {
            without += "\njitter = 0.0";
            with += "\nretry.jitter = 0.0";
        }

        let without = load(&without).unwrap();
        let with = load(&with).unwrap();
        assert_eq!(with, without, "{key}");
        compared += 1;
    }
    assert!(compared > 40, "only {compared} defaults were found");
}

#[test]
fn a_wrong_default_would_be_noticed() {
    for file in ["worker.lease = '61s'", "sqs.max_delay = '14m'"] {
        let (table, _) = file.split_once('.').unwrap();
        assert_ne!(load(file).unwrap(), load(&format!("[{table}]")).unwrap());
    }
}
