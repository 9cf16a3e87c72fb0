//! Ends that meet a limit, another caller, or a backend without lookups.

use goqueue_core::{driver::Selection, state::MAX_CANCELLED};
use goqueue_memory::MemoryDriver;

use super::*;
use crate::rig::without_lookups;

#[tokio::test(start_paused = true)]
async fn without_lookups_delayed_jobs_are_only_purged_while_no_batch_is_kept() {
    let queue = without_lookups(Arc::new(MemoryDriver::new()));
    let name = QueueName::new("default").unwrap();
    let purge = async || {
        queue.enqueue(task("a")).delay(HOUR).await.unwrap();
        queue.inspect().unwrap().purge(&name).await
    };
    assert_eq!(purge().await.unwrap(), 1);
    queue.batch("b").enqueue_all([task("b")]).await.unwrap();
    assert!(matches!(purge().await, Err(Error::Unsupported { .. })));
    assert_eq!(waiting(&queue).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_full_list_of_cancelled_jobs_refuses_a_further_one() {
    let queue = without_lookups(Arc::new(MemoryDriver::new()));
    let cancel = async |id| queue.job("default", id).cancel().await;
    let ids = Vec::from_iter((0..MAX_CANCELLED).map(|_| JobId::new()));
    let all = ids.iter().copied().map(&cancel);
    futures_util::future::try_join_all(all).await.unwrap();
    assert_eq!(cancel(ids[0]).await.unwrap(), Cancelled::Stopping);
    let error = cancel(JobId::new()).await.unwrap_err().to_string();
    assert!(error.contains("cancel_named"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn of_concurrent_replacements_one_stays_and_the_others_are_cancelled() {
    let rig = Rig::slow(10);
    let replace = async |after: u64| {
        tokio::time::sleep(Duration::from_millis(after)).await;
        let job = rig.process().queue.enqueue(task("a")).unique_key("key");
        job.replace().tracked(HOUR).await.unwrap().id()
    };
    let mut ids = vec![replace(0).await];
    ids.extend(futures_util::future::join_all((0..6).map(&replace)).await);
    let mut cancelled = 0;
    for id in ids {
        let status = rig.queue.job("default", id).status().await.unwrap();
        cancelled += usize::from(status == JobStatus::Cancelled);
    }
    assert_eq!((cancelled, waiting(&rig.queue).await), (6, 1));
}

#[tokio::test(start_paused = true)]
async fn deleting_all_dead_letters_deletes_their_earlier_errors() {
    let rig = Rig::new();
    let job = rig.queue.enqueue(Special::FailsLate);
    let job = job.retry(RetryPolicy::constant(Duration::from_secs(1)));
    let id = job.max_attempts(2).await.unwrap().id();
    rig.start(|worker| worker.register::<Special>());
    pass(150).await;
    let job = rig.queue.job("default", id);
    assert_eq!(job.details().await.unwrap().errors.len(), 1);
    let (inspect, name) = (rig.queue.inspect(), QueueName::new("default").unwrap());
    let deleted = inspect.unwrap().delete_dead(&name, Selection::All).await;
    assert_eq!(
        (deleted.unwrap(), job.status().await.unwrap()),
        (1, JobStatus::Gone)
    );
    assert_eq!(job.details().await.unwrap().errors.len(), 0);
}
