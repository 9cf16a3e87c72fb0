//! Works with the scenario as compiled with a release. `cargo xtask` builds and runs both programs.

use std::process::Command;

use goqueue::Queue;
use goqueue_compat::{
    Backend, Store, beside_batches,
    scenario::{self, Result},
    side_by_side,
};

fn run(program: &str, step: &str, settings: &str) -> Result {
    let status = Command::new(program).args([step, settings]).status()?;
    status
        .success()
        .then_some(())
        .ok_or_else(|| format!("`{program} {step}` failed").into())
}

async fn record(backend: Backend, release: &str, program: &str) -> Result {
    let store = Store::new(backend).await?;
    // A message can only be saved after its delay.
    let short = if backend == Backend::Sqs {
        "max_delay = '1s'"
    } else {
        ""
    };
    run(program, "write", &(store.settings() + short))?;
    store.save(release).await
}

/// Lets the release run its own data after this version has migrated it, and data of this version. Then lets both
/// work on one queue.
async fn roll_back(backend: Backend, release: &str, program: &str) -> Result {
    if (backend, release) == (Backend::SqsFifo, "97d18a0") {
        eprintln!("not applicable: this release resends a job with a long delay without end");
        return Ok(());
    }
    let written = Store::new(backend).await?;
    scenario::write(&written.settings()).await?;
    let migrated = Store::restore(backend, release).await?;
    Queue::connect(&scenario::config(&migrated.settings())?)
        .await?
        .close()
        .await?;
    run(program, "read", &migrated.settings())?;
    let settings = written.settings();
    beside_batches(&settings, || run(program, "read", &settings)).await?;
    let shared = Store::new(backend).await?;
    side_by_side(&shared.settings(), program).await
}

#[tokio::main]
async fn main() -> Result {
    let usage = "expected the arguments `record|roll-back RELEASE PROGRAM`";
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [task, release, program] = &args[..] else {
        return Err(usage.into());
    };
    for backend in Backend::of(release) {
        eprintln!("{task} {release}: {backend:?}");
        match task.as_str() {
            "record" => record(backend, release, program).await?,
            "roll-back" => roll_back(backend, release, program).await?,
            _ => return Err(usage.into()),
        }
    }
    Ok(())
}
