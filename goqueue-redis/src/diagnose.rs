//! Diagnosis of a server, with a fix for each problem.

use std::time::{Duration, SystemTime};

use futures_util::future::select_ok;
use goqueue_core::{
    BoxError, Config, Error, JobId, QueueName, Result,
    driver::{
        ClaimRequest, DiagnoseFuture, Driver, Finding, FindingStatus, NewJob, PageRequest,
        QueueShare, RecordKey, Reserved, Settlement, StateStore, Verdict,
    },
    system::{INSTALL_ROOTS, NO_ROOTS},
};
use redis::cmd;
use tokio::time::{Instant, timeout};

use crate::{
    RedisDriver,
    config::Settings,
    connection::Connection,
    driver::Inner,
    error::{IS_REPLICA, IS_SENTINEL, NO_RESP3, fix_for_refusal},
    eviction::{Evicts, worst_policy},
    info::{self, Info},
    layout,
    scripts::key,
    sentinel::DISAGREE,
    usage,
};

/// The queue for a test job.
const QUEUE: &str = "goqueue-doctor";
/// The permissions that a user needs, as in the README.
const PERMISSIONS: &str =
    "+@read +@write +@scripting +@connection +@pubsub +time +info +cluster|slots +cluster|info";
/// A larger difference between the clocks is reported.
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(1);

/// Diagnoses the server that the configuration names, for the driver's
/// [`DriverEntry`](goqueue_core::driver::DriverEntry). Removes everything that it writes.
#[must_use = "the diagnosis runs when this is awaited"]
pub fn diagnose(config: Config) -> DiagnoseFuture {
    Box::pin(async move {
        let mut settings = match Settings::of(&config) {
            Ok(settings) => settings,
            Err(error) => {
                let fix = "correct the setting";
                return vec![Finding::problem("configuration", error.to_string(), fix)];
            }
        };

        let connection = match Connection::log_in(&config, &mut settings).await {
            Ok(connection) => connection,
            Err(error) => return vec![unreachable(&settings, &error)],
        };

        let mut findings = vec![reachable(&connection, &settings).await];
        if let Some(sentinels) = &settings.sentinels {
            findings.extend(sentinels.diagnose().await);
        } else if !settings.servers.is_cluster
            && Info::of(&connection)
                .await
                .is_ok_and(|infos| infos.iter().any(Info::is_sentinel))
        {
            return vec![Finding::problem(
                Finding::REACHABLE,
                IS_SENTINEL,
                "correct the URL",
            )];
        }

        findings.extend(info::diagnose(&connection).await);
        findings.extend(cluster(&connection, &settings).await);
        findings.push(notifications(&connection, &settings).await);
        findings.push(clock(&connection).await);
        findings.push(lease(&config, &settings));
        if settings.servers.is_exposed() {
            let found = "the server is on another machine, and the connection is in plain text";
            findings.push(Finding::warning(
                "TLS",
                found,
                "begin the URL with `rediss`",
            ));
        }
        if settings.servers.is_unverified() {
            let found =
                "the URL accepts any certificate, so another machine can pose as the server";
            let fix =
                "remove that option, and set `redis.ca_file` if your provider has such a file";
            findings.push(Finding::warning("TLS", found, fix));
        }

        let infos = Info::of(&connection).await.unwrap_or_default();
        let policy = worst_policy(&infos);
        let driver = RedisDriver::new(connection, settings, policy.map(Into::into));

        // The checks below write, and each would blame something else for this refusal.
        if let Some(refusal) = driver.0.check_writes().await {
            findings.push(refusal);
            return findings;
        }

        if policy.is_none_or(|policy| Evicts::of(policy) == Evicts::ExpiringKeys) {
            findings.push(driver.0.diagnose_expiries().await);
        }

        findings.push(records(&driver).await);
        findings.extend(layout::diagnose(&driver).await);
        findings.push(commands(&driver).await);
        findings.push(permissions(&driver).await);

        explain_memory(&driver, &infos, &mut findings).await;
        findings
    })
}

/// Extends the finding about a full server with the data that takes the most memory.
async fn explain_memory(driver: &RedisDriver, infos: &[Info], findings: &mut [Finding]) {
    let is_full =
        |one: &&mut Finding| one.check == info::MEMORY && one.status >= FindingStatus::Warning;
    let Some(memory) = findings.iter_mut().find(is_full) else {
        return;
    };

    match usage::largest(driver, infos).await {
        Ok((parts, fix)) => {
            memory.found += &format!(": about {parts}");
            memory.fix = Some(format!("raise `maxmemory`, or {fix}"));
        }
        Err(error) => memory.found += &format!("; failed to find out what fills it: {error}"),
    }
}

fn unreachable(settings: &Settings, error: &Error) -> Finding {
    let text = error.to_string();
    let primary = settings.sentinels.as_ref().and_then(|all| all.address());
    let servers = primary.unwrap_or_else(|| settings.servers.to_string());

    if text.contains(IS_REPLICA) {
        let fix = match settings.sentinels {
            Some(_) => "wait for the end of the failover, or correct `sentinel monitor`",
            None => "connect to the primary, or to an address that follows a failover",
        };
        return Finding::problem("role", text, fix);
    }

    let fix = match error {
        _ if text.contains(DISAGREE) => "correct `sentinel monitor` on the sentinels that are wrong, or remove them from the URL".into(),
        _ if text.contains("failed to get the password") => "make the password available to this process".into(),
        _ if text.contains(NO_RESP3) => "upgrade the server, or connect without the proxy".into(),
        Error::Config(_) => "correct the URL".into(),
        _ if text.contains("No such master") || text.contains("expected a sentinel") => "correct the URL".into(),
        _ if text.contains("redis.sentinel_password") => "correct the login of the sentinels".into(),
        _ if text.contains("WRONGPASS") || text.contains("invalid password") => match settings.connector.password() {
            Some(source) => format!("correct the user in the URL, or the password from {source}"),
            None => "correct the user and password in the URL; percent-encode special characters".into(),
        },
        _ if text.contains("NOAUTH") || text.contains("NOPERM") => {
            format!("add a user and password to the URL; the user needs `{PERMISSIONS}`")
        }
        _ if text.contains(NO_ROOTS) => INSTALL_ROOTS.into(),
        _ if text.contains("certificate") => {
            "check `redis.ca_file`, and that the server's certificate is valid for the host in the URL".into()
        }
        _ => format!(
            "check that a server is running at {servers}, that this host can connect to it, and \
             that both or neither use TLS (`rediss://`)"
        ),
    };

    Finding::problem(Finding::REACHABLE, text, fix)
}

async fn reachable(connection: &Connection, settings: &Settings) -> Finding {
    let asked = Instant::now();
    // A server that has failed to save answers even a ping with that error.
    if let Err(error) = connection.send::<()>("ping", &cmd("PING")).await
        && fix_for_refusal(&error).is_none()
    {
        return unreachable(settings, &error);
    }

    let took = asked.elapsed();
    let timeout = settings.response_timeout;
    let found = format!("responded in {took:.1?}");
    if took < timeout / 5 {
        return Finding::good(Finding::REACHABLE, found);
    }

    let found = format!("{found}; `redis.response_timeout` is {timeout:?}");
    let fix = "find out what slows the server down (`redis-cli --latency`, `SLOWLOG GET`), or raise \
               `redis.response_timeout`";
    Finding::warning(Finding::REACHABLE, found, fix)
}

/// Checks that all slots are served. Returns `None` if the URL is for a single server, and the
/// server is not a cluster node.
async fn cluster(connection: &Connection, settings: &Settings) -> Option<Finding> {
    const CHECK: &str = "cluster slots";

    let reply = connection
        .send("read slots", cmd("CLUSTER").arg("INFO"))
        .await;

    if !settings.servers.is_cluster {
        // A single server rejects the command.
        reply.ok()?;
        let found = "the URL is for a single server, but the server is a cluster node";
        let fix = "use `redis-cluster://` in the URL, or `rediss-cluster://` with TLS";
        return Some(Finding::problem(CHECK, found, fix));
    }

    Some(match reply {
        Ok(text) => slots(&Info::new(String::new(), text)),
        Err(error) => {
            let fix = "grant the permission: `ACL SETUSER … +cluster|info`";
            Finding::unknown(CHECK, error.to_string(), fix)
        }
    })
}

fn slots(info: &Info) -> Finding {
    const CHECK: &str = "cluster slots";

    let field = |name| info.field(name).unwrap_or("?");
    let found = format!(
        "state {}, {} of 16384 slots assigned, {} served, on {} nodes",
        field("cluster_state"),
        field("cluster_slots_assigned"),
        field("cluster_slots_ok"),
        field("cluster_known_nodes"),
    );

    if field("cluster_state") == "ok" && field("cluster_slots_ok") == "16384" {
        return Finding::good(CHECK, found);
    }

    let fix = "run `redis-cli --cluster check HOST:PORT` to find the missing slots, and `--cluster fix` \
               to assign them: queues in unserved slots are unavailable";
    Finding::problem(CHECK, found, fix)
}

/// Reads records in several slots, which shows whether one address has several shards.
async fn records(driver: &RedisDriver) -> Finding {
    const CHECK: &str = "shared state";

    let keys = ["a", "b", "c"].map(|id| RecordKey::new("doctor", id));
    let mut read = driver.0.touch_records(&keys).await;
    if read.is_ok() {
        read = driver.list("doctor", PageRequest::first(1)).await.map(drop);
    }

    match read {
        Ok(()) if driver.0.is_sharded() && !driver.0.is_cluster => Finding::good(
            CHECK,
            "several shards behind one address; each record takes a call",
        ),
        Ok(()) => Finding::good(CHECK, "records can be read"),
        Err(error) => Finding::problem(CHECK, error.to_string(), grant(&driver.0.prefix)),
    }
}

async fn commands(driver: &RedisDriver) -> Finding {
    const CHECK: &str = "commands";

    let checked = async { driver.0.check_commands(&QueueName::new(QUEUE)?).await };
    match checked.await {
        Ok(()) => Finding::good(CHECK, "all that a worker needs"),
        Err(error @ Error::Config(_)) => {
            let fix = format!(
                "remove their `rename-command`, or {}",
                grant(&driver.0.prefix)
            );
            Finding::problem(CHECK, error.to_string(), fix)
        }
        Err(error) => Finding::unknown(CHECK, error.to_string(), "fix the cause, and check again"),
    }
}

fn grant(prefix: &str) -> String {
    format!(
        "grant the missing permissions: `ACL SETUSER … resetchannels ~{prefix}:* &{prefix}:* {PERMISSIONS}`"
    )
}

/// Checks that the user may run the scripts, with a job in a queue of its own.
async fn permissions(driver: &RedisDriver) -> Finding {
    const CHECK: &str = "permissions";

    let Err(error) = run_job(driver).await else {
        return Finding::good(CHECK, "a job can be pushed, claimed and acknowledged");
    };

    let text = error.to_string();
    let prefix = &driver.0.prefix;
    let fix = match text.as_str() {
        text if text.contains("out of memory") => "free memory, or raise `maxmemory`".into(),
        _ => fix_for_refusal(&error).map_or_else(|| grant(prefix), Into::into),
    };

    Finding::problem(CHECK, text, fix)
}

async fn run_job(driver: &RedisDriver) -> Result<()> {
    let queue = QueueName::new(QUEUE)?;
    let job = NewJob {
        id: JobId::new(),
        queue: queue.clone(),
        body: "{}".into(),
        delay: Duration::ZERO,
        ordering_key: None,
        unique: None,
    };

    let run = async {
        driver.push(vec![job]).await?;

        let shares = vec![QueueShare::new(queue.clone(), 1)];
        let request = ClaimRequest::new(shares, Duration::from_secs(1));
        let claims = driver.0.claim(&request).await?;

        let jobs = claims.into_iter().flat_map(|claim| claim.jobs);
        let ack = |job: Reserved| Settlement {
            lease: job.lease,
            verdict: Verdict::Ack,
        };
        driver.settle(jobs.map(ack).collect()).await
    };
    let result = run.await;

    // Delete the test queue, even if a call has failed.
    let Inner {
        connection, prefix, ..
    } = &*driver.0;
    let keys = ["ready", "running", "leases", "waiting"].map(|name| key(prefix, &queue, name));
    let operation = "delete the test job";
    let deleted: Result<()> = connection.send(operation, cmd("DEL").arg(&keys)).await;

    let mut forget = cmd("SREM");
    forget.arg(driver.0.queues_key()).arg(QUEUE);
    let forgotten: Result<()> = connection.send(operation, &forget).await;

    result.map(drop).and(deleted).and(forgotten)
}

async fn notifications(connection: &Connection, settings: &Settings) -> Finding {
    const CHECK: &str = "wake-ups";

    let prefix = &settings.prefix;
    let channel = format!("{prefix}:{QUEUE}");

    let subscribe = async {
        let nodes = match &settings.sentinels {
            Some(sentinels) => vec![sentinels.primary().await?.0],
            None => settings.servers.nodes.clone(),
        };

        let connect = async |node| {
            settings
                .connector
                .client(node)
                .await?
                .get_async_pubsub()
                .await
        };
        let tries = Vec::from_iter(nodes.iter().map(|node| Box::pin(connect(node))));
        let (mut subscription, _) = select_ok(tries).await?;
        subscription.subscribe(&channel).await?;

        let mut publish = cmd("PUBLISH");
        publish.arg(&channel).arg("");
        let () = connection.send("publish", &publish).await?;
        Ok::<_, BoxError>(())
    };

    let result = timeout(settings.connect_timeout, subscribe).await;
    match result.map_err(Into::into).flatten() {
        Ok(()) => Finding::good(CHECK, "idle workers can be notified"),
        Err(error) => {
            let fix = format!(
                "allow the user to publish and subscribe: `ACL SETUSER … +@pubsub &{prefix}:*`; \
                 without it, idle workers poll every 600 ms"
            );
            Finding::warning(CHECK, error.to_string(), fix)
        }
    }
}

async fn clock(connection: &Connection) -> Finding {
    const CHECK: &str = "clock offset";

    let before = SystemTime::now();
    let time = connection.send("read the time", &cmd("TIME")).await;
    let (seconds, micros): (u64, u32) = match time {
        Ok(time) => time,
        Err(error) => return Finding::unknown(CHECK, error.to_string(), "`ACL SETUSER … +time`"),
    };

    let server = SystemTime::UNIX_EPOCH + Duration::new(seconds, micros * 1_000);
    let behind = before.duration_since(server).unwrap_or_default();
    let ahead = server.duration_since(SystemTime::now()).unwrap_or_default();
    if behind.max(ahead) <= MAX_CLOCK_OFFSET {
        return Finding::good(CHECK, "negligible");
    }

    let found = if behind > ahead {
        format!("the server's clock is {behind:.1?} behind this machine's")
    } else {
        format!("the server's clock is {ahead:.1?} ahead of this machine's")
    };
    let fix = "synchronize both clocks with NTP; jobs are scheduled by the server's clock, so \
               `at(time)` and job ages are off by the difference";
    Finding::warning(CHECK, found, fix)
}

/// Checks that a single timeout does not lose a lease: extending starts after a quarter of it.
fn lease(config: &Config, settings: &Settings) -> Finding {
    const CHECK: &str = "lease against timeout";

    let lease = config.worker.lease;
    let timeout = settings.response_timeout;
    let found = format!("`worker.lease` {lease:?}, `redis.response_timeout` {timeout:?}");
    if lease / 2 >= timeout {
        return Finding::good(CHECK, found);
    }

    let fix = format!(
        "raise `worker.lease` to {:?} or more, or lower `redis.response_timeout`: a single timeout \
         would lose every lease",
        timeout * 2
    );
    Finding::warning(CHECK, found, fix)
}
