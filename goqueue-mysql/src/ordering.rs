//! Ordering keys: jobs with the same key run one at a time, in the order of their pushes.
//!
//! Each ordering key in use has a row in the table `lanes`, which names its current job: the one
//! that may run. The others are blocked, that is, invisible. A push only appends to the key's jobs
//! in `lane_jobs` and takes no lock, so producers never wait for each other or for workers.
//!
//! - A push stores a job as blocked if the same transaction stores an earlier one with its key.
//! - A claim that finds a job with an ordering key takes the job if it is current, and otherwise
//!   blocks the job. Blocking needs the lock of the key's row, because the next job is chosen under
//!   that lock. The claim never waits for the lock: if the row is locked, it skips the jobs, which
//!   stay visible for the next claim.
//! - Acking or dead-lettering the current job locks the row, makes the oldest remaining job the
//!   current one, and makes it visible. If there is none, the row is deleted.
//!
//! A claim that blocks jobs continues its scan in the same transaction, until it has filled the
//! share of the queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    mem,
};

use goqueue_core::{QueueName, driver::NewJob};
use sqlx::mysql::MySqlRow;

use crate::{
    claim::Scan,
    clock::{HELD, HELD_FROM},
    driver::Shared,
    error::Fault,
    found::Found,
    row,
    session::Session,
    sql::{Hex, Message, Name, by_key, joined, list, sql},
};

/// The most jobs that one scan reads, unless more can be claimed.
const MOST_SCANNED: usize = 1_000;
/// The most scans per transaction.
const MOST_SCANS: usize = 16;

/// An ordering key of a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OrderingKey {
    pub(crate) queue: QueueName,
    pub(crate) key: Vec<u8>,
}

/// A job with an ordering key.
#[derive(Clone, Debug)]
pub(crate) struct OrderedJob {
    pub(crate) key: OrderingKey,
    pub(crate) seq: u64,
}

/// The decisions about jobs with ordering keys.
#[derive(Debug, Default)]
struct Decided {
    /// Jobs that may run.
    run: BTreeSet<u64>,
    /// Jobs to block.
    block: BTreeSet<u64>,
}

/// Chooses the jobs to claim from those that a scan has found, and blocks those that must wait. If
/// there is room left, scans further, in ever larger steps.
pub(crate) async fn choose(
    shared: &Shared,
    session: &mut Session<'_>,
    message: &mut Message,
    scan: &Scan<'_>,
    mut found: Found,
) -> Result<Found, Fault> {
    let queue = scan.queue;
    let mut limit = scan.limit;
    let mut chosen = Vec::new();
    let mut left = Vec::new();
    let mut has_blocked = false;

    for _ in 0..MOST_SCANS {
        let ordered = found.jobs.iter().filter_map(|job| {
            let key = job.ordering_key.clone()?;
            Some(OrderedJob {
                key: OrderingKey {
                    queue: queue.clone(),
                    key,
                },
                seq: job.seq,
            })
        });
        let ordered: Vec<_> = ordered.collect();

        let decided = decide(session, &shared.settings.prefix, &ordered, message).await?;
        if !decided.block.is_empty() {
            has_blocked = true;
            let seqs = list(decided.block.iter().copied());
            message.add(sql!(
                "block",
                shared.settings.prefix,
                seqs = seqs,
                held = HELD,
                held_from = HELD_FROM
            ));
        }

        for job in found.jobs.drain(..) {
            if decided.block.contains(&job.seq) {
                continue;
            }
            let may_run = job.ordering_key.is_none() || decided.run.contains(&job.seq);
            if may_run && chosen.len() < scan.limit {
                chosen.push(job);
            } else {
                left.push(job.seq);
            }
        }

        if chosen.len() == scan.limit || !found.has_more {
            break;
        }

        limit = MOST_SCANNED.min(2 * limit).max(scan.limit);
        // A transaction does not skip rows that it has locked itself.
        let seen = chosen.iter().map(|job| job.seq).chain(left.iter().copied());
        let except = match list(seen) {
            seen if seen.is_empty() => seen,
            seen => format!("AND seq NOT IN ({seen})"),
        };

        let mut next = shared.scan(queue, scan.priority, limit);
        shared.put_scan(message, &mut next, &except);
        let answers = session.open(mem::take(message)).await?;
        found = shared.read_scan(&next, &answers)?;
    }

    if !left.is_empty() {
        // The next scan must not start after these jobs.
        shared.scan_starts_of(scan.priority).reset([queue]);
    }

    Ok(Found {
        // Without progress, the remaining jobs wait for another transaction.
        has_more: (found.has_more || !left.is_empty()) && (has_blocked || !chosen.is_empty()),
        jobs: chosen,
    })
}

/// Decides about jobs whose rows the open transaction has locked. Jobs in neither set are skipped
/// for now. Changes of the ordering keys are added to `message`, to be sent before the transaction
/// ends.
async fn decide(
    session: &mut Session<'_>,
    prefix: &str,
    jobs: &[OrderedJob],
    message: &mut Message,
) -> Result<Decided, Fault> {
    let mut decided = Decided::default();
    if jobs.is_empty() {
        return Ok(decided);
    }

    let keys: BTreeSet<&OrderingKey> = jobs.iter().map(|job| &job.key).collect();
    let mut question = Message::new();
    let read = question.add(sql!(
        "read_lanes",
        prefix,
        lanes = where_keys(keys.iter().copied())
    ));
    let seen = current_jobs(&session.open(question).await?[read].rows)?;

    // The current job stays current while this transaction has locked its row.
    let is_its_turn = |c: &&OrderedJob| seen.get(&c.key) == Some(&c.seq);
    decided
        .run
        .extend(jobs.iter().filter(is_its_turn).map(|c| c.seq));

    let others: Vec<_> = jobs.iter().filter(|c| !is_its_turn(c)).collect();
    if others.is_empty() {
        return Ok(decided);
    }

    let contested: BTreeSet<&OrderingKey> = others.iter().map(|job| &job.key).collect();
    let missing: Vec<_> = contested
        .iter()
        .filter(|key| !seen.contains_key(key))
        .copied()
        .collect();

    let mut question = Message::new();
    if !missing.is_empty() {
        let rows = points(missing.iter().map(|key| (*key, 0)));
        question.add(sql!("open_lanes", prefix, rows = rows));
    }
    let lanes = where_keys(contested.iter().copied());
    let locked = question.add(sql!("try_lock_lanes", prefix, lanes = lanes));
    let first = if missing.is_empty() {
        None
    } else {
        Some(question.add(first_jobs(prefix, &missing)))
    };

    let answers = session.open(question).await?;
    let mut locked = current_jobs(&answers[locked].rows)?;
    let first = match first {
        Some(first) => current_jobs(&answers[first].rows)?,
        None => BTreeMap::new(),
    };

    // 0 means that a key has no current job yet.
    let mut opened = BTreeMap::new();
    for (key, current) in locked.iter_mut().filter(|(_, current)| **current == 0) {
        *current = first.get(key).copied().unwrap_or_default();
        opened.insert(key.clone(), *current);
    }
    if !opened.is_empty() {
        let rows = points(opened.iter().map(|(key, seq)| (key, *seq)));
        message.add(sql!("point_lanes", prefix, rows = rows));
    }

    for job in others {
        match locked.get(&job.key) {
            Some(pointer) if *pointer == job.seq => decided.run.insert(job.seq),
            Some(_) => decided.block.insert(job.seq),
            None => false,
        };
    }

    Ok(decided)
}

/// Adds statements to `message` that register the jobs just inserted with their ordering keys.
pub(crate) fn join(message: &mut Message, prefix: &str, jobs: &[&NewJob]) {
    join_numbered(message, prefix, &numbered(jobs));
}

/// Returns each job that has an ordering key, with its index in `jobs` and its key.
pub(crate) fn numbered<'a>(jobs: &[&'a NewJob]) -> Vec<(usize, &'a NewJob, &'a str)> {
    let keyed = |(n, job): (usize, &&'a NewJob)| Some((n, *job, job.ordering_key.as_deref()?));
    jobs.iter().enumerate().filter_map(keyed).collect()
}

/// Does the same as [`join`] for some of the jobs.
pub(crate) fn join_numbered(
    message: &mut Message,
    prefix: &str,
    ordered: &[(usize, &NewJob, &str)],
) {
    let rows = joined(ordered, ", ", |text, (n, job, key)| {
        let queue = Name(&job.queue);
        let key = Hex(key.as_bytes());
        write!(
            text,
            "({queue}, {key}, LAST_INSERT_ID() + {n} * @@auto_increment_increment)"
        )
    });

    if !rows.is_empty() {
        message.add(sql!("insert_lane_jobs", prefix, rows = rows));
    }
}

/// Locks the ordering keys of settled jobs. Returns the current job of each.
pub(crate) async fn lock(
    session: &mut Session<'_>,
    prefix: &str,
    keys: &BTreeSet<OrderingKey>,
) -> Result<BTreeMap<OrderingKey, u64>, Fault> {
    let mut question = Message::new();
    let locked = question.add(sql!("lock_lanes", prefix, lanes = where_keys(keys)));
    current_jobs(&session.open(question).await?[locked].rows)
}

/// Locks those ordering keys that are not locked, and creates missing ones. Returns the current job
/// of each; 0 means none yet.
pub(crate) async fn lock_or_open(
    session: &mut Session<'_>,
    prefix: &str,
    keys: &BTreeSet<OrderingKey>,
) -> Result<BTreeMap<OrderingKey, u64>, Fault> {
    let mut question = Message::new();
    let read = question.add(sql!("read_lanes", prefix, lanes = where_keys(keys)));
    let there = current_jobs(&session.open(question).await?[read].rows)?;
    let missing: Vec<&OrderingKey> = keys.iter().filter(|key| !there.contains_key(key)).collect();

    let mut question = Message::new();
    if !missing.is_empty() {
        let rows = points(missing.into_iter().map(|key| (key, 0)));
        question.add(sql!("open_lanes", prefix, rows = rows));
    }
    let locked = question.add(sql!("try_lock_lanes", prefix, lanes = where_keys(keys)));
    current_jobs(&session.open(question).await?[locked].rows)
}

/// Removes settled jobs from their ordering keys, which are `locked`, and unblocks the next jobs.
/// Returns the queues with unblocked jobs. Remaining statements are added to `message`.
pub(crate) async fn leave(
    session: &mut Session<'_>,
    prefix: &str,
    ended: &[OrderedJob],
    locked: &BTreeMap<OrderingKey, u64>,
    message: &mut Message,
) -> Result<BTreeSet<QueueName>, Fault> {
    let mut queues: BTreeMap<&QueueName, Vec<&OrderedJob>> = BTreeMap::new();
    for job in ended {
        let places = queues.entry(&job.key.queue).or_default();
        places.push(job);
    }

    let gone: BTreeSet<u64> = ended.iter().map(|job| job.seq).collect();
    let is_free = |pointer: &u64| *pointer == 0 || gone.contains(pointer);
    let moving: Vec<&OrderingKey> = locked
        .iter()
        .filter(|(_, pointer)| is_free(pointer))
        .map(|(key, _)| key)
        .collect();

    let mut question = Message::new();
    for (queue, places) in queues {
        let places = joined(places, " UNION ALL ", |text, OrderedJob { key, seq }| {
            let key = Hex(&key.key);
            write!(text, "SELECT {key} AS ordering_key, {seq} AS seq")
        });
        question.add(sql!(
            "leave_lanes",
            prefix,
            queue = Name(queue),
            places = places
        ));
    }
    let first = if moving.is_empty() {
        None
    } else {
        Some(question.add(first_jobs(prefix, &moving)))
    };

    let answers = session.open(question).await?;
    let Some(first) = first else {
        return Ok(BTreeSet::new());
    };
    let next = current_jobs(&answers[first].rows)?;

    let empty: Vec<&OrderingKey> = moving
        .into_iter()
        .filter(|key| !next.contains_key(key))
        .collect();
    if !empty.is_empty() {
        message.add(sql!("close_lanes", prefix, lanes = where_keys(empty)));
    }

    if !next.is_empty() {
        let rows = points(next.iter().map(|(key, seq)| (key, *seq)));
        message.add(sql!("point_lanes", prefix, rows = rows));
        message.add(sql!(
            "unblock",
            prefix,
            seqs = list(next.values().copied()),
            held = HELD,
            held_from = HELD_FROM
        ));
    }

    Ok(next.into_keys().map(|key| key.queue).collect())
}

pub(crate) fn ordering_key(row: &MySqlRow) -> Result<Option<OrderingKey>, Fault> {
    let key: Option<Vec<u8>> = row::get(row, "ordering_key")?;
    key.map(|key| {
        Ok(OrderingKey {
            queue: row::queue(row)?,
            key,
        })
    })
    .transpose()
}

fn current_jobs(rows: &[MySqlRow]) -> Result<BTreeMap<OrderingKey, u64>, Fault> {
    let pointer = |row| {
        let seq: Option<u64> = row::get(row, "seq")?;
        Ok(ordering_key(row)?.zip(seq))
    };
    rows.iter()
        .filter_map(|row| pointer(row).transpose())
        .collect()
}

/// Returns a statement that finds the first job of each key.
pub(crate) fn first_jobs(prefix: &str, keys: &[&OrderingKey]) -> String {
    sql!(
        "first_in_lanes",
        prefix,
        lanes = where_keys(keys.iter().copied())
    )
}

fn where_keys<'a>(keys: impl IntoIterator<Item = &'a OrderingKey>) -> String {
    let keys = keys.into_iter().map(|key| (&key.queue, &key.key[..]));
    by_key("ordering_key", keys)
}

fn points<'a>(keys: impl Iterator<Item = (&'a OrderingKey, u64)>) -> String {
    joined(keys, ",", |text, (key, seq)| {
        write!(text, "({}, {}, {seq})", Name(&key.queue), Hex(&key.key))
    })
}
