//! Checks that the server runs all commands that a worker needs.
//!
//! A script that meets a forbidden or renamed command stops halfway, and keeps its earlier writes.
//! So a worker does not start if a command is missing. Other programs may need fewer, and are only
//! checked before they convert a queue (`layout.rs`).

use std::sync::atomic::Ordering;

use goqueue_core::{
    Error, QueueName, Result,
    config::ConfigError,
    driver::{Claim, ClaimRequest},
};
use redis::cmd;

use crate::{driver::Inner, error::is_denial, scripts::key};

/// A call of each command. `K` stands for a key that does not exist.
const CALLS: &str = "DEL K, EXISTS K, EXPIRE K 1, GET K, GETRANGE K 0 0, HDEL K 0, HEXISTS K 0, HGET K 0, \
    HINCRBY K 0 1, HLEN K, HMGET K 0, HSET K 0 0, HSETNX K 0 0, LINDEX K 0, LLEN K, LPUSH K 0, LRANGE K 0 0, \
    LREM K 0 0, LTRIM K 0 0, MGET K, PERSIST K, PEXPIRE K 1, PTTL K, RPUSH K 0, SADD K 0, SET K 0, \
    SETRANGE K 0 0, SMEMBERS K, TIME, TTL K, UNLINK K, ZADD K 0 0, ZCARD K, ZCOUNT K 0 0, ZRANGE K 0 0, \
    ZRANGEBYLEX K - +, ZRANGEBYSCORE K 0 0, ZREM K 0, ZREMRANGEBYRANK K 0 0, ZSCAN K 0, ZSCORE K 0";

impl Inner {
    /// Claims jobs. Until that has worked once, a missing command is an error that stops the
    /// worker.
    pub(crate) async fn claim_checked(&self, request: &ClaimRequest) -> Result<Vec<Claim>> {
        let first = request.queues.first();
        let Some(share) = first.filter(|_| !self.has_commands.load(Ordering::Relaxed)) else {
            return self.claim(request).await;
        };

        let checked = match Box::pin(self.check_commands(&share.queue)).await {
            // The node of this queue may be down while others work.
            Err(error) if error.is_transient() && self.is_cluster => false,
            checked => checked.map(|()| true)?,
        };

        let claims = self.claim(request).await.map_err(refusal)?;
        self.has_commands.store(checked, Ordering::Relaxed);
        Ok(claims)
    }

    /// Turns a denied read into a configuration error, until the commands have been checked. This
    /// stops a starting worker, which reads its pauses before its first claim.
    pub(crate) fn refuse_at_start(&self, error: Error) -> Error {
        if self.has_commands.load(Ordering::Relaxed) {
            error
        } else {
            refusal(error)
        }
    }

    /// Checks that the user may run each command that a worker needs.
    pub(crate) async fn check_commands(&self, queue: &QueueName) -> Result<()> {
        let missing = self.missing_commands(queue, &[]).await?;
        if missing.is_empty() {
            return Ok(());
        }

        let problem = format!(
            "a worker needs commands that the user may not run, or that the server has renamed or \
             disabled: `{}`",
            missing.join("`, `")
        );
        Err(ConfigError::new("driver", problem).into())
    }

    /// Tries the commands of a worker and some further calls in the slot of a queue, and returns
    /// the names of those that are denied. Leaves nothing behind.
    pub(crate) async fn missing_commands(
        &self,
        queue: &QueueName,
        further: &[&str],
    ) -> Result<Vec<String>> {
        let mut script = cmd("EVAL");
        script.arg(include_str!("lua/commands.lua")).arg(1);
        script.arg(key(&self.prefix, queue, "probe"));
        script.arg(Vec::from_iter(CALLS.split(", "))).arg(further);

        let errors = self.connection.send("run a script", &script).await;
        let errors: Vec<(String, String)> = errors.map_err(refusal)?;
        let denied = errors.into_iter().filter(|(_, error)| is_denial(error));
        Ok(denied.map(|(name, _)| name).collect())
    }
}

fn refusal(error: Error) -> Error {
    if error.is_transient() || !is_denial(&error.to_string()) {
        return error;
    }

    let problem = format!("the user lacks a permission, or the server lacks a command: {error}");
    ConfigError::new("driver", problem).into()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn each_command_of_the_scripts_is_tried() {
        // Only moves to another layout or backend, and the list of groups, use these.
        let others = ["HSCAN", "LMOVE", "LPOP", "LPOS", "LSET"];
        // Without this one, a job only fails to move to the front of its queue.
        let others = others.into_iter().chain(["ZREVRANGEBYSCORE"]);
        let tried = CALLS.split(", ").filter_map(|call| call.split(' ').next());
        let known = Vec::from_iter(tried.chain(others));

        for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/lua")).unwrap() {
            let source = fs::read_to_string(file.unwrap().path()).unwrap();
            for call in source.split("redis.call('").skip(1) {
                let name = call.split('\'').next().unwrap();
                assert!(known.contains(&name), "add `{name}` to `CALLS`");
            }
        }
    }
}
