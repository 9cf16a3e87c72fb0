//! How a worker divides its slots among random queues.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{JobResult, Queue, Worker};
use goqueue_memory::MemoryDriver;
use tokio::{sync::mpsc, time::sleep};

use crate::rig::Task;

/// The number of starts that are counted.
const STARTS: usize = 1_500;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Load {
    Busy,
    Empty,
    Paused,
}

#[derive(Debug)]
struct Spec {
    weight: u32,
    load: Load,
    concurrency: Option<usize>,
}

impl Spec {
    fn most_running(&self, slots: usize) -> usize {
        if self.load == Load::Busy {
            self.concurrency.unwrap_or(slots)
        } else {
            0
        }
    }
}

/// What a worker has done with a backlog.
struct Started {
    /// How many jobs of each queue it has started.
    counts: Vec<usize>,
    /// How many slots it had for them on average, without those that it keeps for idle queues.
    usable_slots: f64,
}

/// Returns how many of the `usable` slots each queue should use on average: by weight, except that
/// none exceeds its concurrency.
fn fair_slots(queues: &[Spec], slots: usize, usable: f64) -> Vec<f64> {
    let at = |level: f64| {
        Vec::from_iter(
            queues
                .iter()
                .map(|one| (level * f64::from(one.weight)).min(one.most_running(slots) as f64)),
        )
    };
    let mut level = 0.0;
    for step in (0..40).map(|halvings| slots as f64 / 2_f64.powi(halvings)) {
        if at(level + step).iter().sum::<f64>() <= usable {
            level += step;
        }
    }
    at(level)
}

/// Runs a worker until `count` jobs have started. The jobs of each queue take 1 to `longest` rounds
/// in turn.
async fn starts(queues: &[Spec], slots: usize, count: usize, longest: usize) -> Started {
    let queue = Queue::new(MemoryDriver::new());
    let (sender, mut started) = mpsc::unbounded_channel();
    let mut worker = Worker::builder(&queue)
        .only_registered()
        .concurrency(slots)
        .handle(move |job: Task, _| async move {
            let end = Arc::new(tokio::sync::Notify::new());
            sender.send((job.1 as usize, Arc::clone(&end)))?;
            end.notified().await;
            JobResult::Ok(())
        });
    let tasks = |at: usize, count| (0..count).map(move |_| Task(String::new(), at as u64));
    for (at, spec) in queues.iter().enumerate() {
        let name = at.to_string();
        worker = worker.queue(&name, spec.weight);
        if let Some(jobs) = spec.concurrency {
            worker = worker.queue_concurrency(&name, jobs);
        }
        if spec.load != Load::Empty {
            queue
                .enqueue_all(tasks(at, count + 2 * slots))
                .queue(&name)
                .await
                .unwrap();
        }
        if spec.load == Load::Paused {
            queue.pause(&name).await.unwrap();
        }
    }
    let worker = tokio::spawn(worker.build().unwrap().run());
    let wanted: usize = queues.iter().map(|one| one.most_running(slots)).sum();
    let most_kept = (slots / 8).min(queues.len() - 1);
    let mut counts = vec![0; queues.len()];
    let mut running = Vec::new();
    let mut usable_by_round = Vec::new();
    while counts.iter().sum::<usize>() < count {
        // On a paused clock, this waits until the worker has nothing left to do.
        sleep(Duration::from_millis(1)).await;
        while let Ok((at, end)) = started.try_recv() {
            counts[at] += 1;
            running.push((at, counts[at] % longest + 1, end));
        }
        let is_idle = |at: &usize| running.iter().all(|(of, ..)| of != at);
        let kept = (0..queues.len()).filter(is_idle).count().min(most_kept);
        let usable = wanted.min(slots - kept);
        assert_eq!(running.len(), usable, "a slot is idle: {queues:?}");
        usable_by_round.push(usable as f64);
        for (at, spec) in queues.iter().enumerate() {
            assert!(
                running.iter().filter(|(of, ..)| *of == at).count() <= spec.most_running(slots),
                "{queues:?}"
            );
        }
        running.retain_mut(|(_, rounds, end)| {
            *rounds -= 1;
            if *rounds == 0 {
                end.notify_one();
            }
            *rounds > 0
        });
    }
    worker.abort();

    Started {
        counts,
        usable_slots: usable_by_round.iter().sum::<f64>() / usable_by_round.len() as f64,
    }
}

#[tokio::test(start_paused = true)]
async fn the_share_of_an_empty_queue_is_divided_by_weight() {
    let spec = |(weight, load)| Spec {
        weight,
        load,
        concurrency: None,
    };
    let queues = [(1, Load::Busy), (3, Load::Busy), (6, Load::Empty)].map(spec);
    for (slots, longest) in [(2, 1), (2, 2), (121, 1)] {
        let started = starts(&queues, slots, 120, longest).await;
        assert_eq!(started.counts, [30, 90, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_kept_slot_takes_nothing_from_a_queue_at_its_concurrency() {
    let spec = |(weight, load, concurrency)| Spec {
        weight,
        load,
        concurrency,
    };
    let queues = [
        (1, Load::Busy, None),
        (2, Load::Busy, Some(6)),
        (1, Load::Paused, None),
    ];

    // One of the 20 slots is kept for the paused queue, so each round starts 13 + 6 jobs.
    let started = starts(&queues.map(spec), 20, 10 * 19, 1).await;
    assert_eq!(started.counts, [10 * 13, 10 * 6, 0]);
}

async fn check_seed(seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let slots = rng.choice([1, 2, 3, 8, 20, 50]).unwrap();
    let mut queues = Vec::from_iter((0..rng.usize(2..7)).map(|_| {
        Spec {
            weight: if rng.u8(..10) == 0 {
                rng.u32(1..=1000)
            } else {
                rng.u32(1..=10)
            },
            load: rng
                .choice([
                    Load::Busy,
                    Load::Busy,
                    Load::Busy,
                    Load::Empty,
                    Load::Paused,
                ])
                .unwrap(),
            concurrency: (rng.u8(..3) == 0).then(|| rng.usize(1..=slots)),
        }
    }));
    rng.choice(&mut queues).unwrap().load = Load::Busy;
    let longest = rng.choice([1, 2, 5]).unwrap();
    let started = starts(&queues, slots, STARTS, longest).await;
    let counts = started.counts;
    let fair = fair_slots(&queues, slots, started.usable_slots);
    let scale = counts.iter().sum::<usize>() as f64 / fair.iter().sum::<f64>();
    for (count, share) in counts.iter().zip(&fair) {
        let expected = share * scale;
        // Jobs are whole, which matters for a queue with a tiny share.
        let tolerance = (expected * 0.05).max(2.0);
        assert!(
            (*count as f64 - expected).abs() <= tolerance,
            "seed {seed}, {slots} slots: {counts:?}, expected {expected:.0}; {queues:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn busy_queues_get_their_weights_and_no_slot_is_idle() {
    let seeds = std::env::var("GOQUEUE_TEST_SEEDS").map_or(30, |count| count.parse().unwrap());
    for seed in 0..seeds {
        check_seed(seed).await;
    }
}
