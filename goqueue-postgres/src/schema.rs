//! The schema of the database that the tables are in.

use sqlx::{AssertSqlSafe, PgConnection, Row};

use crate::{config::PostgresConfig, error::Fault};

/// Returns the name of a schema as an identifier.
pub(crate) fn quoted(schema: &str) -> String {
    format!("\"{}\"", schema.replace('"', "\"\""))
}

/// Returns a statement that makes the rest of the transaction use a schema, if one is given.
pub(crate) fn set_local(schema: Option<&str>) -> String {
    let set = |schema| format!("SET LOCAL search_path = {};", quoted(schema));
    schema.map(set).unwrap_or_default()
}

/// Adds the schema to the tables and functions in a statement.
pub(crate) fn qualified(statement: &str, schema: &str) -> String {
    statement.replace("goqueue_", &format!("{}.goqueue_", quoted(schema)))
}

/// Where the tables are.
#[derive(Debug)]
pub(crate) struct Location {
    /// The schema with the tables, if they exist.
    pub(crate) found: Option<String>,
    /// The schema in which they would be created, if it exists and the user may use it.
    pub(crate) first: Option<String>,
}

impl Location {
    pub(crate) async fn read(
        connection: &mut PgConnection,
        settings: &PostgresConfig,
    ) -> Result<Self, Fault> {
        let query = set_local(settings.schema.as_deref()) + sql!("location");
        let row = sqlx::raw_sql(AssertSqlSafe(query))
            .fetch_one(connection)
            .await?;

        Ok(Self {
            found: row.try_get("found")?,
            first: row.try_get("first")?,
        })
    }

    /// Returns a warning and its fix if the tables may be those of another program.
    pub(crate) fn warning(&self) -> Option<(String, String)> {
        let found = self.found.as_ref()?;
        let first = self.first.as_ref()?;

        (found != first).then(|| {
            let warning = format!(
                "using the tables in schema `{found}`, although the `search_path` starts with `{first}`"
            );
            let fix = format!(
                "set `postgres.schema` to `{found}` to keep them, or to `{first}` if they belong to \
                 another program"
            );
            (warning, fix)
        })
    }
}
