//! Limits how many jobs of a group run at once. A group has as many *places* as its concurrency,
//! and only a job with a place may run.
//!
//! A job is stored like any other, and joins its group when it is due: after its push, or when a
//! claim finds it. It is then blocked until it gets a place. A transaction locks its jobs first,
//! and then their groups.
//!
//! Since claims check the place, any code may make a job ready, and the limit of the group still
//! holds.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Display, Write},
    time::Duration,
};

use goqueue_core::{
    QueueName,
    driver::{Claim, NewJob, Reserved, Settlement, Verdict},
    job::{GroupRoute, Route},
};
use sqlx::mysql::MySqlRow;

use crate::{
    claim::Delivery,
    clock::{HELD, HELD_FROM, NOW},
    driver::Shared,
    error::Fault,
    position::Position,
    routing, row,
    session::Session,
    sql::{BEGIN, COMMIT, Hex, Message, Name, by_key, joined, list, sql},
};

/// A queue and the id of a group.
pub(crate) type Group = (QueueName, Vec<u8>);

pub(crate) fn group(queue: &QueueName, route: GroupRoute) -> Group {
    (
        queue.clone(),
        hex::decode(route.id.to_string()).unwrap_or_default(),
    )
}

fn group_in(row: &MySqlRow) -> Result<Group, Fault> {
    Ok((row::queue(row)?, row::get(row, "group_id")?))
}

fn seqs_in(rows: &[MySqlRow]) -> Result<Vec<u64>, Fault> {
    rows.iter().map(|row| row::get(row, "seq")).collect()
}

/// Adds the statements that find up to a number of blocked jobs per group. Returns the positions of
/// their results.
fn put_first_jobs(
    message: &mut Message,
    prefix: &str,
    limits: BTreeMap<&Group, usize>,
) -> Vec<usize> {
    let (two, more): (Vec<_>, Vec<_>) = limits.into_iter().partition(|(_, limit)| *limit == 2);
    let blocked =
        |queue, id: &dyn Display| sql!("blocked_of_group", prefix, queue = Name(queue), id = id);

    let mut results = Vec::new();
    for of_queue in two.chunk_by(|((a, _), _), ((b, _), _)| a == b) {
        let ((queue, _), _) = of_queue[0];
        let groups = joined(of_queue, " UNION ALL ", |text, ((_, id), _)| {
            write!(text, "SELECT {} AS id", Hex(id))
        });
        results.push(message.add(sql!(
            "first_two_of_groups",
            prefix,
            blocked = blocked(queue, &"asked.id"),
            groups = groups
        )));
    }

    let each = joined(more, "UNION ALL ", |text, ((queue, id), limit)| {
        text.write_str(&sql!(
            "first_of_group",
            prefix,
            blocked = blocked(queue, &Hex(id)),
            limit = limit
        ))
    });
    if !each.is_empty() {
        results.push(message.add(each + ";\n"));
    }

    results
}

impl Shared {
    /// Blocks the new jobs that get no place, so that claims do not have to pass them.
    pub(crate) async fn join_pushed(&self, jobs: &[&NewJob]) {
        let joins = |job: &&&NewJob| job.delay.is_zero() && Route::of(&job.body).group.is_some();
        let ids: BTreeSet<_> = jobs
            .iter()
            .filter(joins)
            .map(|job| (&job.queue, *job.id.as_uuid().as_bytes()))
            .collect();
        let these = by_key("id", ids.iter().map(|(queue, id)| (*queue, &id[..])));

        let join = async {
            let seqs = self.without_place(these).await?;
            self.transact(|| self.join_groups(&seqs)).await
        };
        if !ids.is_empty()
            && let Err(error) = Box::pin(join).await
        {
            tracing::debug!(%error, "failed to add jobs to their groups; claims will");
        }
    }

    /// Takes back the claimed jobs that have no place in their groups.
    pub(crate) async fn join_claimed(&self, queue: &QueueName, claim: &mut Claim) {
        let seq_of = |job: &Reserved| {
            Route::of(&job.body)
                .group
                .and_then(|_| Some(Delivery::of(&job.lease)?.seq))
        };
        let mut seqs: Vec<u64> = claim.jobs.iter().filter_map(seq_of).collect();
        if seqs.is_empty() {
            return;
        }

        let found = self
            .without_place(format!("job.seq IN ({})", list(seqs.clone())))
            .await;
        // If the query failed, all claimed jobs with a group are released, since none is known to
        // have a place.
        if let Ok(found) = &found {
            seqs.clone_from(found);
        }

        let jobs = claim
            .jobs
            .extract_if(.., |job| seq_of(job).is_some_and(|seq| seqs.contains(&seq)));
        let release = |job: Reserved| Settlement {
            lease: job.lease,
            verdict: Verdict::Release {
                delay: Duration::ZERO,
            },
        };
        let releases: Vec<_> = jobs.map(release).collect();

        let join = async {
            self.settle(&releases).await?;
            let mut seqs = found?;

            // The next jobs of the queue may lack a place too, so they join their groups now.
            let front = Position::before(-HELD);
            let next = self.routes(queue, front).await?.into_iter();
            seqs.extend(next.filter_map(|(at, route)| route.group.map(|_| at.seq)));
            let seqs = self
                .without_place(format!("job.seq IN ({})", list(seqs)))
                .await?;
            self.transact(|| self.join_groups(&seqs)).await
        };

        if !releases.is_empty() {
            match Box::pin(join).await {
                Ok(()) => claim.has_more = true,
                Err(error) => {
                    tracing::warn!(%error, "failed to add jobs to their groups; retrying later");
                    (claim.has_more, claim.next) = (false, Some(self.settings.poll_interval));
                }
            }
        }
    }

    async fn without_place(&self, jobs: String) -> Result<Vec<u64>, Fault> {
        let find = sql!("without_place", self.settings.prefix, jobs = jobs);
        seqs_in(&self.ask(|| Message::of(&find)).await?[0].rows)
    }

    /// Adds the jobs among `seqs` that are ready and have no place to their groups. Each job gets a
    /// place or is blocked.
    async fn join_groups(&self, seqs: &[u64]) -> Result<(), Fault> {
        if seqs.is_empty() {
            return Ok(());
        }

        let prefix = &self.settings.prefix;
        let seqs = list(seqs.iter().copied());
        let mut session = self.pool.session().await?;
        let mut message = Message::new();
        message.add(BEGIN);
        let locked = message.add(sql!(
            "lock_joining",
            prefix,
            route = routing::ROUTE,
            seqs = seqs
        ));
        let known = message.add(sql!("groups_of", prefix, seqs = seqs));
        let answers = session.open(message).await?;

        let known = seqs_in(&answers[known].rows)?;
        let mut jobs = Vec::new();
        let mut rows = Vec::new();
        for row in &answers[locked].rows {
            let seq: u64 = row::get(row, "seq")?;
            let route = Route::of(row::get(row, "route")?);
            if let Some(of) = route.group.filter(|_| !known.contains(&seq)) {
                let queue = row::queue(row)?;
                let offset = routing::offset(route.priority);
                rows.push(format!(
                    "({seq}, {}, 0, x'{}', {}, {offset})",
                    Name(&queue),
                    of.id,
                    of.concurrency
                ));
                jobs.push((group(&queue, of), seq));
            }
        }

        let mut message = Message::new();
        if !jobs.is_empty() {
            let seqs = list(jobs.iter().map(|(_, seq)| *seq));
            message.add(sql!(
                "block",
                prefix,
                seqs = seqs,
                held = HELD,
                held_from = HELD_FROM
            ));

            let join = sql!("join_groups", prefix, rows = rows.join(","));
            for seqs in self
                .next_jobs(&mut session, &jobs, join)
                .await?
                .into_values()
            {
                message.add(self.give_places(seqs, &format!("visible_after - {HELD}")));
            }
        }

        message.add(COMMIT);
        session.finish(message).await.map(drop)
    }

    /// Removes locked jobs from their groups. Adds the statements to `message` with which the next
    /// jobs join the end of the queue.
    pub(crate) async fn leave_groups(
        &self,
        session: &mut Session<'_>,
        jobs: &[(Group, u64)],
        message: &mut Message,
    ) -> Result<(), Fault> {
        if !jobs.is_empty() {
            let seqs = list(jobs.iter().map(|(_, seq)| *seq));
            let leave = sql!("leave_groups", self.settings.prefix, seqs = seqs);
            for (offset, seqs) in self.next_jobs(session, jobs, leave).await? {
                message.add(self.give_places(seqs, &format!("{NOW} - {offset}")));
            }
        }

        Ok(())
    }

    /// Like [`leave_groups`](Self::leave_groups), for jobs whose groups are not known. Returns
    /// whether any job was in a group.
    pub(crate) async fn leave_any_groups(
        &self,
        session: &mut Session<'_>,
        seqs: &str,
        message: &mut Message,
    ) -> Result<bool, Fault> {
        let find = Message::of(&sql!("groups_of", self.settings.prefix, seqs = seqs));
        let mut jobs = Vec::new();
        for row in &session.open(find).await?[0].rows {
            jobs.push((group_in(row)?, row::get(row, "seq")?));
        }

        self.leave_groups(session, &jobs, message).await?;
        Ok(!jobs.is_empty())
    }

    /// Locks the groups of `jobs` and runs `change`. Returns the blocked jobs that now get a place,
    /// by the offset of their priority.
    async fn next_jobs(
        &self,
        session: &mut Session<'_>,
        jobs: &[(Group, u64)],
        change: String,
    ) -> Result<BTreeMap<i64, Vec<u64>>, Fault> {
        let prefix = &self.settings.prefix;
        let mut question = Message::new();

        // Per group, read one blocked job more than have joined or left, so that a group grows to a
        // raised concurrency.
        let mut limits = BTreeMap::new();
        for (group, _) in jobs {
            *limits.entry(group).or_insert(1) += 1;
        }

        let buckets: BTreeSet<_> = limits.keys().map(|(queue, id)| (queue, id[15])).collect();
        let rows = joined(buckets, ",", |text, (queue, bucket)| {
            write!(text, "({}, {bucket})", Name(queue))
        });
        question.add(sql!("lock_groups", prefix, rows = rows));
        question.add(change);

        let groups = by_key(
            "group_id",
            limits.keys().map(|(queue, id)| (queue, &id[..])),
        );
        let counts = question.add(sql!("count_places", prefix, groups = groups));
        let firsts = put_first_jobs(&mut question, prefix, limits);
        let answers = session.open(question).await?;

        let mut places = BTreeMap::new();
        let mut next = BTreeMap::<_, Vec<_>>::new();
        for row in &answers[counts].rows {
            places.insert(group_in(row)?, row::get::<u64>(row, "places")?);
        }

        for row in firsts.into_iter().flat_map(|at| &answers[at].rows) {
            let places = places.entry(group_in(row)?).or_default();
            if *places < row::get(row, "concurrency")? {
                *places += 1;
                next.entry(row::get(row, "priority")?)
                    .or_default()
                    .push(row::get(row, "seq")?);
            } else {
                // No later job overtakes this one.
                *places = u64::MAX;
            }
        }

        Ok(next)
    }

    fn give_places(&self, seqs: Vec<u64>, visible_after: &str) -> String {
        sql!(
            "give_places",
            self.settings.prefix,
            seqs = list(seqs),
            visible_after = visible_after,
            held_from = HELD_FROM
        )
    }

    /// Frees some places of jobs that were deleted without leaving their group, as by hand.
    /// Returns whether there were any.
    pub(crate) async fn free_lost_places(
        &self,
        session: &mut Session<'_>,
        queue: &QueueName,
    ) -> Result<bool, Fault> {
        let prefix = &self.settings.prefix;
        let mut ids = Vec::new();
        let find = Message::of(&sql!("lost_places", prefix, queue = Name(queue)));
        for row in &session.finish(find).await?[0].rows {
            ids.push(Hex(row::get(row, "group_id")?).to_string());
        }

        if ids.is_empty() {
            return Ok(false);
        }

        let mut question = Message::new();
        let mut message = Message::new();
        question.add(BEGIN);
        let lost = question.add(sql!(
            "lost_members",
            prefix,
            queue = Name(queue),
            ids = ids.join(",")
        ));

        let seqs = list(seqs_in(&session.open(question).await?[lost].rows)?);
        if !seqs.is_empty() {
            self.leave_any_groups(session, &seqs, &mut message).await?;
        }
        message.add(COMMIT);
        session.finish(message).await?;

        self.dispatcher.wake([queue]);
        Ok(true)
    }
}
