//! The Lua scripts. Each operation is one call of a script, which the server runs as a unit.

use std::{fmt, sync::LazyLock};

use futures_util::future::join_all;
use goqueue_core::{QueueName, Result};
use redis::{Arg, Cmd, cmd};

use crate::layout::old_key;

/// A script, and the keys of a queue that it uses.
pub(crate) struct Script {
    keys: &'static str,
    source: &'static str,
    hash: LazyLock<String>,
}

/// Defines scripts from their keys, which become local variables, and the files in `lua` that make
/// up the source. Keys that begin with `old_` are those of layout 1, which only `layout.rs` uses.
macro_rules! scripts {
    ($($name:ident: $keys:literal, $($file:literal)+;)+) => {
        $(
            pub(crate) static $name: Script = Script {
                keys: $keys,
                source: concat!(
                    // `ids` stays nil in scripts without this key.
                    "local ids\n",
                    "local ", $keys, " = unpack(KEYS)\n",
                    include_str!("lua/common.lua"),
                    include_str!("lua/ids.lua"),
                    $(include_str!(concat!("lua/", $file, ".lua"))),+
                ),
                hash: LazyLock::new(|| redis::Script::new($name.source).get_hash().into()),
            };
        )+
    };
}

scripts! {
    PUSH: "ready, waiting, ids", "push";
    PUSH_LEASED: "ready, running, leases, waiting, ids", "push_leased";
    PUSH_ANY:
        "ready, scheduled, waiting, ordering, blocked, blocked_due, unique, unique_held, ids",
        "record" "route" "priority" "keys" "push_any";
    CLAIM:
        "ready, scheduled, running, leases, waiting, ids",
        "record" "route" "priority" "due" "claim";
    EXTEND: "leases, waiting", "extend";
    RESTART: "running, leases, waiting", "record" "restart";
    ACK: "running, leases, waiting, ids", "ack";
    SETTLE:
        "ready, scheduled, running, leases, waiting, ordering, blocked, blocked_due, unique, \
         unique_held, dead, dead_ids, dead_times, ids",
        "record" "route" "priority" "keys" "dead" "settle";
    MAINTAIN:
        "ready, scheduled, running, leases, waiting, unique, unique_held, dead, dead_ids, \
         dead_times, blocked, ordering, ids",
        "record" "route" "priority" "due" "dead" "locate" "maintain";
    STATS: "ready, scheduled, leases, blocked, blocked_due, dead_ids", "stats";
    PEEK: "ready, scheduled, running, leases, blocked, blocked_due", "record" "peek";
    FIND:
        "ready, scheduled, running, leases, waiting, ordering, blocked, blocked_due, unique, \
         unique_held, ids",
        "record" "route" "priority" "keys" "locate" "find";
    FRONT: "ready, scheduled, waiting, ids", "record" "route" "priority" "front";
    INDEX: "ready, scheduled, leases, waiting, ordering, blocked, ids", "record" "locate" "index";
    PURGE:
        "ready, scheduled, ordering, blocked, blocked_due, unique, unique_held, waiting, ids",
        "record" "route" "priority" "keys" "purge";
    DEAD_READ: "dead", "record" "dead_read";
    DEAD_STORE: "dead, dead_ids, dead_times", "record" "dead" "dead_store";
    DEAD_DELETE: "dead, dead_ids, dead_times", "dead" "dead_delete";
    DEAD_REQUEUE:
        "ready, scheduled, waiting, ordering, blocked, blocked_due, unique, unique_held, dead, \
         dead_ids, dead_times, ids",
        "record" "route" "priority" "keys" "dead" "dead_requeue";
    MIGRATE:
        "ready, scheduled, waiting, moving, ordering, blocked, blocked_due, unique, unique_held, \
         dead, dead_ids, dead_times, old_ready, old_scheduled, old_running, old_leases, \
         old_ordering, old_blocked, old_blocked_due, old_unique, old_unique_held, old_dead, \
         old_dead_ids, old_dead_times, ids",
        "record" "old_record" "route" "priority" "keys" "dead" "migrate";
    FORMATS:
        "ready, scheduled, old_ready, old_scheduled, old_leases, old_blocked, old_unique_held, \
         old_dead_times",
        "record" "formats";
    EXPORT: "ready, scheduled, ordering, blocked, unique", "record" "export";
    EXPORT_REMOVE:
        "ready, scheduled, waiting, ordering, blocked, blocked_due, unique, unique_held, ids",
        "record" "route" "priority" "keys" "export_remove";
    JOIN:
        "ready, scheduled, running, leases, waiting, ordering, blocked, blocked_due, ids",
        "record" "route" "priority" "keys" "join";
    READY_PRIORITIES:
        "ready, scheduled, running, leases, waiting, ids",
        "record" "route" "priority" "due" "ready_priorities";
    UNIQUE_KEY: "unique, unique_held", "record" "route" "priority" "keys" "unique_key";
    READY_COUNTS:
        "ready, scheduled, running, leases, blocked, blocked_due",
        "groups" "ready_counts";
    GROUP_IDS: "ordering, blocked", "groups" "group_ids";
    GROUP_COUNTS: "ordering, blocked", "group_counts";
    GROUP_JOBS: "ready, scheduled, running, leases, ordering, blocked", "groups" "group_jobs";
    WAKE_GROUP:
        "ready, scheduled, waiting, ordering, ids",
        "record" "route" "priority" "groups" "wake_group";
    // These take the keys of the finished jobs.
    RUNS_ADD: "runs, run_index", "runs" "runs_add";
    RUNS_LIST: "runs, run_index", "runs" "runs_list";
    RUNS_READ: "runs, run_index", "runs" "runs_read";
    RUNS_OLD: "runs, run_index", "runs" "runs_old";
    RUNS_DELETE: "runs, run_index", "runs" "runs_delete";
    // These take the keys of several queues.
    POLL: "_", "existing" "poll";
    IN_USE: "_", "existing" "in_use";
    // These take any number of keys.
    STATE_WRITE: "_", "state" "state_write";
    STATE_PATCH: "_", "state" "state_patch";
    STATE_READ: "_", "state" "state_read";
    STATE_DUE: "_", "state" "state_due";
    STATE_TIMES: "_", "state" "state_times";
    STATE_SWEEP: "_", "state" "state_sweep";
    STATE_LIST: "_", "state_list";
}

macro_rules! keys_of_a_move {
    () => {
        "ready, scheduled, leases, waiting, ordering, blocked, blocked_due, unique, unique_held, ids"
    };
}

/// This script has two queues. So the shared parts, whose state belongs to one queue, are inside a
/// function.
pub(crate) static MOVE: Script = Script {
    keys: keys_of_a_move!(),
    source: concat!(
        "local function side(keys)\nlocal ",
        keys_of_a_move!(),
        " = unpack(keys)\n",
        include_str!("lua/common.lua"),
        include_str!("lua/ids.lua"),
        include_str!("lua/record.lua"),
        include_str!("lua/route.lua"),
        include_str!("lua/priority.lua"),
        include_str!("lua/keys.lua"),
        include_str!("lua/locate.lua"),
        include_str!("lua/move_side.lua"),
        "end\n",
        include_str!("lua/move.lua"),
    ),
    hash: LazyLock::new(|| redis::Script::new(MOVE.source).get_hash().into()),
};

impl Script {
    /// Returns the command that runs the script on the keys of two queues.
    pub(crate) fn on_both(&self, prefix: &str, queues: [&QueueName; 2]) -> Cmd {
        let keys = queues.map(|queue| keys_of(self.keys, prefix, queue));
        self.on_keys(keys.into_iter().flatten().collect())
    }

    /// Returns the command that runs the script on a queue. The arguments have to be added.
    pub(crate) fn command(&self, prefix: &str, queue: &QueueName) -> Cmd {
        self.on_keys(keys_of(self.keys, prefix, queue).collect())
    }

    /// Returns the command that runs the script on the keys with these names of several queues. Its
    /// argument is the number of keys per queue.
    pub(crate) fn on_queues(&self, names: &str, prefix: &str, queues: &[QueueName]) -> Cmd {
        let keys = queues
            .iter()
            .flat_map(|queue| keys_of(names, prefix, queue));
        let mut command = self.on_keys(keys.collect());
        command.arg(names.split(", ").count());
        command
    }

    /// Returns the command that runs the script on these keys.
    pub(crate) fn on_keys(&self, keys: Vec<String>) -> Cmd {
        let mut command = cmd("EVALSHA");
        command.arg(&*self.hash).arg(keys.len()).arg(keys);
        command
    }

    /// Returns the same command with the source instead of the hash, for a server that does not
    /// know the script yet.
    pub(crate) fn with_source(&self, command: &Cmd) -> Cmd {
        let mut with_source = cmd("EVAL");
        with_source.arg(self.source);
        // Skip `EVALSHA` and the hash.
        for arg in command.args_iter().skip(2) {
            if let Arg::Simple(arg) = arg {
                with_source.arg(arg);
            }
        }
        with_source
    }
}

/// Returns the keys of a queue with these names.
pub(crate) fn keys_of(
    names: &str,
    prefix: &str,
    queue: &QueueName,
) -> impl Iterator<Item = String> {
    names
        .split(", ")
        .map(move |name| match name.strip_prefix("old_") {
            Some(name) => old_key(prefix, queue, name),
            None => key(prefix, queue, name),
        })
}

/// Returns a key of a queue. The braces put all keys of a queue into one slot of a cluster. The `2`
/// is the version of the stored format: versions of goqueue with different formats use different
/// keys.
pub(crate) fn key(prefix: &str, queue: impl fmt::Display, name: &str) -> String {
    format!("{prefix}:{{{queue}}}:2:{name}")
}

/// Splits a batch into groups, such as one per queue, makes a call for each group, and returns the
/// results in the order of the batch.
pub(crate) async fn call_per_group<'a, T, K: Copy + PartialEq, R, F>(
    items: &'a [T],
    group_of: impl Fn(&'a T) -> K,
    call: impl Fn(K, Vec<&'a T>) -> F,
) -> Result<Vec<R>>
where
    F: Future<Output = Result<Vec<R>>>,
{
    let mut groups: Vec<(K, Vec<usize>)> = Vec::new();
    for (at, item) in items.iter().enumerate() {
        let group = group_of(item);
        match groups.iter_mut().find(|(known, _)| *known == group) {
            Some((_, positions)) => positions.push(at),
            None => groups.push((group, vec![at])),
        }
    }

    let calls = groups
        .iter()
        .map(|(group, positions)| call(*group, positions.iter().map(|at| &items[*at]).collect()));
    let results: Result<Vec<_>> = join_all(calls).await.into_iter().collect();

    let positions = groups.iter().flat_map(|(_, positions)| positions);
    let mut results: Vec<_> = positions.zip(results?.into_iter().flatten()).collect();
    results.sort_unstable_by_key(|(at, _)| **at);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
