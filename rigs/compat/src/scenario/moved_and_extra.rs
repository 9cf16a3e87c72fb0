//! Jobs that were moved to another queue, and the extra jobs of overlapping transactions.

use goqueue::{
    JobStatus,
    mysql::sqlx::{Database, MySqlPool, PgPool, Pool, Transaction},
    prelude::*,
    queue::Enqueue,
    transaction::StoreIn,
};
use serde::{Deserialize, Serialize};

use super::{
    Output, Result,
    journals::can_look_up,
    restarts::{Effects, start},
    suspended::{Side, WEEKS},
};

pub(super) async fn write(side: &Side) -> Result {
    if can_look_up(side) {
        write_moved(side).await?;
    }
    if has_extras(side) {
        write_extras(side).await?;
    }
    Ok(())
}

pub(super) async fn read(side: &Side) -> Result {
    if can_look_up(side) {
        read_moved(side).await?;
    }
    if has_extras(side) {
        read_extras(side).await?;
    }
    Ok(())
}

/// Has its payload as the effect of a step, and its queue as its output. The `waiter` waits for a
/// signal in between.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.copy", output = String)]
struct CopyRow(String);

impl OutputHandler for CopyRow {
    async fn run(self, cx: JobContext) -> Output<String> {
        let (side, effects) = (cx.state::<Side>()?, cx.state::<Effects>()?);
        let copy = || async {
            effects.add(&self.0);
            JobResult::Ok(())
        };
        cx.step("copy", copy).await?;
        if self.0 == "waiter" {
            cx.wait_for::<()>(&side.name("moved"), WEEKS).await?;
        }
        Ok(cx.queue().into())
    }
}

fn copy(side: &Side, queue: &str, payload: &str) -> Enqueue {
    let job = side.queue.enqueue(CopyRow(payload.into()));
    job.queue(queue).tag(queue)
}

async fn write_moved(side: &Side) -> Result {
    let [source, target] = ["source", "target"].map(|name| side.name(name));
    let waiter = CopyRow("waiter".into());
    let waiter = start(side, "source", waiter, &["waiter"], "signal:").await?;
    side.leave_note("moved job", waiter.to_string()).await?;
    for payload in ["first", "second"] {
        let job = copy(side, &source, payload).unique_key(payload);
        job.ordering_key("row").await?;
    }
    let moved = side.queue.jobs().queue(source).move_to_queue(target);
    assert_eq!(moved.await?.done, 3);
    Ok(())
}

async fn read_moved(side: &Side) -> Result {
    let [source, target] = ["source", "target"].map(|name| side.name(name));
    // Both this lookup and the signal only know the former queue.
    let waiter = side.note("moved job").await?.parse()?;
    let status = side.queue.job(&source, waiter).status().await?;
    assert_eq!(status, JobStatus::Waiting);
    side.queue.signal(side.name("moved"), ()).await?;
    let duplicate = copy(side, &target, "duplicate").unique_key("second");
    assert!(duplicate.await?.is_duplicate());
    let effects = Effects::default();
    let worker = side.worker(&target).state(effects.clone());
    side.finish(worker, &source, 3).await?;
    assert_eq!(effects.all(), ["first", "second"]);
    let results = side.results(&source).await?;
    for payload in ["waiter", "first", "second"] {
        assert_eq!(results[payload], target, "{payload}");
    }
    Ok(())
}

fn has_extras(side: &Side) -> bool {
    matches!(side.queue.capabilities().driver, "mysql" | "postgres")
}

async fn write_extras(side: &Side) -> Result {
    let url = side.queue.config().driver.expose();
    match side.queue.capabilities().driver {
        "mysql" => overlap(side, &MySqlPool::connect(url).await?).await,
        _ => overlap(side, &PgPool::connect(url).await?).await,
    }
}

/// Enqueues three jobs in one transaction while another one has their key.
async fn overlap<D: Database, Kind>(side: &Side, pool: &Pool<D>) -> Result
where
    Transaction<'static, D>: StoreIn<Kind>,
{
    let job = |payload| {
        let job = copy(side, &side.name("extras"), payload);
        job.unique_key("row").unique_until_started()
    };
    let (mut one, mut other) = (pool.begin().await?, pool.begin().await?);
    job("holder").store_in(&mut one).await?;
    for payload in ["oldest", "merged", "newest"] {
        assert!(!job(payload).store_in(&mut other).await?.is_duplicate());
    }
    one.commit().await?;
    other.commit().await?;
    pool.close().await;
    Ok(())
}

async fn read_extras(side: &Side) -> Result {
    let (name, effects) = (side.name("extras"), Effects::default());
    let worker = side.worker(&name).state(effects.clone());
    side.finish(worker, &name, 3).await?;
    assert_eq!(effects.all(), ["holder", "oldest", "newest"]);
    Ok(())
}
