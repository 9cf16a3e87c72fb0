//! Runs a program with real queues and workers, and records what happens.

mod audit;
mod callers;
mod clock;
mod codecs;
mod delayed;
mod deploys;
pub(crate) mod endpoint;
pub(crate) mod finished;
mod fleet;
mod handlers;
pub(crate) mod hangs;
mod host;
mod imitation;
pub(crate) mod journal;
mod line;
mod network;
mod once;
mod operator;
mod owed;
mod packed;
mod planted;
mod producer;
mod recovery;
mod results;
pub(crate) mod schedules;
pub(crate) mod selections;
pub(crate) mod tenants;
pub(crate) mod traffic;
mod transactions;
mod traps;
mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, SystemTime},
};

use goqueue::{
    BatchId, BoxError, Config, EnqueueHook, Enqueued, JobId, Queue, Result,
    driver::Driver,
    limit::{Limit, Rate},
    memory::MemoryDriver,
    queue::{EnqueuedJob, IncomingJob},
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use clock::{PATIENCE, RECOVERY, REMOVAL};
pub use delayed::DelayedBackend;
pub(crate) use fleet::{GRACE, LEASE};
pub(crate) use handlers::SCRIPTED;
pub(crate) use host::Memory;
pub use host::{Client, Host};
pub use planted::Planted;
pub(crate) use waits::{WaitEvent, Waited};

use crate::{
    History, Program,
    history::{Event, Key, Line, Pid, Specs, Time, Told},
    program::{Action, BatchSpec, JobSpec, Label, QUEUES, SCHEDULED, Step, WaitSpec},
};

/// The process that watches the run. No fault affects it.
pub(crate) const OBSERVER: Pid = 0;

/// A run on a real server that takes longer is ended, so that its history shows where it hangs.
const LONGEST_REAL_RUN: Duration = Duration::from_secs(900);

/// The name of the limit.
const LIMIT: &str = "api";

/// A backend of a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Site {
    /// The backend of the host. The others are in memory.
    Server,
    /// The other end of an outbox.
    Spare,
    /// The target of a move.
    Target,
    /// A separate state store.
    Store,
}

/// Where jobs and state are.
#[derive(Clone, Copy, Debug)]
struct Layout {
    jobs: Site,
    store: Site,
    outbox: Site,
}

pub(crate) struct World {
    program: Program,
    /// The jobs as the program enqueues them.
    declared: Specs,
    /// The same with the options that they get from packed jobs, and if those have moved.
    specs: Specs,
    moved: Specs,
    moves: Mutex<packed::Moves>,
    host: Arc<dyn Host>,
    planted: Option<Planted>,
    began: (Instant, SystemTime),
    /// The observer's connections.
    sites: BTreeMap<Site, Arc<dyn Driver>>,
    /// The connection to the server that producers and operators share.
    producers: Arc<dyn Driver>,
    layout: Mutex<Layout>,
    network: network::Network,
    traffic: Mutex<traffic::Traffic>,
    fleet: fleet::Fleet,
    /// The steps in progress.
    steps: TaskTracker,
    /// The work of the endpoint in progress. The end of the steps does not wait for it, since a
    /// schedule may never let it rest.
    remote_work: TaskTracker,
    pids: AtomicU32,
    known: Mutex<Known>,
}

/// What the processes of a world have told each other.
#[derive(Default)]
struct Known {
    lines: Vec<Line>,
    /// The time until which the clock must not jump.
    busy_until: Time,
    marks: clock::Marks,
    jobs: BTreeMap<Key, JobId>,
    keys: BTreeMap<JobId, Key>,
    batches: BTreeMap<Key, BatchId>,
    /// All packed jobs, and those that a worker has put back.
    packed: BTreeSet<JobId>,
    unpacked: BTreeSet<JobId>,
    /// When each batch was offered first.
    offered: BTreeMap<Key, Time>,
    /// The number of runs of each job so far.
    turns: BTreeMap<Key, usize>,
    /// The start of each run in progress, by its number. One process may run two copies of a job at
    /// the same time.
    running: BTreeMap<(Pid, JobId, usize), Time>,
    /// The jobs that were settled at least once. Only kept while a fault is planted.
    settled: BTreeSet<JobId>,
    seen: audit::Seen,
    /// The numbers of the workers that start with the new build, and the processes that have it.
    deployed: BTreeSet<usize>,
    new_workers: BTreeSet<Pid>,
    /// The packed jobs that parents call, as JSON.
    children: BTreeMap<Key, String>,
}

/// A producer, a worker, an operator or a mover. Once it is killed, its calls hang and its events
/// are dropped.
#[derive(Clone)]
pub(crate) struct Process {
    world: Arc<World>,
    pid: Pid,
    client: Client,
    killed: CancellationToken,
    /// The number of requests and replies that it survives.
    fuse: Arc<Mutex<Option<u32>>>,
}

/// Runs a program, and returns its history.
///
/// # Errors
/// If the host cannot connect to its backend.
pub async fn play(
    program: &Program,
    host: Arc<dyn Host>,
    planted: Option<Planted>,
) -> Result<History, BoxError> {
    Ok(World::new(program, host, planted).await?.play().await)
}

impl World {
    pub(crate) async fn new(
        program: &Program,
        host: Arc<dyn Host>,
        planted: Option<Planted>,
    ) -> Result<Arc<Self>> {
        let server = host.connect(Client::Observer).await?;
        let lacks_store = server.state().is_none() || program.setup.imitates.is_some();
        // An outbox is in the database of the transactions.
        let is_outbox = program.setup.outbox && server.capabilities().transactional_enqueue;
        let (jobs, outbox) = if is_outbox {
            (Site::Spare, Site::Server)
        } else {
            (Site::Server, Site::Spare)
        };
        let store = if lacks_store || program.setup.separate_store {
            Site::Store
        } else {
            jobs
        };
        let mut sites = BTreeMap::from([(Site::Server, server)]);
        for site in [Site::Spare, Site::Target, Site::Store] {
            sites.insert(site, Arc::new(MemoryDriver::new()));
        }
        deploys::note_aliases();
        let declared = specs(program);
        Ok(Arc::new(Self {
            program: program.clone(),
            specs: declared.unpacked(|_| false),
            moved: declared.unpacked(|_| true),
            moves: Mutex::default(),
            declared,
            producers: host.connect(Client::Producers).await?,
            host,
            planted,
            began: (Instant::now(), goqueue_core::system::now()),
            sites,
            layout: Mutex::new(Layout {
                jobs,
                store,
                outbox,
            }),
            network: network::Network::new(program),
            traffic: Mutex::default(),
            fleet: fleet::Fleet::default(),
            steps: TaskTracker::new(),
            remote_work: TaskTracker::new(),
            pids: AtomicU32::new(OBSERVER + 1),
            known: Mutex::default(),
        }))
    }

    pub(crate) async fn play(self: Arc<Self>) -> History {
        let program = Box::pin(self.run_program());
        if !self.host.is_real() {
            program.await;
        } else if timeout(LONGEST_REAL_RUN, program).await.is_err() {
            let text = format!("the run has not ended within {LONGEST_REAL_RUN:?}");
            self.observer().report("hangs", text);
        }
        self.history()
    }

    async fn run_program(self: &Arc<Self>) {
        let observer = self.observer();
        let at_run_time = self.program.setup.limit().filter(|limit| limit.at_run_time);
        if let Some(limit) = at_run_time.and_then(|limit| self.limit(limit.concurrency)) {
            observer.expect(observer.queue().set_limit(LIMIT, limit).await);
        }
        self.start_fleet(self.program.workers());
        let mut due = Time::ZERO;
        for step in &self.program.steps {
            due += step.wait.0;
            self.pass_time(due).await;
            if let Action::Move { keeps_store } = step.action {
                self.move_jobs(keeps_store, step.dies_after).await;
                due = self.now();
            } else {
                self.begin(step.clone());
            }
        }
        self.finish().await;
        self.stop_fleet().await;
        // A real server may have lost its data.
        if !self.host.is_real() {
            observer.check_producer_without_keys().await;
        }
    }

    fn history(self: &Arc<Self>) -> History {
        let (calls, conflicts) = self.network.counts();
        let is_outbox = self.layout.lock().outbox == Site::Server;
        let first = if is_outbox { Site::Spare } else { Site::Server };
        History {
            lines: self.known.lock().lines.clone(),
            specs: (self.declared).unpacked(|job| self.moves.lock().followed.contains(&job)),
            can: self
                .observer()
                .line(first, &self.producers)
                .capabilities()
                .clone(),
            is_real: self.host.is_real(),
            calls,
            conflicts,
            traffic: self.traffic.lock().clone(),
        }
    }

    fn begin(self: &Arc<Self>, step: Step) {
        let world = Arc::clone(self);
        self.steps.spawn(async move {
            let process = world.process(Client::Producers, step.dies_after);
            match step.action {
                Action::Enqueue { jobs, route } => {
                    process.live(process.enqueue(&jobs, 0, &route)).await;
                }
                Action::Create {
                    batch,
                    route,
                    repeats,
                } => process.create_until_told(&batch, &route, repeats).await,
                Action::Signal { key, keep } => drop(process.live(process.signal(key, keep)).await),
                Action::Restart { worker, is_dropped } => world.restart(worker, is_dropped),
                Action::Deploy { is_new, pause } => world.deploy(is_new, pause.0).await,
                Action::Kill { worker, after } => world.kill(worker, after),
                Action::Outage(outage) => world.network.begin(world.now(), outage),
                Action::Server {
                    fault,
                    lasts,
                    must_work,
                } => world.disturb(fault, lasts.0, must_work).await,
                action => drop(process.live(process.operate(action)).await),
            }
        });
    }

    fn now(&self) -> Time {
        self.began.0.elapsed()
    }

    /// Records an event, and returns its time.
    pub(crate) fn note(&self, pid: Pid, event: Event) -> Time {
        let mut known = self.known.lock();
        let last = known.lines.last().map_or(Time::ZERO, |line| line.at);
        let at = self.now().max(last + Duration::from_nanos(1));
        known.busy_until = known.busy_until.max(clock::busy_after(at, &event));
        if let Event::Identified { job, id } | Event::Started { job, id } = event {
            known.keys.insert(id, job);
        }
        known.marks.note(at, &event);
        known.lines.push(Line { at, pid, event });
        at
    }

    fn process(self: &Arc<Self>, client: Client, dies_after: Option<u32>) -> Process {
        let pid = match client {
            Client::Observer => OBSERVER,
            _ => self.pids.fetch_add(1, Ordering::Relaxed),
        };
        Process {
            world: Arc::clone(self),
            pid,
            client,
            killed: CancellationToken::new(),
            fuse: Arc::new(Mutex::new(dies_after)),
        }
    }

    fn observer(self: &Arc<Self>) -> Process {
        self.process(Client::Observer, None)
    }

    /// Returns the limit of the program, with this concurrency.
    fn limit(&self, concurrency: Option<u32>) -> Option<Limit> {
        let spec = self.program.setup.limit()?;
        let mut limit = Limit::new(&QUEUES[..=usize::from(spec.is_shared)]);
        if let Some(jobs) = concurrency {
            limit = limit.concurrency(jobs);
        }
        if let Some(rate) = spec.rate {
            limit = limit.rate(Rate::new(rate.count, rate.window.0).ok()?);
        }
        if let Some(units) = self.program.setup.units() {
            limit = limit.units(Rate::new(units.count, units.window.0).ok()?);
        }
        Some(limit)
    }
}

impl Process {
    fn note(&self, event: Event) -> Option<Time> {
        (!self.killed.is_cancelled()).then(|| self.world.note(self.pid, event))
    }

    fn report(&self, rule: &'static str, text: String) {
        self.note(Event::Broken { rule, text });
    }

    /// Reports the error of a call that has to succeed.
    fn expect<T>(&self, result: Result<T>) -> Option<T> {
        let failed = |error| self.report("call fails", format!("unexpected error: {error}"));
        result.map_err(failed).ok()
    }

    /// Records that a fault has just affected this process.
    fn hit(&self) {
        self.note(Event::Hit {
            until: self.world.now(),
        });
    }

    fn kill(&self) {
        self.hit();
        self.note(Event::Killed);
        self.killed.cancel();
        self.world
            .known
            .lock()
            .running
            .retain(|(pid, ..), _| *pid != self.pid);
    }

    /// Runs until the process is killed.
    async fn live<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.killed.cancelled() => None,
            result = work => Some(result),
        }
    }

    /// Returns a handle of the backend that workers use.
    fn queue(&self) -> Queue {
        let (layout, world) = (*self.world.layout.lock(), &self.world);
        match self.client {
            Client::Observer => {
                self.queue_at(layout.jobs, layout.store, &world.sites[&Site::Server])
            }
            _ => self.queue_at(layout.jobs, layout.store, &world.producers),
        }
    }

    /// Returns a handle without settings, hooks or codecs.
    fn bare_queue_at(&self, jobs: Site, store: Site, server: &Arc<dyn Driver>) -> Queue {
        let queue = Queue::from_shared(self.line(jobs, server));
        if store == jobs {
            queue
        } else {
            queue.with_state(self.line(store, server))
        }
    }

    fn queue_at(&self, jobs: Site, store: Site, server: &Arc<dyn Driver>) -> Queue {
        let queue = self.bare_queue_at(jobs, store, server);
        let mut config = Config::default();
        let configured = self
            .world
            .program
            .setup
            .limit()
            .filter(|limit| !limit.at_run_time);
        let limit = configured.and_then(|limit| self.world.limit(limit.concurrency));
        config
            .limits
            .extend(limit.map(|limit| (LIMIT.into(), limit)));
        let queue = self.with_finished(queue, &mut config, server);
        self.with_codecs(queue.with_config(config).with_hook(self.clone()))
    }

    /// Connects to the server with connections of its own, and tries until it is reachable.
    async fn connect(&self) -> Arc<dyn Driver> {
        loop {
            match self.world.host.connect(self.client).await {
                Ok(driver) => return driver,
                Err(_) => self.hit(),
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
}

impl EnqueueHook for Process {
    fn before(&self, job: &mut IncomingJob) -> Result<(), BoxError> {
        if let Some(key) = handlers::key_in(job.payload().get()) {
            self.note(Event::Identified {
                job: key,
                id: job.id(),
            });
        } else {
            self.identify_packed(job);
        }
        Ok(())
    }

    fn after(&self, job: &EnqueuedJob, answer: &Result<Enqueued>) {
        // They would keep the clock from jumping.
        let queue = job.queue.as_str();
        if [
            schedules::TICKS,
            results::QUEUE,
            owed::QUEUE,
            tenants::QUEUE,
        ]
        .contains(&queue)
            || queue.starts_with(hangs::QUEUES)
        {
            return;
        }
        let (id, told) = (job.id, told(answer.as_ref().copied()));
        if told == Told::Stored {
            let mut known = self.world.known.lock();
            if let Some(&key) = known.keys.get(&id) {
                known.jobs.insert(key, id);
            }
        }
        self.note(Event::Pushed { id, told });
    }
}

fn told(answer: Result<Enqueued, &goqueue::Error>) -> Told {
    match answer {
        Ok(Enqueued::Stored(_)) => Told::Stored,
        Ok(Enqueued::Duplicate(holder)) => Told::Duplicate(holder),
        Err(error) => error.into(),
    }
}

/// Collects the jobs and batches of a program, and adds those with which the world ends a run.
fn specs(program: &Program) -> Specs {
    let mut specs = Specs::default();
    for step in &program.steps {
        match &step.action {
            Action::Enqueue { jobs, .. } => jobs
                .iter()
                .for_each(|job| specs.add_job(job.label, &job.spec)),
            Action::Create { batch, .. } => specs.add_batch(batch.label, &batch.spec),
            _ => {}
        }
    }
    match program.setup.schedule().map(|one| (&one.job, &one.batch)) {
        Some((_, Some(batch))) => specs.add_batch(SCHEDULED, batch),
        Some((job, None)) => specs.add_job(SCHEDULED, job),
        None => {}
    }
    specs.jobs.extend(recovery::probes(&specs));
    specs
}

impl Specs {
    fn add_job(&mut self, label: Label, job: &JobSpec) {
        self.jobs.insert(label, job.clone());
        for added in &job.adds {
            self.add_job(added.label, &added.spec);
        }
        for wait in &job.waits {
            if let WaitSpec::Call(child) = wait {
                self.add_job(child.label, &child.spec);
            }
        }
        if let Some(batch) = &job.creates {
            self.add_batch(batch.label, &batch.spec);
        }
    }

    fn add_batch(&mut self, label: Label, batch: &BatchSpec) {
        self.batches.insert(label, batch.clone());
        for job in batch.jobs.iter().chain(batch.callbacks()) {
            self.add_job(job.label, &job.spec);
        }
    }
}
