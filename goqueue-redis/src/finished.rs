//! Finished jobs: two keys in one slot of a cluster. Times and `seq` are 12 hexadecimal digits.
//!
//! The hash `runs` has the *head* of each run under its `seq`: the lines time, id, name, queue,
//! outcome, and one for each tag. Its details, payload and output are under `seq` followed by `d`,
//! `p` and `o`. `last` is the highest `seq`.
//!
//! All members of the sorted set `run_index` have the score 0, so they sort as text. Each is a
//! *listing*, a line break, the time and `seq`. The listings are `a` for all runs, and the first
//! letter of a field followed by its value. The members for the id (`i…`) and for the order of
//! adding (`s`) have no time.

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    JobId, Result,
    driver::{FinishedStore, RunField, RunHead, RunPosition, StoredRun},
};
use redis::{Cmd, FromRedisValue};

use crate::{
    RedisDriver,
    scripts::{RUNS_ADD, RUNS_DELETE, RUNS_LIST, RUNS_OLD, RUNS_READ, Script, key},
};

/// Takes the place of the queue name in the keys. No queue name contains `@`.
const SLOT: &str = "@finished";
const READ: &str = "read finished jobs";

/// The `seq` and the head of a run.
type Listed = (String, String);
/// The `seq`, head, details, payload and output of a run.
type Whole = (String, String, String, Option<Bytes>, Option<Bytes>);

#[async_trait]
impl FinishedStore for RedisDriver {
    async fn add_runs(&self, runs: &[StoredRun]) -> Result<()> {
        let add = |command: &mut Cmd| {
            for run in runs {
                let head = &run.head;
                let time = hex(head.position.ended_at);
                let id = head.id.to_string();
                let lines = [&time, &id, &head.name, &head.queue, &head.outcome];
                let lines = lines.into_iter().chain(&run.tags).map(String::as_str);

                command
                    .arg(Vec::from_iter(lines).join("\n"))
                    .arg(&run.details);
                for value in [&run.payload, &run.output] {
                    command.arg(value.as_deref().unwrap_or_default());
                }
            }
        };

        self.run_on_runs("store finished jobs", &RUNS_ADD, add)
            .await
    }

    async fn list_runs(
        &self,
        with: Option<(RunField, &str)>,
        before: RunPosition,
        limit: usize,
    ) -> Result<Vec<RunHead>> {
        let listing = with.map_or("a".into(), |(field, value)| {
            format!("{}{value}", &field.as_str()[..1])
        });
        let list = |command: &mut Cmd| {
            command
                .arg(listing)
                .arg(hex(before.ended_at) + &hex(before.seq))
                .arg(limit);
        };

        let found: Vec<Listed> = self.run_on_runs(READ, &RUNS_LIST, list).await?;
        Ok(heads(&found).collect())
    }

    async fn read_runs(&self, jobs: &[JobId], most: usize) -> Result<Vec<StoredRun>> {
        let read = |command: &mut Cmd| {
            command
                .arg(most)
                .arg(Vec::from_iter(jobs.iter().map(JobId::to_string)));
        };
        let found: Vec<Whole> = self.run_on_runs(READ, &RUNS_READ, read).await?;

        let run = |(seq, head, details, payload, output): Whole| {
            // The tags follow the five fixed lines of the head.
            let tags = head.lines().skip(5).map(Into::into).collect();
            let mut run = StoredRun::new(parse(&seq, &head)?, tags, details);
            (run.payload, run.output) = (payload, output);
            Some(run)
        };
        Ok(found.into_iter().filter_map(run).collect())
    }

    async fn old_runs(
        &self,
        ended_before: u64,
        keep: u64,
        limit: usize,
    ) -> Result<Vec<RunPosition>> {
        let find = |command: &mut Cmd| {
            command.arg(hex(ended_before)).arg(keep).arg(limit);
        };
        let found: Vec<Listed> = self.run_on_runs(READ, &RUNS_OLD, find).await?;
        Ok(heads(&found).map(|run| run.position).collect())
    }

    async fn delete_runs(&self, runs: &[RunPosition]) -> Result<u64> {
        let delete = |command: &mut Cmd| {
            command.arg(Vec::from_iter(runs.iter().map(|at| hex(at.seq))));
        };
        self.run_on_runs("delete finished jobs", &RUNS_DELETE, delete)
            .await
    }
}

impl RedisDriver {
    async fn run_on_runs<T: FromRedisValue>(
        &self,
        operation: &'static str,
        script: &Script,
        add_args: impl FnOnce(&mut Cmd),
    ) -> Result<T> {
        let keys = ["runs", "run_index"].map(|name| key(&self.0.prefix, SLOT, name));
        let mut command = script.on_keys(keys.into());
        add_args(&mut command);
        self.0.connection.run(operation, script, &command).await
    }
}

fn hex(number: u64) -> String {
    format!("{number:012x}")
}

fn heads(found: &[Listed]) -> impl Iterator<Item = RunHead> {
    found.iter().filter_map(|(seq, head)| parse(seq, head))
}

fn parse(seq: &str, head: &str) -> Option<RunHead> {
    let number = |text| u64::from_str_radix(text, 16).ok();
    let mut lines = head.lines();
    let position = RunPosition::new(number(lines.next()?)?, number(seq)?);
    let id = lines.next()?.parse().ok()?;

    let mut text = || lines.next().map(String::from);
    Some(RunHead::new(position, id, text()?, text()?, text()?))
}
