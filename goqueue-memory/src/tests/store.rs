//! What the store does beyond the conformance suite. Other drivers are compared with it.

use goqueue_core::Error;

use super::*;

#[test]
fn jobs_run_in_the_order_in_which_they_became_due() {
    let mut store = Store::default();
    store.put([
        job("lost"),
        delayed("3s", 3 * SECOND),
        delayed("1s", SECOND),
    ]);
    assert_eq!(store.q().claim(1, 2 * SECOND).jobs.len(), 1);

    store.put([job("now")]);
    store.advance(2 * SECOND);
    store.put([job("2s")]);
    store.advance(2 * SECOND);
    store.put([job("4s")]);

    let jobs = store.take(9);
    assert_eq!(labels(&jobs), ["now", "1s", "lost", "2s", "3s", "4s"]);
    assert_eq!((jobs[2].attempt, jobs[2].lost), (2, 1));

    // A released job returns to its position, a retried one goes to the end.
    store.end(&jobs[1], retry(Duration::ZERO));
    store.end(&jobs[4], release(Duration::ZERO));
    store.end(&jobs[3], release(Duration::ZERO));
    assert_eq!(labels(&store.take(9)), ["2s", "3s", "1s"]);
}

#[test]
fn a_claim_tells_when_the_next_job_is_due() {
    let mut store = Store::default();
    let claim = |store: &mut Store| {
        let claim = store.q().claim(1, MINUTE);
        (claim.jobs.len(), claim.has_more, claim.next)
    };

    assert_eq!(claim(&mut store), (0, false, None));

    store.put([job("a"), job("b"), delayed("c", 2 * MINUTE)]);
    assert_eq!(claim(&mut store), (1, true, Some(Duration::ZERO)));

    store.advance(SECOND);
    assert_eq!(claim(&mut store), (1, false, Some(MINUTE - SECOND)));
}

#[test]
fn an_expired_lease_is_valid_until_the_job_is_claimed_again() {
    let mut store = Store::default();
    store.put([job("a"), job("b")]);
    let jobs = store.take(2);

    store.advance(MINUTE);
    assert_eq!(store.end(&jobs[0], Verdict::Ack), LeaseOutcome::Done);

    assert_eq!(labels(&store.take(9)), ["b"]);
    assert_eq!(store.end(&jobs[1], Verdict::Ack), LeaseOutcome::Lost);
    assert_eq!(store.q().extend(&jobs[1].lease, MINUTE), LeaseOutcome::Lost);
}

#[test]
fn an_unblocked_job_takes_the_position_of_its_push() {
    let mut store = Store::default();
    store.put([keyed("a1", "a"), job("x"), keyed("a2", "a"), job("y")]);
    store.put([NewJob {
        delay: SECOND,
        ..keyed("a3", "a")
    }]);

    let first = store.take_one();
    let all = PageRequest::first(9);
    assert_eq!(store.peeked(JobState::Ready, &all).0, ["x", "a2", "y"]);
    assert_eq!(store.peeked(JobState::Scheduled, &all).0, ["a3"]);

    store.end(&first, Verdict::Ack);
    let jobs = store.take(9);
    assert_eq!(labels(&jobs), ["x", "a2", "y"]);

    store.end(&jobs[1], Verdict::Ack);
    assert!(store.take(9).is_empty(), "a3 is not due");
    store.advance(SECOND);
    assert_eq!(labels(&store.take(9)), ["a3"]);
}

#[test]
fn a_requeued_job_is_the_last_of_its_ordering_key() {
    let mut store = Store::default();
    store.put([keyed("a1", "a"), keyed("a2", "a")]);
    let first = store.take_one();
    store.end(&first, dead());

    assert_eq!(store.q().requeue_dead(Selection::All), 1);
    let second = store.take(9);
    assert_eq!(labels(&second), ["a2"]);

    store.end(&second[0], Verdict::Ack);
    let first = store.take_one();
    assert_eq!(
        (labels(std::slice::from_ref(&first)), first.attempt),
        (vec!["a1"], 1)
    );
}

#[test]
fn a_purge_leaves_the_keys_of_running_jobs() {
    let mut store = Store::default();
    store.put([NewJob {
        ordering_key: Some("a".into()),
        ..unique("running", "u", Duration::ZERO)
    }]);
    let running = store.take_one();
    store.put([keyed("a2", "a"), unique("b", "v", MINUTE)]);

    assert_eq!(store.q().purge(), 2);
    assert!(!is_stored(&store.push(unique("c", "u", Duration::ZERO))));

    store.put([unique("c", "v", Duration::ZERO), keyed("a3", "a")]);
    assert_eq!(labels(&store.take(9)), ["c"]);

    store.end(&running, Verdict::Ack);
    assert_eq!(labels(&store.take(9)), ["a3"]);
}

#[test]
fn the_end_of_a_hold_does_not_free_the_key_of_a_requeued_job() {
    let mut store = Store::default();
    let id = store.put_dead(unique("a", "k", MINUTE));
    assert_eq!(store.q().requeue_dead(Selection::All), 1);

    store.advance(MINUTE);
    store.q().clean_up(MINUTE);
    let again = store.push(unique("b", "k", MINUTE));
    assert!(matches!(again, PushOutcome::Duplicate(of) if of == id));
}

#[test]
fn maintenance_removes_what_has_expired() {
    let driver = MemoryDriver::builder().retention(MINUTE).build().unwrap();
    let mut store = driver.store().unwrap();
    store.put_dead(unique("a", "k", 2 * MINUTE));
    store.advance(SECOND);
    store.put_dead(job("b"));

    store.advance(MINUTE - SECOND);
    assert_eq!(store.q().clean_up(MINUTE), 1);
    assert_eq!(store.q().stats().dead, 1);
    assert_eq!(store.q().unique_keys.len(), 1);

    store.advance(MINUTE);
    assert_eq!(store.q().clean_up(MINUTE), 1);
    assert_eq!(store.q().unique_keys.len(), 0);
}

#[test]
fn a_page_starts_where_the_previous_one_ended() {
    let mut store = Store::default();
    store.put((0..6).map(|n| job(&n.to_string())));
    let (first, next) = store.peeked(JobState::Ready, &PageRequest::first(2));
    assert_eq!(first, ["0", "1"]);

    // The last job of the page is claimed, and an earlier one is released.
    let jobs = store.take(3);
    store.end(&jobs[0], release(Duration::ZERO));

    let page = |after: &str| PageRequest {
        limit: 3,
        after: Some(after.into()),
    };
    let rest = store.peeked(JobState::Ready, &page(&next.unwrap()));
    assert_eq!(rest, (["3", "4", "5"].map(String::from).into(), None));

    for cursor in ["", "1", "1.x", "1.2.3"] {
        let error = store.q().peek(JobState::Ready, &page(cursor));
        let expected =
            format!("invalid page cursor `{cursor}`: expected the `next` of the previous page");
        assert_eq!(error.unwrap_err().to_string(), expected);
    }
}

#[test]
fn capacity_counts_live_jobs_and_dead_letters_of_all_queues() {
    let driver = MemoryDriver::builder().capacity(3).build().unwrap();
    let mut store = driver.store().unwrap();
    let is_full = |store: &mut Store| match store.push(job("more")) {
        PushOutcome::Refused(error) => {
            assert!(error.is_transient());
            matches!(error, Error::QueueFull { queue, capacity: 3 } if queue == "q")
        }
        _ => false,
    };

    let elsewhere = NewJob {
        queue: name("other"),
        ..job("a")
    };
    store.put_dead(job("b"));
    store.put([elsewhere, unique("c", "k", Duration::ZERO)]);
    assert!(is_full(&mut store));

    let again = store.push(unique("d", "k", Duration::ZERO));
    assert!(matches!(again, PushOutcome::Duplicate(_)), "{again:?}");

    // Requeueing needs no room.
    assert_eq!(store.q().requeue_dead(Selection::All), 1);
    assert!(is_full(&mut store));

    let job = store.take_one();
    store.end(&job, Verdict::Ack);
    assert!(!is_full(&mut store), "a job has ended");
    assert!(is_full(&mut store));

    store.queue(&name("other")).purge();
    store.put_dead(keyed("e", "k"));
    assert!(is_full(&mut store));

    store.q().delete_dead(Selection::All);
    assert!(!is_full(&mut store), "a dead letter was deleted");
}

#[test]
fn a_capacity_out_of_range_is_refused() {
    for given in [0, crate::MAX_CAPACITY + 1] {
        let error = MemoryDriver::builder().capacity(given).build().unwrap_err();
        let expected = format!("invalid setting `capacity`: expected 1 to 2147483648, got {given}");
        assert_eq!(error.to_string(), expected);
    }
}
