//! A job kills its worker, in a burst of 30 healthy ones.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::sleep;

use super::fleet::{Fleet, MINUTE, SECOND, Work};

#[derive(Debug)]
struct Incident {
    crashes: usize,
    /// Of a mail.
    longest_wait: Duration,
    /// Until the last job of the burst has ended, rounded up to minutes.
    length: Duration,
}

/// Runs a burst beside a mail each second.
async fn burst(
    workers: usize,
    neighbours: Duration,
    killer: Duration,
    mail_queue: &'static str,
) -> Incident {
    let mut fleet = Fleet::new();
    let mut jobs = Vec::new();
    for _ in 0..15 {
        jobs.push(fleet.enqueue(Work::Takes(neighbours)).await);
    }
    let killer = fleet.enqueue(Work::KillsAfter(killer)).await;
    jobs.push(killer);
    for _ in 0..15 {
        jobs.push(fleet.enqueue(Work::Takes(neighbours)).await);
    }

    fleet.supervise(workers);
    fleet.send_mails(mail_queue);
    assert_eq!(fleet.dead_after(&jobs).await, [killer].into());

    let seen = fleet.seen.lock();
    let incident = Incident {
        crashes: seen.crashes,
        longest_wait: seen.longest_wait,
        length: fleet.elapsed(),
    };
    println!("{incident:?}");
    incident
}

#[tokio::test(start_paused = true)]
async fn mails_go_on_beside_short_neighbours() {
    for workers in [1, 3] {
        for neighbours in [SECOND, SECOND * 30] {
            for mail_queue in ["mail", "default"] {
                let seen = burst(workers, neighbours, SECOND / 2, mail_queue).await;
                assert_eq!(seen.crashes, 3, "the default of `max_lost_workers`");
                assert!(seen.longest_wait <= SECOND * 10, "{seen:?}");
            }
        }
    }
}

/// One after the other, the neighbours would take five hours.
async fn long_neighbours_overlap(workers: usize) {
    let seen = burst(workers, MINUTE * 10, SECOND / 2, "mail").await;
    // One more than the limit, if the killer's first turn comes beside cleared jobs.
    assert!(seen.crashes <= 4, "{seen:?}");
    assert!(seen.longest_wait <= SECOND * 10, "{seen:?}");
    assert!(seen.length <= MINUTE * 75, "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn mails_go_on_beside_long_neighbours_with_one_worker() {
    long_neighbours_overlap(1).await;
}

#[tokio::test(start_paused = true)]
async fn mails_go_on_beside_long_neighbours_with_three_workers() {
    long_neighbours_overlap(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_job_that_takes_long_to_crash_is_found_too() {
    for (workers, longest) in [(1, SECOND * 90), (3, SECOND * 10)] {
        for killer in [SECOND * 20, SECOND * 65, MINUTE * 5] {
            let seen = burst(workers, SECOND * 30, killer, "mail").await;
            // One more than the limit, and one for each that comes while the worker is open.
            assert!(seen.crashes <= 6, "{seen:?}");
            assert!(seen.longest_wait <= longest, "{seen:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_neighbours_survive_a_killer_that_outlasts_its_first_turn() {
    let seen = burst(1, MINUTE * 10, MINUTE * 3, "mail").await;
    assert!(seen.longest_wait <= SECOND * 90, "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn the_killer_is_found_by_a_worker_that_always_has_long_jobs() {
    let crashes = beside_long_jobs(SECOND / 2).await;
    assert_eq!(crashes, 5, "the limit, and two beside long jobs");

    // It may crash while the worker is open, or waits for the jobs that it has started then.
    let crashes = beside_long_jobs(SECOND * 100).await;
    assert!(crashes >= 5, "{crashes}");
}

/// Enqueues a killer, and then a job of three minutes every half minute. Returns the number of
/// crashes.
async fn beside_long_jobs(crash: Duration) -> usize {
    let mut fleet = Fleet::new();
    let killer = fleet.enqueue(Work::KillsAfter(crash)).await;
    fleet.supervise(1);
    fleet.send_mails("mail");

    let mut jobs = vec![killer];
    for _ in 0..30 {
        jobs.push(fleet.enqueue(Work::Takes(MINUTE * 3)).await);
        sleep(SECOND * 30).await;
    }
    assert_eq!(fleet.dead_after(&jobs).await, [killer].into());

    let seen = fleet.seen.lock();
    assert!(seen.longest_wait <= SECOND * 90, "{seen:?}");
    seen.crashes
}

#[tokio::test(start_paused = true)]
async fn long_jobs_survive_a_row_of_killers() {
    // The slow ones outlast the time for which a suspect waits for other jobs.
    let rows = [
        (40, SECOND / 10, SECOND * 25),
        (10, SECOND * 45, MINUTE * 2),
    ];
    for (workers, (number, crash, apart)) in [(1, rows[0]), (3, rows[0]), (1, rows[1])] {
        let mut fleet = Fleet::new();
        let mut jobs = Vec::new();
        for _ in 0..5 {
            jobs.push(fleet.enqueue(Work::Takes(MINUTE * 10)).await);
        }
        fleet.supervise(workers);

        let mut killers = BTreeSet::new();
        for _ in 0..number {
            killers.insert(fleet.enqueue(Work::KillsAfter(crash)).await);
            sleep(apart).await;
        }
        jobs.extend(&killers);
        assert_eq!(fleet.dead_after(&jobs).await, killers, "{workers} workers");
    }
}
