//! A complete service: a job, its handler, and a worker that stops on Ctrl-C.
//!
//! ```text
//! GOQUEUE_DRIVER=sqlite://jobs.db cargo run -p goqueue-examples --features sqlite --example quickstart
//! ```
//!
//! It keeps its jobs in the file `jobs.db`, and continues with them after a restart. With
//! `memory://`, it needs no file. A service sets the URL in a file `goqueue.toml` in its directory
//! (`docs/src/settings.md` has every key).

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use goqueue::{middleware::default_stack, prelude::*};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, Job)]
#[job(name = "mail.welcome", queue = "mail", timeout = "30s")]
struct WelcomeMail {
    user_id: u64,
}

impl Handler for WelcomeMail {
    async fn handle(self, cx: JobContext) -> JobResult {
        let mailer = cx.state::<Mailer>()?; // shared state, by type
        mailer.send(self.user_id).await?; // errors are retried with backoff
        Ok(())
    }
}

/// Simulates a connection to a mail server.
#[derive(Debug, Default)]
struct Mailer;

impl Mailer {
    async fn send(&self, user_id: u64) -> io::Result<()> {
        tokio::time::sleep(Duration::from_millis(50)).await;
        // Logged inside the span of `default_stack`, so the line shows the job and the attempt.
        tracing::info!("welcome mail sent to user {user_id}");
        Ok(())
    }
}

#[tokio::main]
async fn main() -> goqueue::Result<()> {
    let is_terminal = io::stderr().is_terminal();
    tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(is_terminal)
        .init();

    let config = Config::load()?; // goqueue.toml, then GOQUEUE_* variables
    let queue = Queue::connect(&config).await?;

    queue.enqueue(WelcomeMail { user_id: 1 }).await?;
    queue
        .enqueue(WelcomeMail { user_id: 2 })
        .delay(Duration::from_secs(300))
        .unique_by(2)
        .await?;
    println!("Enqueued a mail for user 1, and one for user 2 that is due in five minutes.");
    println!("The worker waits for jobs until you press Ctrl-C.");

    // `default_stack` logs each run. Without it, the worker only logs failures.
    let report = default_stack(Worker::builder(&queue))
        .state(Mailer)
        .concurrency(32)
        .build()?
        .run_until(goqueue::shutdown_signal())
        .await?;
    println!(
        "Stopped: {} finished, {} released.",
        report.finished, report.released
    );
    Ok(())
}
