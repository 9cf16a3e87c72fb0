//! Checks of the tables: version, engine, privileges, and the plan of the most important query.

use goqueue_core::driver::Finding;
use sqlx::{AssertSqlSafe, MySqlConnection, Row, mysql::MySqlRow};

use super::RIGHTS;
use super::log;
use crate::{
    config::MysqlConfig,
    error::Fault,
    id_index, log_index,
    migrate::{OURS, State, state},
    row,
    session::send,
    sql::{Message, joined, sql},
};

/// A set of tables and the names of their checks.
pub(super) struct Tables {
    /// Their names without the prefix.
    pub(super) names: &'static [&'static str],
    /// A column that all of them have.
    pub(super) column: &'static str,
    pub(super) engine: &'static str,
    pub(super) rights: &'static str,
}

/// The tables of the job queue.
const OF_JOBS: Tables = Tables {
    names: &[
        "jobs",
        "lanes",
        "lane_jobs",
        "unique_keys",
        "dead_letters",
        "queues",
    ],
    column: "queue",
    engine: "tables",
    rights: "permissions",
};

/// The table of the state store. Workers read it every second.
const OF_RECORDS: Tables = Tables {
    names: &["records"],
    column: "kind",
    engine: "state table",
    rights: "state permissions",
};
/// The schema version that added the table of the state store.
const RECORDS_SINCE: u32 = 8;

const OF_GROUPS: Tables = Tables {
    names: &["group_jobs", "group_locks"],
    column: "queue",
    engine: "group tables",
    rights: "group permissions",
};
const GROUPS_SINCE: u32 = 10;

const OF_FINISHED: Tables = Tables {
    names: &["finished", "finished_tags"],
    column: "ended_at",
    engine: "finished tables",
    rights: "finished permissions",
};

pub(super) async fn look(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
) -> Result<Vec<Finding>, Fault> {
    let state = match state(connection, &settings.prefix).await {
        Ok(state) => state,
        Err(fault) if fault.is_answer() => return Ok(vec![forbidden(fault, settings)]),
        Err(fault) => return Err(fault),
    };

    let mut findings = vec![version(&state, settings)];
    if state.version > 0 {
        findings.push(engine(connection, settings, &OF_JOBS).await?);
        findings.push(rights(connection, settings, &OF_JOBS).await?);
        findings.push(plan_of_jobs(connection, settings).await?);

        if let Ok((false, _)) = id_index::state(connection, &settings.prefix).await {
            findings.push(Finding::warning(
                "index",
                id_index::MISSING,
                "run `goqueue migrate`",
            ));
        }
        if let Ok(true) = log_index::is_missing(connection, &settings.prefix).await {
            findings.push(Finding::warning(
                "index",
                log_index::MISSING,
                "run `goqueue migrate`",
            ));
        }
    }

    // Finished jobs are optional, so a user need not see their tables.
    let sees_finished =
        state.version > 0 && !kept(connection, settings, &OF_FINISHED).await?.is_empty();
    for (is_used, tables) in [
        (state.version >= RECORDS_SINCE, &OF_RECORDS),
        (state.version >= GROUPS_SINCE, &OF_GROUPS),
        (sees_finished, &OF_FINISHED),
    ] {
        if is_used {
            findings.push(engine(connection, settings, tables).await?);
            findings.push(rights(connection, settings, tables).await?);
        }
    }

    if state.version >= log::SINCE {
        findings.extend(log::look(connection, settings).await?);
    }

    Ok(findings)
}

fn forbidden(fault: Fault, settings: &MysqlConfig) -> Finding {
    let prefix = &settings.prefix;
    let fix = format!("`GRANT {RIGHTS} ON DATABASE.* TO USER`, for the tables `{prefix}_*`");
    Finding::problem(
        "permissions",
        fault.during("read the tables").to_string(),
        fix,
    )
}

fn version(state: &State, settings: &MysqlConfig) -> Finding {
    const CHECK: &str = "schema version";
    let prefix = &settings.prefix;
    let version = state.version;

    if state.understood_from > OURS {
        return Finding::problem(
            CHECK,
            format!(
                "the tables `{prefix}_*` have version {version}, this program supports up to {OURS}"
            ),
            "upgrade this program",
        );
    }

    if version >= OURS {
        return Finding::good(CHECK, format!("{version}, with the prefix `{prefix}`"));
    }

    let found = match version {
        0 => format!("the tables `{prefix}_*` do not exist yet"),
        _ => format!("the tables `{prefix}_*` have version {version}, this program needs {OURS}"),
    };
    let fix = "run `goqueue migrate` as a user with the privileges CREATE and ALTER";
    if settings.auto_migrate {
        return Finding::warning(
            CHECK,
            found,
            format!("{fix}, or let the first program that connects do it"),
        )
        .before_migration();
    }

    Finding::problem(CHECK, found, fix)
}

pub(super) async fn engine(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
    tables: &Tables,
) -> Result<Finding, Fault> {
    let prefix = &settings.prefix;
    let check = tables.engine;
    let found = kept(connection, settings, tables).await?;

    let has = |table: &&&str| {
        found
            .iter()
            .any(|(name, _)| *name == format!("{prefix}_{table}"))
    };
    let missing: Vec<_> = tables.names.iter().filter(|table| !has(table)).collect();
    if let Some(missing) = missing.first() {
        return Ok(Finding::problem(
            check,
            format!("the table `{prefix}_{missing}` is missing"),
            format!(
                "restore it from a backup, or delete the rows of `{prefix}_migrations` and run \
                 `goqueue migrate`"
            ),
        ));
    }

    let foreign = found
        .iter()
        .find(|(_, engine)| !engine.eq_ignore_ascii_case("InnoDB"));
    Ok(match foreign {
        Some((name, engine)) => Finding::problem(
            check,
            format!("`{name}` uses the engine {engine}, which has no transactions"),
            format!("`ALTER TABLE {name} ENGINE = InnoDB`"),
        ),
        None => Finding::good(check, format!("{} tables, all InnoDB", found.len())),
    })
}

/// Returns the existing tables with their engines.
pub(super) async fn kept(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
    tables: &Tables,
) -> Result<Vec<(String, String)>, Fault> {
    let prefix = &settings.prefix;
    let names = joined(tables.names, ", ", |text, table| {
        std::fmt::Write::write_fmt(text, format_args!("'{prefix}_{table}'"))
    });

    let mut message = Message::new();
    message.add(sql!("diagnose_tables", prefix, tables = names));
    let answers = send(connection, message).await?;

    let rows = answers.iter().flat_map(|answer| &answer.rows);
    rows.map(|row| Ok((row::get(row, "name")?, row::get(row, "engine")?)))
        .collect()
}

/// Tests each privilege with a statement that affects no row.
pub(super) async fn rights(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
    tables: &Tables,
) -> Result<Finding, Fault> {
    let check = tables.rights;
    let mut refused = Vec::new();
    let mut why = String::new();

    for table in tables.names {
        let text = sql!(
            "diagnose_rights",
            settings.prefix,
            table = table,
            column = tables.column
        );
        let statements = text
            .split(';')
            .map(str::trim)
            .filter(|text| !text.is_empty());

        for statement in statements {
            match send(connection, Message::of(statement))
                .await
                .map_err(Fault::from)
            {
                Ok(_) => {}
                Err(fault) if fault.is_answer() => {
                    let right = statement.split(' ').next().unwrap_or(statement);
                    refused.push(format!("{right} on {}_{table}", settings.prefix));
                    why = fault.to_string();
                }
                Err(fault) => return Err(fault),
            }
        }
    }

    if refused.is_empty() {
        return Ok(Finding::good(check, format!("{RIGHTS} on every table")));
    }

    let fix = format!("`GRANT {RIGHTS} ON DATABASE.* TO USER`");
    Ok(Finding::problem(
        check,
        format!("refused: {} ({why})", refused.join(", ")),
        fix,
    ))
}

/// Checks that the server reads the queue in index order. Otherwise workers lock each other's rows.
async fn plan_of_jobs(
    connection: &mut MySqlConnection,
    settings: &MysqlConfig,
) -> Result<Finding, Fault> {
    let text = sql!(
        "scan",
        settings.prefix,
        queue = "'goqueue-doctor'",
        from = "",
        except = "",
        limit = 100
    );

    let plan = Plan {
        check: "index plan",
        table: "jobs",
        index: "ready",
        good: "jobs are reserved in the order of the index `ready`",
    };
    plan.compare(connection, &text).await
}

/// The expected plan of a query.
pub(super) struct Plan {
    pub(super) check: &'static str,
    /// The table, without the prefix.
    pub(super) table: &'static str,
    pub(super) index: &'static str,
    pub(super) good: &'static str,
}

impl Plan {
    /// Compares the plan with the server's EXPLAIN, which does not run the query.
    pub(super) async fn compare(
        &self,
        connection: &mut MySqlConnection,
        query: &str,
    ) -> Result<Finding, Fault> {
        let text = format!("EXPLAIN FORMAT=TRADITIONAL {query}");
        let rows = sqlx::raw_sql(AssertSqlSafe(text))
            .fetch_all(&mut *connection)
            .await;

        let fix = format!(
            "run `ANALYZE TABLE` on `{}` (with the prefix); if that does not help, drop indexes \
             that were added manually",
            self.table
        );
        const NO_SUCH_INDEX: u16 = 1176;
        let rows = match rows.map_err(Fault::from) {
            Ok(rows) => rows,
            Err(fault) if fault.number() == Some(NO_SUCH_INDEX) => {
                let fix = format!(
                    "recreate the index `{}` as defined in the migrations",
                    self.index
                );
                return Ok(Finding::problem(self.check, fault.to_string(), fix));
            }
            Err(fault) if fault.is_answer() => {
                return Ok(Finding::unknown(self.check, fault.to_string(), fix));
            }
            Err(fault) => return Err(fault),
        };

        let column = |row: &MySqlRow, name: &str| {
            let value: Result<Option<String>, _> = row.try_get_unchecked(name);
            value.ok().flatten().unwrap_or_default()
        };
        let Some(row) = rows.first() else {
            return Ok(Finding::unknown(
                self.check,
                "the server returned no plan",
                fix,
            ));
        };

        let key = column(row, "key");
        let extra = column(row, "Extra");
        if key == self.index && !extra.contains("filesort") && !extra.contains("temporary") {
            return Ok(Finding::good(self.check, self.good));
        }

        let key = if key.is_empty() { "none".into() } else { key };
        Ok(Finding::problem(
            self.check,
            format!("index {key}, {extra}"),
            fix,
        ))
    }
}
