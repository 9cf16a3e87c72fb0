//! Runs that a worker stores after the end of their job.

use goqueue_core::JobError;

use super::*;

/// How often a worker still snoozes.
struct Snoozes(AtomicUsize);

#[derive(Serialize, Deserialize)]
enum Shy {
    /// Succeeds on a worker without [`Snoozes`].
    Snooze,
    /// Keeps its worker from taking the other job again.
    Block,
}

impl Job for Shy {
    const NAME: &'static str = "shy";
}

impl Handler for Shy {
    async fn handle(self, cx: JobContext) -> JobResult {
        if matches!(self, Self::Block) {
            std::future::pending::<()>().await;
        }
        let Ok(left) = cx.state::<Snoozes>() else {
            return Ok(());
        };
        if left.0.fetch_sub(1, Relaxed) == 1 {
            cx.state::<Queue>()?.enqueue(Self::Block).await?;
        }
        Err(JobError::snooze(Duration::from_millis(100)))
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_that_are_stored_late_come_before_the_end_and_do_not_hide_it() {
    goqueue_core::system::simulate(1, std::time::SystemTime::now());
    for snoozes in [3, MAX_ATTEMPTS, 100] {
        let (queue, keeper) = kept();
        let away = Keeper {
            health: Arc::new(Mutex::new(Health::Failing)),
            ..keeper
        };
        let cut_off = queue.with_finished(Arc::new(Wrapped(away.clone())));
        let id = queue.enqueue(Shy::Snooze).await.unwrap().id();
        let first = worker(&cut_off)
            .register::<Shy>()
            .concurrency(1)
            .state(Snoozes(snoozes.into()))
            .state(queue.clone());
        tokio::spawn(first.build().unwrap().run());
        pass(15).await;
        tokio::spawn(worker(&queue).register::<Shy>().build().unwrap().run());
        pass(1).await;
        assert_eq!(queue.attempts_of(id).await.unwrap().len(), 1);
        *away.health.lock() = Health::Good;
        pass(20).await;

        let job = queue.finished_job(id).await.unwrap().unwrap();
        let outcomes = Vec::from_iter(job.attempts.iter().map(|one| one.outcome.as_str()));
        let mut expected = vec!["snoozed"; snoozes.min(MAX_ATTEMPTS - 1)];
        expected.push("succeeded");
        assert_eq!(outcomes, expected);
        assert_eq!(all(&queue).await.len(), 1);
    }
}
