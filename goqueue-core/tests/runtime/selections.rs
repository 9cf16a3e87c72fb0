//! Lists and changes of selections, while their jobs change state.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{collections::BTreeSet, time::Duration};

use goqueue_core::{
    QueueName,
    driver::{PageRequest, QueueShare, ReserveRequest, Reserved, Settlement, Verdict},
};

use crate::rig::{Rig, Task, pass};

async fn claim(rig: &Rig) -> Vec<Reserved> {
    let share = QueueShare::new(QueueName::new("default").unwrap(), 1);
    let request = ReserveRequest::new(vec![share], 1, Duration::from_secs(999));
    rig.queue.driver().reserve(request).await.unwrap()
}

async fn release(rig: &Rig, jobs: Vec<Reserved>) {
    let release = |job: Reserved| Settlement {
        lease: job.lease,
        verdict: Verdict::Release {
            delay: Duration::ZERO,
        },
    };
    let releases = jobs.into_iter().map(release).collect();
    rig.queue.driver().settle(releases).await.unwrap();
}

/// On SQL, a claim leases a job of a group before it finds that the group is full. Here such a
/// lease lasts from one step of the cancellation to another.
#[tokio::test(start_paused = true)]
async fn a_job_that_is_leased_for_a_moment_is_cancelled_without_a_run() {
    let mut has_met_the_lease = false;
    for most in [usize::MAX, 2] {
        for (from, steps) in (0..24).flat_map(|from| [1, 2, 3, 5, 99].map(|steps| (from, steps))) {
            let case = format!("{most} at a time, leased at step {from} for {steps}");
            let rig = Rig::new();
            let job = |tag: &str| {
                let job = rig.queue.enqueue(Task(tag.into(), 999)).tag("order");
                job.group("acme").group_concurrency(2)
            };
            job("first").await.unwrap();
            let worker = rig.start(|worker| worker.concurrency(1));
            pass(1).await;
            for _ in 0..5 {
                job("waiting").await.unwrap();
            }
            let mut change = rig.queue.jobs().tag("order").cancel();
            change.details.most = most;
            let mut leased = Vec::new();
            for step in 0.. {
                if step == from {
                    leased = claim(&rig).await;
                } else if step == from + steps {
                    release(&rig, std::mem::take(&mut leased)).await;
                }
                if !change.step().await.unwrap() {
                    break;
                }
            }
            release(&rig, leased).await;
            pass(120).await;
            let changed = change.changed();
            let left = rig.queue.jobs().tag("order").count().await.unwrap();
            assert_eq!((rig.runs("waiting"), left), (0, 0), "{case}");
            assert_eq!(changed.done + changed.stopping, 6, "{case}: {changed:?}");
            has_met_the_lease |= changed.stopping == 2;
            worker.shutdown();
        }
    }
    assert!(has_met_the_lease);
}

#[tokio::test(start_paused = true)]
async fn pages_skip_no_job_that_becomes_due_or_starts() {
    let rig = Rig::new();
    for _ in 0..10 {
        let job = rig.queue.enqueue(Task("later".into(), 999));
        job.delay(Duration::from_secs(2)).await.unwrap();
    }
    rig.start(|worker| worker.concurrency(3));
    let (mut listed, mut request) = (BTreeSet::new(), PageRequest::first(4));
    loop {
        let page = rig.queue.jobs().page(request.clone()).await.unwrap();
        listed.extend(page.items.iter().map(|job| job.id()));
        request.after = page.next;
        if request.after.is_none() {
            break;
        }
        pass(3).await;
    }
    assert_eq!((listed.len(), rig.runs("later")), (10, 3));
}
