//! The application's own table. It is in the same file as the jobs, which `once_in` requires.

use goqueue::{
    BoxError, async_trait,
    sqlite::rusqlite::{self, Connection, params_from_iter},
    transaction::{SqlClient, Statement},
};

pub(crate) struct Archive {
    path: &'static str,
}

impl Archive {
    pub(crate) fn open(path: &'static str) -> rusqlite::Result<Self> {
        let table = "CREATE TABLE IF NOT EXISTS archive (document INTEGER, words INTEGER)";
        Connection::open(path)?.execute_batch(table)?;
        Ok(Self { path })
    }

    pub(crate) async fn begin(&self) -> Result<Tx, BoxError> {
        let path = self.path;
        // `BEGIN IMMEDIATE` may have to wait for another writer.
        let begin = tokio::task::spawn_blocking(move || {
            let connection = Connection::open(path)?;
            connection.execute_batch("BEGIN IMMEDIATE")?;
            Ok(Tx(connection))
        });
        begin.await?
    }
}

/// A connection in a transaction. Dropping it rolls back.
pub(crate) struct Tx(Connection);

impl Tx {
    pub(crate) fn insert(&self, document: u32, words: u32) -> rusqlite::Result<usize> {
        let insert = "INSERT INTO archive (document, words) VALUES (?, ?)";
        self.0.execute(insert, [document, words])
    }

    pub(crate) fn commit(self) -> rusqlite::Result<()> {
        self.0.execute_batch("COMMIT")
    }
}

#[async_trait]
impl SqlClient for Tx {
    async fn run(&mut self, statement: Statement) -> Result<Vec<String>, BoxError> {
        let mut query = self.0.prepare(&statement.sql)?;
        let rows = query.query_map(params_from_iter(statement.values), |row| row.get("value"))?;
        Ok(rows.collect::<Result<_, _>>()?)
    }
}
