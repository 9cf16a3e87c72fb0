//! Builds the index that finds jobs by id.
//!
//! Every statement works without it, so it is no numbered migration, and no program has to wait for
//! it. The server undoes an interrupted build, and the next program that connects starts another.
//!
//! Galera stops the writes of the whole cluster during a build, so on Galera the index of a large
//! table is left to `goqueue migrate`.

use sqlx::{Connection, MySqlConnection};

use crate::{
    error::Fault,
    migrate::{ask, change, take_turn},
    row,
    sql::sql,
};

pub(crate) const MISSING: &str =
    "the index of job ids is not built yet, so `status` and `cancel` read the whole queue";

/// How long `migrate` waits for the build of another program, in seconds.
const BUILD_WAIT: u32 = 86_400;

/// Returns whether the index exists, and whether the table may be large.
pub(crate) async fn state(
    connection: &mut MySqlConnection,
    prefix: &str,
) -> Result<(bool, bool), Fault> {
    let answers = ask(connection, &sql!("index_state", prefix)).await?;
    let is = |column| match answers[0].rows.first() {
        Some(row) => row::get::<i64>(row, column).map(|is| is != 0),
        None => Ok(false),
    };
    Ok((is("is_built")?, is("is_large")?))
}

/// Builds the index if it is missing. The connection has to be closed afterwards.
pub(crate) async fn build(connection: &mut MySqlConnection, prefix: &str) -> Result<(), Fault> {
    if lock(connection, prefix, BUILD_WAIT).await? && !state(connection, prefix).await?.0 {
        change(connection, &sql!("add_index", prefix)).await?;
    }
    Ok(())
}

/// Builds the index if it is missing: at once if that is quick, and otherwise in the background.
pub(crate) async fn start(mut connection: MySqlConnection, prefix: &str) {
    // Other calls report a table that cannot be read.
    let Ok((false, is_large)) = state(&mut connection, prefix).await else {
        return;
    };

    if is_large && is_galera(&mut connection).await.unwrap_or(true) {
        tracing::warn!(
            "{MISSING}; run `goqueue migrate` at a quiet time, since Galera stops all writes during the build"
        );
        return;
    }

    if !lock(&mut connection, prefix, 0).await.unwrap_or_default() {
        return;
    }

    let add = sql!("add_index", prefix);
    if !is_large && ask(&mut connection, &add).await.is_ok() {
        return;
    }

    tokio::spawn(async move {
        if let Err(error) = change(&mut connection, &add).await {
            tracing::warn!(%error, "{MISSING}; run `goqueue migrate`");
        }
        let _ = connection.close().await;
    });
}

pub(crate) async fn is_galera(connection: &mut MySqlConnection) -> Result<bool, Fault> {
    // In Percona XtraDB Cluster, the variable exists only for sessions.
    let answers = ask(connection, "SHOW VARIABLES LIKE 'wsrep_on'").await?;
    match answers[0].rows.first() {
        Some(variable) => Ok(row::get::<String>(variable, "Value")? == "ON"),
        None => Ok(false),
    }
}

/// Returns whether this connection may build. A second ALTER would make others wait for the table.
async fn lock(connection: &mut MySqlConnection, prefix: &str, wait: u32) -> Result<bool, Fault> {
    let lock = format!("SHA2(CONCAT('goqueue-index/', DATABASE(), '/{prefix}'), 256)");
    take_turn(connection, &lock, wait).await
}
