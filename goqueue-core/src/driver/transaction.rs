//! The transactions that jobs can be enqueued in.

use std::{any::Any, fmt, marker::PhantomData, ops::DerefMut};

use async_trait::async_trait;

use crate::{
    error::{BoxError, Error, Result},
    job::Route,
};

/// An open transaction of any SQL client.
///
/// Implement it for a wrapper around the transaction. The guide "Recipes for SQL clients" has
/// implementations for sqlx, SeaORM, Diesel and tokio-postgres.
#[async_trait]
pub trait SqlClient: Send {
    /// Runs a statement in the transaction, and returns the text column `value` of each row. It is
    /// the only column, and never null.
    ///
    /// # Errors
    /// The error of the client. The caller receives it as the `source` of [`Error::Backend`], which
    /// never counts as transient.
    async fn run(&mut self, statement: Statement) -> Result<Vec<String>, BoxError>;
}

/// A single statement for a [`SqlClient`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Statement {
    /// The statement, with the placeholders of the queue's database.
    pub sql: String,
    /// The values of the placeholders, in order. Bind all of them as text.
    pub values: Vec<String>,
    /// Whether the rows are needed, for clients that have another call for statements without rows.
    pub returns_rows: bool,
}

impl Statement {
    /// Creates a statement.
    #[must_use]
    pub fn new(sql: impl Into<String>, values: Vec<String>, returns_rows: bool) -> Self {
        Self {
            sql: sql.into(),
            values,
            returns_rows,
        }
    }

    /// Runs the statement for the driver of this name.
    ///
    /// # Errors
    /// [`Error::Backend`] with the client's error. It is never transient, since only the program
    /// knows the errors of its client.
    pub async fn run(
        self,
        client: &mut dyn SqlClient,
        driver: &'static str,
    ) -> Result<Vec<String>> {
        client
            .run(self)
            .await
            .map_err(|source| failed(driver, source))
    }

    /// Returns the error for a client that returned other rows than those of the statement.
    #[must_use]
    pub fn unexpected(driver: &'static str, expected: &str, rows: &[String]) -> Error {
        let problem = format!("expected {expected} from `SqlClient::run`, got {rows:?}");
        failed(driver, problem.into())
    }
}

fn failed(driver: &'static str, source: BoxError) -> Error {
    Error::Backend {
        driver,
        operation: "enqueue in a transaction",
        transient: false,
        source,
    }
}

/// A transaction of sqlx 0.9 on PostgreSQL or MySQL, any [`SqlClient`], or a pointer to one of
/// them.
///
/// `Kind` only keeps the implementations apart, and is inferred.
#[diagnostic::on_unimplemented(
    message = "goqueue cannot enqueue in `{Self}`",
    note = "for a pool, begin a transaction: `let mut tx = pool.begin().await?;`, and pass `&mut tx`",
    note = "for another client than sqlx 0.9, wrap the transaction in a type that implements `goqueue::transaction::SqlClient`",
    note = "for rusqlite, call `goqueue::sqlite::store_in(&tx, queue.enqueue(job))`"
)]
pub trait Transaction<Kind> {
    /// Returns the connection on which the transaction is open.
    fn connection(&mut self) -> Connection<'_>;
}

impl<T: SqlClient> Transaction<Statement> for T {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Client(self)
    }
}

/// The kind of pointers to a [`Transaction`], such as `&mut` and the guards of locks.
#[derive(Debug)]
pub struct Pointer<Kind>(PhantomData<Kind>);

#[diagnostic::do_not_recommend]
impl<T: DerefMut<Target: Transaction<Kind>>, Kind> Transaction<Pointer<Kind>> for T {
    fn connection(&mut self) -> Connection<'_> {
        T::Target::connection(self)
    }
}

/// What a job can be stored in: a [`Transaction`], or a connection of sqlx 0.9, as in `&mut *tx`.
// This is separate from `Transaction`, because a transaction of sqlx dereferences to its
// connection. With one trait, it would have two implementations.
#[diagnostic::on_unimplemented(
    message = "goqueue cannot enqueue in `{Self}`",
    note = "for a pool, begin a transaction: `let mut tx = pool.begin().await?;`, and pass `&mut tx`",
    note = "for another client than sqlx 0.9, wrap the transaction in a type that implements `goqueue::transaction::SqlClient`",
    note = "for rusqlite, call `goqueue::sqlite::store_in(&tx, queue.enqueue(job))`"
)]
pub trait StoreIn<Kind> {
    #[doc(hidden)]
    fn connection_to_store_in(&mut self) -> Connection<'_>;
}

#[diagnostic::do_not_recommend]
impl<T: Transaction<Kind>, Kind> StoreIn<Kind> for T {
    fn connection_to_store_in(&mut self) -> Connection<'_> {
        self.connection()
    }
}

/// The connection of a [`Transaction`], as a driver gets it.
#[non_exhaustive]
pub enum Connection<'a> {
    /// A connection of the client library that a driver uses itself.
    Native(&'a mut (dyn Any + Send)),
    /// Any other client.
    Client(&'a mut dyn SqlClient),
}

impl Connection<'_> {
    /// Returns the connection if it is a native one of this type.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if it is not.
    pub fn native<T: Any>(&mut self, driver: &'static str) -> Result<&mut T> {
        let native = match self {
            Self::Native(native) => native.downcast_mut(),
            Self::Client(_) => None,
        };
        native.ok_or_else(|| Self::mismatch(driver))
    }

    /// Returns the error of a driver that was given a connection to another kind of database.
    #[must_use]
    pub fn mismatch(driver: &'static str) -> Error {
        Error::Unsupported {
            driver,
            capability: "enqueue_in with a transaction on another kind of database",
        }
    }
}

impl fmt::Debug for Connection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

/// Checks that a job may be removed in a transaction, for
/// [`Driver::remove_in`](super::Driver::remove_in).
///
/// # Errors
/// [`Error::Unsupported`] if the job has an ordering key or a group. A worker that ends the job
/// before it would have to wait for the transaction.
pub fn check_removable(driver: &'static str, body: &[u8], has_ordering_key: bool) -> Result<()> {
    let capability = if Route::of(body).group.is_some() {
        "cancel_in for a job with a group (call `cancel` after the commit)"
    } else if has_ordering_key {
        "cancel_in for a job with an ordering key, `replace` or `unique_until_started` (call `cancel` \
         after the commit)"
    } else {
        return Ok(());
    };

    Err(Error::Unsupported { driver, capability })
}
