//! Checks of the message log's tables, which are skipped if the log is not used.

use goqueue_core::driver::Finding;
use sqlx::MySqlConnection;

use super::{
    number,
    tables::{Plan, Tables, engine, kept, rights},
};
use crate::{config::MysqlConfig, error::Fault, sql::sql};

/// The schema version with all tables of the log.
pub(super) const SINCE: u32 = 6;

const TABLES: Tables = Tables {
    names: &[
        "queue_messages",
        "queue_delivery_state",
        "queue_offsets",
        "queue_partition_leases",
        "queue_subscriber_heartbeats",
    ],
    column: "topic",
    engine: "log tables",
    rights: "log permissions",
};

const UNREAD: Plan = Plan {
    check: "log index plan",
    table: "queue_messages",
    index: "PRIMARY",
    good: "messages are read in primary key order",
};

const DUE: Plan = Plan {
    check: "log index plan",
    table: "queue_delivery_state",
    index: "due",
    good: "messages are read in primary key order, and redelivered in the order of `due`",
};

pub(super) async fn look(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
) -> Result<Vec<Finding>, Fault> {
    if let Some(why) = unused(connection, settings).await? {
        return Ok(vec![Finding::good("log", why)]);
    }

    let engine = engine(connection, settings, &TABLES).await?;
    let rights = rights(connection, settings, &TABLES).await?;
    let plan = plan(connection, settings).await?;
    Ok(vec![engine, rights, plan])
}

/// Returns why the log counts as unused, if it does. The migrations always create its tables;
/// publishing or subscribing adds a row to the offsets.
async fn unused(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
) -> Result<Option<&'static str>, Fault> {
    const NO_SUCH_TABLE: u16 = 1146;

    let prefix = &settings.prefix;
    let asked = format!("SELECT EXISTS (SELECT 1 FROM {prefix}_queue_offsets) AS n");
    match number(connection, &asked).await {
        Ok(0) => Ok(Some("not used: no topics or subscribers")),
        Ok(_) => Ok(None),
        Err(fault) if fault.number() == Some(NO_SUCH_TABLE) => {
            let kept = kept(connection, settings, &TABLES).await?;
            Ok(kept
                .is_empty()
                .then_some("not used: its tables were dropped"))
        }
        Err(fault) if fault.is_answer() => Ok(Some("not used: this user may not read its tables")),
        Err(fault) => Err(fault),
    }
}

/// Checks the plans for reading a partition after a cursor and for finding redeliveries.
async fn plan(connection: &mut MySqlConnection, settings: &MysqlConfig) -> Result<Finding, Fault> {
    let unread = sql!(
        "log/across/unread",
        settings.prefix,
        topic = "'goqueue-doctor'",
        ranges = "partition_key = x'70' AND `offset` BETWEEN 1 AND 100",
        inline = 1024,
        at = 1,
        limit = 100
    );
    let found = UNREAD.compare(connection, &unread).await?;
    if found.fix.is_some() {
        return Ok(found);
    }

    let due = format!(
        "SELECT `offset` FROM {}_queue_delivery_state FORCE INDEX (due) WHERE \
         topic = 'goqueue-doctor' AND partition_key = x'70' AND consumer_group = 'g' AND kind = 1 \
         AND visible_after <= 1 ORDER BY visible_after LIMIT 100",
        settings.prefix
    );
    DUE.compare(connection, &due).await
}
