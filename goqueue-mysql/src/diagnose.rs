//! Diagnoses problems with the server and its tables, and suggests fixes.

mod checks;
mod clients;
mod log;
mod tables;
pub(crate) mod writes;

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use goqueue_core::{
    Config,
    config::is_this_machine,
    driver::{DiagnoseFuture, Finding, FindingStatus},
    system::{INSTALL_ROOTS, NO_ROOTS},
};
use goqueue_sql::tls::Gap;
use sqlx::{
    Connection, MySqlConnection,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};
use tokio::time::{Instant, timeout};

use crate::{
    clock::NOW,
    config::{self, MysqlConfig},
    dial::Target,
    error::Fault,
    requirements::check_name,
    row,
    session::{Answer, send},
    sql::{Message, sql},
};

/// The privileges that the driver needs on its tables.
const RIGHTS: &str = "SELECT, INSERT, UPDATE, DELETE";

/// Diagnoses the configured server, for a [`DriverEntry`](goqueue_core::driver::DriverEntry).
/// Changes nothing.
#[must_use = "the diagnosis runs when this is awaited"]
pub fn diagnose(config: Config) -> DiagnoseFuture {
    Box::pin(async move {
        let settings = MysqlConfig::of(&config);
        let options = config::connect_options(&config.driver);

        match (settings, options) {
            (Ok(settings), Ok(options)) => {
                let lease = lease(&config, &settings);
                let mut findings = match Target::of(&config, &settings) {
                    Ok(target) => look(&settings, &target).await,
                    Err(error) => vec![wrong_setting(&error.to_string())],
                };

                findings.push(lease);
                findings.extend(tls_warning(&options));
                findings
            }
            (Err(error), _) => vec![wrong_setting(&error.to_string())],
            (_, Err(error)) => vec![wrong_setting(&error.to_string())],
        }
    })
}

fn wrong_setting(problem: &str) -> Finding {
    Finding::problem("configuration", problem, "correct the setting")
}

async fn look(settings: &MysqlConfig, target: &Target) -> Vec<Finding> {
    let mut connection = match target.dial(settings.acquire_timeout).await {
        Ok(connection) => connection,
        Err(fault) => return vec![unreachable(fault)],
    };

    let mut findings = Vec::new();
    let looked = timeout(
        settings.answer_timeout,
        look_around(&mut connection, settings, &mut findings),
    );

    let fault = match looked.await {
        Ok(Ok(())) => None,
        Ok(Err(fault)) => Some(fault),
        Err(_) => Some(Fault::Silent(settings.answer_timeout)),
    };
    if let Some(fault) = fault {
        findings.push(unreachable(fault));
    }

    // A failure to close cleanly does no harm.
    let _ = connection.close().await;
    findings
}

async fn look_around(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
    findings: &mut Vec<Finding>,
) -> Result<(), Fault> {
    let asked = Instant::now();
    connection.ping().await?;
    findings.push(reachable(asked.elapsed()));

    let mut message = Message::new();
    message.add(sql!("diagnose_server", settings.prefix));
    let variables = variables(&send(connection, message).await?)?;
    findings.extend(checks::all(&variables, settings));

    let imitation = match check_name(connection).await {
        Err(Fault::Unusable(problem)) => {
            Some(Finding::problem("version", problem, checks::SUPPORTED))
        }
        warning => warning?.map(|warning| Finding::warning("version", warning, checks::SUPPORTED)),
    };
    if let Some(finding) = imitation {
        findings.retain(|other| other.check != finding.check);
        findings.push(finding);
    }

    findings.extend(clients::look(connection, &variables).await?);

    let sent = unix_millis();
    let now = number(connection, &format!("SELECT {NOW} AS n")).await?;
    findings.push(checks::clock(now, sent, unix_millis()));
    findings.extend(tables::look(connection, settings).await?);

    // Skip the test write if another finding already explains why it would fail.
    let is_usable = |one: &Finding| one.status != FindingStatus::Problem && !one.needs_migration;
    if findings.iter().all(is_usable) {
        findings.push(writes::look(connection, settings).await?);
    }
    Ok(())
}

fn reachable(took: Duration) -> Finding {
    let found = format!("responded in {took:.1?}");
    if took < Duration::from_secs(1) {
        return Finding::good(Finding::REACHABLE, found);
    }

    Finding::warning(
        Finding::REACHABLE,
        found,
        "find out what slows the server down: `SHOW PROCESSLIST`",
    )
}

fn unreachable(fault: Fault) -> Finding {
    const ACCESS_DENIED: u16 = 1045;
    const ACCESS_DENIED_TO_DATABASE: u16 = 1044;
    const NO_SUCH_DATABASE: u16 = 1049;

    let fix = match fault.number() {
        _ if fault.to_string().contains(NO_ROOTS) => INSTALL_ROOTS,
        _ if matches!(fault, Fault::Sql(sqlx::Error::Configuration(_))) => {
            "follow the advice in the message"
        }
        _ if matches!(fault, Fault::NoLogin(_) | Fault::Rejected { .. }) => {
            "renew the password, or correct the user in the URL"
        }
        _ if matches!(fault, Fault::Unusable(_)) => checks::SUPPORTED,
        Some(ACCESS_DENIED) => {
            "correct the user and password in the URL; percent-encode special characters"
        }
        Some(ACCESS_DENIED_TO_DATABASE) => {
            "grant access to the database: `GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER \
             ON DATABASE.* TO USER`"
        }
        Some(NO_SUCH_DATABASE) => "create the database, or correct its name in the URL",
        _ => "check that a server is running there and that this host can connect to it",
    };

    let error = fault.during("connect");
    Finding::problem(Finding::REACHABLE, error.to_string(), fix)
}

/// Compares the lease with the response timeout. Leases are extended after a quarter of their
/// duration. One slow response must not cost the lease.
fn lease(config: &Config, settings: &MysqlConfig) -> Finding {
    const CHECK: &str = "lease against timeout";

    let lease = config.worker.lease;
    let timeout = settings.answer_timeout;
    let found = format!("`worker.lease` {lease:?}, `mysql.answer_timeout` {timeout:?}");
    if lease / 2 >= timeout {
        return Finding::good(CHECK, found);
    }

    let least = timeout * 2;
    let fix = format!(
        "raise `worker.lease` to {least:?} or more, or lower `mysql.answer_timeout`: a single \
         timeout would lose every lease"
    );
    Finding::warning(CHECK, found, fix)
}

fn variables(answers: &[Answer]) -> Result<BTreeMap<String, String>, Fault> {
    let rows = answers.iter().flat_map(|answer| &answer.rows);
    rows.map(|row| Ok((row::get(row, "Variable_name")?, row::get(row, "Value")?)))
        .collect()
}

async fn number(connection: &mut MySqlConnection, text: &str) -> Result<u64, Fault> {
    let answers = send(connection, Message::of(text)).await?;
    match answers.first().and_then(|answer| answer.rows.first()) {
        Some(answer) => Ok(u64::try_from(row::get::<i64>(answer, "n")?).unwrap_or_default()),
        None => Ok(0),
    }
}

fn unix_millis() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Returns a warning if the mode of TLS does not verify the server.
fn tls_warning(options: &MySqlConnectOptions) -> Option<Finding> {
    let gap = match options.get_ssl_mode() {
        MySqlSslMode::Disabled | MySqlSslMode::Preferred => Gap::Encryption,
        MySqlSslMode::Required => Gap::Certificate,
        MySqlSslMode::VerifyCa => Gap::Name,
        MySqlSslMode::VerifyIdentity => return None,
    };

    let is_remote = options.get_socket().is_none() && !is_this_machine(options.get_host());
    gap.warning(is_remote, "ssl-mode=verify_identity")
}
