//! Errors of the server: which are worth a retry, and what to do about the others.

use std::{io, time::Duration};

use goqueue_core::Error;
use goqueue_sql::Credentials;
use sqlx::postgres::{PgDatabaseError, PgSeverity};

use crate::{driver::NAME, sequences};

/// Parts of the errors with which Supavisor, Neon's proxy and PgBouncer report that they are full.
const FULL: [&str; 3] = ["max client", "too many clients", "no more connections"];
/// Parts of the internal errors with which the first two report that they have no server.
const NO_BACKEND: [&str; 4] = [
    "unable to check out",
    "db_termination",
    "connect to compute node",
    "connect to the compute node",
];

/// An error that does not yet name the failed operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error("{0}{advice}", advice = advice(.0))]
    Sql(#[from] sqlx::Error),
    #[error("{to}: {error}{advice}", advice = advice(error))]
    Connect { to: String, error: sqlx::Error },
    /// The server has rejected credentials that may change.
    #[error("{to}: {error}{advice}")]
    Rejected {
        to: String,
        error: sqlx::Error,
        advice: String,
        may_be_renewed: bool,
    },
    /// The password or a certificate cannot be read at the moment.
    #[error("{0}")]
    NoLogin(String),
    #[error("timed out connecting to {to} after {wait:?}")]
    ConnectTimeout { to: String, wait: Duration },
    #[error(
        "connection pool exhausted: all {max} connections were in use for {wait:?}; raise \
         `postgres.max_connections`"
    )]
    PoolExhausted { max: u32, wait: Duration },
    #[error("{0} is read-only: connect to the primary")]
    ReadOnly(String),
    #[error("timed out after {0:?}")]
    Silent(Duration),
    /// The server cannot be used as it is.
    #[error("{0}")]
    Unusable(String),
}

impl Fault {
    /// Creates the fault for a connection that could not be opened.
    pub(crate) fn connecting(to: String, error: sqlx::Error, credentials: &Credentials) -> Self {
        let is_login = match &error {
            sqlx::Error::Tls(_) => true,
            sqlx::Error::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            error => code_of(error).is_some_and(|code| code.starts_with("28") || code == "42501"),
        };
        if !is_login {
            return Self::Connect { to, error };
        }

        let advice = match credentials.password() {
            Some(origin) if code_of(&error) == Some("28P01") => {
                format!("; the password came from {origin}")
            }
            _ => goqueue_sql::tls::missing_roots(&error).unwrap_or_else(|| advice(&error).into()),
        };

        Self::Rejected {
            to,
            error,
            advice,
            may_be_renewed: credentials.may_be_renewed(),
        }
    }

    fn sql(&self) -> Option<&sqlx::Error> {
        match self {
            Self::Sql(error) | Self::Connect { error, .. } => Some(error),
            _ => None,
        }
    }

    /// Returns the server's error code, a SQLSTATE.
    pub(crate) fn code(&self) -> Option<&str> {
        self.sql().and_then(code_of)
    }

    /// Returns whether the statement was undone because of a concurrent one, and can be repeated at
    /// once.
    pub(crate) fn is_conflict(&self) -> bool {
        // Serialization failure, deadlock, and the same ordering key taken by two jobs.
        matches!(self.code(), Some("40001" | "40P01" | "23505"))
    }

    /// Returns whether a server or a pooler has refused a connection because it has too many.
    pub(crate) fn is_full(&self) -> bool {
        let text = self.to_string().to_lowercase();
        self.code() == Some("53300") || FULL.iter().any(|part| text.contains(part))
    }

    pub(crate) fn is_lock_timeout(&self) -> bool {
        self.code() == Some("55P03")
    }

    /// Returns whether the user may have lost its privileges, or been dropped. Without privileges
    /// on a schema, its tables and functions seem not to exist.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(
            self.code(),
            Some("42501" | "42P01" | "42883" | "42704" | "3F000" | "28000")
        )
    }

    /// Returns whether the connection still works after this error.
    pub(crate) fn keeps_connection(&self) -> bool {
        let Some(sqlx::Error::Database(error)) = self.sql() else {
            return false;
        };

        let error = error.try_downcast_ref::<PgDatabaseError>();
        // 25006: the server has become a replica, and a new connection may lead to the primary.
        error.is_some_and(|error| error.severity() == PgSeverity::Error && error.code() != "25006")
    }

    /// Returns whether the same call may succeed later without a fix.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::ConnectTimeout { .. }
            | Self::PoolExhausted { .. }
            | Self::ReadOnly(_)
            | Self::NoLogin(_)
            | Self::Silent(_) => true,
            Self::Rejected { may_be_renewed, .. } => *may_be_renewed,
            Self::Unusable(_) => false,
            // The database does not accept connections for now.
            Self::Connect { .. } if self.code() == Some("55000") => true,
            Self::Sql(error) | Self::Connect { error, .. } => match error {
                // An invalid certificate is `InvalidData`.
                sqlx::Error::Io(error) => !matches!(
                    error.kind(),
                    io::ErrorKind::InvalidInput
                        | io::ErrorKind::InvalidData
                        | io::ErrorKind::PermissionDenied
                ),
                // The connection broke in the middle of a message.
                sqlx::Error::Protocol(_) => true,
                _ if code_of(error) == Some("XX000") => {
                    let text = error.to_string().to_lowercase();
                    FULL.iter()
                        .chain(&NO_BACKEND)
                        .any(|part| text.contains(part))
                }
                _ => code_of(error).is_some_and(is_transient_code),
            },
        }
    }

    /// Converts to the public error. `operation` is a verb: "push", "claim".
    pub(crate) fn during(self, operation: &'static str) -> Error {
        if let Self::Silent(after) = self {
            return Error::Timeout {
                driver: NAME,
                operation,
                after,
            };
        }

        Error::Backend {
            driver: NAME,
            operation,
            transient: self.is_transient(),
            source: self.into(),
        }
    }
}

fn code_of(error: &sqlx::Error) -> Option<&str> {
    let sqlx::Error::Database(error) = error else {
        return None;
    };
    let error = error.try_downcast_ref::<PgDatabaseError>();
    error.map(PgDatabaseError::code)
}

/// Returns whether an error is temporary: a conflict, or a server that is starting, stopping, full
/// or a replica.
fn is_transient_code(code: &str) -> bool {
    // A connection failure, a transaction rollback, insufficient resources.
    let classes = ["08", "40", "53"];
    // A duplicate key, a replica, two timeouts of transactions, an object in use, a lock timeout.
    let conflicts = ["23505", "25006", "25P03", "25P04", "55006", "55P03"];
    // A cancelled statement, an ended session, a failure of the system, a snapshot that is too old.
    let interruptions = [
        "57000", "57014", "57P01", "57P02", "57P03", "57P05", "58000", "58030", "72000",
    ];

    classes.iter().any(|class| code.starts_with(class))
        || conflicts.contains(&code)
        || interruptions.contains(&code)
}

/// Returns what to do about an error, with a leading "; ".
fn advice(error: &sqlx::Error) -> &'static str {
    if let sqlx::Error::Tls(_) = error {
        return "; check `sslmode` and `sslrootcert` in the URL: `disable` connects without TLS";
    }

    match code_of(error) {
        Some("28P01") => {
            "; correct the user and password in the URL, and percent-encode special characters"
        }
        Some("28000") => {
            "; check the user in the URL, and allow this host in `pg_hba.conf`; if the server \
             requires TLS, add `?sslmode=require` to the URL"
        }
        Some("3D000") => "; create it with `createdb`, or correct its name in the URL",
        Some("3F000") => "; create the schema, or correct the `search_path` of the user",
        Some("42P01" | "42883") => {
            "; run `goqueue migrate`, and check the `search_path` of the user"
        }
        Some("42501") => {
            "; let the owner of the database run `GRANT USAGE, CREATE ON SCHEMA public TO …`, or \
             let another user run `goqueue migrate` and grant the rights on the tables"
        }
        Some(sequences::BEHIND) => "; run `goqueue migrate` as the owner of the tables",
        Some("53300") => {
            "; lower `postgres.max_connections`, or raise the server's `max_connections` or the role's `CONNECTION LIMIT`"
        }
        Some("55P03") => {
            "; another transaction is still open, and has locked a table of goqueue or a row in it: `pg_locks` and \
             `pg_stat_activity` show it"
        }
        Some("25006") => {
            "; this server is a replica, or `default_transaction_read_only` is on: connect to the primary"
        }
        Some("08P01" | "26000" | "42P05") => {
            "; if the URL leads to a pooler such as PgBouncer, set `postgres.pooler = true`"
        }
        _ => "",
    }
}
