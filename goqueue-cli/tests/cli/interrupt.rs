//! Interrupted long operations lose nothing, and continue when they are run again.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Read},
    process::Stdio,
    time::Duration,
};

use goqueue::{
    JobId, Queue,
    driver::{ClaimRequest, QueueShare},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    gate::Gate,
    jobs::{counts, mail, many_die},
    places::{Kind, Place, on_backends},
};

/// More than three steps of the command.
const LETTERS: u64 = 610;

/// Runs the command and sends it a signal once it has moved some dead letters. Returns its exit
/// code and its standard error.
async fn stopped(
    place: &Place,
    queue: &Queue,
    args: &[&str],
    signal: Signal,
) -> (Option<i32>, String) {
    let before = counts(queue).await;
    let (mut gate, mut command) = Gate::before(place, args).await;
    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    gate.hold_after_change(queue, before).await;
    kill(Pid::from_raw(child.id().try_into().unwrap()), signal).unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap());
    let mut said = String::new();
    if signal != Signal::SIGKILL {
        while !said.contains("stopping after this step") {
            assert!(stderr.read_line(&mut said).unwrap() > 0, "{said}");
        }
        gate.open();
    }
    stderr.read_to_string(&mut said).unwrap();
    (child.wait().unwrap().code(), said)
}

/// Stops a retry with Ctrl-C: it reports the interruption, and each job exists once.
async fn stopped_half_way(place: &Place, queue: &Queue, retry: &[&str], letters: u64) {
    let (code, said) = stopped(place, queue, retry, Signal::SIGINT).await;
    assert_eq!(code, Some(1), "{said}");
    let advice = "goqueue: interrupted\n  help: the rest is unchanged";
    assert!(said.contains(advice), "{said}");
    let (ready, dead) = counts(queue).await;
    assert_eq!(ready + dead, letters);
    assert!(
        ready > 0 && dead > 0,
        "{ready} ready, {dead} dead: not half-way"
    );
}

on_backends!(a_retry_that_is_stopped_loses_nothing_and_goes_on: redis, mysql, postgres);
async fn a_retry_that_is_stopped_loses_nothing_and_goes_on(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    many_die(&queue, LETTERS as usize).await;
    let retry = ["dead", "retry", "mail", "--all"];

    stopped_half_way(&place, &queue, &retry, LETTERS).await;

    let (code, _) = stopped(&place, &queue, &retry, Signal::SIGKILL).await;
    assert_eq!(code, None);
    let (ready, dead) = counts(&queue).await;
    assert_eq!(ready + dead, LETTERS);

    place.run(&retry).out();
    assert_eq!(counts(&queue).await, (LETTERS, 0));
    place.leave().await;
}

/// Reserves all ready jobs, and returns their IDs.
async fn take_all(queue: &Queue) -> Vec<JobId> {
    let request = ClaimRequest::new(vec![QueueShare::new(mail(), 100)], Duration::from_secs(600));
    let jobs = queue.driver().claim(request).await.unwrap().remove(0).jobs;
    jobs.into_iter().map(|job| job.lease.id).collect()
}

on_backends!(a_scan_that_is_stopped_loses_nothing_and_goes_on: sqs, sqs_fifo);
async fn a_scan_that_is_stopped_loses_nothing_and_goes_on(kind: Kind) {
    const LETTERS: u64 = 60;
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    many_die(&queue, LETTERS as usize).await;
    let retry = ["dead", "retry", "mail", "--all"];

    // It ends between two batches: each job exists once, and none is hidden.
    stopped_half_way(&place, &queue, &retry, LETTERS).await;
    // A filtered retry hides the dead letters that it reads, and shows them again.
    let some = ["dead", "retry", "mail", "--name", "mail.welcome"];
    let (code, said) = stopped(&place, &queue, &some, Signal::SIGTERM).await;
    assert_eq!(code, Some(1), "{said}");
    let (ready, dead) = counts(&queue).await;
    assert_eq!(ready + dead, LETTERS);
    let listed = place
        .run(&["dead", "list", "mail", "--limit", "1000", "--json"])
        .json();
    let listed = listed["dead_letters"].as_array().unwrap().len();
    assert_eq!(listed as u64, dead, "some are hidden");

    // A crash leaves the current batch in both queues, and hidden for a minute.
    let (code, _) = stopped(&place, &queue, &retry, Signal::SIGKILL).await;
    assert_eq!(code, None);
    let (ready, dead) = counts(&queue).await;
    assert!(
        (LETTERS..=LETTERS + 10).contains(&(ready + dead)),
        "{ready} + {dead}"
    );
    place.run(&["dead", "list", "mail"]).out();
    place.run(&retry).out();

    let ids = take_all(&queue).await;
    assert!(ids.len() as u64 <= LETTERS + 10, "{}", ids.len());
    let distinct: BTreeSet<JobId> = ids.into_iter().collect();
    assert_eq!(distinct.len() as u64, LETTERS);
    place.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_removal_that_is_stopped_goes_on() {
    let place = Place::new(Kind::Redis).await;
    let queue = place.queue().await;
    many_die(&queue, LETTERS as usize).await;
    let purge = ["dead", "purge", "mail", "--yes"];
    let (code, said) = stopped(&place, &queue, &purge, Signal::SIGTERM).await;
    assert_eq!(code, Some(1), "{said}");
    let (_, left) = counts(&queue).await;
    assert!(left > 0 && left < LETTERS, "{left}: not half-way");
    let purged = place.run(&purge).out();
    assert_eq!(
        purged,
        format!("deleted {left} dead letters from queue `mail`\n")
    );
    assert_eq!(counts(&queue).await, (0, 0));
    place.leave().await;
}
