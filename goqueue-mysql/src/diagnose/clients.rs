//! Checks that concern all clients of the server: old transactions, and the shared limit on
//! prepared statements.

use goqueue_core::driver::Finding;
use sqlx::MySqlConnection;

use super::checks::{Variables, number};
use crate::{error::Fault, migrate::ask, row};

pub(super) async fn look(
    connection: &mut MySqlConnection,
    variables: &Variables,
) -> Result<Vec<Finding>, Fault> {
    let mut findings = vec![transactions(connection).await?];
    findings.extend(statements(variables));
    Ok(findings)
}

async fn transactions(connection: &mut MySqlConnection) -> Result<Finding, Fault> {
    const CHECK: &str = "purge";
    // `trx_started` is in the server's own time zone.
    const OLDEST: &str = "SET time_zone = 'SYSTEM'; \
        SELECT CAST(trx_mysql_thread_id AS SIGNED) AS id FROM information_schema.INNODB_TRX \
        WHERE trx_started < NOW() - INTERVAL 10 MINUTE AND trx_mysql_thread_id > 0 ORDER BY trx_started LIMIT 1";

    let answers = match ask(connection, OLDEST).await {
        Err(fault) if fault.is_answer() => {
            let why = format!("failed to look for old transactions: {fault}");
            let fix = "`GRANT PROCESS ON *.* TO USER`, or run the diagnosis as a user who has it";
            return Ok(Finding::unknown(CHECK, why, fix));
        }
        answers => answers?,
    };

    let Some(oldest) = answers.iter().flat_map(|answer| &answer.rows).next() else {
        return Ok(Finding::good(CHECK, "no old transaction holds it up"));
    };

    let id: i64 = row::get(oldest, "id")?;
    Ok(Finding::warning(
        CHECK,
        format!("connection {id} has had a transaction open for over 10 minutes"),
        format!(
            "end it: `KILL {id}`; until then the rows of finished jobs stay, and polling slows down"
        ),
    ))
}

fn statements(variables: &Variables) -> Option<Finding> {
    const CHECK: &str = "prepared statements";

    let used = number(variables, "Prepared_stmt_count")?;
    let most = number(variables, "max_prepared_stmt_count")?;
    let found = format!("{used} of {most} for all clients");
    if used * 5 < most * 4 {
        return Some(Finding::good(CHECK, found));
    }

    let fix = "raise `max_prepared_stmt_count`, or lower the statement caches of the clients: at the \
               limit, all of them get error 1461";
    Some(Finding::warning(CHECK, found, fix))
}
