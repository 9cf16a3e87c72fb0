//! The driver that a process uses: it passes each call through the network.

mod routing;
mod transfer;

use std::{
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use goqueue::{
    Envelope, Error, JobId, QueueName, Result,
    driver::{
        Announcements, Blocking, Capabilities, Claim, ClaimRequest, DeadLetterInfo, Dispatcher,
        Driver, DueRecords, FilteredPage, FinishedStore, GroupCounts, Inspect, JobInfo, JobState,
        Lease, LeaseOutcome, LongPoll, Maintenance, NewJob, Page, PageRequest, Polling,
        PushOutcome, QueueStats, ReadyCounts, Record, RecordKey, RecordPatch, RecordWrite, Removal,
        Reserved, Routing, RunField, RunHead, RunPosition, Selection, Settlement, Standing,
        StateStore, StoredRun, Transfer, Verdict, WriteOutcome,
    },
    job::GroupId,
    transaction::Connection,
};

use super::{
    Client, Process, Site, codecs,
    handlers::key_in,
    imitation,
    traffic::{Handling, Listed},
};
use crate::{history::Event, program::Imitation};

struct Line {
    process: Process,
    site: Site,
    inner: Arc<dyn Driver>,
    imitates: Option<Imitation>,
    /// For processes that share a connection, so that none sends the jobs of another.
    dispatcher: Option<Dispatcher>,
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the line of process {} to {:?}",
            self.process.pid, self.site
        )
    }
}

impl Process {
    /// Returns a driver for a site. `server` is the connection of this process to the host's
    /// backend.
    pub(super) fn line(&self, site: Site, server: &Arc<dyn Driver>) -> Arc<dyn Driver> {
        let is_server = site == Site::Server;
        Arc::new(Line {
            process: self.clone(),
            site,
            inner: Arc::clone(if is_server {
                server
            } else {
                &self.world.sites[&site]
            }),
            imitates: self.world.program.setup.imitates.filter(|_| is_server),
            dispatcher: (self.client == Client::Producers).then(Dispatcher::new),
        })
    }
}

impl Line {
    fn store(&self) -> Result<&dyn StateStore> {
        self.inner
            .state()
            .ok_or_else(|| self.lacks("a state store"))
    }

    fn runs(&self) -> Result<&dyn FinishedStore> {
        self.inner
            .finished()
            .ok_or_else(|| self.lacks("finished jobs"))
    }

    fn routes(&self) -> Result<&dyn Routing> {
        self.inner.routing().ok_or_else(|| self.lacks("routing"))
    }

    fn inspects(&self) -> Result<&dyn Inspect> {
        self.inner.inspect().ok_or_else(|| self.lacks("inspection"))
    }

    fn blocks(&self) -> Result<&dyn Blocking> {
        (self.looks_up()?.blocking()).ok_or_else(|| self.lacks("groups"))
    }

    fn looks_up(&self) -> Result<&dyn Inspect> {
        self.unless_on_sqs("finding jobs")
    }

    fn lists_jobs(&self) -> Result<&dyn Inspect> {
        self.unless_on_sqs("listing jobs")
    }

    fn wakes(&self) -> Result<&dyn Inspect> {
        self.unless_on_sqs("running a job now")
    }

    fn unless_on_sqs(&self, capability: &'static str) -> Result<&dyn Inspect> {
        match self.imitates {
            Some(_) => Err(self.lacks(capability)),
            None => self.inspects(),
        }
    }

    fn lacks(&self, capability: &'static str) -> Error {
        Error::Unsupported {
            driver: self.capabilities().driver,
            capability,
        }
    }

    fn change_job(&self, job: &mut NewJob) {
        self.process.sends(self.site, [job.id]);
        self.process.check_job_is_encrypted(&job.body);
        // No hook sees the id that a member of a packed batch with a key gets.
        let is_known = self.process.world.known.lock().keys.contains_key(&job.id);
        let envelope = (!is_known)
            .then(|| Envelope::decode(&job.body).ok())
            .flatten();
        if let Some(key) = envelope.and_then(|envelope| key_in(&codecs::payload(&envelope)?)) {
            self.process.note(Event::Identified {
                job: key,
                id: job.id,
            });
        }
        self.imitates.inspect(|_| imitation::change_job(job));
        self.process
            .world
            .planted
            .inspect(|fault| fault.change_job(job));
    }

    fn change_delivery(&self, job: &mut Reserved) {
        self.imitates.inspect(|_| imitation::change_delivery(job));
        self.process
            .world
            .planted
            .inspect(|fault| fault.change_delivery(job));
    }
}

#[async_trait]
impl Driver for Line {
    fn capabilities(&self) -> &Capabilities {
        self.imitates
            .map_or(self.inner.capabilities(), |one| one.capabilities())
    }

    fn dispatcher(&self) -> &Dispatcher {
        self.dispatcher.as_ref().unwrap_or(self.inner.dispatcher())
    }

    async fn ping(&self) -> Result<()> {
        self.process.call(false, self.inner.ping()).await
    }

    async fn push(&self, mut jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        for job in &mut jobs {
            self.change_job(job);
            self.process.check_inheritance(job);
        }
        let push = self.process.push_and_watch(&*self.inner, jobs);
        let mut outcomes = self.process.change(false, &["push"], push).await?;
        if self.imitates.is_some() {
            outcomes.iter_mut().for_each(imitation::change_outcome);
        }
        Ok(outcomes)
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.process.sends(self.site, [job.id]);
        self.process.handles(Handling::Reserves, [job.id]);
        let push = self.inner.push_leased(job, lease);
        self.process.change(false, &["push"], push).await
    }

    async fn push_in(
        &self,
        connection: &mut Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>> {
        self.process
            .call(false, self.inner.push_in(connection, jobs))
            .await
    }

    async fn remove_in(
        &self,
        connection: &mut Connection<'_>,
        queue: &QueueName,
        id: JobId,
    ) -> Result<Removal> {
        self.process
            .remove_in(self.site, connection, queue, id)
            .await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let claim = async {
            let claims = self.inner.claim(request).await?;
            let jobs = claims.iter().flat_map(|claim| &claim.jobs);
            self.process
                .handles(Handling::Reserves, jobs.map(|job| job.lease.id));
            Ok(claims)
        };
        let mut claims = self.process.call(false, claim).await?;
        claims
            .iter_mut()
            .flat_map(|claim| &mut claim.jobs)
            .for_each(|job| self.change_delivery(job));
        Ok(claims)
    }

    async fn check_room(&self, queues: &[QueueName]) -> Result<()> {
        self.inner.check_room(queues).await
    }

    async fn has_skipped_jobs(&self, queues: &[QueueName]) -> Result<bool> {
        self.inner.has_skipped_jobs(queues).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.process
            .call(false, self.inner.extend(leases, by))
            .await
    }

    async fn restart(&self, lease: &Lease, body: bytes::Bytes) -> Result<LeaseOutcome> {
        self.process
            .change(false, &["settle"], self.inner.restart(lease, body))
            .await
    }

    async fn settle(&self, mut settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let world = &self.process.world;
        for Settlement { lease, verdict } in &mut settlements {
            let acknowledged = (*verdict == Verdict::Ack).then_some(lease.id);
            self.process.handles(Handling::Acknowledges, acknowledged);
            self.process.settles_packed(lease.id, verdict);
            self.process.check_verdict_is_encrypted(verdict);
            self.imitates.inspect(|one| one.change_verdict(verdict));
            if let Some(fault) = world.planted {
                let is_first = world.known.lock().settled.insert(lease.id);
                fault.change_verdict(verdict, is_first);
            }
        }
        self.process
            .change(false, &["settle"], self.inner.settle(settlements))
            .await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.process.call(false, self.inner.maintain(queues)).await
    }

    /// Leaves the connection open for other processes.
    async fn close(&self) -> Result<()> {
        Ok(())
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        self.inner.inspect().map(|_| self as _)
    }

    fn state(&self) -> Option<&dyn StateStore> {
        self.inner
            .state()
            .filter(|_| self.imitates.is_none())
            .map(|_| self as _)
    }

    fn finished(&self) -> Option<&dyn FinishedStore> {
        self.inner.finished().map(|_| self as _)
    }

    fn transfer(&self) -> Option<&dyn Transfer> {
        self.inner.transfer().map(|_| self as _)
    }

    fn routing(&self) -> Option<&dyn Routing> {
        self.inner.routing().map(|_| self as _)
    }

    fn long_poll(&self) -> Option<&dyn LongPoll> {
        self.inner.long_poll()
    }

    fn polling(&self) -> Option<&dyn Polling> {
        self.inner.polling().map(|_| self as _)
    }
}

#[async_trait]
impl Polling for Line {
    async fn poll(&self, queues: &[QueueName], idle: Duration) -> Result<Vec<Duration>> {
        let polling = self.inner.polling().ok_or_else(|| self.lacks("polling"))?;
        self.process.call(false, polling.poll(queues, idle)).await
    }

    fn poll_interval(&self) -> Duration {
        let polling = self.inner.polling();
        polling.map_or(Duration::ZERO, Polling::poll_interval)
    }

    fn is_notified(&self, queue: &QueueName) -> bool {
        let polling = self.inner.polling();
        polling.is_some_and(|polling| polling.is_notified(queue))
    }

    fn last_claim_finds_empty(&self) -> bool {
        let polling = self.inner.polling();
        polling.is_some_and(Polling::last_claim_finds_empty)
    }

    fn announce(&self, text: String) {
        if let Some(polling) = self.inner.polling() {
            polling.announce(text);
        }
    }
}

/// Implements a trait with methods that only pass their call to the part of the inner driver that
/// is named.
macro_rules! forward {
    (impl $trait:ident, is_store: $is_store:literal {
        $($part:ident.$name:ident($($arg:ident: $type:ty),*) -> $result:ty;)*
    } $($own:item)*) => {
        #[async_trait]
        impl $trait for Line {
            $(async fn $name(&self, $($arg: $type),*) -> Result<$result> {
                self.process.change($is_store, &[stringify!($name)], self.$part()?.$name($($arg),*)).await
            })*
            $($own)*
        }
    };
}

forward! {
    impl Inspect, is_store: false {
        inspects.queues() -> Vec<QueueName>;
        inspects.stats(queue: &QueueName) -> QueueStats;
        looks_up.job(queue: &QueueName, id: JobId) -> Option<JobInfo>;
        wakes.run_now(queue: &QueueName, ids: &[JobId]) -> u64;
        inspects.dead_letters(queue: &QueueName, page: PageRequest) -> Page<DeadLetterInfo>;
        inspects.dead_letter(queue: &QueueName, id: JobId) -> Option<DeadLetterInfo>;
        inspects.delete_dead(queue: &QueueName, which: Selection) -> u64;
        inspects.purge(queue: &QueueName) -> u64;
    }

    async fn peek(&self, queue: &QueueName, state: JobState, page: PageRequest) -> Result<Page<JobInfo>> {
        let peek = self.lists_jobs()?.peek(queue, state, page);
        self.process.list_jobs(Listed::Jobs, peek).await
    }

    // The memory driver leaves out no job, so this does what the SQL drivers do.
    async fn peek_containing(&self, queue: &QueueName, state: JobState, text: &str, page: PageRequest) -> Result<FilteredPage> {
        let peek = self.lists_jobs()?.peek(queue, state, page);
        let mut page = self.process.list_jobs(Listed::JobsQuickly, peek).await?;
        let compared = page.items.len();

        page.items.retain(|job| str::from_utf8(&job.body).map_or(true, |body| body.contains(text)));
        let skipped = compared - page.items.len();
        Ok(FilteredPage::new(page, skipped as u64))
    }

    // PostgreSQL may refuse its index for any page. Here it only serves the first, so a selection has to
    // go on with that cursor in a scan.
    async fn peek_tagged(&self, queue: &QueueName, state: JobState, tag: &str, page: PageRequest) -> Result<Option<Page<JobInfo>>> {
        if page.after.is_some() {
            return Ok(None);
        }
        Ok(Some(self.peek_containing(queue, state, tag, page).await?.page))
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        let requeue = self.process.call(false, self.inspects()?.requeue_dead(queue, which.clone()));
        self.process.note_requeued_child(&which, requeue).await
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.process.handles(Handling::Removes, [id]);
        self.process.change(false, &["remove"], self.looks_up()?.remove(queue, id)).await
    }

    // The memory driver leaves all jobs to `remove`, so this does what PostgreSQL and MySQL do.
    async fn remove_many(&self, queue: &QueueName, ids: &[JobId]) -> Result<Vec<JobId>> {
        self.process.handles(Handling::Removes, ids.iter().copied());
        let inspect = self.looks_up()?;

        let remove = async {
            let mut removed = Vec::new();
            for id in ids {
                if let Removal::Removed(_) = inspect.remove(queue, *id).await? {
                    removed.push(*id);
                }
            }
            Ok(removed)
        };
        self.process.change(false, &["remove"], remove).await
    }

    async fn remove_keeping_hold(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.process.handles(Handling::Removes, [id]);
        let remove = self.looks_up()?.remove_keeping_hold(queue, id);
        self.process.change(false, &["remove"], remove).await
    }

    fn blocking(&self) -> Option<&dyn Blocking> {
        self.blocks().ok().map(|_| self as _)
    }
}

forward! {
    impl Blocking, is_store: false {
        blocks.ready_counts(queue: &QueueName, held: &[GroupId]) -> ReadyCounts;
        blocks.standing(queue: &QueueName, id: JobId) -> Option<Standing>;
        blocks.group_ids(queue: &QueueName, most: usize) -> (Vec<GroupId>, bool);
        blocks.group_counts(queue: &QueueName, groups: &[GroupId], most: u64) -> Vec<GroupCounts>;
        blocks.group_jobs(queue: &QueueName, groups: &[GroupId]) -> Vec<Option<Bytes>>;
        blocks.wake_group(queue: &QueueName, group: GroupId, within: Duration) -> ();
    }
}

forward! {
    impl FinishedStore, is_store: true {
        runs.add_runs(runs: &[StoredRun]) -> ();
        runs.list_runs(with: Option<(RunField, &str)>, before: RunPosition, limit: usize) -> Vec<RunHead>;
        runs.read_runs(jobs: &[JobId], most: usize) -> Vec<StoredRun>;
        runs.old_runs(ended_before: u64, keep: u64, limit: usize) -> Vec<RunPosition>;
        runs.delete_runs(runs: &[RunPosition]) -> u64;
    }
}

#[async_trait]
impl StateStore for Line {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        let planted = self.process.world.planted;
        let hidden = planted.and_then(|fault| keys.iter().position(|key| fault.hides(key)));
        let mut records = self.process.call(true, self.store()?.read(keys)).await?;
        hidden.inspect(|at| records[*at] = None);
        Ok(records)
    }

    async fn write(&self, mut writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        let world = &self.process.world;
        for write in &mut writes {
            self.process.check_record_is_encrypted(write);
            world.planted.inspect(|fault| fault.change_write(write));
            world
                .network
                .written
                .lock()
                .insert((self.site, write.key.clone()));
        }
        let kinds = Vec::from_iter(writes.iter().map(|write| write.key.kind));
        let write = self.store()?.write(writes);
        let outcomes = self.process.change(true, &kinds, write).await?;
        let conflicts = outcomes
            .iter()
            .filter(|one| **one == WriteOutcome::Conflict);
        world
            .network
            .conflicts
            .fetch_add(conflicts.count() as u64, Relaxed);
        Ok(outcomes)
    }

    async fn patch(&self, patch: RecordPatch) -> Result<Option<Record>> {
        let network = &self.process.world.network;
        let key = (self.site, patch.key.clone());
        network.written.lock().insert(key);
        let (kind, patch) = (patch.key.kind, self.store()?.patch(patch));
        let record = self.process.change(true, &[kind], patch).await?;
        network
            .conflicts
            .fetch_add(record.is_none().into(), Relaxed);
        Ok(record)
    }

    /// A store of its own keeps no order, like a cluster, so that both ways are simulated.
    fn ordered_writes(&self) -> usize {
        let store = self.store().ok().filter(|_| self.site == Site::Server);
        store.map_or(1, StateStore::ordered_writes)
    }

    async fn announce_changes(&self, text: String) -> Result<()> {
        self.process
            .call(true, self.store()?.announce_changes(text))
            .await
    }

    async fn announcements(&self) -> Result<Option<Box<dyn Announcements>>> {
        self.process.call(true, self.store()?.announcements()).await
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        self.process.call(true, self.store()?.due(keys, hold)).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        let list = self.store()?.list(kind, page);
        self.process.list_records(kind, list).await
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        self.process.call(true, self.store()?.scan(page)).await
    }

    async fn insert_in(
        &self,
        connection: &mut Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: goqueue::driver::Lifetime,
    ) -> Result<bool> {
        let process = &self.process;
        process
            .insert_in(self.site, connection, key, record, lifetime)
            .await
    }

    async fn forget(&self, keys: Vec<RecordKey>) -> Result<()> {
        let kinds = Vec::from_iter(keys.iter().map(|key| key.kind));
        let forget = self.store()?.forget(keys);
        self.process.change(true, &kinds, forget).await
    }
}
