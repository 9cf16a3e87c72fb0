//! Each backend as a source and as a target.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue::{
    dead_letter::DeadReason,
    driver::{ExportedJob, RecordKey, RecordWrite, Selection, Verdict, WriteCondition},
};
use goqueue_postgres::sqlx::{Connection, PgConnection};
use tokio::{sync::Notify, time::Instant};

use super::{End, Fate, HOUR, guarded, label, of_key, pair};
use crate::support::url;

on_pairs!(
    ids_times_keys_and_dead_letters_arrive,
    a_crash_at_every_step_loses_nothing_and_keeps_the_order,
    jobs_that_stay_keep_the_rest_of_their_key,
    a_job_that_starts_meanwhile_is_not_removed,
    pages_are_bounded_and_pass_jobs_that_stay,
    the_source_is_refused_as_the_target
);

async fn ids_times_keys_and_dead_letters_arrive(source: End, target: End) {
    let began = Instant::now();
    let ids = source
        .fill([source.ordered("r1"), source.ordered("r2").delay(2 * HOUR)])
        .await;
    let retry = Verdict::Retry {
        delay: HOUR,
        error: "later".into(),
    };
    source.settle(source.next().await, retry).await;
    let held = source.job("held").unique_key("u").unique_for(HOUR);
    source
        .fill([held, source.ordered("a1"), source.ordered("a2")])
        .await;
    let letters = [source.letter(), source.letter()];
    source.store(&letters[0]).await;
    source.store(&letters[1]).await;
    // As after a crash.
    target.store(&letters[1]).await;

    let report = source.move_to(&target).await;
    assert_eq!(
        (
            report.jobs,
            report.restarted,
            report.dead_letters,
            report.left
        ),
        (5, 0, 2, vec![])
    );
    // No backend takes a job that returns for one that it has seen.
    for (from, to) in [(&target, &source), (&source, &target)] {
        assert_eq!(from.move_to(to).await.dead_letters, 2);
        assert_eq!((from.live().await, to.live().await), (0, 5));
    }

    target.assert_has(&letters[0]).await;
    let export = target
        .queue
        .driver()
        .transfer()
        .unwrap()
        .export(&target.name);
    let mut export = export.await.unwrap().unwrap();
    let mut jobs = Vec::new();
    while jobs.len() < 5 {
        let page = export.next().await.unwrap();
        assert!(!page.is_empty());
        jobs.extend(page.into_iter().map(|exported| exported.job));
    }
    for (id, delay) in ids.into_iter().zip([HOUR, 2 * HOUR]) {
        let left = jobs.iter().find(|job| job.id == id).unwrap().delay;
        assert!(
            left + began.elapsed() >= delay && left < delay + HOUR / 2,
            "{left:?}"
        );
    }
    assert_eq!(of_key(&target.work(3).await, 'a'), ["a1", "a2"]);
    assert!(
        target
            .job("again")
            .unique_key("u")
            .await
            .unwrap()
            .is_duplicate()
    );

    // A moved job can fail for good, and be requeued.
    let id = source.ordered("d1").await.unwrap().id();
    source.move_to(&target).await;
    let dead = Verdict::Dead {
        reason: DeadReason::Permanent,
        error: "no".into(),
    };
    target.settle(target.next().await, dead).await;
    let requeue = target
        .queue
        .inspect()
        .unwrap()
        .requeue_dead(&target.name, Selection::Ids(vec![id]));
    assert_eq!(requeue.await.unwrap(), 1);
}

/// Each push is interrupted once before and once after it is stored.
async fn a_crash_at_every_step_loses_nothing_and_keeps_the_order(source: End, target: End) {
    for has_workers in [false, true] {
        let labels = ["a1", "a2", "b1", "b2", "b3", "p1", "a3", "a4", "b4"];
        source
            .fill(labels.map(|label| match label {
                "p1" => source.job(label),
                "b1" | "b2" => source.ordered(label).unique_key(label),
                _ => source.ordered(label),
            }))
            .await;
        let (hangs, pushes) = (Arc::new(Notify::new()), AtomicUsize::new(0));
        let notify = Arc::clone(&hangs);
        let fate = move |_: &[_]| match pushes.fetch_add(1, Relaxed) % 3 {
            0 => Fate::HangBefore(Arc::clone(&notify)),
            1 => Fate::HangAfter(Arc::clone(&notify)),
            _ => Fate::Pass,
        };
        let crashing = target.altered(|can| can.batch.jobs = 4, fate);
        let (mut ran, mut crashes) = (Vec::new(), 0);
        loop {
            tokio::select! {
                _ = source.move_to(&crashing) => break,
                () = hangs.notified() => crashes += 1,
            }
            // The lease of the mover expires.
            let lock = RecordKey::new("mover", source.name.as_str());
            let expire = RecordWrite::new(lock, WriteCondition::Always, None);
            source
                .queue
                .state_store()
                .unwrap()
                .write(vec![expire])
                .await
                .unwrap();
            if has_workers {
                ran.extend(target.work_all().await);
            }
        }
        ran.extend(target.work_all().await);
        assert!(crashes >= 6, "{crashes}");
        assert_eq!(source.live().await, 0);
        let [a, mut b, mut plain] = ['a', 'b', 'p'].map(|key| of_key(&ran, key));
        if has_workers {
            b.dedup();
            plain.dedup();
        }
        assert_eq!(
            [a, b, plain].concat().join(" "),
            "a1 a2 a3 a4 b1 b2 b3 b4 p1"
        );
    }
}

async fn jobs_that_stay_keep_the_rest_of_their_key(source: End, target: End) {
    source
        .fill(["r1", "r2"].map(|label| source.ordered(label)))
        .await;
    let running = source.next().await;
    let large = source.ordered("a2").header("pad", "x".repeat(1_000));
    let ids = source
        .fill([
            source.ordered("a1"),
            large,
            source.ordered("a3"),
            source.job("p1"),
        ])
        .await;
    let small = target.altered(|can| can.max_payload = 1_000, |_| Fate::Pass);

    let report = source.move_to(&small).await;
    let left: Vec<_> = report
        .left
        .iter()
        .map(|left| (left.count, left.example))
        .collect();
    assert_eq!((report.jobs, left), (2, vec![(1, Some(ids[1])), (3, None)]));
    assert_eq!(
        report.left[0].reason,
        "larger than the target's limit of 1000 bytes"
    );
    assert_eq!(of_key(&target.work_all().await, 'a'), ["a1"]);
    source.settle(running, Verdict::Ack).await;
    let ran = source.work_all().await;
    assert_eq!(
        [of_key(&ran, 'a'), of_key(&ran, 'r')].concat(),
        ["a2", "a3", "r2"]
    );
}

async fn a_job_that_starts_meanwhile_is_not_removed(source: End, _: End) {
    source.job("p1").await.unwrap();
    let export = source
        .queue
        .driver()
        .transfer()
        .unwrap()
        .export(&source.name);
    let mut export = export.await.unwrap().unwrap();
    assert_eq!(export.next().await.unwrap().len(), 1);
    source.next().await;
    source.job("p2").await.unwrap();
    assert_eq!(export.remove(&[0]).await.unwrap(), 0);
    assert_eq!(source.live().await, 2);
}

async fn pages_are_bounded_and_pass_jobs_that_stay(source: End, _: End) {
    let mut large = source.job("large").into_new_job().unwrap();
    large.body = vec![b'x'; ExportedJob::PAGE_BYTES].into();
    source.queue.driver().push(vec![large]).await.unwrap();
    let labels: Vec<_> = (0..ExportedJob::PAGE_JOBS + 10)
        .map(|n| format!("a{n}"))
        .collect();
    source
        .fill(labels.iter().map(|label| source.ordered(label)))
        .await;
    if source.queue.capabilities().durable {
        let export = source
            .queue
            .driver()
            .transfer()
            .unwrap()
            .export(&source.name);
        assert_eq!(
            export.await.unwrap().unwrap().next().await.unwrap().len(),
            1
        );
    }
    let target = End::new("memory", &source.name).await;
    let small = target.altered(
        |can| can.max_payload = 1_000,
        |jobs| {
            assert!(jobs.len() <= ExportedJob::PAGE_JOBS);
            Fate::Pass
        },
    );
    let report = source.move_to(&small).await;
    assert_eq!((report.left.len(), report.left[0].count), (1, 1));
    assert_eq!(target.work_all().await, labels);
    assert_eq!(source.move_to(&target).await.jobs, 1);
}

async fn the_source_is_refused_as_the_target(source: End, _: End) {
    source.job("p1").unique_key("u").await.unwrap();
    let disguised = source.altered(|can| can.driver = "other", |_| Fate::Pass);
    let error = source.mover(&disguised).run().await.unwrap_err();
    assert!(error.to_string().contains("the same backend"), "{error}");
    assert_eq!(source.live().await, 1);
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn an_outbox_forwards_what_is_committed() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Label(String);
    impl goqueue::Job for Label {
        const NAME: &'static str = "moved";
    }

    let (source, target) = pair("postgres", "redis").await;
    let mut connection = PgConnection::connect(&url("GOQUEUE_TEST_POSTGRES_URL"))
        .await
        .unwrap();
    let program = async {
        for (text, commits) in [("rolled back", false), ("committed", true)] {
            let mut tx = connection.begin().await.unwrap();
            let job = source.queue.enqueue_in(&mut tx, Label(text.into()));
            let id = job.queue(source.name.as_str()).await.unwrap().id();
            // The mover passes the row of the open transaction.
            source.job("later").await.unwrap();
            assert_eq!(target.work(1).await, ["later"]);
            if commits {
                tx.commit().await.unwrap();
                let job = target.next().await;
                assert_eq!((job.lease.id, label(&job).as_str()), (id, text));
            } else {
                tx.rollback().await.unwrap();
            }
        }
    };
    let mover = source
        .mover(&target)
        .poll_interval(Duration::from_millis(20));
    let report = guarded(mover.forward_until(program)).await.unwrap();
    assert_eq!((report.jobs, source.live().await), (3, 0));
}
