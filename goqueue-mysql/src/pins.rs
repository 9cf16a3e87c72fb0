//! Starts and removes jobs with unique keys.
//!
//! A transaction *pins* such a job by locking the row of its key. A pinned job must not start or be
//! removed. It can still be claimed, since a claim does not lock that row.

use goqueue_core::{JobId, QueueName, driver::KeyHolder};
use sqlx::mysql::MySqlRow;

use crate::{
    driver::Shared,
    error::Fault,
    row,
    session::Session,
    sql::{BEGIN, COMMIT, Hex, Message, Name, list, sql},
    transaction::{Holders, Key, parse, values},
};

impl Shared {
    pub(crate) async fn start_holders(
        &self,
        jobs: &[KeyHolder],
        waits: bool,
    ) -> Result<Vec<bool>, Fault> {
        if !waits {
            return self.transact(|| self.start_once(jobs, false)).await;
        }

        match self.with_timeout(self.start_once(jobs, true)).await {
            Err(fault) if fault.is_contention() => Ok(vec![false; jobs.len()]),
            answer => answer,
        }
    }

    /// Locks the unique keys of jobs, and returns the jobs that no transaction has pinned. Waiting
    /// for a pin would keep the other keys locked, and occupy a connection.
    pub(crate) async fn unpinned<'a>(
        &self,
        session: &mut Session<'_>,
        jobs: &'a [MySqlRow],
    ) -> Result<Vec<&'a MySqlRow>, Fault> {
        let mut keys = Vec::<Option<Key>>::new();
        for job in jobs {
            keys.push(Some(row::queue(job)?).zip(row::get(job, "unique_key")?));
        }

        let all = Vec::from_iter(keys.iter().flatten());
        if all.is_empty() {
            return Ok(Vec::from_iter(jobs));
        }

        // A key is pinned if the plain read finds it and `SKIP LOCKED` does not.
        let mut question = Message::of(&self.known_keys(&all, ""));
        question.add(self.known_keys(&all, "FOR UPDATE SKIP LOCKED"));
        let answers = session.open(question).await?;
        let known = parse(&values(&answers[..1])?).unwrap_or_default();
        let locked = parse(&values(&answers[1..])?).unwrap_or_default();

        let is_pinned = |key: &Key| known.contains_key(key) && !locked.contains_key(key);
        let free = jobs
            .iter()
            .zip(&keys)
            .filter(|(_, key)| !key.as_ref().is_some_and(is_pinned));
        Ok(free.map(|(job, _)| job).collect())
    }

    pub(crate) async fn remove_blocked(
        &self,
        queue: &QueueName,
        ids: &[JobId],
    ) -> Result<usize, Fault> {
        let mut session = self.pool.session().await?;
        let find = Message::of(&self.find_seqs(queue, ids));
        let found = session.finish(find).await?;
        let seqs = found[0]
            .rows
            .iter()
            .map(|row| row::get(row, "seq"))
            .collect::<Result<Vec<u64>, _>>()?;
        if seqs.is_empty() {
            return Ok(0);
        }

        let mut message = Message::of(BEGIN);
        let locked = message.add(sql!(
            "lock_blocked",
            self.settings.prefix,
            seqs = list(seqs)
        ));
        let answers = session.open(message).await?;

        let deleted = self
            .delete_and_commit(session, queue, &answers[locked].rows, false)
            .await?;
        Ok(usize::try_from(deleted.count).unwrap_or(usize::MAX))
    }

    async fn start_once(&self, jobs: &[KeyHolder], waits: bool) -> Result<Vec<bool>, Fault> {
        let keys = Vec::from_iter(
            jobs.iter()
                .map(|job| (job.queue.clone(), job.key.clone().into())),
        );
        let prefix = &self.settings.prefix;
        let all = Vec::from_iter(&keys);

        let mut session = self.pool.session().await?;
        let mut question = Message::new();
        let lock = if waits && session.may_wait() {
            "FOR UPDATE"
        } else {
            "FOR UPDATE SKIP LOCKED"
        };
        question.add(BEGIN);
        let known = question.add(self.known_keys(&all, ""));
        let locked = question.add(self.known_keys(&all, lock));

        let mut freeing = Vec::new();
        for (at, job) in jobs.iter().enumerate().filter(|(_, job)| job.frees_key) {
            let id = job.id.as_uuid();
            let queue = Name(&job.queue);
            let key = Hex(job.key.as_bytes());
            let id = Hex(id.as_bytes());
            freeing.push((
                at,
                question.add(sql!(
                    "seq_of_job",
                    prefix,
                    queue = queue,
                    key = key,
                    id = id
                )),
            ));
        }

        let answers = if freeing.is_empty() {
            question.add(COMMIT);
            session.finish(question).await?
        } else {
            session.open(question).await?
        };

        let holders =
            |at: usize| Ok::<_, Fault>(parse(&values(&answers[at..=at])?).unwrap_or_default());
        let known = holders(known)?;
        let locked = holders(locked)?;
        let may_start =
            |(job, key): (&KeyHolder, &Key)| locked.contains_key(key) || !has_key(&known, job, key);
        let may_start = Vec::from_iter(jobs.iter().zip(&keys).map(may_start));
        if freeing.is_empty() {
            return Ok(may_start);
        }

        let mut message = Message::new();
        for (at, found) in freeing
            .into_iter()
            .filter(|(at, _)| has_key(&locked, &jobs[*at], &keys[*at]))
        {
            let job = &jobs[at];
            let id = jobs[at].id.as_uuid();
            let seq: u64 = answers[found]
                .rows
                .first()
                .map_or(Ok(0), |row| row::get(row, "seq"))?;

            let queue = Name(&job.queue);
            let key = Hex(job.key.as_bytes());
            let id = Hex(id.as_bytes());
            message.add(sql!(
                "free_key",
                prefix,
                seq = seq,
                queue = queue,
                key = key,
                id = id
            ));
        }

        message.add(COMMIT);
        session.finish(message).await?;
        Ok(may_start)
    }
}

fn has_key(holders: &Holders, job: &KeyHolder, key: &Key) -> bool {
    holders.get(key) == Some(&Some(job.id))
}
