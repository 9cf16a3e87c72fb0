//! Checks that the sentinels could replace the primary.

use std::collections::HashMap;

use futures_util::future::join_all;
use goqueue_core::driver::Finding;
use redis::RedisResult;

use super::{Sentinel, Sentinels, views::View};

impl Sentinels {
    pub(crate) async fn diagnose(&self) -> Vec<Finding> {
        let failovers = join_all(self.all.iter().map(Sentinel::can_fail_over)).await;

        // One sentinel is enough to start a failover.
        let best = failovers.into_iter().min_by_key(|result| match result {
            Ok(finding) => u8::from(finding.fix.is_some()),
            Err(_) => 2,
        });
        let failover = best.map(|result| {
            let fix = "allow `SENTINEL CKQUORUM` and `SENTINEL REPLICAS` on the sentinels";
            result.unwrap_or_else(|error| Finding::unknown("failover", error.to_string(), fix))
        });

        [self.agreement().await]
            .into_iter()
            .chain(failover)
            .collect()
    }

    async fn agreement(&self) -> Finding {
        const CHECK: &str = "sentinels";

        let mut receiver = self.follow();
        let views = receiver
            .wait_for(|views| views.iter().all(View::was_asked))
            .await;
        let views = views.map(|views| views.clone()).unwrap_or_default();

        let primary = self.address().unwrap_or_default();
        let fault = |(sentinel, view): (&Sentinel, View)| match (view.error, view.answer) {
            (Some(error), _) => Some(sentinel.explain(&error)),
            (None, Some((_, (host, port)))) if format!("{host}:{port}") != primary => {
                Some(format!(
                    "sentinel {} names {host}:{port}, not {primary}",
                    sentinel.address
                ))
            }
            _ => None,
        };

        let faults: Vec<_> = self.all.iter().zip(views).filter_map(fault).collect();
        if !faults.is_empty() {
            let fix = "check these sentinels, or remove them from the URL";
            return Finding::warning(CHECK, faults.join("; "), fix);
        }

        let found = format!("{} in the URL; the primary is {primary}", self.all.len());
        if self.all.len() == 1 {
            let fix = "list all sentinels in the URL: while this one is down, programs cannot start and miss failovers";
            return Finding::warning(CHECK, found, fix);
        }
        Finding::good(CHECK, found)
    }
}

impl Sentinel {
    async fn can_fail_over(&self) -> RedisResult<Finding> {
        const CHECK: &str = "failover";

        let mut connection = self.connect().await?;
        match self.query::<()>(&mut connection, "CKQUORUM").await {
            Err(error) if error.code() == Some("NOQUORUM") => {
                let fix =
                    "start the missing sentinels; `SENTINEL RESET` forgets those that were removed";
                return Ok(Finding::problem(CHECK, error.to_string(), fix));
            }
            checked => checked?,
        }

        let replicas: Vec<HashMap<String, String>> =
            self.query(&mut connection, "REPLICAS").await?;
        let is_usable = |replica: &HashMap<String, String>| {
            let field = |name| replica.get(name).map(String::as_str);
            field("flags") == Some("slave") && field("slave-priority") != Some("0")
        };
        if !replicas.iter().any(is_usable) {
            let fix = "start a replica with a `replica-priority` above 0";
            return Ok(Finding::warning(CHECK, "no replica can take over", fix));
        }

        Ok(Finding::good(
            CHECK,
            "the sentinels have a quorum, and a replica can take over",
        ))
    }
}
