//! Advances sequences that are behind their tables, which happens because logical replication
//! copies only rows. New jobs would otherwise sort before older ones, and block their ordering
//! keys.
//!
//! A running program may be switched to the copy, so each new connection checks the sequences.
//! Behind a pooler, the connections outlast such a switch, so maintenance checks the sequences too.

use sqlx::{AssertSqlSafe, PgConnection};

use crate::{
    error::Fault,
    schema,
    sql::{ADVANCE_SEQUENCES, CHECK_SEQUENCES},
};

/// The error code of `sequences.sql`.
pub(crate) const BEHIND: &str = "GQ001";
pub(crate) const FIX: &str = "run `goqueue migrate` as the owner of the tables";

/// Advances the sequences that are behind. Fails if the user lacks the privilege.
pub(crate) async fn advance(
    connection: &mut PgConnection,
    schema: Option<&str>,
) -> Result<(), Fault> {
    match run(connection, schema, ADVANCE_SEQUENCES).await? {
        Some(problem) => Err(Fault::Unusable(format!("{problem}; {FIX}"))),
        None => Ok(()),
    }
}

/// Returns the problem if a sequence is behind.
pub(crate) async fn problem(
    connection: &mut PgConnection,
    schema: Option<&str>,
) -> Result<Option<String>, Fault> {
    run(connection, schema, CHECK_SEQUENCES).await
}

async fn run(
    connection: &mut PgConnection,
    schema: Option<&str>,
    statement: &str,
) -> Result<Option<String>, Fault> {
    let query = sqlx::raw_sql(AssertSqlSafe(schema::set_local(schema) + statement));
    match query.execute(connection).await.map_err(Fault::from) {
        Err(Fault::Sql(sqlx::Error::Database(error)))
            if error.code().as_deref() == Some(BEHIND) =>
        {
            Ok(Some(error.message().into()))
        }
        // Other checks report missing privileges and unsupported servers.
        Err(fault) if fault.keeps_connection() => {
            tracing::debug!(%fault, "failed to check the sequences");
            Ok(None)
        }
        done => done.map(|_| None),
    }
}
