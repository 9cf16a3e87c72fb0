//! Stores the report of a worker at intervals, and deletes it when the worker ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::{
    info::{Internal, MORE_SCHEDULES, REPORT_INTERVAL, WorkerInfo},
    runs,
};
use crate::{
    driver::WriteCondition,
    error::Result,
    job::RunOptions,
    store::{Clock, Store, Versioned, WORKER, Write, encode, millis},
    system::random_number,
    worker::{Mode, Shared, hooks::Background},
};

/// Workers that end sooner do not report themselves.
const FIRST_AFTER: Duration = Duration::from_secs(5);
/// How long news wait for their report, so that a state which keeps changing costs few writes.
const NEWS_AFTER: Duration = Duration::from_secs(1);
/// How long a reading of the store's clock is used.
const TRUSTED_FOR: Duration = Duration::from_secs(120);
/// How many more numbers a worker chooses from after each conflict.
const CHOICES: usize = 64;
/// The bytes of a report for the names and the options of job types.
const ROOM_FOR_TYPES: usize = 32 << 10;
/// The bytes of a report for the names of schedules.
const ROOM_FOR_SCHEDULES: usize = 2 << 10;

/// The record of a worker. Its key is a number that no other running worker has, so there are never
/// more records than workers at the same time, however many have run and been killed.
#[derive(Clone, Debug)]
struct Place {
    number: String,
    version: u64,
}

#[derive(Default)]
struct Places {
    held: Option<Place>,
    /// The place of the last write while its reply is missing. The write may have succeeded.
    unanswered: Option<Place>,
}

/// Reports the worker, so that [`Queue::fleet`](crate::Queue::fleet) lists it.
pub(crate) struct Presence {
    /// The names of the schedules that it declares, as they are reported.
    schedules: Vec<String>,
}

impl Presence {
    pub(crate) fn new<'a>(declared: impl Iterator<Item = &'a str>) -> Self {
        let mut room = ROOM_FOR_SCHEDULES;
        let mut schedules = Vec::new();
        for name in declared {
            let Some(left) = room.checked_sub(name.len() + r#""","#.len()) else {
                schedules.push(MORE_SCHEDULES.into());
                break;
            };
            room = left;
            schedules.push(name.into());
        }

        Self { schedules }
    }
}

impl Background for Presence {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(store) = shared.patient.optional_store() else {
                return;
            };

            let began = Instant::now();
            let id = crate::system::random_uuid().to_string();
            let mut places = Places::default();
            let clock = Clock::default();

            let reports = async {
                let _ = timeout(FIRST_AFTER, shared.has_news.notified()).await;
                loop {
                    let report = report(
                        shared,
                        store,
                        &clock,
                        &mut places,
                        &id,
                        began,
                        &self.schedules,
                    );
                    let is_dormant = report.await.unwrap_or_else(|error| {
                        tracing::debug!(%error, "failed to report the worker");
                        false
                    });

                    let news = async {
                        shared.has_news.notified().await;
                        sleep(NEWS_AFTER).await;
                    };
                    tokio::select! {
                        biased;
                        () = shared.rest(REPORT_INTERVAL), if is_dormant => {}
                        () = sleep(REPORT_INTERVAL), if !is_dormant => {}
                        () = news => {}
                    }
                }
            };
            shared.until_settled(reports).await;

            // If this fails, the worker is listed for another minute.
            for Place { number, version } in places.held.into_iter().chain(places.unanswered) {
                let remove = Write::delete_if(WORKER.key(number), version);
                shared.unless_aborted(store.write_one(remove)).await;
            }
        })
    }
}

/// Stores one report. Returns whether it says that the worker is dormant.
async fn report(
    shared: &Shared,
    store: Store<'_>,
    clock: &Clock,
    places: &mut Places,
    id: &str,
    began: Instant,
    schedules: &[String],
) -> Result<bool> {
    let is_dormant = shared.is_dormant();
    let stats = shared.stats.read(shared.running.len() as u64);
    let with_slot = shared.running.matching(|job| job.has_slot()).len();
    let now = clock.read(store, TRUSTED_FOR).await?.earliest();
    let age = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);

    let (jobs, activities) = runs::longest(shared);
    let mut room = ROOM_FOR_TYPES;
    let info = WorkerInfo {
        id: id.into(),
        host: gethostname::gethostname().to_string_lossy().into_owned(),
        process: std::process::id(),
        queues: shared.settings.queue_names(),
        concurrency: shared.slots.size() as u64,
        running: stats.in_flight,
        slots_in_use: stats.in_flight.min(with_slot as u64),
        saturation: stats.saturation,
        finished: stats.finished(),
        failed: stats.failed(),
        started_at: now.saturating_sub(age),
        reported_at: now,
        endpoints: shared.endpoints(),
        rests_for: is_dormant.then(|| millis(shared.longest_rest())),
        internal: Internal {
            handles: reported_names(shared, &mut room),
            types: reported_options(shared, room),
            lacks: shared.run.unknown.stranded(),
            unreadable: shared.run.unknown.stranded_payloads(),
            cannot_read: shared.run.unknown.recent_payloads(),
            jobs,
            activities,
            schedules: schedules.to_vec(),
            suspects: shared.running.isolation.waiting(),
        },
    };

    store_report(places, store, &info).await?;
    Ok(is_dormant)
}

/// Writes a report to the worker's place, or to another one if it has none.
async fn store_report(places: &mut Places, store: Store<'_>, info: &WorkerInfo) -> Result<()> {
    if let Some(Place { number, version }) = places.held.clone()
        && write(
            places,
            store,
            info,
            number,
            WriteCondition::Version(version),
        )
        .await?
    {
        return Ok(());
    }

    // The first report, or the place has changed: another worker took it while this one was away,
    // or the reply to the last write was lost.
    for conflicts in 0.. {
        let reports = store.list_all::<WorkerInfo>(WORKER).await?;
        let (number, condition) = choose(&reports, info, conflicts);
        if write(places, store, info, number, condition).await? {
            break;
        }
    }
    Ok(())
}

/// Returns the job names of a worker that fit into `room`, and subtracts their bytes.
fn reported_names(shared: &Shared, room: &mut usize) -> Vec<String> {
    let names = shared.run.job_names().iter().map_while(|name| {
        *room = room.checked_sub(name.len() + r#""","#.len())?;
        Some(name.clone())
    });
    names.collect()
}

/// Returns the options of a worker's types that fit into `room`. Stored jobs may have those of an
/// earlier build.
fn reported_options(shared: &Shared, mut room: usize) -> BTreeMap<String, RunOptions> {
    let mut types = BTreeMap::new();

    for name in shared.run.job_names() {
        let Some(options) = shared.run.registry().declared_options(name) else {
            continue;
        };
        let options = options.of_runs();

        if let Ok(json) = serde_json::to_vec(&(name, options))
            && json.len() <= room
        {
            room -= json.len();
            types.insert(name.clone(), options);
        }
    }
    types
}

/// Returns a place to take: the worker's own, that of a lost worker, or a new one. After a
/// conflict, other workers are starting too, so each chooses among more numbers. They stay small,
/// since Redis lists every number that was ever taken.
fn choose(
    reports: &[(String, Versioned<WorkerInfo>)],
    own: &WorkerInfo,
    conflicts: usize,
) -> (String, WriteCondition) {
    let any_below = |count: usize| random_number() as usize % count.max(1);
    let lost = reports
        .iter()
        .filter(|(_, other)| other.value.is_lost(own.reported_at));
    let lost = Vec::from_iter(lost);

    let known = reports.iter().find(|(_, other)| other.value.id == own.id);
    if let Some((number, other)) = known.or_else(|| lost.get(any_below(lost.len())).copied()) {
        return (
            number.clone(),
            WriteCondition::Version(other.stored.version),
        );
    }

    let taken = BTreeSet::from_iter(reports.iter().map(|(number, _)| number));
    let numbers = (1_u64..).map(|number| number.to_string());
    let mut free = numbers.filter(|number| !taken.contains(number));
    let choice = any_below(conflicts * CHOICES + conflicts.min(1) * taken.len());
    (free.nth(choice).unwrap_or_default(), WriteCondition::Absent)
}

/// Returns whether the place could be taken.
async fn write(
    places: &mut Places,
    store: Store<'_>,
    info: &WorkerInfo,
    number: String,
    condition: WriteCondition,
) -> Result<bool> {
    let record = encode(info);
    let version = record.version;
    let write = Write::raw(WORKER.key(&number), condition, Some(record));

    places.unanswered = Some(Place { number, version });
    let is_done = store.write_one(write.listed()).await?;

    let written = places.unanswered.take();
    if is_done {
        places.held = written;
    }
    Ok(is_done)
}
