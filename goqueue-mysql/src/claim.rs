//! Claims jobs, in one transaction of two round trips. Ordering keys may take more.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use goqueue_core::{
    JobId, Priority, QueueName,
    driver::{Claim, ClaimRequest, Lease, LeaseToken, NewJob, QueueShare},
    job::GroupRoute,
};
use sqlx::mysql::MySqlRow;

use crate::{
    clock, crowds,
    driver::Shared,
    error::Fault,
    found::{Found, FoundJob},
    ordering,
    position::{self, Position},
    routing, row,
    session::{Answer, Session},
    sql::{BEGIN, COMMIT, Message, Name, list, sql},
};

/// The pause of a caller that has just run out of jobs. It grows with the time without jobs, up to
/// the poll interval.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);

/// A delivery of a job: the contents of its lease token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Delivery {
    /// The row number.
    pub(crate) seq: u64,
    /// The number of the delivery.
    pub(crate) number: u32,
    /// Whether the job has an ordering key, unique key or group, so that settling it changes more
    /// than its row.
    pub(crate) is_keyed: bool,
    pub(crate) group: Option<GroupRoute>,
    /// The job's id. After a failover or a restored backup, another job may have the same row
    /// number.
    pub(crate) id: JobId,
}

impl Delivery {
    /// Returns the delivery of a job without keys that was stored by `insert_leased.sql`.
    pub(crate) fn first(seq: u64, job: &NewJob) -> Self {
        Self {
            seq,
            number: 1,
            is_keyed: false,
            group: None,
            id: job.id,
        }
    }

    /// Identifies the delivery in the table.
    pub(crate) fn key(&self) -> (u64, u32, JobId) {
        (self.seq, self.number, self.id)
    }

    /// Returns the delivery of a lease. `None` if the lease belongs to another driver.
    pub(crate) fn of(lease: &Lease) -> Option<Self> {
        let delivery: Self = *lease.token.as_shared()?;
        (delivery.id == lease.id).then_some(delivery)
    }
}

impl From<Delivery> for LeaseToken {
    fn from(delivery: Delivery) -> Self {
        Self::shared(Arc::new(delivery))
    }
}

/// A scan of a queue for visible jobs.
pub(crate) struct Scan<'a> {
    pub(crate) queue: &'a QueueName,
    pub(crate) limit: usize,
    pub(crate) priority: Option<Priority>,
    progress: goqueue_sql::Scan<Position>,
    /// The SQL conditions that set where the scan begins.
    from: String,
    /// The index of the scan's result among the answers to its message.
    answer: usize,
}

impl Shared {
    pub(crate) async fn claim(&self, request: &ClaimRequest) -> Result<Vec<Claim>, Fault> {
        let claims = self.transact(|| self.claim_once(request)).await;
        if claims.is_err() {
            // The scans may have moved past jobs that were not claimed, so start from the front
            // again.
            self.scan_starts
                .reset(request.queues.iter().map(|share| &share.queue));
        }

        let mut claims = claims?;
        for (from, claim) in request.queues.iter().zip(&mut claims) {
            for job in &claim.jobs {
                self.note_priority(&from.queue, &job.body).await;
            }
            self.join_claimed(&from.queue, claim).await;
        }

        Ok(claims)
    }

    /// Returns whether a job is ready, even if it is locked or before the scan start.
    pub(crate) async fn has_ready_jobs(&self, queues: &[QueueName]) -> Result<bool, Fault> {
        let has_ready = self.next_due(queues).await?.contains(&Duration::ZERO);
        if has_ready {
            self.scan_starts.reset(queues);
        }
        Ok(has_ready)
    }

    /// Returns when to claim from each queue.
    pub(crate) async fn poll(
        &self,
        queues: &[QueueName],
        idle: Duration,
    ) -> Result<Vec<Duration>, Fault> {
        let due = self.next_due(queues).await?;
        let pause = self.pause(idle);
        Ok(due.into_iter().map(|due_in| due_in.min(pause)).collect())
    }

    /// Returns the time until the first job of each queue is visible.
    async fn next_due(&self, queues: &[QueueName]) -> Result<Vec<Duration>, Fault> {
        let query = |queue: &QueueName| sql!("next_due", self.settings.prefix, queue = Name(queue));
        let due = self.ask_each(queues, query).await?.into_iter();
        Ok(due
            .map(|due_in| due_in.map_or(Duration::MAX, clock::duration))
            .collect())
    }

    /// Returns the longest time until a caller that is without jobs asks again.
    fn pause(&self, idle: Duration) -> Duration {
        idle.max(SHORTEST_PAUSE).min(self.settings.poll_interval)
    }

    async fn claim_once(&self, request: &ClaimRequest) -> Result<Vec<Claim>, Fault> {
        let mut session = self.pool.session().await?;
        let (scans, answers) = self.begin_and_scan(&mut session, request).await?;

        let mut message = Message::new();
        let mut found = Vec::with_capacity(scans.len());
        for scan in scans {
            let mut jobs = self.read_scan(&scan, &answers)?;
            let ends = jobs.jobs.first().zip(jobs.jobs.last());
            (self.crowds).note(scan.queue, ends.map(|(first, last)| (first.seq, last.seq)));

            if jobs.jobs.iter().any(|job| job.ordering_key.is_some()) {
                jobs = ordering::choose(self, &mut session, &mut message, &scan, jobs).await?;
            }
            if request.max_bytes.is_some_and(|bytes| jobs.cut_at(bytes)) {
                // The next scan must not start after the jobs that are left out.
                self.scan_starts_of(scan.priority).reset([scan.queue]);
            }

            found.push(jobs);
        }

        if found.iter().all(|found| found.jobs.is_empty()) {
            return self.nothing(&mut session, message, request, &found).await;
        }

        let mut bodies = self.take(&mut session, message, request, &found).await?;
        let claim = |(from, found): (&QueueShare, Found)| {
            let jobs = found.jobs.into_iter();
            let jobs = jobs.filter_map(|job| job.reserved(&from.queue, &mut bodies));
            Claim {
                jobs: jobs.collect(),
                has_more: found.has_more,
                next: None,
            }
        };
        Ok(request.queues.iter().zip(found).map(claim).collect())
    }

    /// Opens the transaction, and scans all queues. If many workers claim from one of the queues,
    /// the scans take turns under a named lock; see `crowds.rs`.
    async fn begin_and_scan<'a>(
        &self,
        session: &mut Session<'_>,
        request: &'a ClaimRequest,
    ) -> Result<(Vec<Scan<'a>>, Vec<Answer>), Fault> {
        let mut message = Message::new();
        let mut scans = Vec::new();
        let mut end_turn = None;

        for (n, from) in request.queues.iter().enumerate() {
            let mut scan = self.scan(&from.queue, request.priority, from.share);
            if self.crowds.is_crowded(&from.queue) {
                if end_turn.is_none() {
                    let lock = crowds::lock_name(&self.settings.prefix, &from.queue);
                    message.add(sql!("begin_turn", self.settings.prefix, lock = lock));
                    end_turn = Some(format!("DO RELEASE_LOCK({lock});\n"));
                }
                self.put_first_entry(&mut message, &mut scan, n);
            }

            scans.push(scan);
        }

        message.add(BEGIN);
        for scan in &mut scans {
            self.put_scan(&mut message, scan, "");
        }
        if let Some(end_turn) = &end_turn {
            message.add(end_turn);
        }

        match (session.open(message).await, end_turn) {
            // The connection stays open after this error, and would keep the named lock.
            (Err(fault), Some(end_turn)) if fault.is_answer() && !fault.is_read_only() => {
                let is_refusal = !fault.is_transient() && !fault.is_contention();
                self.crowds.is_refused.fetch_or(is_refusal, Relaxed);
                let _ = session.finish(Message::of(&end_turn)).await;
                Err(fault)
            }
            (answers, _) => Ok((scans, answers?)),
        }
    }

    pub(crate) fn scan<'a>(
        &self,
        queue: &'a QueueName,
        priority: Option<Priority>,
        limit: usize,
    ) -> Scan<'a> {
        let progress = self.scan_starts_of(priority).begin(queue);
        let from = position::after(progress.start());

        Scan {
            queue,
            limit,
            priority,
            progress,
            from: from + &priority.map(routing::range).unwrap_or_default(),
            answer: 0,
        }
    }

    /// Lets the scan with the number `n` in `message` begin at its first job.
    fn put_first_entry(&self, message: &mut Message, scan: &mut Scan<'_>, n: usize) {
        message.add(sql!(
            "first_entry",
            self.settings.prefix,
            queue = Name(scan.queue),
            from = scan.from,
            n = n
        ));

        let from = position::after_values(
            format!("@goqueue_time_{n}"),
            format!("@goqueue_seq_{n} - 1"),
        );
        scan.from = from + &scan.priority.map(routing::range).unwrap_or_default();
    }

    /// Adds a scan to `message`. `except` is a condition, or nothing.
    pub(crate) fn put_scan(&self, message: &mut Message, scan: &mut Scan<'_>, except: &str) {
        scan.answer = message.add(sql!(
            "scan",
            self.settings.prefix,
            queue = Name(scan.queue),
            from = scan.from,
            except = except,
            limit = scan.limit
        ));
    }

    /// Returns what a scan has found, and records where the next one starts.
    pub(crate) fn read_scan(&self, scan: &Scan<'_>, answers: &[Answer]) -> Result<Found, Fault> {
        let rows = &answers[scan.answer].rows;
        match rows.last().filter(|_| rows.len() == scan.limit) {
            Some(last) => {
                let last = Position::of(last)?;
                self.scan_starts_of(scan.priority)
                    .end(scan.queue, scan.progress, last, rows.len());
            }
            None => self.scan_starts_of(scan.priority).forget(scan.queue),
        }

        Ok(Found {
            jobs: rows
                .iter()
                .map(FoundJob::of)
                .collect::<Result<_, Fault>>()?,
            has_more: rows.len() == scan.limit || scan.progress.start().is_some(),
        })
    }

    /// Leases the jobs found, and commits. Returns the bodies that the scans have left out, by row
    /// number.
    async fn take(
        &self,
        session: &mut Session<'_>,
        mut message: Message,
        request: &ClaimRequest,
        found: &[Found],
    ) -> Result<HashMap<u64, Bytes>, Fault> {
        let jobs = || found.iter().flat_map(|found| &found.jobs);
        let seqs = list(jobs().map(|job| job.seq));
        let lease = clock::millis(request.lease);
        message.add(sql!(
            "take",
            self.settings.prefix,
            lease = lease,
            seqs = seqs
        ));

        let queues = request.queues.iter().zip(found);
        let queues = queues.filter(|(_, found)| !found.jobs.is_empty());
        let queues = queues.map(|(from, _)| &from.queue);
        let new: Vec<QueueName> = {
            let known = self.known_queues.lock();
            queues
                .filter(|queue| !known.contains(*queue))
                .cloned()
                .collect()
        };
        for queue in &new {
            message.add(sql!(
                "remember_queue",
                self.settings.prefix,
                queue = Name(queue)
            ));
        }

        let seqs = list(jobs().filter(|job| job.body.is_none()).map(|job| job.seq));
        let fetch = || message.add(sql!("fetch", self.settings.prefix, seqs = seqs));
        let fetched = (!seqs.is_empty()).then(fetch);
        message.add(COMMIT);
        let answers = session.finish(message).await?;

        self.known_queues.lock().extend(new);
        let body = |row: &MySqlRow| {
            let body = Bytes::copy_from_slice(row::get(row, "body")?);
            Ok((row::get(row, "seq")?, body))
        };
        let rows = fetched.into_iter().flat_map(|at| &answers[at].rows);
        rows.map(body).collect()
    }

    /// Commits without a job. Finds out when to ask again.
    async fn nothing(
        &self,
        session: &mut Session<'_>,
        mut message: Message,
        request: &ClaimRequest,
        found: &[Found],
    ) -> Result<Vec<Claim>, Fault> {
        // The time of the next job is not worth a statement if the caller polls again so soon.
        let pause = self.pause(request.idle);
        let queues = request.queues.iter().filter(|_| pause > SHORTEST_PAUSE);

        let prefix = &self.settings.prefix;
        let ask =
            |from: &QueueShare| message.add(sql!("next_due", prefix, queue = Name(&from.queue)));
        let asked = Vec::from_iter(queues.map(ask));
        message.add(COMMIT);
        let answers = session.finish(message).await?;

        let claim = |(at, found): (usize, &Found)| {
            let due_in = match asked.get(at) {
                Some(answer) => row::get::<Option<i64>>(&answers[*answer].rows[0], "due_in")?,
                None => None,
            };
            let next = match due_in.map(clock::duration) {
                // If a job is visible but was not found, another claim has locked it.
                Some(Duration::ZERO) => SHORTEST_PAUSE,
                Some(due_in) => due_in,
                None => pause,
            };

            Ok(Claim {
                jobs: Vec::new(),
                has_more: found.has_more,
                next: Some(next.min(pause)),
            })
        };

        found.iter().enumerate().map(claim).collect()
    }
}
