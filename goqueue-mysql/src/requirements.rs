//! Refuses servers and tables on which the driver's statements would succeed, and still lose jobs
//! or run them twice.

use sqlx::MySqlConnection;

use crate::{
    error::Fault,
    migrate::{Server, ask},
    row,
    sql::sql,
};

/// The server's version and settings.
const SERVER: &str =
    "SELECT VERSION() AS version, @@max_allowed_packet AS max_packet, DATABASE() AS db";
const NAME: &str = "SELECT VERSION() AS version, @@version_comment AS comment, DATABASE() AS db";

const OLDEST_MARIADB: (u32, u32) = (10, 6);
const OLDEST_MYSQL: (u32, u32) = (8, 0);

const NOT_INNODB: &str = "goqueue relies on the row locks and transactions of InnoDB";

/// Servers with the protocol of MySQL, which name themselves in their version or its comment, and
/// why they are refused.
const IMITATIONS: [(&str, &str); 4] = [
    (
        "TiDB",
        "it takes no lock with SKIP LOCKED, so several workers would get the same job",
    ),
    (
        "Dolt",
        "it has no row locks, so several workers would get the same job",
    ),
    ("SingleStore", UNORDERED),
    ("MemSQL", UNORDERED),
];
const UNORDERED: &str =
    "its AUTO_INCREMENT is not consecutive, so ordering keys would point to other jobs";
/// Other servers with the protocol of MySQL, which are not known to be unsafe. The first two may
/// have shards.
const UNTESTED: [&str; 5] = ["Vitess", "PlanetScale", "OceanBase", "StarRocks", "Doris"];

/// Refuses servers on which jobs are unsafe. Returns a warning for others that are neither MySQL
/// nor MariaDB.
pub(crate) async fn check_name(connection: &mut MySqlConnection) -> Result<Option<String>, Fault> {
    let answers = ask(connection, NAME).await?;
    let Some(answer) = answers.first().and_then(|answer| answer.rows.first()) else {
        return Ok(None);
    };

    let version: String = row::get(answer, "version")?;
    let comment: String = row::get(answer, "comment")?;
    let text = format!("{version} {comment}").to_ascii_lowercase();
    let is_named = |name: &&str| text.contains(&name.to_ascii_lowercase());

    if let Some((name, why)) = IMITATIONS.iter().find(|(name, _)| is_named(name)) {
        return Err(Fault::Unusable(format!(
            "{name} is not supported: {why}; got `{version}`"
        )));
    }

    if UNTESTED[..2].iter().any(is_named) {
        let answers = match ask(connection, "SHOW VITESS_SHARDS").await {
            Err(fault) if !fault.is_transient() => Vec::new(),
            answers => answers?,
        };
        let rows = answers.iter().flat_map(|answer| &answer.rows);
        let shards: Vec<String> = rows
            .map(|shard| row::get(shard, "Shards"))
            .collect::<Result<_, _>>()?;

        let database: Option<String> = row::get(answer, "db")?;
        check_shards(&database.unwrap_or_default(), &shards)?;
    }

    let warning = |name| format!("{name} is untested: {NOT_INNODB}; got `{version}`");
    Ok(UNTESTED.into_iter().find(is_named).map(warning))
}

/// Refuses a keyspace of Vitess with several shards, which are written as `KEYSPACE/RANGE`.
fn check_shards(database: &str, shards: &[String]) -> Result<(), Fault> {
    let keyspace = database.split('@').next();
    match shards
        .iter()
        .filter(|shard| shard.split('/').next() == keyspace)
        .count()
    {
        0 | 1 => Ok(()),
        count => Err(Fault::Unusable(format!(
            "expected a keyspace with one shard, got {count}: a transaction across shards may commit in part"
        ))),
    }
}

/// Refuses tables that were converted to an engine without transactions.
pub(crate) async fn check_engines(
    connection: &mut MySqlConnection,
    prefix: &str,
) -> Result<(), Fault> {
    let answers = ask(connection, &sql!("other_engine", prefix)).await?;
    let Some(table) = answers.first().and_then(|answer| answer.rows.first()) else {
        return Ok(());
    };

    let name: String = row::get(table, "name")?;
    let engine: String = row::get(table, "engine")?;
    Err(Fault::Unusable(format!(
        "`{name}` uses the engine {engine}, and {NOT_INNODB}: run `ALTER TABLE {name} ENGINE = InnoDB`"
    )))
}

pub(crate) async fn check_server(connection: &mut MySqlConnection) -> Result<Server, Fault> {
    let answers = ask(connection, SERVER).await?;
    let Some(answer) = answers.first().and_then(|answer| answer.rows.first()) else {
        return Err(Fault::Unusable(
            "the server did not report its version".into(),
        ));
    };

    let version: String = row::get(answer, "version")?;
    match check_name(connection).await? {
        // The version number of an untested server does not show what that server supports.
        Some(warning) => tracing::warn!("{warning}"),
        None => check_version(&version)?,
    }

    let database: Option<String> = row::get(answer, "db")?;
    if database.is_none() {
        return Err(Fault::Unusable("no database selected".into()));
    }

    let max_packet: u64 = row::get(answer, "max_packet")?;
    let max_packet = usize::try_from(max_packet).unwrap_or(usize::MAX);
    Ok(Server {
        max_packet,
        has_log_index: true,
    })
}

fn is_mariadb(version: &str) -> bool {
    version.to_ascii_lowercase().contains("mariadb")
}

/// Parses the result of `SELECT VERSION()`: `10.11.6-MariaDB-…`, `8.4.0`, `9.1.0-…`.
pub(crate) fn check_version(version: &str) -> Result<(), Fault> {
    let mut numbers = version
        .split(|c: char| !c.is_ascii_digit())
        .map_while(|n| n.parse().ok());
    let found: (u32, u32) = (
        numbers.next().unwrap_or_default(),
        numbers.next().unwrap_or_default(),
    );

    let (name, oldest) = if is_mariadb(version) {
        ("MariaDB", OLDEST_MARIADB)
    } else {
        ("MySQL", OLDEST_MYSQL)
    };
    if found >= oldest {
        return Ok(());
    }

    Err(Fault::Unusable(format!(
        "expected {name} {}.{} or later, which has SKIP LOCKED; got `{version}`",
        oldest.0, oldest.1
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_keyspace_with_several_shards_is_refused() {
        let shards = ["jobs/0", "shop/-80", "shop/80-"].map(String::from);
        assert!(check_shards("jobs", &shards).is_ok());
        assert!(check_shards("shop", &shards).is_err());
        assert!(check_shards("shop@primary", &shards).is_err());
    }

    #[test]
    fn old_servers_are_refused_by_name() {
        for version in [
            "10.6.0-MariaDB",
            "10.11.19-MariaDB-0+deb12u1",
            "11.4.2-MariaDB",
            "8.0.36",
            "9.7.4",
        ] {
            assert!(check_version(version).is_ok(), "{version}");
        }

        for (version, name) in [
            ("10.5.9-MariaDB", "MariaDB 10.6"),
            ("5.7.44-log", "MySQL 8.0"),
            ("what", "MySQL 8.0"),
        ] {
            let problem = check_version(version).unwrap_err().to_string();
            assert!(
                problem.contains(name) && problem.contains(version),
                "{problem}"
            );
        }
    }
}
