//! Checks that the server stores new jobs. A server with a full disk still answers reads.

use goqueue_core::driver::Finding;
use sqlx::MySqlConnection;

use crate::{config::MysqlConfig, error::Fault, session::send, sql::Message};

const CHECK: &str = "writes";

/// Inserts a job that needs several new pages, in a transaction that it rolls back.
pub(super) async fn look(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
) -> Result<Finding, Fault> {
    let insert = format!(
        "INSERT INTO {}_jobs (queue, visible_after, id, body) \
         VALUES ('goqueue-doctor', 0, REPEAT('x', 16), REPEAT('x', 131072))",
        settings.prefix
    );

    send(connection, Message::of("START TRANSACTION")).await?;
    let written = send(connection, Message::of(&insert)).await;
    send(connection, Message::of("ROLLBACK")).await?;

    match written.map_err(Fault::from) {
        Ok(_) => Ok(Finding::good(CHECK, "accepted")),
        Err(fault) if fault.is_answer() => Ok(Finding::problem(
            CHECK,
            format!("new jobs may be refused, since a test write failed: {fault}"),
            "check the server's log, and the free space of its disk: df -h",
        )),
        Err(fault) => Err(fault),
    }
}
