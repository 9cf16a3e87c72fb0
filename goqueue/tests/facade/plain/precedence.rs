//! The table "Which option applies" in `docs/src/options.md`, for each set of places that
//! give an option.

use goqueue::{
    Config, DeadLetterMode, Envelope, JobOptions, JobOutcome, Priority, RetryPolicy,
    dead_letter::sink_fn,
    middleware::{ExpireExt, ExpiryHook, TimeoutLayer, deadline::EXPIRES_AT},
    queue::Enqueue,
    testing::TestQueue,
};

use super::*;

/// A type whose options are in its payload.
#[derive(Serialize, Deserialize)]
struct Typed {
    attempts: Option<u32>,
    timeout: Option<Duration>,
    retry: Option<RetryPolicy>,
}

impl Job for Typed {
    const NAME: &'static str = "typed";

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.max_attempts = self.attempts;
        options.timeout = self.timeout;
        options.retry = self.retry;
        options
    }
}

/// What one place sets. All its values are the number of the place.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Sets {
    Nothing,
    DelaysAndTimeout,
    ThoseAndAttemptsInPolicy,
    Attempts,
}
use Sets::*;

impl Sets {
    fn values(self, place: u32) -> Typed {
        let time =
            matches!(self, DelaysAndTimeout | ThoseAndAttemptsInPolicy).then_some(place * HOUR);
        let with_attempts = |policy: RetryPolicy| {
            if self == DelaysAndTimeout {
                policy
            } else {
                policy.max_attempts(place)
            }
        };
        Typed {
            attempts: (self == Attempts).then_some(place),
            timeout: time,
            retry: time.map(RetryPolicy::constant).map(with_attempts),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Way {
    WithType,
    ByName,
    Scheduled,
}

/// Returns the attempts, the timeout and the first retry delay of a job.
async fn applied(
    [call, of_type, of_worker, settings]: [Sets; 4],
    way: Way,
) -> (u32, Option<Duration>, JobOutcome) {
    let test = TestQueue::new();
    let toml = "worker.timeout = '5h'\nretry = { max_attempts = 5, initial_delay = '5h' }";
    let queue = test
        .queue()
        .with_config(Config::from_toml(if settings == Nothing { "" } else { toml }).unwrap());
    let mut job = match way {
        Way::ByName => queue.enqueue_raw("typed", serde_json::to_value(of_type.values(3)).unwrap()),
        _ => queue.enqueue(of_type.values(3)),
    };
    let call = call.values(2);
    job = call.attempts.into_iter().fold(job, Enqueue::max_attempts);
    job = call.timeout.into_iter().fold(job, Enqueue::timeout);
    job = call.retry.into_iter().fold(job, Enqueue::retry);
    if let Way::Scheduled = way {
        queue
            .set_schedule("one", goqueue::Schedule::every(MINUTE), job)
            .await
            .unwrap();
        test.advance(MINUTE);
    } else {
        job.await.unwrap();
    }
    let seen = Notes::new();
    let outcomes = Notes::new();
    let of_handler = seen.clone();
    let of_callback = outcomes.clone();
    let mut worker = Worker::builder(&queue)
        .only_registered()
        .handle(move |_: Typed, cx| async move {
            of_handler.add((cx.max_attempts(), cx.timeout()));
            Err("fails")
        })
        .on_job_complete(move |run| _ = of_callback.add(run.outcome));
    let of_worker = of_worker.values(4);
    worker = of_worker
        .timeout
        .into_iter()
        .fold(worker, WorkerBuilder::timeout);
    worker = of_worker
        .retry
        .into_iter()
        .fold(worker, WorkerBuilder::retry);
    test.drain_with(worker).await.unwrap();
    let (attempts, timeout) = seen.all()[0];
    (attempts, timeout, outcomes.all()[0])
}

#[tokio::test(start_paused = true)]
async fn the_options_of_runs_come_from_the_first_place_that_sets_them() {
    const ALL: [Sets; 4] = [
        Nothing,
        ThoseAndAttemptsInPolicy,
        DelaysAndTimeout,
        Attempts,
    ];
    for number in 0..4 * 4 * 3 * 2 {
        let places = [number % 4, number / 4 % 4, number / 16 % 3, number / 48].map(|at| ALL[at]);
        let first = |other| {
            (2_u32..)
                .zip(places)
                .find(|(_, sets)| [ThoseAndAttemptsInPolicy, other].contains(sets))
        };
        let attempts = first(Attempts).map_or(25, |(place, _)| place);
        let time = first(DelaysAndTimeout).map(|(place, _)| place * HOUR);
        let expected = (
            attempts,
            time,
            JobOutcome::Retried(time.unwrap_or(2 * SECOND)),
        );
        for way in [Way::WithType, Way::ByName, Way::Scheduled] {
            assert_eq!(applied(places, way).await, expected, "{places:?} {way:?}");
        }
    }
}

fn stored(job: Enqueue) -> Envelope {
    Envelope::decode(&job.into_new_job().unwrap().body).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_call_overrides_the_queue_the_keys_and_the_deadline() {
    #[derive(Serialize, Deserialize, Job)]
    #[job(
        name = "k",
        queue = "type",
        priority = "low",
        unique_by = "1",
        unique_for = "1m",
        ordering_key = "1",
        tag = "type",
        register = false
    )]
    struct Keyed;
    #[derive(Serialize, Deserialize, Job)]
    #[job(name = "g", group = "1", group_concurrency = 1, register = false)]
    struct Grouped;
    let queue = TestQueue::new().queue().with_hook(ExpiryHook::new(SECOND));
    let options = |job: Envelope| {
        let deadline = job.headers[EXPIRES_AT].parse::<u64>().unwrap() - job.enqueued_at;
        let keys = format!(
            "{} {:?} {}",
            job.unique_key.unwrap(),
            job.unique_for.unwrap(),
            job.ordering_key.unwrap()
        );
        format!(
            "{} {:?} {keys} {deadline} {}",
            job.queue,
            job.priority,
            job.tags.len()
        )
    };
    assert_eq!(
        options(stored(queue.enqueue(Keyed))),
        "type Low k#1 60s 1 1000 1"
    );
    let call = queue
        .enqueue(Keyed)
        .queue("call")
        .priority(Priority::Normal)
        .unique_by(2)
        .unique_for(HOUR)
        .ordering_key("2")
        .tag("call");
    assert_eq!(
        options(stored(call.expires_in(MINUTE))),
        "call Normal k#2 3600s 2 60000 2"
    );
    let group = stored(queue.enqueue(Grouped).group(2)).group.unwrap();
    assert_eq!((&*group.key, group.concurrency), ("2", Some(1)));
}

#[tokio::test(start_paused = true)]
async fn the_shorter_of_a_timeout_and_a_layer_ends_the_run() {
    for (of_call, of_layer) in [(SECOND, HOUR), (HOUR, SECOND)] {
        let test = TestQueue::new();
        test.queue().enqueue(Plain).timeout(of_call).await.unwrap();
        let worker = worker(test.queue(), &Notes::<()>::new(), |_, _| {
            std::future::pending()
        });
        test.drain_with(worker.layer(TimeoutLayer::new(of_layer)))
            .await
            .unwrap();
        assert_eq!(test.errors(), ["timed out after 1s"]);
    }
}

type Setter = fn(WorkerBuilder) -> WorkerBuilder;

#[tokio::test(start_paused = true)]
async fn the_code_of_a_worker_overrides_its_settings() {
    let toml =
        "worker = { concurrency = 3, queues = { a = 1, b = 1 }, queue_concurrency = { a = 1 } }";
    let rows: [(Setter, &str); 4] = [
        (|worker| worker, "abb"),
        (|worker| worker.concurrency(4), "abbb"),
        (|worker| worker.queue("a", 1), "a"),
        (
            |worker| worker.queue("a", 1).queue_concurrency("a", 2),
            "aa",
        ),
    ];
    for (set, expected) in rows {
        let queue = Queue::connect(&Config::from_toml(toml).unwrap().with_driver("memory://"))
            .await
            .unwrap();
        for name in ["a", "b", "default"] {
            queue
                .enqueue_all((0..5).map(|_| Plain))
                .queue(name)
                .await
                .unwrap();
        }
        let started = Notes::new();
        start(set(worker(&queue, &started, |cx, started| {
            started.add(cx.queue().to_owned());
            std::future::pending()
        })));
        tokio::time::sleep(SECOND).await;
        let mut started = started.all();
        started.sort();
        assert_eq!(started.concat(), expected);
    }
}

#[tokio::test]
async fn build_warns_of_options_without_effect() {
    let toml = "limits.api = { queues = ['default'], concurrency = 1 }";
    let queue = Queue::connect(&Config::from_toml(toml).unwrap().with_driver("memory://"))
        .await
        .unwrap();
    let warnings = async |set: Setter| {
        let build = async {
            drop(
                set(worker(&queue, &Notes::new(), note_time))
                    .build()
                    .unwrap(),
            );
        };
        crate::support::logged(tracing::Level::WARN, build).await
    };
    assert_eq!(
        warnings(|worker| worker.queue_concurrency("default", 2)).await,
        ""
    );
    let rows: [(Setter, &str); 5] = [
        (
            |worker| worker.queue_concurrency("vidoe", 2),
            "queue_concurrency.vidoe",
        ),
        (
            |worker| worker.queue_concurrency("default", 33),
            "queue_concurrency.default",
        ),
        (WorkerBuilder::strict, "strict"),
        (|worker| worker.prefetch(9), "prefetch"),
        (
            |worker| {
                worker
                    .dead_letters(sink_fn(|_| async { Ok(()) }))
                    .dead_letter_mode(DeadLetterMode::Discard)
            },
            "dead_letters",
        ),
    ];
    for (set, option) in rows {
        let text = warnings(set).await;
        assert!(
            text.contains(&format!("`{option}` has no effect")),
            "{text}"
        );
    }
}

#[tokio::test]
async fn build_warns_of_prefetch_for_one_slot_and_for_jobs_that_may_lose_no_worker() {
    let queue = Queue::connect_url("memory://").await.unwrap();
    for (slots, most_lost, warns) in [(2, 1, true), (1, 2, true), (2, 2, false)] {
        let worker = worker(&queue, &Notes::new(), note_time).prefetch(9);
        let worker = worker.concurrency(slots);
        let build = async { drop(worker.max_lost_workers(most_lost).build().unwrap()) };
        let text = crate::support::logged(tracing::Level::WARN, build).await;
        assert_eq!(text.contains("`prefetch` has no effect"), warns, "{text}");
    }
}
