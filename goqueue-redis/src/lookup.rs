//! Finds a job by its id: in the index of ids, or else by reading the queue.
//!
//! A call that reads a long queue keeps the server busy for milliseconds. So only a few callers do
//! that at a time, and callers that need the index share one build. A lookup that the index answers
//! waits for neither.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{
    Error, JobId, QueueName, Result,
    driver::{JobInfo, JobState, Standing},
};
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, Semaphore, SemaphorePermit},
    time::timeout,
};

use crate::{
    driver::{Inner, NAME},
    inspect::job_info,
    record::Record,
    scripts::{FIND, INDEX},
};

/// How many callers may read long queues at the same time.
pub(crate) const SEARCHES: usize = 4;
/// A caller that waits longer for its turn to read is one of many, so the index is worth building.
const PATIENCE: Duration = Duration::from_millis(100);
/// How long a caller waits for its turn in a queue without an index. Shorter than the default
/// timeout of a call, so that the caller learns why.
const LONGEST_WAIT: Duration = Duration::from_secs(7);
/// Callers that have made no call for this long are no longer waited for.
const STANDSTILL: Duration = Duration::from_secs(1);

/// The replies of `find.lua` that ask for something to be done first.
const NEEDS_INDEX: i8 = -1;
const NEEDS_TURN: i8 = -2;

const NO_INDEX: &str = "too many lookups have to read a long queue, which has no index of ids, mostly \
                        for lack of memory; raise `maxmemory`, or look up fewer jobs at a time";

/// What `find.lua` does with a job that is not running.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    Read = 0,
    Delete = 1,
    RunNow = 2,
    RaiseToNormal = 4,
    RaiseToHigh = 5,
    SetHigh = 6,
    SetNormal = 7,
    SetLow = 8,
    DeleteKeepingHold = 9,
}

/// What the lookups of a driver share.
pub(crate) struct Lookups {
    turns: Semaphore,
    /// The number of calls that have read a long queue, or built a part of an index.
    calls: AtomicU64,
    /// The builds that callers are waiting for. If the caller that runs one gives up, another one
    /// takes over.
    builds: Mutex<HashMap<QueueName, Weak<OnceCell<()>>>>,
}

impl Lookups {
    pub(crate) fn new() -> Self {
        Self {
            turns: Semaphore::new(SEARCHES),
            calls: AtomicU64::new(0),
            builds: Mutex::default(),
        }
    }

    /// Waits for other callers, and returns `None` if they stand still. Their futures may not be
    /// polled, as in a buffered stream whose consumer is the one that waits here.
    async fn wait<T>(&self, others: impl Future<Output = T>) -> Option<T> {
        let mut others = pin!(others);
        loop {
            let before = self.calls.load(Relaxed);
            match timeout(STANDSTILL, &mut others).await {
                Ok(done) => return Some(done),
                Err(_) if self.calls.load(Relaxed) == before => return None,
                Err(_) => {}
            }
        }
    }

    fn build_of(&self, queue: &QueueName) -> Arc<OnceCell<()>> {
        let mut builds = self.builds.lock();
        if let Some(build) = builds.get(queue).and_then(Weak::upgrade) {
            return build;
        }

        let build = Arc::default();
        builds.retain(|_, build| build.strong_count() > 0);
        builds.insert(queue.clone(), Arc::downgrade(&build));
        build
    }
}

/// A job in a reply: the server's time, the end of its lease, its record, and whether it is blocked.
type Found = (u64, Option<u64>, Record, bool);

impl Inner {
    /// Returns a live job as it was before the action.
    pub(crate) async fn find(
        &self,
        queue: &QueueName,
        id: JobId,
        action: Action,
    ) -> Result<Option<JobInfo>> {
        Ok(self.locate(queue, id, action).await?.map(|(job, _)| job))
    }

    /// Like [`find`](Self::find), and also returns where the job stood.
    pub(crate) async fn locate(
        &self,
        queue: &QueueName,
        id: JobId,
        action: Action,
    ) -> Result<Option<(JobInfo, Standing)>> {
        let mut search = Search::new(self, queue, id, action);

        // A complete index, or one look at the likely places, answers most lookups.
        loop {
            match search.call(Index::NotTried).await? {
                Next::Done => return Ok(search.found),
                Next::NeedsTurn if search.gets_turn_soon().await => {}
                Next::NeedsTurn | Next::GoOn => break,
            }
        }

        self.build_index(queue).await;
        if search.found.is_none() {
            search.place = Search::START;
        }

        // If the queue has got no index, this reads it part by part.
        loop {
            match search.call(Index::Tried).await? {
                Next::Done => return Ok(search.found),
                Next::NeedsTurn => search.wait_for_turn().await?,
                Next::GoOn => {}
            }
        }
    }

    /// Builds the index of ids, if the queue can have one. Lookups work without it.
    pub(crate) async fn build_index(&self, queue: &QueueName) {
        let steps = async || {
            let may_be_evicted = self.hides_expiries().await;

            // Only the first step may begin a build. An index that is gone by a later step would be
            // lost again, and the steps would never end.
            let mut may_begin = true;
            while !self.connection.is_to_replica() {
                let mut command = INDEX.command(&self.prefix, queue);
                command.arg(may_begin).arg(may_be_evicted);
                match self.connection.run("index jobs", &INDEX, &command).await {
                    Ok(Some(false)) => {
                        self.lookups.calls.fetch_add(1, Relaxed);
                        may_begin = false;
                    }
                    Ok(Some(true) | None) => return,
                    Err(error) => {
                        return tracing::debug!(%error, %queue, "failed to index job ids");
                    }
                }
            }
        };

        let build = self.lookups.build_of(queue);
        if self.lookups.wait(build.get_or_init(steps)).await.is_none() {
            steps().await;
        }
    }
}

/// One lookup, between its calls of `find.lua`.
struct Search<'a> {
    driver: &'a Inner,
    queue: &'a QueueName,
    id: JobId,
    action: Action,
    turn: Turn<'a>,
    /// Where the next call continues: the number of a part of the queue, and its cursor.
    place: (i8, u64),
    found: Option<(JobInfo, Standing)>,
}

/// Whether a search may read a long queue.
enum Turn<'a> {
    Lacking,
    Held {
        _permit: SemaphorePermit<'a>,
    },
    /// It reads without a turn, since the callers that have one stand still.
    Waived,
}

/// Whether the caller has tried to build the index. Until then, a call may ask for that.
#[derive(Clone, Copy)]
enum Index {
    NotTried,
    Tried,
}

/// What a call asks of its caller.
enum Next {
    Done,
    GoOn,
    NeedsTurn,
}

impl<'a> Search<'a> {
    const START: (i8, u64) = (1, 0);

    fn new(driver: &'a Inner, queue: &'a QueueName, id: JobId, action: Action) -> Self {
        let turn = match driver.lookups.turns.try_acquire() {
            Ok(permit) => Turn::Held { _permit: permit },
            Err(_) => Turn::Lacking,
        };

        Self {
            driver,
            queue,
            id,
            action,
            turn,
            place: Self::START,
            found: None,
        }
    }

    /// Makes one call. `find.lua` describes its arguments and its reply.
    async fn call(&mut self, index: Index) -> Result<Next> {
        let driver = self.driver;
        let so_far: u8 = match (index, &self.found) {
            (Index::Tried, None) => 0,
            (Index::Tried, Some(_)) => 1,
            (Index::NotTried, _) => 2,
        };
        let may_read = !matches!(self.turn, Turn::Lacking);

        let mut command = FIND.command(&driver.prefix, self.queue);
        command.arg(self.id.as_uuid().as_bytes());
        command.arg(self.action as u8).arg(self.place);
        command.arg(so_far).arg(may_read);
        let (part, cursor, copy): (i8, u64, Option<Found>) =
            driver.connection.run("find a job", &FIND, &command).await?;

        // Tells the callers that wait for a turn that this one does not stand still.
        if matches!(self.turn, Turn::Held { .. }) && part >= 0 {
            driver.lookups.calls.fetch_add(1, Relaxed);
        }

        // The first copy counts. But after a deletion, another one may turn out to be running.
        let deletes = matches!(self.action, Action::Delete | Action::DeleteKeepingHold);
        if let Some(copy) = copy
            && (self.found.is_none() || deletes)
        {
            self.found = Some(described(copy));
        }

        self.place = match part {
            0 => return Ok(Next::Done),
            NEEDS_TURN => return Ok(Next::NeedsTurn),
            NEEDS_INDEX => Self::START,
            _ => (part, cursor),
        };
        Ok(Next::GoOn)
    }

    /// Waits briefly for a turn, and returns whether it has got one.
    async fn gets_turn_soon(&mut self) -> bool {
        let Ok(Ok(permit)) = timeout(PATIENCE, self.driver.lookups.turns.acquire()).await else {
            return false;
        };
        self.turn = Turn::Held { _permit: permit };
        true
    }

    async fn wait_for_turn(&mut self) -> Result<()> {
        let lookups = &self.driver.lookups;
        self.turn = match timeout(LONGEST_WAIT, lookups.wait(lookups.turns.acquire())).await {
            Ok(Some(Ok(permit))) => Turn::Held { _permit: permit },
            Ok(_) => Turn::Waived,
            Err(_) => return Err(failure(NO_INDEX)),
        };
        Ok(())
    }
}

fn described((now, lease, mut record, is_blocked): Found) -> (JobInfo, Standing) {
    // A job whose lease has expired is ready, after one more attempt.
    record.due = lease.unwrap_or(record.due);
    let state = match lease {
        _ if record.due <= now => JobState::Ready,
        Some(_) => JobState::Running,
        None => JobState::Scheduled,
    };
    let attempts = record.attempts + u32::from(lease.is_some());

    let standing = match (is_blocked, record.ordering_key.starts_with('\u{1}')) {
        (false, false) => Standing::Free,
        (false, true) => Standing::Placed,
        (true, true) => Standing::BehindGroup,
        (true, false) => Standing::BehindKey(None),
    };

    (job_info(record, state, attempts, now), standing)
}

fn failure(reason: &'static str) -> Error {
    Error::Backend {
        driver: NAME,
        operation: "find a job",
        transient: true,
        source: reason.into(),
    }
}
