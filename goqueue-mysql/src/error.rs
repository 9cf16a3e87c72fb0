//! Errors of the server, and which of them are worth a retry.

use std::time::Duration;

use goqueue_core::Error;
use goqueue_sql::Credentials;
use sqlx::{error::DatabaseError, mysql::MySqlDatabaseError};

use crate::driver::NAME;

/// An error that does not yet name the failed operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
    #[error(
        "connection pool exhausted: all {max} connections were in use for {waited:?}; raise \
         `mysql.max_connections` or check for long transactions"
    )]
    PoolExhausted { max: u32, waited: Duration },
    #[error(
        "on MySQL, `cancel_in` needs a second connection beside that of your transaction, and got \
         none ({0}); leave a connection free in your pooler, or call `cancel` after the commit"
    )]
    NoSecondConnection(String),
    #[error("timed out connecting to {to} after {waited:?}")]
    ConnectTimeout { to: String, waited: Duration },
    /// The server has rejected credentials that may change.
    #[error("{error}{origin}")]
    Rejected {
        error: sqlx::Error,
        origin: String,
        may_be_renewed: bool,
    },
    /// The password or a certificate cannot be read at the moment.
    #[error("{0}")]
    NoLogin(String),
    #[error("timed out after {0:?}")]
    Silent(Duration),
    #[error("purged {0} jobs, but another transaction keeps further jobs locked; purge again")]
    PartlyPurged(u64),
    #[error("{0}")]
    Unusable(String),
    #[error("invalid row, not written by goqueue: {0}")]
    Corrupt(String),
    #[error(transparent)]
    Refused(#[from] Error),
}

/// The server's error numbers that are handled here.
mod code {
    pub(super) const ACCESS_DENIED: u16 = 1045;
    pub(super) const DATABASE_DENIED: u16 = 1044;
    pub(super) const TABLE_DENIED: u16 = 1142;
    pub(super) const COLUMN_DENIED: u16 = 1143;
    pub(super) const LOGIN_DENIED: u16 = 1698;
    pub(super) const MUST_CHANGE_PASSWORD: u16 = 1820;
    pub(super) const PASSWORD_EXPIRED: u16 = 1862;
    pub(super) const ACCOUNT_LOCKED: u16 = 3118;
    pub(super) const MARIADB_ACCOUNT_LOCKED: u16 = 4151;
    pub(super) const TOO_MANY_CONNECTIONS: u16 = 1040;
    pub(super) const OUT_OF_RESOURCES: u16 = 1041;
    pub(super) const SHUTDOWN: u16 = 1053;
    pub(super) const RECORD_CHANGED: u16 = 1020;
    pub(super) const NO_SAVEPOINT: u16 = 1305;
    pub(super) const LOCK_WAIT_TIMEOUT: u16 = 1205;
    pub(super) const DEADLOCK: u16 = 1213;
    pub(super) const LOCK_NOWAIT: u16 = 3572;
    #[cfg(feature = "log")]
    pub(super) const DUPLICATE: u16 = 1062;
    pub(super) const TOO_MANY_USER_CONNECTIONS: u16 = 1203;
    pub(super) const READ_ONLY: u16 = 1290;
    pub(super) const QUERY_INTERRUPTED: u16 = 1317;
    pub(super) const READ_ONLY_TRANSACTION: u16 = 1792;
    pub(super) const READ_ONLY_MODE: u16 = 1836;
    pub(super) const KILLED: u16 = 1927;
    pub(super) const NODE_NOT_READY: u16 = 1047;
    pub(super) const GONE_AWAY: u16 = 2006;
    pub(super) const LOST_CONNECTION: u16 = 2013;
    pub(super) const MAX_EXECUTION_TIME: u16 = 3024;
    pub(super) const SERVER_OFFLINE: u16 = 3032;
    pub(super) const DISK_FULL: u16 = 1021;
    pub(super) const TABLE_FULL: u16 = 1114;
    pub(super) const DEBUG_SYNC_TIMEOUT: u16 = 4031;
    pub(super) const OUT_OF_MEMORY: u16 = 1037;
    pub(super) const NO_THREAD: u16 = 1135;
    pub(super) const ABORTED: u16 = 1152;
    pub(super) const FIRST_NETWORK_ERROR: u16 = 1158;
    pub(super) const LAST_NETWORK_ERROR: u16 = 1161;
    pub(super) const COMMIT_FAILED: u16 = 1180;
    pub(super) const NEW_CONNECTION_ABORTED: u16 = 1184;
    pub(super) const USER_LIMIT: u16 = 1226;
    pub(super) const TABLE_CHANGED: u16 = 1412;
    pub(super) const TOO_MANY_STATEMENTS: u16 = 1461;
    pub(super) const PREPARE_AGAIN: u16 = 1615;
    pub(super) const TOO_MANY_TRANSACTIONS: u16 = 1637;
    pub(super) const ENGINE_READ_ONLY: u16 = 1874;
    pub(super) const MAX_STATEMENT_TIME: u16 = 1969;
    pub(super) const REPLICATION_HOOK_FAILED: u16 = 3100;
    pub(super) const GROUP_CONFLICT: u16 = 3101;
    pub(super) const SESSION_KILLED: u16 = 3169;
    pub(super) const UNKNOWN: u16 = 1105;
    /// A proxy cannot reach its server. Some proxies pass on the numbers of the client library, as
    /// MySQL Router does. 9001 to 9004 are from `ProxySQL`, and 9501 is from RDS Proxy.
    pub(super) const NO_BACKEND: [u16; 6] = [2002, 2003, 9001, 9002, 9004, 9501];
}

/// Parts of the errors of Vitess during a failover, which have no number of their own.
const NO_TABLET: [&str; 4] = [
    "primary is not serving",
    "no healthy tablet",
    "no healthy endpoints",
    "code = Unavailable",
];

impl Fault {
    /// Rewords an error of a new connection, if its credentials may change.
    pub(crate) fn of_login(self, credentials: &Credentials) -> Self {
        let is_denied = self.number() == Some(code::ACCESS_DENIED);
        let is_certificate = match &self {
            Self::Sql(sqlx::Error::Io(error)) => error.kind() == std::io::ErrorKind::InvalidData,
            fault => matches!(fault, Self::Sql(sqlx::Error::Tls(_))),
        };

        let origin = credentials.password().filter(|_| is_denied);
        let may_be_renewed = (self.is_denial() || is_certificate) && credentials.may_be_renewed();

        match self {
            Self::Sql(error) if may_be_renewed || origin.is_some() => Self::Rejected {
                error,
                origin: origin.map_or_else(String::new, |from| {
                    format!("; the password came from {from}")
                }),
                may_be_renewed,
            },
            fault => fault,
        }
    }

    /// Returns whether the same call may succeed later without a fix.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::PoolExhausted { .. }
            | Self::ConnectTimeout { .. }
            | Self::Silent(_)
            | Self::NoSecondConnection(_)
            | Self::NoLogin(_)
            | Self::PartlyPurged(_) => true,
            Self::Rejected { may_be_renewed, .. } => *may_be_renewed,
            Self::Unusable(_) | Self::Corrupt(_) => false,
            Self::Refused(error) => error.is_transient(),
            Self::Sql(error) => match error {
                sqlx::Error::Io(error) => is_transient_io(error.kind()),
                sqlx::Error::PoolTimedOut => true,
                // The connection broke in the middle of a packet.
                sqlx::Error::Protocol(_) => true,
                _ => self.lacks_backend() || self.number().is_some_and(is_transient_number),
            },
        }
    }

    /// Returns whether a proxy has no server for the call at the moment.
    fn lacks_backend(&self) -> bool {
        self.number().is_some_and(|number| match number {
            code::UNKNOWN => NO_TABLET.iter().any(|part| self.to_string().contains(part)),
            _ => code::NO_BACKEND.contains(&number),
        })
    }

    /// Returns whether the server rolled back the whole transaction because of contention.
    pub(crate) fn is_contention(&self) -> bool {
        matches!(
            self.number(),
            Some(
                code::DEADLOCK | code::LOCK_WAIT_TIMEOUT | code::LOCK_NOWAIT | code::RECORD_CHANGED
            )
        )
    }

    /// Returns whether the user may have lost its privileges, or been locked or dropped.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(
            self.number(),
            Some(
                code::ACCESS_DENIED
                    | code::DATABASE_DENIED
                    | code::TABLE_DENIED
                    | code::COLUMN_DENIED
                    | code::LOGIN_DENIED
                    | code::MUST_CHANGE_PASSWORD
                    | code::PASSWORD_EXPIRED
                    | code::ACCOUNT_LOCKED
                    | code::MARIADB_ACCOUNT_LOCKED
            )
        )
    }

    /// Returns whether a row was rejected as a duplicate. Only its statement is undone.
    #[cfg(feature = "log")]
    pub(crate) fn is_duplicate(&self) -> bool {
        self.number() == Some(code::DUPLICATE)
    }

    /// Returns whether no connection was made, so that nothing was sent.
    pub(crate) fn is_unconnected(&self) -> bool {
        match self {
            Self::ConnectTimeout { .. } => true,
            Self::Sql(sqlx::Error::Io(error)) => is_transient_io(error.kind()),
            _ if self.lacks_backend() || self.is_full() => true,
            _ => matches!(
                self.number(),
                Some(code::NO_THREAD | code::OUT_OF_RESOURCES | code::SHUTDOWN)
            ),
        }
    }

    /// Returns whether the server has refused a connection because it, or the user, has too many.
    pub(crate) fn is_full(&self) -> bool {
        matches!(
            self.number(),
            Some(code::TOO_MANY_CONNECTIONS | code::TOO_MANY_USER_CONNECTIONS | code::USER_LIMIT)
        )
    }

    /// Returns whether the connection still works after this error.
    pub(crate) fn is_answer(&self) -> bool {
        matches!(self, Self::Sql(sqlx::Error::Database(_)))
    }

    /// Returns whether the server has become a replica or left its cluster. A new connection may
    /// lead to the primary.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(
            self.number(),
            Some(
                code::READ_ONLY
                    | code::READ_ONLY_MODE
                    | code::READ_ONLY_TRANSACTION
                    | code::ENGINE_READ_ONLY
                    | code::NODE_NOT_READY
                    | code::SERVER_OFFLINE
            )
        )
    }

    /// Rewords errors that mean something else inside the program's own transaction.
    pub(crate) fn in_given(self) -> Self {
        match (self.number(), &self) {
            (Some(code::NO_SAVEPOINT), _) => Self::Unusable(
                "the transaction is no longer open: the server rolled it back after an earlier \
                 error"
                    .into(),
            ),
            // A retry would not help.
            (Some(code::READ_ONLY_TRANSACTION), Self::Sql(error)) => {
                Self::Unusable(error.to_string())
            }
            _ => self,
        }
    }

    /// Returns the server's error number.
    pub(crate) fn number(&self) -> Option<u16> {
        let Self::Sql(sqlx::Error::Database(error)) = self else {
            return None;
        };
        number_of(&**error)
    }

    /// Converts to the public error. `operation` is a verb: "push", "reserve".
    pub(crate) fn during(self, operation: &'static str) -> Error {
        match self {
            Self::Refused(error) => error,
            Self::Silent(after) => Error::Timeout {
                driver: NAME,
                operation,
                after,
            },
            _ => {
                let transient = self.is_transient();
                let source = match self {
                    Self::Sql(error) => error.into(),
                    fault => fault.into(),
                };
                Error::Backend {
                    driver: NAME,
                    operation,
                    transient,
                    source,
                }
            }
        }
    }
}

pub(crate) fn number_of(error: &dyn DatabaseError) -> Option<u16> {
    error
        .try_downcast_ref::<MySqlDatabaseError>()
        .map(MySqlDatabaseError::number)
}

/// Returns whether an error is temporary: contention, or a server that is starting, stopping, full
/// or read-only.
fn is_transient_number(number: u16) -> bool {
    matches!(
        number,
        code::TOO_MANY_CONNECTIONS
            | code::OUT_OF_RESOURCES
            | code::SHUTDOWN
            | code::RECORD_CHANGED
            | code::LOCK_WAIT_TIMEOUT
            | code::LOCK_NOWAIT
            | code::DEADLOCK
            | code::TOO_MANY_USER_CONNECTIONS
            | code::READ_ONLY
            | code::QUERY_INTERRUPTED
            | code::READ_ONLY_TRANSACTION
            | code::READ_ONLY_MODE
            | code::KILLED
            | code::NODE_NOT_READY
            | code::GONE_AWAY
            | code::LOST_CONNECTION
            | code::MAX_EXECUTION_TIME
            | code::SERVER_OFFLINE
            | code::DISK_FULL
            | code::TABLE_FULL
            | code::DEBUG_SYNC_TIMEOUT
            | code::OUT_OF_MEMORY
            | code::NO_THREAD
            | code::ABORTED
            | code::COMMIT_FAILED
            | code::NEW_CONNECTION_ABORTED
            | code::USER_LIMIT
            | code::TABLE_CHANGED
            | code::TOO_MANY_STATEMENTS
            | code::PREPARE_AGAIN
            | code::TOO_MANY_TRANSACTIONS
            | code::ENGINE_READ_ONLY
            | code::MAX_STATEMENT_TIME
            | code::REPLICATION_HOOK_FAILED
            | code::GROUP_CONFLICT
            | code::SESSION_KILLED
            | code::FIRST_NETWORK_ERROR..=code::LAST_NETWORK_ERROR
    )
}

fn is_transient_io(kind: std::io::ErrorKind) -> bool {
    use std::io::ErrorKind;
    // An unresolved name is reported as `Uncategorized`, and may resolve later.
    !matches!(
        kind,
        ErrorKind::InvalidInput | ErrorKind::InvalidData | ErrorKind::PermissionDenied
    )
}

#[cfg(test)]
mod tests {
    use sqlx::{AssertSqlSafe, ConnectOptions, mysql::MySqlConnectOptions};

    use super::*;

    /// Returns the fault for an error that the server reports with this number.
    async fn reported(number: impl std::fmt::Display) -> Fault {
        let url = std::env::var("GOQUEUE_TEST_MYSQL_URL").expect(
            "GOQUEUE_TEST_MYSQL_URL is not set: `cargo xtask test` starts the server and sets it",
        );
        let options: MySqlConnectOptions = url.parse().unwrap();
        let mut connection = options.connect().await.unwrap();

        let text = format!("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {number}");
        let said = sqlx::raw_sql(AssertSqlSafe(text))
            .execute(&mut connection)
            .await;
        said.unwrap_err().into()
    }

    #[tokio::test]
    #[ignore = "needs a server: `cargo xtask test --pass unit`"]
    async fn every_number_is_told_apart() {
        for (number, is_transient, is_contention, is_unconnected) in [
            (1205, true, true, false),
            (1213, true, true, false),
            (1040, true, false, true),
            (1053, true, false, true),
            (1290, true, false, false),
            (1836, true, false, false),
            (2006, true, false, false),
            (2013, true, false, false),
            (1037, true, false, false),
            (1135, true, false, true),
            (1152, true, false, false),
            (1158, true, false, false),
            (1161, true, false, false),
            (1180, true, false, false),
            (1184, true, false, false),
            (1226, true, false, true),
            (1412, true, false, false),
            (1461, true, false, false),
            (1615, true, false, false),
            (1637, true, false, false),
            (1874, true, false, false),
            (1969, true, false, false),
            (3100, true, false, false),
            (3101, true, false, false),
            (3169, true, false, false),
            (2003, true, false, true),
            (9001, true, false, true),
            (9002, true, false, true),
            (9004, true, false, true),
            (9501, true, false, true),
            // Permanent until someone fixes the cause.
            (1045, false, false, false),
            (1049, false, false, false),
            (1064, false, false, false),
            (1146, false, false, false),
            (1153, false, false, false),
            (1105, false, false, false),
            (9006, false, false, false),
        ] {
            let fault = reported(number).await;
            assert_eq!(fault.number(), Some(number));

            let told = (
                fault.is_transient(),
                fault.is_contention(),
                fault.is_unconnected(),
            );
            assert_eq!(
                told,
                (is_transient, is_contention, is_unconnected),
                "{number}"
            );
            assert_eq!(fault.during("push").is_transient(), is_transient);
        }
    }

    #[tokio::test]
    #[ignore = "needs a server: `cargo xtask test --pass unit`"]
    async fn a_failover_of_vitess_is_transient() {
        let error = "1105, MESSAGE_TEXT = 'target: shop.0.primary: primary is not serving'";
        assert!(reported(error).await.is_transient());
    }

    #[test]
    fn a_pool_that_is_exhausted_says_so() {
        let fault = Fault::PoolExhausted {
            max: 3,
            waited: Duration::from_secs(5),
        };

        let error = fault.during("push");
        assert!(error.is_transient());
        assert!(error.to_string().contains("all 3 connections"), "{error}");
    }
}
