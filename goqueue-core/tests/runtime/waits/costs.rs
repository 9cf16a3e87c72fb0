//! How many calls waits take, in all and one after the other.

use goqueue_conformance::wrap::{Around, FaultControl, FaultyDriver, Op, Wrapped};
use goqueue_core::{
    QueueName, Result, async_trait,
    driver::{DeadLetterInfo, Driver, Inspect, JobInfo, JobState, Page, QueueStats, Selection},
};
use tokio::time::{Instant, sleep};

use super::*;
use crate::rig::pass;

const TRIP: Duration = Duration::from_millis(10);
const OPS: [Op; 6] = [
    Op::Push,
    Op::Claim,
    Op::Settle,
    Op::Maintain,
    Op::State,
    Op::StateWrite,
];

/// Delays the calls of [`Inspect`], which a [`FaultyDriver`] does not.
#[derive(Debug)]
pub(crate) struct Distant(pub(crate) Arc<dyn Driver>);

impl Around for Distant {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }
}

macro_rules! delayed {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        #[async_trait]
        impl Inspect for Distant {$(
            async fn $name(&self, $($argument: $type),*) -> Result<$result> {
                sleep(TRIP).await;
                self.0.inspect().unwrap().$name($($argument),*).await
            }
        )*}
    };
}

delayed! {
    queues() -> Vec<QueueName>;
    stats(queue: &QueueName) -> QueueStats;
    peek(queue: &QueueName, state: JobState, page: PageRequest) -> Page<JobInfo>;
    job(queue: &QueueName, id: JobId) -> Option<JobInfo>;
    run_now(queue: &QueueName, ids: &[JobId]) -> u64;
    dead_letters(queue: &QueueName, page: PageRequest) -> Page<DeadLetterInfo>;
    dead_letter(queue: &QueueName, id: JobId) -> Option<DeadLetterInfo>;
    requeue_dead(queue: &QueueName, which: Selection) -> u64;
    delete_dead(queue: &QueueName, which: Selection) -> u64;
    purge(queue: &QueueName) -> u64;
}

fn count_calls(stage: &mut Stage, driver: Arc<dyn Driver>) -> FaultControl {
    let driver = FaultyDriver::new(driver);
    let faults = driver.faults();
    stage.queue = Queue::new(driver);
    faults
}

/// Returns the round trips that a call adds to the time of its child.
async fn call_of(child: Duration) -> f64 {
    let mut stage = Stage::new(move |run: Run| async move {
        if run.role == "parent" {
            run.note("begins");
            run.cx.call::<()>("child", role("child")).await?;
            run.note("ends");
        } else if !child.is_zero() {
            sleep(child).await;
        }
        Ok(())
    });
    let distant = Arc::new(Wrapped(Distant(Arc::clone(stage.queue.driver()))));
    let faults = count_calls(&mut stage, distant);
    OPS.iter().for_each(|op| faults.slow(*op, TRIP));
    tokio::spawn(stage.worker().build().unwrap().run());
    sleep(Duration::from_millis(4_300)).await;
    stage.queue.enqueue(role("parent")).await.unwrap();
    let until = async |note: &str| {
        while !stage.notes.lock().iter().any(|one| one == note) {
            sleep(Duration::from_millis(1)).await;
        }
        Instant::now()
    };
    let (began, ended) = (until("begins").await, until("ends").await);
    (ended - began - child).div_duration_f64(TRIP).round()
}

#[tokio::test(start_paused = true)]
async fn a_call_adds_at_most_eight_round_trips_in_series() {
    for child in [Duration::ZERO, TRIP * 10] {
        let trips = call_of(child).await;
        assert!(trips <= 8.0, "{trips} round trips beside {child:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_worker_makes_no_more_calls_beside_many_waiting_jobs() {
    let mut calls = Vec::new();
    for jobs in [100, 1_500] {
        let mut stage =
            Stage::new(async |run: Run| run.cx.wait_for::<()>(&run.role, DAY).await.map(drop));
        let all = (0..jobs).map(|key| Role(key.to_string()));
        stage.queue.enqueue_all(all).await.unwrap();
        stage.after(Duration::ZERO).await;
        let driver = Arc::clone(stage.queue.driver());
        let faults = count_calls(&mut stage, driver);
        let worker = tokio::spawn(stage.worker().build().unwrap().run());
        let count = || OPS.map(|op| faults.calls(op)).iter().sum::<usize>();
        // One worker a day goes through all waiting jobs when it starts.
        pass(30).await;
        let before = count();
        pass(500).await;
        calls.push(count() - before);
        worker.abort();
    }
    assert!(calls[1] <= calls[0], "{calls:?}");
}
