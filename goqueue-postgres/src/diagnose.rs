//! Diagnoses problems with the server and its tables, and suggests fixes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use goqueue_core::{
    Config, Result,
    driver::{DiagnoseFuture, Finding, FindingStatus},
};
use sqlx::{AssertSqlSafe, Connection, PgConnection, Row, postgres::PgRow};
use tokio::time::{Instant, timeout};

use crate::{
    config::{self, PostgresConfig},
    error::Fault,
    id_index,
    migrate::{self, NO_VERSION, VERSION},
    requirements,
    schema::{self, Location},
    sequences, session,
};

/// Clock offsets up to this are not reported, in seconds.
const MAX_OFFSET: f64 = 1.0;
/// Transactions up to this age are not reported, in seconds.
const MAX_AGE: f64 = 600.0;

/// Diagnoses the configured server. Changes nothing.
pub(crate) fn diagnose(config: Config) -> DiagnoseFuture {
    Box::pin(async move {
        let mut findings = Vec::new();
        if let Err(error) = check(&config, &mut findings).await {
            let fix = "follow the advice in the message; `psql` with the same URL shows whether \
                       the server is reachable";
            findings.push(Finding::problem(Finding::REACHABLE, error.to_string(), fix));
        }

        findings
    })
}

async fn check(config: &Config, findings: &mut Vec<Finding>) -> Result<()> {
    let settings = PostgresConfig::of(config)?;
    let options = config::connect_options(config, &settings)?;

    findings.push(lease(config, &settings));
    findings.push(notifications(config, &settings).await?);
    findings.extend(options.tls_warning());

    let connected = options.dial(settings.acquire_timeout).await;
    let mut connection = connected.map_err(|fault| fault.during("connect"))?;
    if options.is_pooled() && !settings.pooler {
        findings.push(Finding::warning("pooler", session::DROPPED, session::FIX));
    }

    let settings = options.effective(&settings);
    let check = timeout(
        settings.answer_timeout,
        check_server(&mut connection, &settings, findings),
    );
    let checked = check
        .await
        .unwrap_or(Err(Fault::Silent(settings.answer_timeout)));

    // A failure to close cleanly does no harm.
    let _ = connection.close().await;
    checked.map_err(|fault| fault.during("diagnose"))
}

async fn check_server(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
    findings: &mut Vec<Finding>,
) -> Result<(), Fault> {
    let asked = Instant::now();
    connection.ping().await?;
    findings.push(Finding::good(
        Finding::REACHABLE,
        format!("responded in {:.1?}", asked.elapsed()),
    ));

    match migrate::check_server(connection).await {
        Err(Fault::Unusable(problem)) => {
            let fix = "use PostgreSQL 15 or later, and a database in UTF-8";
            findings.push(Finding::problem("version", problem, fix));
            return Ok(());
        }
        server => findings.push(match server? {
            (_, Some(warning)) => Finding::warning("version", warning, "use PostgreSQL itself"),
            (name, None) => Finding::good("version", name),
        }),
    }

    if let Some((problem, fix)) = requirements::problem(connection, settings).await? {
        findings.push(Finding::problem("set-up", problem, fix));
    }
    if let Some(problem) = sequences::problem(connection, settings.schema.as_deref()).await? {
        findings.push(Finding::problem("sequences", problem, sequences::FIX));
    }

    let before = unix_time();
    let query = schema::set_local(settings.schema.as_deref()) + sql!("diagnose");
    let row = sqlx::raw_sql(AssertSqlSafe(query))
        .fetch_one(&mut *connection)
        .await?;
    findings.push(clock(before, row.try_get("now")?, unix_time()));
    findings.push(role(row.try_get("is_read_only")?));

    let location = Location::read(connection, settings).await?;
    if let Some((warning, fix)) = location.warning() {
        findings.push(Finding::warning("search path", warning, fix));
    }

    let rights = rights(&row, &location)?;
    if rights.status != FindingStatus::Problem {
        findings.push(match migrate::version(connection, &location).await {
            Err(Fault::Unusable(too_new)) => {
                Finding::problem("tables", too_new, "upgrade this program")
            }
            version => tables(version?, &location),
        });
    }

    if location.found.is_some() && !id_index::exists(connection, settings).await? {
        findings.push(Finding::warning("index", id_index::MISSING, id_index::FIX));
    }

    // Skip the test write if another finding already explains why it would fail.
    let has_tables = location.found.is_some() && !findings.iter().any(|one| one.needs_migration);
    let is_writable = !row.try_get::<bool, _>("is_read_only")?;
    if has_tables && is_writable && rights.status != FindingStatus::Problem {
        findings.push(writes(connection, settings).await?);
    }

    findings.push(rights);
    findings.push(persistence(
        row.try_get("has_fsync")?,
        row.try_get("synchronous_commit")?,
    ));
    findings.push(vacuum(&row)?);
    findings.push(connections(settings, row.try_get("max_connections")?));
    Ok(())
}

/// Inserts jobs in a transaction that it rolls back. A server with a full disk still answers reads.
async fn writes(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<Finding, Fault> {
    const CHECK: &str = "writes";
    // More than the free space of a few pages, in rows that are too short to be compressed.
    const INSERT: &str = "SET LOCAL lock_timeout = '3s'; INSERT INTO goqueue_jobs (queue, body) \
        SELECT 'goqueue-doctor', convert_to(repeat('x', 1024), 'UTF8') FROM generate_series(1, 128)";

    let mut transaction = connection.begin().await?;
    let insert = schema::set_local(settings.schema.as_deref()) + INSERT;
    let written = sqlx::raw_sql(AssertSqlSafe(insert))
        .execute(&mut *transaction)
        .await;
    let rolled_back = transaction.rollback().await;

    match written.and(rolled_back).map_err(Fault::from) {
        Ok(()) => Ok(Finding::good(CHECK, "accepted")),
        Err(fault) => crate::writes::refusal(&fault).ok_or(fault),
    }
}

/// Compares the lease with the response timeout. Leases are extended after a quarter of their
/// duration. One slow response must not cost the lease.
fn lease(config: &Config, settings: &PostgresConfig) -> Finding {
    const CHECK: &str = "lease against timeout";

    let lease = config.worker.lease;
    let timeout = settings.answer_timeout;
    let found = format!("`worker.lease` {lease:?}, `postgres.answer_timeout` {timeout:?}");

    if lease / 2 >= timeout {
        return Finding::good(CHECK, found);
    }

    let least = timeout * 2;
    let fix = format!(
        "raise `worker.lease` to {least:?} or more, or lower `postgres.answer_timeout`: a single \
         timeout would lose every lease"
    );
    Finding::warning(CHECK, found, fix)
}

async fn notifications(config: &Config, settings: &PostgresConfig) -> Result<Finding> {
    const CHECK: &str = "notifications";

    if settings.pooler && settings.listen_url.is_none() {
        let found = format!(
            "off, since `postgres.pooler` is on: jobs of other processes start after up to {:?}",
            settings.poll_interval
        );
        let fix = "set `postgres.listen_url` to the URL of the server itself";
        return Ok(Finding::warning(CHECK, found, fix));
    }

    if settings.listen_url.is_some()
        && let Some(servers) = config::listen_options(
            config,
            settings,
            &config::connect_options(config, settings)?,
        )?
    {
        match servers.dial(settings.acquire_timeout).await {
            Ok(connection) => drop(connection.close().await),
            Err(fault) => {
                let fix = "correct `postgres.listen_url` or its password; until then workers poll";
                return Ok(Finding::warning(CHECK, format!("off: {fault}"), fix));
            }
        }
    }

    Ok(Finding::good(CHECK, "on"))
}

fn tables(version: i32, location: &Location) -> Finding {
    let found = match version {
        VERSION.. => return Finding::good("tables", format!("schema {version}")),
        0 if location.found.is_some() => NO_VERSION.to_owned(),
        0 => "none yet".to_owned(),
        _ => format!("schema {version}, expected {VERSION}"),
    };

    Finding::warning("tables", found, "run `goqueue migrate`").before_migration()
}

/// Compares the server's clock with this machine's, read before and after the query.
fn clock(before: f64, server: f64, after: f64) -> Finding {
    const CHECK: &str = "clock offset";

    let behind = before - server;
    let ahead = server - after;
    if behind.max(ahead) <= MAX_OFFSET {
        return Finding::good(CHECK, "negligible");
    }

    let side = if behind > ahead { "behind" } else { "ahead of" };
    Finding::warning(
        CHECK,
        format!(
            "the server's clock is {:.1} s {side} this machine's",
            behind.max(ahead)
        ),
        "synchronize both clocks with NTP; jobs are scheduled by the server's clock, so \
         `at(time)` and job ages are off by the difference",
    )
}

fn role(is_read_only: bool) -> Finding {
    if is_read_only {
        let fix = "connect to the primary, or to an address that follows a failover; on a primary, turn off \
                   `default_transaction_read_only` for this role and database";
        return Finding::problem("role", "a replica, or a server that rejects writes", fix);
    }
    Finding::good("role", "accepts writes")
}

fn rights(row: &PgRow, location: &Location) -> Result<Finding, Fault> {
    const CHECK: &str = "rights";

    let text = |column| row.try_get::<Option<String>, _>(column);
    let grant = |what: String| format!("as the owner: `GRANT {what} TO …`");

    if let Some(schema) = text("denied_schema")? {
        let found = format!("the user lacks USAGE on the schema `{schema}`");
        let fix = grant(format!("USAGE ON SCHEMA {schema}"));
        return Ok(Finding::problem(CHECK, found, fix));
    }

    if let Some(missing) = text("missing_rights")? {
        let found = format!("the user lacks {missing} on tables of goqueue");
        let schema = schema::quoted(location.found.as_deref().unwrap_or("public"));
        let fix = grant(format!(
            "SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema}"
        ));
        return Ok(Finding::problem(CHECK, found, fix));
    }

    if let Some(sequence) = text("denied_sequence")? {
        let found = format!(
            "the user lacks USAGE on the sequence `{sequence}`: calls with the same unique keys in \
             opposite order can deadlock"
        );
        let fix = grant(format!("USAGE ON SEQUENCE {sequence}"));
        return Ok(Finding::warning(CHECK, found, fix));
    }

    Ok(Finding::good(CHECK, "complete"))
}

fn persistence(has_fsync: bool, synchronous_commit: &str) -> Finding {
    const CHECK: &str = "persistence";

    if !has_fsync {
        return Finding::problem(
            CHECK,
            "a crash of the machine may destroy the database: `fsync` is off",
            "`ALTER SYSTEM SET fsync = on; SELECT pg_reload_conf()`",
        );
    }

    if synchronous_commit == "off" {
        return Finding::warning(
            CHECK,
            "a crash of the server may lose the last jobs: `synchronous_commit` is off",
            "`ALTER SYSTEM SET synchronous_commit = on; SELECT pg_reload_conf()`",
        );
    }

    Finding::good(CHECK, "every commit is flushed")
}

/// Checks whether the rows of finished jobs can be removed.
fn vacuum(row: &PgRow) -> Result<Finding, Fault> {
    const CHECK: &str = "vacuum";

    if !row.try_get::<bool, _>("has_autovacuum")? {
        return Ok(Finding::problem(
            CHECK,
            "the table grows with every job: `autovacuum` is off",
            "`ALTER SYSTEM SET autovacuum = on; SELECT pg_reload_conf()`",
        ));
    }

    let pid: Option<i32> = row.try_get("pid")?;
    let age: Option<f64> = row.try_get("age")?;
    let hidden: i64 = row.try_get("hidden")?;

    Ok(match (pid, age) {
        (Some(pid), Some(age)) if age > MAX_AGE => Finding::warning(
            CHECK,
            format!(
                "process {pid} has had a transaction open for {:?}",
                Duration::from_secs(age as u64)
            ),
            format!(
                "end the transaction: `SELECT pg_terminate_backend({pid})`; until then the rows \
                 of finished jobs stay, and every query slows down"
            ),
        ),
        _ if hidden > 0 => Finding::unknown(
            CHECK,
            format!("this user may not see the age of open transactions of other roles: {hidden}"),
            "`GRANT pg_read_all_stats TO …`, or run the diagnosis as a user who has that role",
        ),
        _ => match row.try_get::<Option<String>, _>("prepared")? {
            Some(name) => Finding::warning(
                CHECK,
                format!("the transaction `{name}` was prepared over 10 minutes ago"),
                "end it with `COMMIT PREPARED` or `ROLLBACK PREPARED`; until then the rows of finished jobs stay",
            ),
            None => Finding::good(CHECK, "no old transaction holds it up"),
        },
    })
}

fn connections(settings: &PostgresConfig, server: i32) -> Finding {
    const CHECK: &str = "connections";

    let ours = settings.max_connections;
    let found = format!("`postgres.max_connections` {ours} per process, {server} on the server");
    if settings.pooler || ours * 2 <= server.unsigned_abs() {
        return Finding::good(CHECK, found);
    }

    let fix = "lower `postgres.max_connections`, or raise the server's `max_connections`: two \
               processes could use all connections";
    Finding::warning(CHECK, found, fix)
}

fn unix_time() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_secs_f64()
}
