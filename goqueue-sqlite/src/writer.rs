//! The thread that owns the connection that writes.
//!
//! SQLite has one writer at a time, and a commit costs far more than a statement. So all calls go
//! to one thread, which runs those that are pending in one transaction. A single caller never waits
//! for others, and many callers share each commit.
//!
//! While a worker waits for jobs, the thread reads `PRAGMA data_version`, by default every 5 ms. It
//! changes with each commit of another connection, so jobs of other programs and of `enqueue_in`
//! are found without polling the tables.
//!
//! Each transaction first checks that the file is still there. SQLite would continue to write to a
//! deleted file, and all jobs stored from then on would be lost.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    thread,
    time::Duration,
};

use goqueue_core::{Error, QueueName, Result, driver::Dispatcher};
use parking_lot::Mutex;
use rusqlite::{Connection, TransactionBehavior};
use tokio::{sync::oneshot, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    driver::NAME,
    error::{during, is_locked, moved},
    file, time,
};

/// How long a transaction accepts more calls. Limits how long other processes are blocked.
const LONGEST: Duration = Duration::from_millis(20);

/// A handle to the thread. The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Writer {
    calls: Mutex<Option<Sender<Box<dyn Call>>>>,
    ended: CancellationToken,
}

/// An open transaction that writes.
pub(crate) struct Tx<'a> {
    pub(crate) connection: &'a Connection,
    /// The time at which the current call began, as in [`time::now`].
    pub(crate) now: i64,
    woken: Vec<QueueName>,
}

impl Tx<'_> {
    /// Wakes the reservations that wait for a job of this queue, after the commit.
    pub(crate) fn wake(&mut self, queue: &QueueName) {
        if self.woken.last() != Some(queue) {
            self.woken.push(queue.clone());
        }
    }

    /// Executes a statement and returns the number of rows it changed.
    pub(crate) fn execute(
        &self,
        sql: &'static str,
        params: impl rusqlite::Params,
    ) -> rusqlite::Result<usize> {
        self.connection.prepare_cached(sql)?.execute(params)
    }
}

impl Writer {
    /// Starts the thread. While a reservation waits, it checks every `poll_interval` for commits of
    /// other processes.
    pub(crate) fn start(
        connection: Connection,
        dispatcher: Arc<Dispatcher>,
        poll_interval: Duration,
    ) -> io::Result<Self> {
        let (calls, inbox) = mpsc::channel();
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();

        let path = PathBuf::from(connection.path().unwrap_or_default());
        let thread = Thread {
            connection,
            identity: file::identity(&path),
            path,
            dispatcher,
            poll_interval,
            data_version: 0,
            checked: Instant::now(),
        };

        thread::Builder::new()
            .name("goqueue-sqlite".into())
            .spawn(move || {
                let _guard = guard;
                thread.run(&inbox);
            })?;

        Ok(Self {
            calls: Mutex::new(Some(calls)),
            ended,
        })
    }

    /// Runs `work` in a transaction and returns its result after the commit. `work` runs again if
    /// the transaction fails because of another call. `operation` is a verb for errors.
    pub(crate) async fn run<T, W>(&self, operation: &'static str, work: W) -> Result<T>
    where
        T: Send + 'static,
        W: FnMut(&mut Tx<'_>) -> rusqlite::Result<T> + Send + 'static,
    {
        let (caller, answer) = oneshot::channel();
        let call = Box::new(Pending {
            work,
            done: None,
            caller,
        });

        // Sending fails if the thread has ended. Then there is no answer either.
        let _ = self.calls()?.send(call);
        match answer.await {
            Ok(answer) => answer.map_err(|error| during(operation, error)),
            Err(_) => Err(Error::Closed { driver: NAME }),
        }
    }

    /// Checks that the writer is not closed.
    pub(crate) fn check_open(&self) -> Result<()> {
        self.calls().map(drop)
    }

    fn calls(&self) -> Result<Sender<Box<dyn Call>>> {
        let calls = self.calls.lock().clone();
        calls.ok_or(Error::Closed { driver: NAME })
    }

    /// Ends the thread after the pending calls, and waits until it has closed the connection.
    pub(crate) async fn close(&self) {
        drop(self.calls.lock().take());
        self.ended.cancelled().await;
    }
}

type Answer<T> = Result<T, Arc<rusqlite::Error>>;

/// A pending call.
trait Call: Send {
    /// Runs the call and keeps its result.
    fn run(&mut self, tx: &mut Tx<'_>) -> rusqlite::Result<()>;

    /// Sends the result to the caller, after the transaction has ended.
    fn answer(self: Box<Self>, committed: Answer<()>);
}

struct Pending<T, W> {
    work: W,
    done: Option<T>,
    caller: oneshot::Sender<Answer<T>>,
}

impl<T, W> Call for Pending<T, W>
where
    T: Send,
    W: FnMut(&mut Tx<'_>) -> rusqlite::Result<T> + Send,
{
    fn run(&mut self, tx: &mut Tx<'_>) -> rusqlite::Result<()> {
        // A caller that gave up counts the call as failed, and may repeat it.
        if !self.caller.is_closed() {
            // Each call reads the clock, since it may have joined the transaction long after its
            // start.
            tx.now = time::now();
            self.done = Some((self.work)(tx)?);
        }
        Ok(())
    }

    fn answer(self: Box<Self>, committed: Answer<()>) {
        let Self { done, caller, .. } = *self;
        let answer = match committed {
            Ok(()) => done.map(Ok),
            Err(error) => Some(Err(error)),
        };

        if let Some(answer) = answer {
            // Sending fails if the caller gave up.
            let _ = caller.send(answer);
        }
    }
}

struct Thread {
    connection: Connection,
    path: PathBuf,
    /// The [`file::identity`] at the start.
    identity: Option<(u64, u64)>,
    dispatcher: Arc<Dispatcher>,
    poll_interval: Duration,
    /// The last known number of commits of other connections.
    data_version: i64,
    checked: Instant,
}

impl Thread {
    fn run(mut self, inbox: &Receiver<Box<dyn Call>>) {
        loop {
            let next = if self.dispatcher.has_waiters() {
                inbox.recv_timeout(self.poll_interval)
            } else {
                inbox.recv().map_err(|_| RecvTimeoutError::Disconnected)
            };
            match next {
                Ok(call) => self.serve(call, inbox),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }

            if self.checked.elapsed() >= self.poll_interval {
                self.check_for_other_commits();
            }
        }
    }

    /// Runs a call, and those that arrive meanwhile, in one transaction.
    fn serve(&mut self, first: Box<dyn Call>, inbox: &Receiver<Box<dyn Call>>) {
        let mut calls = vec![first];
        let outcome = self.commit(|tx| {
            let began = Instant::now();
            let mut next = 0;
            while let Some(call) = calls.get_mut(next) {
                call.run(tx)?;
                next += 1;
                if next == calls.len() && began.elapsed() < LONGEST {
                    calls.extend(inbox.try_recv());
                }
            }
            Ok(())
        });

        match outcome {
            // One of the calls has failed, and the others must not fail with it. But if the file is
            // locked, running them one by one would only repeat the wait for each call.
            Err(error) if calls.len() > 1 && !is_locked(&error) => {
                for mut call in calls {
                    let outcome = self.commit(|tx| call.run(tx));
                    call.answer(outcome.map_err(Arc::new));
                }
            }
            outcome => {
                let outcome = outcome.map_err(Arc::new);
                for call in calls {
                    call.answer(outcome.clone());
                }
            }
        }
    }

    fn commit(
        &mut self,
        work: impl FnOnce(&mut Tx<'_>) -> rusqlite::Result<()>,
    ) -> rusqlite::Result<()> {
        if file::identity(&self.path) != self.identity {
            return Err(moved());
        }

        let immediate = TransactionBehavior::Immediate;
        let transaction = self.connection.transaction_with_behavior(immediate)?;
        let mut tx = Tx {
            connection: &transaction,
            now: 0,
            woken: Vec::new(),
        };

        work(&mut tx)?;
        let woken = tx.woken;
        transaction.commit()?;

        self.dispatcher.wake(&woken);
        Ok(())
    }

    /// Wakes all reservations if another process, or a transaction of this program, has changed the
    /// file.
    fn check_for_other_commits(&mut self) {
        let mut version = self.connection.prepare_cached("PRAGMA data_version");
        let version = version
            .as_mut()
            .map_or(Ok(0), |version| version.query_row([], |row| row.get(0)));
        self.checked = Instant::now();

        // Ignore an error here, since the next call reports it.
        if let Ok(version) = version
            && version != self.data_version
        {
            self.data_version = version;
            self.dispatcher.wake_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[allow(clippy::disallowed_methods, reason = "blocks the thread of the writer")]
    async fn a_call_that_joins_a_transaction_has_its_own_time() {
        let connection = Connection::open_in_memory().unwrap();
        let poll = Duration::from_millis(5);
        let writer = Writer::start(connection, Arc::default(), poll).unwrap();

        let first = writer.run("sleep", |_| {
            thread::sleep(Duration::from_millis(15));
            Ok(())
        });
        let second = async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            let sent = time::now();
            let began = writer.run("read the time", |tx| Ok(tx.now)).await;
            assert!(began.unwrap() >= sent);
        };

        let (first, ()) = tokio::join!(first, second);
        first.unwrap();
        writer.close().await;
    }
}
