//! The start of jobs with unique keys. A transaction pins such a job with a lock on the row of its key, which no claim needs.

use goqueue_core::driver::KeyHolder;

use crate::{
    driver::Shared,
    error::Fault,
    row,
    sql::{BEGIN, COMMIT, Hex, Message, Name, sql},
    transaction::{Holders, Key, parse, values},
};

impl Shared {
    pub(crate) async fn start_holders(
        &self,
        jobs: &[KeyHolder],
        waits: bool,
    ) -> Result<Vec<bool>, Fault> {
        if !waits {
            return self
                .transact(|| self.start_once(jobs, "FOR UPDATE SKIP LOCKED"))
                .await;
        }
        match self.with_timeout(self.start_once(jobs, "FOR UPDATE")).await {
            Err(fault) if fault.is_contention() => Ok(vec![false; jobs.len()]),
            answer => answer,
        }
    }

    async fn start_once(&self, jobs: &[KeyHolder], lock: &str) -> Result<Vec<bool>, Fault> {
        let keys = Vec::from_iter(
            jobs.iter()
                .map(|job| (job.queue.clone(), job.key.clone().into())),
        );
        let (prefix, all) = (&self.settings.prefix, Vec::from_iter(&keys));
        let (mut session, mut question) = (self.pool.session().await?, Message::new());
        question.add(BEGIN);
        let known = question.add(self.known_keys(&all, ""));
        let locked = question.add(self.known_keys(&all, lock));
        let mut freeing = Vec::new();
        for (at, job) in jobs.iter().enumerate().filter(|(_, job)| job.frees_key) {
            let id = job.id.as_uuid();
            let (queue, key, id) = (
                Name(&job.queue),
                Hex(job.key.as_bytes()),
                Hex(id.as_bytes()),
            );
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
        let (known, locked) = (holders(known)?, holders(locked)?);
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
            let (job, id) = (&jobs[at], jobs[at].id.as_uuid());
            let seq: u64 = answers[found]
                .rows
                .first()
                .map_or(Ok(0), |row| row::get(row, "seq"))?;
            let (queue, key, id) = (
                Name(&job.queue),
                Hex(job.key.as_bytes()),
                Hex(id.as_bytes()),
            );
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
