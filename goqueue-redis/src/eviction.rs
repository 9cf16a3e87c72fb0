//! What the server's `maxmemory-policy` means for jobs and records.
//!
//! A `volatile-*` policy evicts any key that has an expiry. There, records carry their expiry in
//! their header instead (`state.rs`), and workers delete them (`sweep.rs`).

use std::time::Duration;

use goqueue_core::{Result, config::ConfigError};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::{driver::Inner, info::Info};

/// How often the policy is read again, since it may be changed at any time.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How long a call waits for the policy to be read. A node of a cluster may be silent.
const CHECK_WAIT: Duration = Duration::from_millis(500);

/// The keys that a full server evicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evicts {
    Nothing,
    ExpiringKeys,
    AnyKey,
}

impl Evicts {
    pub(crate) fn of(policy: &str) -> Self {
        match policy {
            "noeviction" => Self::Nothing,
            _ if policy.starts_with("volatile-") => Self::ExpiringKeys,
            _ => Self::AnyKey,
        }
    }
}

/// Returns the policy of the node that evicts most.
pub(crate) fn worst_policy(infos: &[Info]) -> Option<&str> {
    let policies = infos.iter().filter_map(Info::policy);
    policies.max_by_key(|policy| Evicts::of(policy))
}

/// Refuses a server that evicts jobs, and warns of one that may.
pub(crate) fn check_policy(infos: &[Info], is_allowed: bool) -> Result<()> {
    if worst_policy(infos).is_none() {
        tracing::warn!(
            "the server does not report its maxmemory-policy: make sure that it is `noeviction` or \
             `volatile-*`, or allow the command `INFO`"
        );
    }

    for info in infos {
        let evicts_jobs = |policy: &&str| Evicts::of(policy) == Evicts::AnyKey;
        let Some(policy) = info.policy().filter(evicts_jobs) else {
            continue;
        };

        if !is_allowed && info.has_memory_limit() && !info.is_replica() {
            let problem = format!(
                "expected the maxmemory-policy `noeviction` or `volatile-*`, got `{policy}`, with \
                 which a full server deletes jobs: change it, or set `redis.allow_eviction = true`"
            );
            return Err(ConfigError::new("driver", problem).into());
        }
        warn_of(policy);
    }

    Ok(())
}

fn warn_of(policy: &str) {
    tracing::warn!(
        policy,
        "with this maxmemory-policy, the server deletes jobs when it is full: use `noeviction`"
    );
}

/// The last known policy, and when it was asked for.
pub(crate) struct Eviction(Mutex<(Option<Evicts>, Instant)>);

impl Eviction {
    pub(crate) fn new(policy: Option<&str>) -> Self {
        Self(Mutex::new((policy.map(Evicts::of), Instant::now())))
    }

    /// Returns whether records must not have an expiry that the server knows of.
    pub(crate) fn hides_expiries(&self) -> bool {
        self.0.lock().0 != Some(Evicts::Nothing)
    }

    /// Returns whether the policy is due to be read again. If so, starts the next interval.
    fn take_check(&self) -> bool {
        let asked = &mut self.0.lock().1;
        let is_due = asked.elapsed() >= CHECK_INTERVAL;
        if is_due {
            *asked = Instant::now();
        }
        is_due
    }
}

impl Inner {
    /// As [`Eviction::hides_expiries`], with a policy that is not outdated.
    pub(crate) async fn hides_expiries(&self) -> bool {
        if self.eviction.take_check()
            && let Ok(Ok(infos)) = timeout(CHECK_WAIT, Box::pin(Info::of(&self.connection))).await
            && let Some(policy) = worst_policy(&infos)
        {
            let evicts = Evicts::of(policy);
            let before = self.eviction.0.lock().0.replace(evicts);
            if evicts == Evicts::AnyKey && before != Some(evicts) {
                warn_of(policy);
            }
        }

        self.eviction.hides_expiries()
    }
}
