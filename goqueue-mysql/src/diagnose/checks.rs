//! Checks of the server's variables, one function each.

use std::collections::BTreeMap;

use goqueue_core::driver::Finding;

use crate::{config::MysqlConfig, driver, requirements::check_version};

/// Clock offsets up to this are not reported.
const TOLERATED_MS: u64 = 1_000;

pub(super) const SUPPORTED: &str = "use MySQL or MariaDB itself";

pub(super) type Variables = BTreeMap<String, String>;

pub(super) fn all(variables: &Variables, settings: &MysqlConfig) -> Vec<Finding> {
    let mut findings = vec![
        version(variables),
        role(variables),
        isolation(variables),
        time_zone(variables),
        durability(variables),
    ];

    findings.extend(galera(variables));
    findings.extend(packet(variables));
    findings.extend(connections(variables, settings));
    findings
}

fn of<'a>(variables: &'a Variables, name: &str) -> &'a str {
    variables.get(name).map_or("?", String::as_str)
}

pub(super) fn number(variables: &Variables, name: &str) -> Option<u64> {
    variables.get(name)?.parse().ok()
}

fn version(variables: &Variables) -> Finding {
    let version = of(variables, "version");
    match check_version(version) {
        Ok(()) => Finding::good("version", version),
        Err(fault) => Finding::problem("version", fault.to_string(), "upgrade the server"),
    }
}

fn role(variables: &Variables) -> Finding {
    const CHECK: &str = "role";

    let is_on = |name: &&str| matches!(of(variables, name), "ON" | "1");
    if let Some(name) = ["transaction_read_only", "tx_read_only", "innodb_read_only"]
        .into_iter()
        .find(is_on)
    {
        let fix = "connect to the primary, or turn it off for the server and in `init_connect`";
        return Finding::problem(
            CHECK,
            format!("`{name}` is on, so writes are rejected"),
            fix,
        );
    }

    match of(variables, "read_only") {
        "ON" | "1" => Finding::problem(
            CHECK,
            "`read_only` is on: a replica, or a primary that rejects writes",
            "connect to the primary, or to an address that follows a failover",
        ),
        _ => Finding::good(CHECK, "accepts writes"),
    }
}

/// Every transaction of the driver is READ COMMITTED, under which InnoDB refuses writes with a
/// statement-based binary log.
fn isolation(variables: &Variables) -> Finding {
    const CHECK: &str = "isolation level";

    let is_logged = matches!(of(variables, "log_bin"), "ON" | "1");
    if is_logged && of(variables, "binlog_format") == "STATEMENT" {
        return Finding::problem(
            CHECK,
            "`binlog_format` is STATEMENT, which rejects writes in READ COMMITTED transactions",
            "`SET GLOBAL binlog_format = 'ROW'` (or MIXED), and the same in my.cnf",
        );
    }

    let default = variables
        .get("transaction_isolation")
        .or_else(|| variables.get("tx_isolation"));
    let default = default.map_or("?", String::as_str);
    Finding::good(
        CHECK,
        format!("READ-COMMITTED for the driver and the log (server default: {default})"),
    )
}

fn galera(variables: &Variables) -> Option<Finding> {
    (of(variables, "wsrep_on") == "ON").then(|| {
        Finding::unknown(
            "cluster",
            "Galera: it cannot be seen from here whether all programs use this node",
            "connect all of them to one node, and run `goqueue migrate` at a quiet time: building an index \
             stops the writes of the whole cluster",
        )
    })
}

fn time_zone(variables: &Variables) -> Finding {
    let zone = match of(variables, "time_zone") {
        "SYSTEM" => format!("SYSTEM ({})", of(variables, "system_time_zone")),
        zone => zone.to_owned(),
    };
    Finding::good("time zone", format!("{zone}; the driver always uses UTC"))
}

fn durability(variables: &Variables) -> Finding {
    const CHECK: &str = "persistence";

    let fix = "`SET GLOBAL innodb_flush_log_at_trx_commit = 1`, and the same in my.cnf";
    match of(variables, "innodb_flush_log_at_trx_commit") {
        "1" => Finding::good(CHECK, "every commit is flushed"),
        "0" => Finding::warning(
            CHECK,
            "a server crash may lose the last second: `innodb_flush_log_at_trx_commit` is 0",
            fix,
        ),
        "2" => Finding::warning(
            CHECK,
            "a machine crash may lose the last second: `innodb_flush_log_at_trx_commit` is 2",
            fix,
        ),
        other => Finding::unknown(
            CHECK,
            format!("`innodb_flush_log_at_trx_commit` is {other}"),
            fix,
        ),
    }
}

fn packet(variables: &Variables) -> Option<Finding> {
    const CHECK: &str = "largest job";

    let packet = number(variables, "max_allowed_packet")?;
    let most = driver::capabilities(usize::try_from(packet).unwrap_or(usize::MAX)).max_payload;
    if most >= driver::MAX_PAYLOAD {
        return Some(Finding::good(CHECK, format!("{} MiB", most >> 20)));
    }

    Some(Finding::warning(
        CHECK,
        format!(
            "{} KiB, because `max_allowed_packet` is {packet} bytes",
            most >> 10
        ),
        "`SET GLOBAL max_allowed_packet = 16777216`, and the same in my.cnf",
    ))
}

fn connections(variables: &Variables, settings: &MysqlConfig) -> Option<Finding> {
    const CHECK: &str = "connections";

    let most = number(variables, "max_connections")?;
    let ours = u64::from(settings.max_connections);
    let found = format!("`mysql.max_connections` {ours} per process, {most} on the server");
    if ours * 2 <= most {
        return Some(Finding::good(CHECK, found));
    }

    let fix = "lower `mysql.max_connections`, or raise the server's `max_connections`: two \
               processes could use all connections";
    Some(Finding::warning(CHECK, found, fix))
}

/// Compares the server's clock with this machine's, sampled before and after the query.
pub(super) fn clock(server: u64, asked: u64, answered: u64) -> Finding {
    const CHECK: &str = "clock offset";

    let offset = if server < asked {
        asked - server
    } else {
        server.saturating_sub(answered)
    };
    if offset <= TOLERATED_MS {
        return Finding::good(CHECK, "negligible");
    }

    let side = if server < asked { "behind" } else { "ahead of" };
    Finding::warning(
        CHECK,
        format!("the server's clock is {offset} ms {side} this machine's"),
        "synchronize both clocks with NTP; jobs are scheduled by the server's clock, so `at(time)` \
         and job ages are off by the difference",
    )
}

#[cfg(test)]
mod tests {
    use goqueue_core::driver::FindingStatus::{self, Good, Problem, Unknown, Warning};

    use super::*;

    const WELL: [(&str, &str); 9] = [
        ("version", "10.11.6-MariaDB"),
        ("read_only", "OFF"),
        ("log_bin", "ON"),
        ("binlog_format", "MIXED"),
        ("tx_isolation", "REPEATABLE-READ"),
        ("time_zone", "SYSTEM"),
        ("max_allowed_packet", "16777216"),
        ("max_connections", "151"),
        ("innodb_flush_log_at_trx_commit", "1"),
    ];

    fn of(check: &str, change: (&str, &str)) -> FindingStatus {
        let mut variables: Variables = WELL
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()))
            .collect();
        variables.insert(change.0.into(), change.1.into());

        let findings = all(&variables, &MysqlConfig::default());
        findings
            .iter()
            .find(|finding| finding.check == check)
            .unwrap()
            .status
    }

    #[test]
    fn a_server_that_is_well_has_nothing_to_mend() {
        for check in [
            "version",
            "role",
            "isolation level",
            "time zone",
            "persistence",
            "largest job",
            "connections",
        ] {
            assert_eq!(of(check, ("system_time_zone", "CET")), Good, "{check}");
        }
    }

    #[test]
    fn each_fault_is_found() {
        assert_eq!(of("version", ("version", "5.7.44-log")), Problem);
        assert_eq!(of("role", ("read_only", "ON")), Problem);
        assert_eq!(
            of("isolation level", ("binlog_format", "STATEMENT")),
            Problem
        );

        assert_eq!(
            of("persistence", ("innodb_flush_log_at_trx_commit", "0")),
            Warning
        );
        assert_eq!(
            of("persistence", ("innodb_flush_log_at_trx_commit", "2")),
            Warning
        );
        assert_eq!(
            of("persistence", ("innodb_flush_log_at_trx_commit", "x")),
            Unknown
        );

        assert_eq!(
            of("largest job", ("max_allowed_packet", "1048576")),
            Warning
        );
        assert_eq!(of("connections", ("max_connections", "15")), Warning);
    }

    #[test]
    fn a_clock_is_judged_by_what_is_certain() {
        assert_eq!(clock(9_000, 1_000, 9_500).status, Good);
        assert!(
            clock(10_000, 1_000, 1_010)
                .found
                .contains("8990 ms ahead of")
        );
        assert!(
            clock(1_000, 10_000, 10_010)
                .found
                .contains("9000 ms behind")
        );
    }
}
