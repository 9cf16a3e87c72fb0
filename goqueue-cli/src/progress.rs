//! Long operations: their progress, and interrupting them between two steps.

use std::{
    io::{IsTerminal, Write, stderr},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::output::human::count;

/// How often the progress line changes.
const REDRAW: Duration = Duration::from_millis(100);

/// A progress line on standard error, removed at the end. Short operations show none, and neither
/// does anything that is not a terminal, where it would be noise in a log.
pub(crate) struct Progress {
    doing: String,
    is_terminal: bool,
    is_drawn: bool,
    next: Instant,
}

impl Progress {
    /// `doing` is the operation: "retrying".
    pub(crate) fn new(doing: impl Into<String>) -> Self {
        Self {
            doing: doing.into(),
            is_terminal: stderr().is_terminal(),
            is_drawn: false,
            next: Instant::now() + REDRAW,
        }
    }

    /// Shows how many are done, and of how many if that is known.
    pub(crate) fn at(&mut self, done: u64, all: Option<u64>) {
        let now = Instant::now();
        if !self.is_terminal || now < self.next {
            return;
        }

        let of = all.map_or_else(String::new, |all| format!(" of {}", count(all.max(done))));
        let line = format!("{}: {}{of}", self.doing, count(done));
        self.is_drawn = true;
        self.next = now + REDRAW;

        // Progress is optional: the operation goes on if it cannot be shown.
        let _ = write!(stderr(), "\r\x1b[K{line}");
        let _ = stderr().flush();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_drawn {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}

/// Waits for an operation that runs as one call, and shows its progress. `left` returns how much of
/// `before` remains.
pub(crate) async fn follow<T>(
    doing: impl Into<String>,
    before: Option<u64>,
    work: impl Future<Output = T>,
    left: impl AsyncFn() -> Option<u64>,
) -> T {
    let mut progress = Progress::new(doing);
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    // The operation continues while `left` is counted.
    let show = async {
        loop {
            ticks.tick().await;
            if let (Some(before), Some(left)) = (before, left().await) {
                progress.at(before.saturating_sub(left), Some(before));
            }
        }
    };

    tokio::select! {
        done = work => done,
        never = show => never,
    }
}

/// Ctrl-C or SIGTERM. The first one ends a long operation between two steps, the second one the
/// process.
#[derive(Clone)]
pub(crate) struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    pub(crate) fn listen() -> Self {
        let (told, interrupt) = watch::channel(false);
        // Installs the handlers before the first step starts.
        let first = goqueue::shutdown_signal();

        tokio::spawn(async move {
            first.await;
            let second = goqueue::shutdown_signal();
            told.send_replace(true);
            say!("note: stopping after this step; a second signal aborts");

            second.await;
            std::process::exit(1);
        });

        Self(interrupt)
    }

    pub(crate) fn is_on(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits for the first signal.
    pub(crate) async fn pressed(&self) {
        let mut interrupt = self.0.clone();
        if interrupt.wait_for(|is_on| *is_on).await.is_err() {
            // The task that listens for signals is gone, so none will arrive.
            std::future::pending::<()>().await;
        }
    }
}
