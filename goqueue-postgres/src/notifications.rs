//! Wakes the workers of other processes with NOTIFY.
//!
//! A transaction with a NOTIFY holds a lock of the whole server during its commit, so the driver
//! notifies after it has stored jobs, and one notification stands for all changes of the last 10
//! ms. For other transactions, the trigger `goqueue_notify` does it. Notifications may get lost:
//! workers poll as well.
//!
//! A process may exit before it has sent that notification. So the first two calls for a queue
//! within a second notify before they return. The second call also asks workers with a long
//! `idle_poll` to poll once more, which covers the calls that follow.
//!
//! The trigger is needed because the driver does not see the program's transactions commit. The
//! trigger notifies in at most two of them at a time, so that the others do not wait for the lock.
//!
//! What workers announce to each other goes through a second channel, which is named after the oid
//! of the jobs table. Programs that find their tables by the search path could not tell otherwise
//! whether they share them.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use goqueue_core::{JobId, QueueName, driver::Dispatcher, retry::TransientBackoff};
use parking_lot::Mutex;
use sqlx::{
    Executor,
    postgres::{PgListener, PgPoolOptions},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use crate::{
    connections::{Connections, column},
    error::Fault,
    servers::Servers,
};

const CHANNEL: &str = "goqueue";
/// The shortest time between two notifications.
const INTERVAL: Duration = Duration::from_millis(10);
/// The longest text that the server accepts, in bytes.
const MAX_TEXT: usize = 7_999;
/// How often a silent connection is checked, unless workers poll less often. Also the timeout of
/// the check.
const CHECK: Duration = Duration::from_secs(10);
/// Separates the queues from their schema. Programs that do not know this separator ignore the
/// schema as an invalid queue name.
const IN_SCHEMA: &str = " @";

/// Stands for the queues of transactions that are committing and do not notify.
const OTHERS: &str = "*";
/// The pauses after which workers poll again for the jobs of those transactions, in intervals.
const FOLLOW_UPS: [u32; 3] = [1, 4, 16];

/// Asks workers to poll once more after [`ONCE_MORE_AFTER`]. A queue cannot have this name.
const ONCE_MORE: &str = "+";
const ONCE_MORE_AFTER: Duration = Duration::from_secs(1);
/// For how long after `ONCE_MORE` later calls may rely on the additional poll, and notify in the
/// background.
const COVERED: Duration = Duration::from_millis(500);

/// The queues that other processes have to be told about.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    queues: Mutex<BTreeSet<QueueName>>,
    added: Notify,
    /// When a call has last begun to notify for a queue, and whether with [`ONCE_MORE`].
    sent: Mutex<BTreeMap<QueueName, (Instant, bool)>>,
    /// The end of each notification.
    suffix: String,
}

impl Changes {
    pub(crate) fn new(schema: Option<&str>) -> Self {
        let suffix = schema.map(|schema| format!("{IN_SCHEMA}{schema}"));
        Self {
            suffix: suffix.unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Returns the queues for which a caller has to notify by itself, and the others.
    pub(crate) fn split<'a>(
        &self,
        queues: BTreeSet<&'a QueueName>,
    ) -> (Vec<&'a QueueName>, Vec<&'a QueueName>) {
        let sent = self.sent.lock();
        let is_covered = |queue: &QueueName| {
            sent.get(queue)
                .is_some_and(|(at, once_more)| *once_more && at.elapsed() < COVERED)
        };
        queues.into_iter().partition(|queue| !is_covered(queue))
    }

    pub(crate) async fn send_now(&self, connections: &Connections, queues: Vec<&QueueName>) {
        let began = Instant::now();
        let once_more = {
            let mut sent = self.sent.lock();
            sent.retain(|_, (at, _)| at.elapsed() < ONCE_MORE_AFTER);
            queues.iter().any(|queue| sent.contains_key(*queue))
        };

        self.notify(connections, once_more, &queues).await;

        let sent = queues
            .into_iter()
            .map(|queue| (queue.clone(), (began, once_more)));
        self.sent.lock().extend(sent);
    }

    /// Leaves queues to the next notification. Returns whether there are any.
    pub(crate) fn add<'a>(&self, queues: impl IntoIterator<Item = &'a QueueName>) -> bool {
        let mut changed = self.queues.lock();
        let mut has_any = false;
        for queue in queues {
            has_any = true;
            if !changed.contains(queue) {
                changed.insert(queue.clone());
            }
        }
        drop(changed);

        if has_any {
            self.added.notify_one();
        }
        has_any
    }

    /// Sends notifications until the future is dropped.
    pub(crate) async fn send_all(&self, connections: &Connections) {
        loop {
            self.added.notified().await;
            // The interval includes the round trip, so that a distant server does not lengthen it.
            tokio::join!(self.send(connections), sleep(INTERVAL));
        }
    }

    /// Sends one notification for all changes.
    pub(crate) async fn send(&self, connections: &Connections) {
        let queues = mem::take(&mut *self.queues.lock());
        if !queues.is_empty() {
            self.notify(connections, false, &Vec::from_iter(&queues))
                .await;
        }
    }

    async fn notify(&self, connections: &Connections, once_more: bool, queues: &[&QueueName]) {
        let start = if once_more { ONCE_MORE } else { "" };
        let names = queues.iter().map(|queue| queue.as_str());
        let text = Vec::from_iter(once_more.then_some(start).into_iter().chain(names)).join(" ")
            + &self.suffix;
        // A text without a queue stands for all of them.
        let text = if text.len() <= MAX_TEXT { &text } else { start };

        let notify = || sqlx::query(sql!("notify")).bind(text);
        if let Err(error) = connections.rows("notify", notify).await {
            tracing::debug!(%error, "failed to notify other processes; they poll");
        }
    }
}

/// Sends a text to the workers that use the same tables.
pub(crate) async fn announce(connections: Arc<Connections>, text: String) {
    let announce = || sqlx::query(sql!("announce")).bind(text.clone());
    if let Err(error) = connections.rows("notify", announce).await {
        tracing::debug!(%error, "failed to announce empty queues; other workers claim as well");
    }
}

/// Wakes the waiting workers of this process.
pub(crate) struct Listener {
    pub(crate) connections: Arc<Connections>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) schema: Option<String>,
    pub(crate) poll_interval: Duration,
    pub(crate) idle_poll: Option<Duration>,
    pub(crate) is_listening: Arc<AtomicBool>,
}

impl Listener {
    /// Runs until the future is dropped. Reconnects after errors.
    pub(crate) async fn run(self, servers: Servers) {
        let mut backoff = TransientBackoff::new();

        // Each attempt tries the next server, since a replica refuses to listen.
        for turn in 0.. {
            match self.subscribe(&servers, turn).await {
                Ok(mut listener) => {
                    backoff = TransientBackoff::new();

                    let others = Notify::new();
                    let once_more = Notify::new();
                    let error = tokio::select! {
                        error = self.forward(&mut listener, [&others, &once_more]) => error,
                        never = self.poll_once_more(&once_more) => match never {},
                        never = follow_up(&others, || self.dispatcher.wake_all()) => match never {},
                    };

                    self.set_listening(false);
                    tracing::debug!(%error, "connection for notifications lost; polling");
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to listen for notifications; polling");
                }
            }

            sleep(backoff.next_pause()).await;
        }
    }

    /// Forwards notifications until the connection fails.
    ///
    /// `LISTEN` also succeeds where nothing will arrive: behind a pooler in transaction mode, or in
    /// another database. So before workers rely on it for a long `idle_poll`, a probe has to arrive
    /// from another connection.
    async fn forward(&self, listener: &mut PgListener, follow_ups: [&Notify; 2]) -> sqlx::Error {
        let silence = self.idle_poll.unwrap_or(self.poll_interval).max(CHECK);
        let probe = JobId::new().to_string();
        self.set_listening(self.idle_poll.is_none());

        loop {
            if !self.is_listening.load(Ordering::Acquire) {
                let send = || sqlx::query(sql!("probe")).bind(probe.clone());
                if let Err(error) = self.connections.rows("notify", send).await {
                    tracing::debug!(%error, "failed to check that notifications arrive; polling");
                }
            }

            while let Ok(received) = timeout(silence, listener.try_recv()).await {
                match received {
                    Ok(Some(one)) if one.channel() == CHANNEL => {
                        self.notify(one.payload(), follow_ups);
                    }
                    Ok(Some(one)) if one.payload() == probe => self.set_listening(true),
                    Ok(Some(one)) => self.dispatcher.receive(one.payload()),
                    Ok(None) => return sqlx::Error::WorkerCrashed,
                    Err(error) => return error,
                }
            }

            match timeout(CHECK, listener.execute("SELECT 1")).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return error,
                Err(_) => return sqlx::Error::PoolTimedOut,
            }
        }
    }

    async fn poll_once_more(&self, asked: &Notify) -> Infallible {
        loop {
            asked.notified().await;
            sleep(ONCE_MORE_AFTER).await;
            self.dispatcher.wake_all();
        }
    }

    fn notify(&self, text: &str, [others, once_more]: [&Notify; 2]) {
        if let Some((_, theirs)) = text.split_once(IN_SCHEMA)
            && self.schema.as_ref().is_some_and(|ours| ours != theirs)
        {
            return;
        }

        if text.starts_with(OTHERS) {
            return others.notify_one();
        }
        if text.starts_with(ONCE_MORE) && self.idle_poll.is_some() {
            once_more.notify_one();
        }

        let names = text.split_whitespace();
        let queues: Vec<_> = names.filter_map(|name| QueueName::new(name).ok()).collect();
        if queues.is_empty() {
            self.dispatcher.wake_all();
        }
        queues
            .iter()
            .for_each(|queue| self.dispatcher.notify(queue));
    }

    /// Also wakes all workers, since notifications may have been lost.
    fn set_listening(&self, is_listening: bool) {
        self.is_listening.store(is_listening, Ordering::Release);
        self.dispatcher.wake_all();
    }

    async fn subscribe(&self, servers: &Servers, turn: usize) -> goqueue_core::Result<PgListener> {
        let find = || sqlx::query(sql!("announcements"));
        let mut channels = vec![CHANNEL];
        let rows = self.connections.rows("listen", find).await?;
        for row in &rows {
            channels.push(column(row, "channel")?);
        }

        let listening = subscribe(servers, turn, channels).await;
        listening.map_err(|fault| fault.during("listen"))
    }
}

/// The runtime of the listener may end while workers wait on another runtime. These workers then
/// poll as usual.
impl Drop for Listener {
    fn drop(&mut self) {
        self.set_listening(false);
    }
}

pub(crate) async fn subscribe(
    servers: &Servers,
    turn: usize,
    channels: Vec<&str>,
) -> Result<PgListener, Fault> {
    let hosts = servers.current(CHECK).await?;
    let options = &hosts[turn % hosts.len()];

    let pool = PgPoolOptions::new()
        .max_connections(1)
        .acquire_timeout(Duration::from_secs(5))
        .max_lifetime(None)
        .idle_timeout(None)
        .connect_lazy_with(options.clone());

    let mut listener = PgListener::connect_with(&pool).await?;
    listener.eager_reconnect(false);

    let listening = timeout(CHECK, listener.listen_all(channels)).await;
    listening.map_err(|_| sqlx::Error::PoolTimedOut)??;
    Ok(listener)
}

/// Calls `wake` when `others` is notified, at most once per interval, and a few times after that.
async fn follow_up(others: &Notify, wake: impl Fn()) -> Infallible {
    let mut pauses = FOLLOW_UPS[..0].iter();
    loop {
        let pause = pauses
            .next()
            .map_or(Duration::MAX, |pause| INTERVAL * (pause - 1));
        if timeout(pause, others.notified()).await.is_ok() {
            pauses = FOLLOW_UPS.iter();
        }

        wake();
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn workers_poll_a_few_times_after_commits_that_do_not_notify() {
        let others = Notify::new();
        let times = Mutex::new(Vec::new());
        let began = Instant::now();

        others.notify_one();
        let wake = || times.lock().push(began.elapsed().as_millis());
        let _ = timeout(CHECK, follow_up(&others, wake)).await;

        // At once, and then after 1, 4 and 16 intervals of 10 ms.
        assert_eq!(*times.lock(), [0, 10, 50, 210]);
    }
}
