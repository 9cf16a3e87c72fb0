//! Jobs in the middle of each kind of wait, receipts, schedules that were set at run time, and
//! finished jobs with tags.
//!
//! All of it is stored twice: as it is, and encrypted. The name of each form is also its queue and
//! its tag.

use std::{
    collections::BTreeMap,
    future::ready,
    time::{Duration, SystemTime},
};

use futures_util::{FutureExt, future::BoxFuture};
use goqueue::{
    JobId, JobStatus, WorkerBuilder, async_trait,
    codec::{Compression, Keys},
    mysql::sqlx::{Connection, MySqlConnection, PgConnection},
    prelude::*,
    queue::Enqueue,
    sqlite::rusqlite,
    transaction::{SqlClient, Statement},
    wait::StepKind,
};
use serde::{Deserialize, Serialize};

use super::{Output, PATIENCE, Result, callbacks, config, until};

const SECOND: Duration = Duration::from_secs(1);
/// A time that has not passed when the reader runs.
pub(super) const WEEKS: Duration = Duration::from_secs(20 * 86_400);

/// The jobs that the writer leaves in a wait, and what that returns to the reader.
const WAITS: [(&str, &str); 6] = [
    ("sleep", "awake"),
    ("timeout", "no signal"),
    ("sent signal", "signal of writer"),
    ("awaited signal", "signal of reader"),
    ("ended child", "writer, done, writer"),
    ("waiting child", "reader, done, reader"),
];

/// The reader or the writer, for one form.
#[derive(Clone)]
pub(super) struct Side {
    pub(super) queue: Queue,
    pub(super) form: &'static str,
    pub(super) role: &'static str,
    /// The URL of the backend with the state records.
    state_url: String,
}

impl Side {
    pub(super) async fn connect(settings: &str, role: &'static str) -> Result<[Self; 2]> {
        let mut finished = String::from("finished.keep = '30d'\n");
        if let Some(url) = config(settings)?.state {
            finished += &format!("finished.url = '{}'\n", url.expose());
        }
        Self::connect_as_set(&(finished + settings), role).await
    }

    /// Connects with only these settings, so by default no finished jobs are kept.
    pub(super) async fn connect_as_set(settings: &str, role: &'static str) -> Result<[Self; 2]> {
        let config = config(settings)?;
        let state_url = match &config.state {
            Some(url) => url.expose().to_owned(),
            None => config.driver.expose().to_owned(),
        };
        let queue = Queue::connect(&config).await?;
        let keys = || Keys::new("compat", [7; 32]);
        // Any worker may fire the schedules of both forms.
        let plain = queue.with_codec(keys().read_only());
        let encrypted = queue.with_codec(keys()).with_codec(Compression::new());
        Ok(
            [("plain", plain), ("encrypted", encrypted)].map(|(form, queue)| Self {
                queue,
                form,
                role,
                state_url: state_url.clone(),
            }),
        )
    }

    /// Returns the name of a further queue, tag, signal or schedule.
    pub(super) fn name(&self, of: &str) -> String {
        format!("{}.{}", self.form, of.replace(' ', "-"))
    }

    pub(super) fn has_waits(&self) -> bool {
        self.queue.capabilities().release_without_attempt
    }

    pub(super) fn has_receipts(&self) -> bool {
        !self.state_url.starts_with("redis")
    }

    /// Commits a receipt, and returns whether it is new.
    pub(super) async fn once(&self, cx: &JobContext, name: &str) -> Output<bool> {
        once(cx, &self.state_url, name).await
    }

    fn job(&self, kind: &str, to: &str) -> Enqueue {
        self.queue.enqueue(Suspended(kind.into())).queue(to).tag(to)
    }

    pub(super) fn worker(&self, of: &str) -> WorkerBuilder {
        Worker::builder(&self.queue)
            .queue(of, 1)
            .state(self.clone())
    }

    async fn signal(&self, kind: &str) -> Result<bool> {
        // The padding makes it long enough to be compressed.
        let width = if self.form == "plain" { 0 } else { 2_000 };
        let value = format!("signal of {:width$}", self.role);
        Ok(self.queue.signal(self.name(kind), value).await?)
    }

    /// Leaves a text for the reader.
    pub(super) async fn leave_note(&self, name: &str, text: String) -> Result {
        Ok(self.queue.pause(self.name(name)).reason(text).await?)
    }

    pub(super) async fn note(&self, name: &str) -> Result<String> {
        let pause = self.queue.paused(self.name(name)).await?;
        Ok(pause
            .and_then(|pause| pause.reason)
            .ok_or("a note is lost")?)
    }

    /// Returns the output or the error of the finished jobs with a tag, by their payload.
    pub(super) async fn results(&self, tag: &str) -> Result<BTreeMap<String, String>> {
        let mut results = BTreeMap::new();
        for job in self.queue.finished().tag(tag).await?.items {
            let kind = serde_json::from_str(&job.payload.ok_or("a payload is unreadable")?)?;
            let result = match job.output {
                Some(output) => serde_json::from_str(output.get())?,
                None => format!("{}: {}", job.outcome, job.error.unwrap_or_default()),
            };
            results.insert(kind, result);
        }
        Ok(results)
    }

    /// Runs a worker until each of these jobs has had a run.
    pub(super) async fn start(&self, worker: WorkerBuilder, jobs: &[JobId]) -> Result {
        work(worker, async {
            for id in jobs {
                let has_run = || async { Ok(!self.queue.attempts_of(*id).await?.is_empty()) };
                until("the first run of a job", has_run).await?;
            }
            Ok(())
        })
        .await
    }

    /// Runs a worker until `count` kinds of jobs with a tag have finished.
    pub(super) async fn finish(&self, worker: WorkerBuilder, tag: &str, count: usize) -> Result {
        let have_ended = || async { Ok(self.results(tag).await?.len() >= count) };
        work(worker, until(&format!("the jobs of `{tag}`"), have_ended)).await
    }

    async fn write(&self) -> Result {
        tokio::try_join!(self.write_jobs(), callbacks::write(self)).map(drop)
    }

    async fn write_jobs(&self) -> Result {
        let mut kinds = vec!["done", "dead"];
        kinds.extend(self.has_receipts().then_some("receipt"));
        if self.has_waits() {
            kinds.extend(WAITS.map(|(kind, _)| kind));
            kinds.push("long sleep");
        }
        let mut jobs = Vec::new();
        for kind in kinds {
            let id = self.job(kind, self.form).await?.id();
            if kind == "long sleep" {
                self.leave_note("sleeper", id.to_string()).await?;
            }
            jobs.push(id);
        }
        self.start(self.worker(self.form), &jobs).await?;
        if self.has_waits() {
            let child = self.name("ended child");
            self.finish(self.worker(&child), &child, 1).await?;
            self.signal("sent signal").await?;
            self.signal("early signal").await?;
        }
        Ok(())
    }

    /// At the same time, since each worker on SQS takes seconds to stop.
    async fn read(&self) -> Result {
        tokio::try_join!(
            self.read_jobs(),
            self.read_schedules(),
            callbacks::read(self)
        )
        .map(drop)
    }

    async fn read_jobs(&self) -> Result {
        let mut expected = BTreeMap::from([
            ("done".to_owned(), "writer, done, writer".to_owned()),
            ("dead".into(), "dead: as planned".into()),
        ]);
        assert_eq!(self.results(self.form).await?, expected);
        if self.has_receipts() {
            expected.insert("receipt".into(), "writer, false true, reader".into());
        }
        if self.has_waits() {
            expected
                .extend(WAITS.map(|(kind, got)| (kind.into(), format!("writer, {got}, reader"))));
            expected.insert(
                "early signal".into(),
                "reader, signal of writer, reader".into(),
            );
            self.job("early signal", self.form).await?;
            // Before the waiting jobs run. On SQS, they would check again only hours later.
            assert!(self.signal("awaited signal").await?);
            assert!(!self.signal("sent signal").await?, "the signal is lost");
            let child = self.name("waiting child");
            self.finish(self.worker(&child), &child, 1).await?;
        }
        self.finish(self.worker(self.form), self.form, expected.len())
            .await?;
        assert_eq!(self.results(self.form).await?, expected);
        if self.has_waits() {
            self.check_sleeper().await?;
        }
        Ok(())
    }

    async fn check_sleeper(&self) -> Result {
        let id = self.note("sleeper").await?.parse()?;
        let steps = self.queue.steps(id).await?;
        let Some(StepKind::Sleep { until, .. }) = steps.last().map(|step| &step.kind) else {
            return Err(format!("expected a sleep, got {steps:?}").into());
        };
        let left = until.duration_since(SystemTime::now())?;
        assert!((WEEKS / 2..WEEKS).contains(&left), "it sleeps for {left:?}");
        // SQS cannot look up a job.
        let status = self.queue.job(self.form, id).status().await?;
        assert!(
            matches!(status, JobStatus::Waiting | JobStatus::Unknown),
            "{status}"
        );
        Ok(())
    }

    async fn write_schedules(&self) -> Result {
        for (name, rule) in [("often", Schedule::every(SECOND)), ("paused", mornings())] {
            let name = self.name(name);
            self.queue
                .set_schedule(&name, rule, self.job("done", &name))
                .await?;
        }
        Ok(self.queue.pause_schedule(&self.name("paused")).await?)
    }

    async fn read_schedules(&self) -> Result {
        let paused = self.queue.schedule(&self.name("paused")).await?;
        assert_eq!(
            paused.map(|one| (one.schedule, one.is_paused)),
            Some((mornings(), true))
        );
        let often = self.name("often");
        self.finish(self.worker(&often), &often, 1).await?;
        assert_eq!(self.results(&often).await?["done"], "reader, done, reader");
        Ok(self.queue.delete_schedule(&often).await?)
    }
}

fn mornings() -> Schedule {
    Schedule::cron("0 8 * * *").timezone("Europe/Berlin")
}

/// Runs a worker until a future completes. Both are boxed, since a debug build would otherwise copy
/// them at each level of nesting, and overflow the stack of a test.
pub(super) fn work<'a>(
    worker: WorkerBuilder,
    until: impl Future<Output = Result> + Send + 'a,
) -> BoxFuture<'a, Result> {
    let until = until.boxed();
    Box::pin(async move {
        let mut result = Ok(());
        worker
            .build()?
            .run_until(async { result = until.await })
            .await?;
        result
    })
}

/// Stores them in an empty backend.
///
/// # Errors
/// If a call fails.
pub async fn write(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "writer").await?;
    tokio::try_join!(plain.write(), encrypted.write())?;
    // Last, so that no worker fires them.
    tokio::try_join!(plain.write_schedules(), encrypted.write_schedules())?;
    Ok(plain.queue.close().await?)
}

/// Finishes what [`write()`] has stored, up to five days later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If anything is missing, a step runs twice, or a wait ends too early.
pub async fn read(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "reader").await?;
    tokio::try_join!(plain.read(), encrypted.read())?;
    let erased = encrypted.queue.erase(encrypted.form).await?;
    // A child has the tag of its parent, unless an early release has stored it.
    let kept = plain.queue.finished().tag(plain.form).await?.items.len() as u64;
    assert_eq!((erased.dead_letters, erased.finished_jobs), (1, kept));
    Ok(plain.queue.close().await?)
}

/// Its output tells who ran its first step, what its wait returned, and who ended it.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.suspended", output = String)]
struct Suspended(String);

impl OutputHandler for Suspended {
    async fn run(self, cx: JobContext) -> Output<String> {
        let (side, kind) = (cx.state::<Side>()?, self.0.as_str());
        let first = cx
            .step("first", || ready(Ok::<_, JobError>(side.role.to_owned())))
            .await?;
        let time = if matches!(kind, "sleep" | "timeout") {
            SECOND * 3
        } else {
            WEEKS
        };
        let got: String = match kind {
            "done" => kind.into(),
            "dead" => return Err(JobError::permanent("as planned")),
            "sleep" | "long sleep" => cx.sleep("sleep", time).await.map(|()| "awake".into())?,
            "ended child" | "waiting child" => {
                cx.call("child", side.job("done", &side.name(kind))).await?
            }
            "receipt" => {
                let of_writer = side.once(&cx, "writer").await?;
                // A run may ask for each name only once.
                let own = side.role == "writer" || side.once(&cx, side.role).await?;
                format!("{of_writer} {own}")
            }
            _ => {
                let value = cx.wait_for::<String>(&side.name(kind), time).await?;
                value.as_deref().map_or("no signal", str::trim).into()
            }
        };
        if side.role == "writer" && kind != "done" {
            return Err(JobError::snooze(SECOND * 3));
        }
        Ok(format!("{first}, {got}, {}", side.role))
    }
}

/// Commits a receipt, and returns whether it is new.
async fn once(cx: &JobContext, url: &str, name: &str) -> Output<bool> {
    let is_new;
    if let Some(path) = url.strip_prefix("sqlite://") {
        let mut tx = Sqlite::begin(path)?;
        is_new = cx.once_in(&mut tx, name).await?;
        tx.commit()?;
    } else if url.starts_with("mysql") {
        let mut connection = MySqlConnection::connect(url).await?;
        let mut tx = connection.begin().await?;
        is_new = cx.once_in(&mut tx, name).await?;
        tx.commit().await?;
    } else {
        let mut connection = PgConnection::connect(url).await?;
        let mut tx = connection.begin().await?;
        is_new = cx.once_in(&mut tx, name).await?;
        tx.commit().await?;
    }
    Ok(is_new)
}

/// An open transaction on SQLite.
pub(super) struct Sqlite(rusqlite::Connection);

impl Sqlite {
    pub(super) fn begin(path: &str) -> rusqlite::Result<Self> {
        let connection = rusqlite::Connection::open(path)?;
        connection.busy_timeout(PATIENCE)?;
        connection.execute_batch("BEGIN IMMEDIATE")?;
        Ok(Self(connection))
    }

    pub(super) fn commit(self) -> rusqlite::Result<()> {
        self.0.execute_batch("COMMIT")
    }
}

#[async_trait]
impl SqlClient for Sqlite {
    async fn run(&mut self, statement: Statement) -> Result<Vec<String>> {
        let mut query = self.0.prepare(&statement.sql)?;
        let values = rusqlite::params_from_iter(statement.values);
        let rows = query.query_map(values, |row| row.get("value"))?;
        Ok(rows.collect::<rusqlite::Result<_>>()?)
    }
}
