//! How many calls waits take, in all and one after the other.

use futures_util::future::try_join_all;
use goqueue_core::{QueueName, driver::Driver};
use tokio::time::{Instant, sleep};

use super::*;
use crate::{
    inspecting::Inspecting,
    meter::ROUND_TRIP as TRIP,
    rig::pass,
    wrap::{FaultControl, FaultyDriver, Op},
};

const OPS: [Op; 6] = [
    Op::Push,
    Op::Claim,
    Op::Settle,
    Op::Maintain,
    Op::State,
    Op::StateWrite,
];

pub(super) fn count_calls(stage: &mut Stage, driver: Arc<dyn Driver>) -> FaultControl {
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
    let distant = Arc::new(Inspecting::distant(stage.queue.driver()));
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

/// Returns the calls of a new worker beside this many waiting jobs: in its first 30 seconds, and in
/// the 500 after those.
async fn calls_beside_waiting(jobs: usize) -> [usize; 2] {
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
    let at_start = count();
    pass(500).await;
    worker.abort();
    [at_start, count() - at_start]
}

#[tokio::test(start_paused = true)]
async fn an_idle_worker_makes_no_more_calls_beside_many_waiting_jobs() {
    let [_, few] = calls_beside_waiting(100).await;
    let [_, many] = calls_beside_waiting(1_500).await;
    assert!(many <= few, "{few} {many}");
}

#[tokio::test(start_paused = true)]
async fn the_daily_pass_reads_the_records_of_waiting_jobs_in_pages() {
    let [few, _] = calls_beside_waiting(100).await;
    let [many, _] = calls_beside_waiting(1_100).await;
    // A page has 100 records, and a waiting job has fewer than ten.
    assert!((few + 10..few + 100).contains(&many), "{few} {many}");
}

/// Returns the calls of a job with this many rounds or children, for each of those: all of them,
/// and the reads.
async fn calls_of(shape: &str, size: u32) -> [f64; 2] {
    let mut stage = Stage::new(move |run: Run| async move {
        let call = |at: u32| run.cx.call::<()>(at.to_string(), role("child"));
        match &*run.role {
            "rounds" => {
                for round in 0..size {
                    run.step(&format!("step {round}")).await?;
                    run.cx.sleep(format!("sleep {round}"), TRIP * 5).await?;
                }
            }
            "in turn" => {
                for at in 0..size {
                    call(at).await?;
                }
            }
            "joined" => drop(try_join_all((0..size).map(call)).await?),
            _ => sleep(TRIP).await,
        }
        Ok(())
    });
    let driver = Arc::clone(stage.queue.driver());
    let faults = count_calls(&mut stage, driver);
    stage.serve(|worker| worker.concurrency(4));
    pass(5).await;
    let count = || {
        [
            OPS.map(|op| faults.calls(op)).iter().sum(),
            faults.calls(Op::State),
        ]
    };
    let before = count();
    stage.enqueue(shape).await;
    while stage
        .queue
        .inspect()
        .unwrap()
        .stats(&QueueName::new("default").unwrap())
        .await
        .is_ok_and(|stats| stats.ready + stats.scheduled + stats.running > 0)
    {
        sleep(TRIP).await;
    }
    assert_eq!(stage.errors(), [""; 0]);
    [0, 1].map(|at| (count()[at] - before[at]) as f64 / f64::from(size))
}

#[tokio::test(start_paused = true)]
async fn calls_grow_in_proportion_to_rounds_and_children() {
    for shape in ["rounds", "in turn", "joined"] {
        let ([few, _], [many, reads]) = (calls_of(shape, 40).await, calls_of(shape, 400).await);
        println!(
            "{shape}: {few:.1} calls for each of 40, {many:.1} for each of 400, of which {reads:.1} are reads"
        );
        assert!(many <= few * 1.5, "{shape}");
        assert!(shape != "rounds" || reads <= 5.0);
    }
}

/// Serves jobs with three steps, on a store whose calls take a millisecond. Returns after two of
/// them have run, from which the worker knows the steps.
async fn knowing_three_steps() -> Stage {
    let mut stage = Stage::new(|run: Run| async move {
        let began = Instant::now();
        let is_old_code = run.role == "changed" && run.cx.attempt() == 1;
        if !is_old_code {
            run.step("a").await?;
        }
        run.step("b").await?;
        run.step("c").await?;

        if is_old_code {
            return Err(JobError::retry_in(Duration::ZERO, "once"));
        }
        run.note(began.elapsed().as_millis());
        Ok(())
    });
    let driver = Arc::clone(stage.queue.driver());
    let faults = count_calls(&mut stage, driver);
    for op in [Op::State, Op::StateWrite] {
        faults.slow(op, Duration::from_millis(1));
    }

    stage.serve(|worker| worker);
    for _ in 0..2 {
        stage.queue.enqueue(role("first")).await.unwrap();
        pass(1).await;
        // A read and a write for each step.
        assert_eq!(stage.notes(), ["a", "b", "c", "6"]);
    }
    stage
}

#[tokio::test(start_paused = true)]
async fn the_usual_steps_of_a_job_are_read_with_one_call() {
    let stage = knowing_three_steps().await;
    stage.queue.enqueue(role("next")).await.unwrap();
    pass(1).await;
    assert_eq!(stage.notes(), ["a", "b", "c", "4"]);
}

#[tokio::test(start_paused = true)]
async fn stored_steps_are_skipped_although_the_first_one_is_missing() {
    let stage = knowing_three_steps().await;
    stage.queue.enqueue(role("changed")).await.unwrap();
    pass(1).await;

    let mut notes = stage.notes();
    notes.pop();
    assert_eq!(notes, ["b", "c", "a"]);
}
