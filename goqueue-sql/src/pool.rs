//! A driver's connections. sqlx's own pool pings the server after every use, which would add a
//! round trip to every job.
//!
//! The ping costs more than storing the job, so the drivers use this pool even if they are created
//! from a pool of sqlx. When one connection fails, all are replaced, since the others lead to the
//! same server.
//!
//! The periodic calls of an idle worker often coincide. If each opened a connection, a fleet would
//! hold most of the server's connections. So once the pool has two connections, a few calls per
//! second wait briefly for a free connection before they open another. Real load exceeds that rate
//! at once, and the pool grows.
//!
//! The server, a role or a pooler may allow fewer connections than the pool does. After it has refused
//! one, calls take turns at the connections that the pool has, and only one per second asks for more.
//!
//! A connection only works while the runtime that has opened it runs. Tests and some web servers
//! share a pool among several runtimes, any of which may end. Such a pool opens its connections on
//! a background runtime, which lasts as long as the process.

#[cfg(test)]
mod tests;

use std::{
    fmt,
    future::pending,
    io, mem,
    sync::{LazyLock, mpsc},
    thread,
    time::Duration,
};

use deadpool::{
    Runtime,
    managed::{self, Metrics, Object, PoolError, QueueMode, RecycleError, RecycleResult, Timeouts},
};
use futures_util::{FutureExt, future::join_all};
use parking_lot::Mutex;
use tokio::{
    runtime::{self, Handle},
    sync::{Notify, Semaphore, SemaphorePermit},
    time::{Instant, sleep, timeout},
};
use tokio_util::{context::TokioContext, sync::CancellationToken, task::AbortOnDropHandle};

/// Connections that were idle for longer than this are pinged before use.
const TRUSTED_FOR: Duration = Duration::from_secs(1);
/// The server also cleans up connections that are not closed in this time.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time between two checks for expired connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Up to this size, the pool opens a connection without waiting for a busy one to be released.
const FEW: usize = 2;
/// How long a call waits for a connection in use before it opens another one.
const PATIENCE: Duration = Duration::from_millis(100);
/// The maximum number of calls per second that wait for `PATIENCE`.
const MAX_PATIENT: u32 = 8;
/// How long no connection is opened after a full server has refused one.
const AFTER_REFUSAL: Duration = Duration::from_secs(1);
/// The rate limit for replacing the connections because of missing privileges: a count, and its
/// time window.
const RENEWALS: (u32, Duration) = (5, Duration::from_secs(5));

/// The runtime for the connections of pools that several runtimes use. `None` if it could not be
/// started; such a pool then replaces its connections at each change of runtime.
static BACKGROUND: LazyLock<Option<Handle>> = LazyLock::new(|| {
    let (sender, started) = mpsc::channel();
    let run = move || -> io::Result<()> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let _ = sender.send(runtime.handle().clone());
        runtime.block_on(pending())
    };

    let thread = thread::Builder::new().name("goqueue-io".into()).spawn(run);
    thread.ok().and_then(|_| started.recv().ok())
});

/// Opens, checks and closes the connections of a [`Pool`].
pub trait Connector: Send + Sync + 'static {
    /// An open connection.
    type Connection: Send;
    /// Why there is no connection.
    type Error: Send;

    /// Opens a connection, within a time limit.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, Self::Error>> + Send;

    /// Returns whether the server has refused a connection because it has too many.
    fn is_full(error: &Self::Error) -> bool;

    /// Returns whether the server responds.
    fn ping(connection: &mut Self::Connection) -> impl Future<Output = bool> + Send;

    /// Tells the server that the connection ends.
    fn close(connection: Self::Connection) -> impl Future<Output = ()> + Send;
}

/// The limits of a [`Pool`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PoolLimits {
    /// The maximum number of connections.
    pub max_connections: u32,
    /// How long a ping may take.
    pub ping_timeout: Duration,
    /// How long an unused connection stays open. Not zero.
    pub idle_timeout: Duration,
    /// How long a connection is reused.
    pub max_lifetime: Duration,
}

impl Default for PoolLimits {
    fn default() -> Self {
        Self {
            max_connections: 10,
            ping_timeout: Duration::from_secs(5),
            idle_timeout: Duration::from_secs(60),
            max_lifetime: Duration::from_secs(30 * 60),
        }
    }
}

/// Connections that are opened on demand.
pub struct Pool<C: Connector> {
    inner: managed::Pool<Manager<C>>,
    released: Notify,
    /// Held by the call that gets the next connection while the server is full.
    turn: tokio::sync::Mutex<()>,
    lock_waits: Semaphore,
    /// When the present second began, and how many calls have waited in it.
    patient: Mutex<(Instant, u32)>,
    /// When the present window of [`RENEWALS`] began, and how many renewals were requested in it.
    renewals: Mutex<(Instant, u32)>,
    /// The task that closes expired connections. It runs on the runtime of the connections, and
    /// ends with that runtime.
    checks: Mutex<Option<AbortOnDropHandle<()>>>,
}

struct Manager<C> {
    connector: C,
    limits: PoolLimits,
    /// The runtime that opens the connections; `None` before the first call.
    home: Mutex<Option<Handle>>,
    /// Shared by all connections since the last `discard_all`.
    discarded: Mutex<CancellationToken>,
    /// When the last connection was refused, if the server was full then.
    refused_at: Mutex<Option<Instant>>,
}

struct Entry<C: Connector> {
    connection: C::Connection,
    opened: Instant,
    used: Instant,
    discarded: CancellationToken,
}

impl<C: Connector> Manager<C> {
    fn discard_all(&self) {
        mem::take(&mut *self.discarded.lock()).cancel();
    }

    /// Returns whether a connection works, as far as is known.
    async fn check(&self, entry: &mut Entry<C>) -> bool {
        if entry.used.elapsed() < TRUSTED_FOR {
            return true;
        }

        let ping = Box::pin(C::ping(&mut entry.connection));
        let works = timeout(self.limits.ping_timeout, ping).await == Ok(true);
        if !works {
            self.discard_all();
        }
        works
    }
}

impl<C: Connector> managed::Manager for Manager<C> {
    type Type = Entry<C>;
    /// `None` if the server was not asked, since it has just refused a connection.
    type Error = Option<C::Error>;

    async fn create(&self) -> Result<Entry<C>, Self::Error> {
        // In a burst, thousands of calls are on their way here before the first one is refused.
        if self
            .refused_at
            .lock()
            .is_some_and(|at| at.elapsed() < AFTER_REFUSAL)
        {
            return Err(None);
        }

        let discarded = self.discarded.lock().clone();
        // Read after `discarded`, which `choose_home` cancels after it has changed the home.
        let home = self.home.lock().clone().unwrap_or_else(Handle::current);

        // Boxed: connecting needs a large future, which would otherwise be part of every call.
        // Hiding its type also saves the compiler from proving for each caller that it is `Send`.
        let connection = TokioContext::new(self.connector.connect().boxed(), home).await;

        let now = Instant::now();
        *self.refused_at.lock() = connection.as_ref().is_err_and(C::is_full).then_some(now);
        Ok(Entry {
            connection: connection.map_err(Some)?,
            opened: now,
            used: now,
            discarded,
        })
    }

    async fn recycle(&self, entry: &mut Entry<C>, _: &Metrics) -> RecycleResult<Self::Error> {
        if entry.discarded.is_cancelled() {
            return Err(RecycleError::message("discarded"));
        }

        if self.check(entry).await {
            return Ok(());
        }
        Err(RecycleError::message("lost"))
    }
}

impl<C: Connector> Pool<C> {
    /// Creates an empty pool.
    #[expect(clippy::missing_panics_doc, reason = "the runtime is set")]
    pub fn new(connector: C, limits: PoolLimits) -> Self {
        let manager = Manager {
            connector,
            limits,
            home: Mutex::default(),
            discarded: Mutex::default(),
            refused_at: Mutex::default(),
        };

        let inner = managed::Pool::builder(manager)
            .max_size(limits.max_connections as usize)
            // Connections that are not needed stay unused, and expire.
            .queue_mode(QueueMode::Lifo)
            .runtime(Runtime::Tokio1)
            .build()
            .expect("the runtime is set");

        Self {
            inner,
            released: Notify::new(),
            turn: tokio::sync::Mutex::default(),
            lock_waits: Semaphore::new((limits.max_connections as usize * 3 / 4).max(1)),
            patient: Mutex::new((Instant::now(), 0)),
            renewals: Mutex::new((Instant::now(), 0)),
            checks: Mutex::default(),
        }
    }

    /// Returns a connection; `None` if all of them were in use for `wait`, or the pool is closed.
    ///
    /// # Errors
    /// If a new connection cannot be opened. If the server is full, only after `wait`, or if the pool
    /// has no connection at all.
    pub async fn acquire(&self, wait: Duration) -> Result<Option<Pooled<C>>, C::Error> {
        self.choose_home();

        if self.refused_at().is_some() {
            return Box::pin(self.get_in_turn(wait)).await;
        }

        if !wait.is_zero() && self.would_grow() && self.is_patient() {
            let free = async {
                while self.would_grow() {
                    self.released.notified().await;
                }
            };
            // Boxed, since this future would otherwise enlarge the future of every call.
            let _ = Box::pin(timeout(PATIENCE, free)).await;
        }

        match self.get(wait).await {
            Ok(pooled) => return Ok(pooled),
            Err(Some(error)) if !self.may_get_other(&error) => return Err(error),
            Err(_) => {}
        }
        Box::pin(self.get_in_turn(wait)).await
    }

    /// Waits for a connection of the pool while the server is full.
    async fn get_in_turn(&self, wait: Duration) -> Result<Option<Pooled<C>>, C::Error> {
        if wait.is_zero() {
            return self
                .get(wait)
                .await
                .or_else(|error| error.map_or(Ok(None), Err));
        }

        let began = Instant::now();
        let left = || wait.saturating_sub(began.elapsed());
        let _turn = timeout(wait, self.turn.lock()).await;

        loop {
            let free = async {
                while self.has_connections() && self.inner.status().available == 0 {
                    self.released.notified().await;
                }
            };
            let since_refusal = self.refused_at().map_or(AFTER_REFUSAL, |at| at.elapsed());
            let pause = AFTER_REFUSAL.saturating_sub(since_refusal).min(left());
            let _ = timeout(pause, free).await;

            // The last try always asks the server, so that the caller gets its reason.
            let is_last = left().is_zero() || !self.has_connections();
            if is_last {
                *self.inner.manager().refused_at.lock() = None;
            }

            match self.get(wait).await {
                Ok(pooled) => return Ok(pooled),
                Err(Some(error)) if is_last || !self.may_get_other(&error) => return Err(error),
                Err(_) => {}
            }
        }
    }

    fn refused_at(&self) -> Option<Instant> {
        *self.inner.manager().refused_at.lock()
    }

    /// Returns whether the pool has connections, or is opening some.
    fn has_connections(&self) -> bool {
        let status = self.inner.status();
        status.size + status.waiting > 0
    }

    /// Returns whether a call that could not open a connection may still get one of the pool's.
    fn may_get_other(&self, error: &C::Error) -> bool {
        C::is_full(error) && self.has_connections()
    }

    /// Takes a free connection, or opens one.
    async fn get(&self, wait: Duration) -> Result<Option<Pooled<C>>, Option<C::Error>> {
        let mut timeouts = Timeouts::new();
        timeouts.wait = Some(wait);
        match self.inner.timeout_get(&timeouts).await {
            Ok(entry) => Ok(Some(Pooled(Some(entry)))),
            Err(PoolError::Backend(error)) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Returns a permit to wait on the server for a row that the program's own transaction may have
    /// locked. There are fewer permits than connections, so that workers always get a connection. A
    /// call without a permit must not wait, and tries again later.
    pub fn permit_to_wait(&self) -> Option<SemaphorePermit<'_>> {
        self.lock_waits.try_acquire().ok()
    }

    /// Makes sure that the connections belong to the caller's runtime, or to the background one if
    /// another runtime uses them too.
    fn choose_home(&self) {
        let mut checks = self.checks.lock();
        let current = Handle::current();
        let home = &self.inner.manager().home;
        let is_home = |runtime: &Handle| home.lock().as_ref().map(Handle::id) == Some(runtime.id());

        let is_running = checks.as_ref().is_some_and(|task| !task.is_finished());
        let next = if is_running && !is_home(&current) {
            BACKGROUND.as_ref().unwrap_or(&current)
        } else {
            &current
        };

        if !is_running || !is_home(next) {
            *home.lock() = Some(next.clone());
            self.discard_all();
            let task = next.spawn(close_expired(self.inner.clone()));
            *checks = Some(AbortOnDropHandle::new(task));
        }
    }

    /// Returns whether a call would have to wait until another one releases its connection.
    pub fn is_exhausted(&self) -> bool {
        let status = self.inner.status();
        let is_full =
            status.size + status.waiting >= status.max_size || self.refused_at().is_some();
        status.available == 0 && is_full
    }

    /// Returns whether another call would open a connection beyond the first few.
    fn would_grow(&self) -> bool {
        let status = self.inner.status();
        // Calls that are opening a connection count as waiting.
        let in_use = status.size + status.waiting;
        status.available == 0 && (FEW..status.max_size).contains(&in_use)
    }

    fn is_patient(&self) -> bool {
        is_within(&self.patient, (MAX_PATIENT, Duration::from_secs(1)))
    }

    /// Takes back a connection that has no pending response and no open transaction.
    pub fn release(&self, mut connection: Pooled<C>) {
        let Some(mut entry) = connection.0.take() else {
            return;
        };

        entry.used = Instant::now();
        if entry.used - entry.opened >= self.inner.manager().limits.max_lifetime
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(close(Object::take(entry)));
        } else {
            drop(entry);
        }

        self.released.notify_one();
    }

    /// Reuses none of the present connections, after one was lost, or led to a silent or read-only
    /// server. The others lead to the same server, and a new one may lead to a new primary.
    pub fn discard_all(&self) {
        self.inner.manager().discard_all();
        drop(self.inner.retain(|_, _| false));
    }

    /// Replaces all connections after `denied` has lacked a privilege, since new connections may
    /// log in as another user. This is rate-limited, so that a privilege that every user lacks does
    /// not cost a login per call.
    pub fn renew(&self, denied: &mut Pooled<C>) {
        if !denied.entry().discarded.is_cancelled() && is_within(&self.renewals, RENEWALS) {
            self.discard_all();
        }
    }

    /// Closes the idle connections, and opens no further ones.
    pub async fn close(&self) {
        let idle = self.inner.retain(|_, _| false).removed;
        self.inner.close();
        join_all(idle.into_iter().map(close)).await;
    }

    /// Returns whether the pool was closed.
    pub fn is_closed(&self) -> bool {
        self.inner.is_closed()
    }
}

/// Counts a call. Returns whether there were at most `most` in the present window.
fn is_within(counter: &Mutex<(Instant, u32)>, (most, window): (u32, Duration)) -> bool {
    let (since, calls) = &mut *counter.lock();
    if since.elapsed() >= window {
        (*since, *calls) = (Instant::now(), 0);
    }

    *calls = calls.saturating_add(1);
    *calls <= most
}

async fn close_expired<C: Connector>(pool: managed::Pool<Manager<C>>) {
    let limits = pool.manager().limits;
    while !pool.is_closed() {
        sleep(CHECK_INTERVAL.min(limits.idle_timeout / 2)).await;
        let kept = pool.retain(|entry, _| {
            entry.used.elapsed() < limits.idle_timeout
                && entry.opened.elapsed() < limits.max_lifetime
        });
        join_all(kept.removed.into_iter().map(close)).await;
    }
}

async fn close<C: Connector>(entry: Entry<C>) {
    let _ = timeout(CLOSE_TIMEOUT, C::close(entry.connection)).await;
}

/// A connection in use. Unless it is passed to [`Pool::release`], it is not used again: its next
/// response could belong to a call that was dropped.
pub struct Pooled<C: Connector>(Option<Object<Manager<C>>>);

impl<C: Connector> Pooled<C> {
    fn entry(&mut self) -> &mut Entry<C> {
        self.0
            .as_mut()
            .expect("only taken when the connection is given up")
    }

    /// Returns the connection itself.
    pub fn connection(&mut self) -> &mut C::Connection {
        &mut self.entry().connection
    }

    /// Gives the connection up once the server has finished its statements, so that it counts as in
    /// use until then. Waits at most for `limit`, or until [`Pool::discard_all`].
    pub async fn abandon(mut self, limit: Duration) {
        let entry = self.entry();
        // The server responds after all earlier statements.
        let finished = timeout(limit, C::ping(&mut entry.connection));
        entry.discarded.run_until_cancelled(finished).await;
    }
}

impl<C: Connector> Drop for Pooled<C> {
    fn drop(&mut self) {
        drop(self.0.take().map(Object::take));
    }
}

impl<C: Connector> fmt::Debug for Pool<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The connector contains the password.
        f.debug_tuple("Pool").field(&self.inner.status()).finish()
    }
}

impl<C: Connector> fmt::Debug for Pooled<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pooled").finish_non_exhaustive()
    }
}
