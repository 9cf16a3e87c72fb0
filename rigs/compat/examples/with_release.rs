//! Works with the scenario as compiled with the last release. `cargo xtask` builds and runs both
//! programs.

use std::process::Command;

use futures_util::{StreamExt, future::join_all, stream};
use goqueue::Queue;
use goqueue_compat::{
    Backend, Store, log_side_by_side,
    scenario::{self, Result, packed},
    side_by_side,
};
use tokio::{
    runtime::{Builder, Handle},
    task::spawn_blocking,
};

/// How many parts run on a backend at once. They mostly wait, but each migrates its own database.
const AT_ONCE: usize = 4;
/// The part in which both versions work at the same time.
const SHARED: &str = "side by side";

#[derive(Clone, Copy)]
enum Task {
    Record,
    RollBack,
}

/// The release, and the scenario as compiled with it.
#[derive(Clone)]
struct Release {
    commit: String,
    program: String,
}

/// Returns the parts of the scenario that a backend supports. The name of a part is also its
/// directory among the fixtures of a release.
fn parts(backend: Backend) -> Vec<&'static str> {
    let mut parts = vec![
        "",
        "features",
        "suspended",
        "packed",
        "wired",
        "repairs",
        "owed",
    ];
    if backend != Backend::SqsFifo {
        parts.extend(["journals", "restarts", "stops"]);
    }
    parts
}

/// Only the part without a name also runs without a state store.
async fn empty_store(backend: Backend, part: &str) -> Result<Store> {
    match part {
        "" => Store::new(backend).await,
        _ => Store::with_state(backend).await,
    }
}

/// Runs a part on a thread of its own, and prints its error.
///
/// Some calls of the scenario block, such as those that restore a fixture. On a shared thread they
/// would stall the workers of other parts, whose calls would then time out.
async fn on_thread(
    backend: Backend,
    part: &str,
    work: impl AsyncFnOnce() -> Result + Send + 'static,
) -> bool {
    let thread = spawn_blocking(|| Handle::current().block_on(work()));
    let result = thread.await.unwrap_or_else(|panic| Err(panic.into()));
    if let Err(error) = &result {
        eprintln!("{backend:?}: the part `{part}` has failed: {error}");
    }
    result.is_ok()
}

impl Release {
    fn dir(&self, part: &str) -> String {
        format!("{}/{part}", self.commit)
    }

    async fn run(&self, step: &str, part: &str, settings: &str) -> Result {
        let mut command = Command::new(&self.program);
        command.args([step, part, settings]);
        let status = spawn_blocking(move || command.status()).await??;
        if !status.success() {
            return Err(format!("the release has failed to {step} the part `{part}`").into());
        }
        Ok(())
    }

    /// Writes a fixture, unless it exists.
    async fn record(&self, backend: Backend, part: &str) -> Result {
        if backend.has_fixture(&self.dir(part)) {
            return Ok(());
        }
        // A message can only be saved after its delay.
        let short = match backend {
            Backend::Sqs => "max_delay = '1s'",
            _ => "",
        };
        let store = empty_store(backend, part).await?;
        self.run("write", part, &(store.settings() + short)).await?;
        store.save(&self.dir(part)).await
    }

    /// Lets the release finish the data of this version, and then its own after this version has
    /// migrated it.
    async fn roll_back(&self, backend: Backend, part: &str) -> Result {
        let written = empty_store(backend, part).await?;
        if part == "packed" {
            // The release would take over an interrupted cancellation only after ten minutes.
            packed::write(&written.settings(), false).await?;
        } else {
            scenario::write_part(part, &written.settings()).await?;
        }
        self.run("read", part, &written.settings()).await?;

        let migrated = Store::restore(backend, &self.dir(part)).await?;
        let config = scenario::config(&migrated.settings())?;
        Queue::connect(&config).await?.close().await?;
        self.run("read", part, &migrated.settings()).await
    }

    /// Lets both versions work on one queue, and on one log.
    async fn share(&self, backend: Backend) -> Result {
        if backend == Backend::Mysql {
            log_side_by_side(&Store::new(backend).await?.settings(), &self.program).await?;
        }
        let shared = Store::with_state(backend).await?;
        side_by_side(&shared.settings(), &self.program).await
    }

    /// Runs a task on a backend, and returns whether all its parts have succeeded.
    async fn run_task(&self, task: Task, backend: Backend) -> bool {
        let mut parts = parts(backend);
        match task {
            // Its tests let weeks pass, which they can only do on Redis.
            Task::Record if backend == Backend::Redis => parts.push("waits"),
            Task::Record => {}
            Task::RollBack => parts.insert(0, SHARED),
        }

        let runs = stream::iter(parts).map(|part| {
            let release = self.clone();
            on_thread(backend, part, async move || match (task, part) {
                (Task::Record, _) => release.record(backend, part).await,
                (Task::RollBack, SHARED) => release.share(backend).await,
                (Task::RollBack, _) => release.roll_back(backend, part).await,
            })
        });
        let results: Vec<_> = runs.buffer_unordered(AT_ONCE).collect().await;
        !results.contains(&false)
    }
}

fn main() -> Result {
    let usage = "expected the arguments `record|roll-back COMMIT PROGRAM`";
    let args = Vec::from_iter(std::env::args().skip(1));
    let Ok([task, commit, program]) = <[String; 3]>::try_from(args) else {
        return Err(usage.into());
    };
    let task = match task.as_str() {
        "record" => Task::Record,
        "roll-back" => Task::RollBack,
        _ => return Err(usage.into()),
    };
    let release = Release { commit, program };

    // The futures of a debug build are large, so each part gets the stack of a main thread.
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.enable_all().thread_stack_size(8 << 20).build()?;
    let backends = Backend::ALL.map(|backend| release.run_task(task, backend));
    if runtime.block_on(join_all(backends)).contains(&false) {
        return Err("some parts have failed".into());
    }
    Ok(())
}
