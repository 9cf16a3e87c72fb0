//! Runs the statements of a push on the driver's connections, or in the caller's transaction.

use std::{collections::BTreeSet, sync::Arc};

use goqueue_core::{
    Result,
    transaction::{SqlClient, Statement},
};
use goqueue_sql::RowKey;
use sqlx::{AssertSqlSafe, PgConnection};

use crate::{
    connections::{Connections, Query, column},
    driver::NAME,
    error::Fault,
    schema,
};

/// Where a statement runs.
pub(crate) enum Runner<'a> {
    /// In a transaction of its own.
    Own(&'a Arc<Connections>),
    /// In the caller's transaction, whose search path may lack the schema of the driver.
    Given(&'a mut PgConnection, &'a Arc<Connections>),
    /// In the caller's transaction, through a client other than sqlx.
    Client(&'a mut dyn SqlClient, &'a Arc<Connections>),
}

impl<'a> Runner<'a> {
    /// Returns the driver's connections, unless the statements run there anyway.
    pub(crate) fn outside(&self) -> Option<&'a Arc<Connections>> {
        match self {
            Self::Own(_) => None,
            Self::Given(_, own) | Self::Client(_, own) => Some(own),
        }
    }

    /// Returns the column `value` of each row. The parameters are written as `$1::text[]`.
    pub(crate) async fn values(
        &mut self,
        statement: &'static str,
        arrays: &[Array<'_>],
    ) -> Result<Vec<String>> {
        let bind = |query| arrays.iter().fold(query, |query, array| array.bind(query));
        let rows = match self {
            Self::Own(own) => own.rows("push", || bind(sqlx::query(statement))).await?,
            Self::Given(connection, own) => {
                let query = bind(sqlx::query(AssertSqlSafe(qualified(
                    statement,
                    own.schema(),
                ))));

                // Not prepared by name, since the connection may lead to a pooler.
                let rows = query.persistent(false).fetch_all(&mut **connection).await;
                rows.map_err(|error| Fault::from(error).during("push"))?
            }
            Self::Client(client, own) => {
                // A `SqlClient` binds every parameter as text.
                let sql = (1..=arrays.len()).fold(statement.to_owned(), |sql, n| {
                    sql.replace(&format!("${n}::"), &format!("${n}::text::"))
                });

                let values = arrays.iter().map(Array::to_text).collect();
                let statement = Statement::new(qualified(&sql, own.schema()), values, true);
                return statement.run(*client, NAME).await;
            }
        };

        rows.iter().map(|row| column(row, "value")).collect()
    }

    /// Like `values`, for a statement that may wait for the key of an open transaction. Adds the
    /// parameter with its lock timeout.
    pub(crate) async fn values_taking_keys(
        &mut self,
        statement: &'static str,
        keys: BTreeSet<RowKey>,
        mut arrays: Vec<Array<'_>>,
    ) -> Result<Vec<String>> {
        // The caller's transaction needs no permit: it waits on its own connection, and the calls
        // that have the permits may be waiting for it.
        let Self::Own(own) = self else {
            arrays.push(Array::Texts(Vec::new()));
            return self.values(statement, &arrays).await;
        };

        let query = |lock_timeout: Option<&'static str>| {
            let query = sqlx::query(statement);
            let query = arrays.iter().fold(query, |query, array| array.bind(query));
            query.bind(lock_timeout.as_slice())
        };

        let rows = own.rows_taking_keys(keys, query).await?;
        rows.iter().map(|row| column(row, "value")).collect()
    }
}

fn qualified(statement: &str, schema: Option<&str>) -> String {
    schema.map_or_else(
        || statement.into(),
        |schema| schema::qualified(statement, schema),
    )
}

/// A parameter with one element per job.
pub(crate) enum Array<'a> {
    Ids(Vec<String>),
    Texts(Vec<Option<&'a str>>),
    Seconds(Vec<Option<f64>>),
    Counts(Vec<i64>),
    Bytes(Vec<&'a [u8]>),
}

impl Array<'_> {
    pub(crate) fn bind(&self, query: Query) -> Query {
        match self {
            Self::Ids(all) => query.bind(all),
            Self::Texts(all) => query.bind(all),
            Self::Seconds(all) => query.bind(all),
            Self::Counts(all) => query.bind(all),
            Self::Bytes(all) => query.bind(all),
        }
    }

    /// Returns the array in the input syntax of the server.
    fn to_text(&self) -> String {
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
        match self {
            Self::Ids(all) => braced(all, |id| Some(id.clone())),
            Self::Texts(all) => braced(all, |text| text.map(quoted)),
            Self::Seconds(all) => braced(all, |secs| secs.map(|secs| secs.to_string())),
            Self::Counts(all) => braced(all, |count| Some(count.to_string())),
            Self::Bytes(all) => braced(all, |bytes| Some(format!(r"\\x{}", hex::encode(bytes)))),
        }
    }
}

fn braced<T>(all: &[T], text: impl Fn(&T) -> Option<String>) -> String {
    let element = |one| text(one).unwrap_or_else(|| "NULL".into());
    format!(
        "{{{}}}",
        all.iter().map(element).collect::<Vec<_>>().join(",")
    )
}
