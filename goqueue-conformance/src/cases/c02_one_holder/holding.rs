//! Valid leases.

use std::{collections::HashMap, time::Duration};

use goqueue_core::driver::{LeaseOutcome, Settlement, Verdict};
use tokio::time::Instant;

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, FAR, dead, retry},
};

pub(crate) async fn a_leased_job_is_not_delivered_again(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let holder = b.client();
    let other = b.another().await;
    let id = holder.put("job").await;

    let since = Instant::now();
    holder.take_briefly().await;
    let job = b.take_after(&other, since, b.lease()).await;
    promise!(
        job.lease.id == id && job.attempt == 2,
        "when the lease expires, the job is redelivered as attempt 2";
        "{job:?}"
    );
}

pub(crate) async fn an_extended_lease_holds(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let mut holder = b.client();
    let other = b.another().await;
    holder.put("job").await;
    holder.lease = b.timing.renewable();
    let job = holder.take_one().await;

    for _ in 0..3 {
        let outcome = holder.extend(&job.lease, FAR).await;
        promise!(outcome == LeaseOutcome::Done, "extending a valid lease returns Done"; "{outcome:?}");
        b.elapse(holder.lease * 2 / 5).await;
        other.finds_nothing("the lease was extended").await;
    }

    let since = Instant::now();
    holder.extend(&job.lease, b.lease()).await;
    let again = b.take_after(&other, since, b.lease()).await;
    promise!(again.attempt == 2, "extensions do not count as deliveries (attempt 2)"; "{again:?}");
}

pub(crate) async fn an_extension_counts_from_now(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let holder = b.client();
    let other = b.another().await;
    holder.put("job").await;
    let job = holder.take_one().await;

    holder.extend(&job.lease, FAR).await;
    holder.extend(&job.lease, b.lease()).await;
    b.elapse(b.lease()).await;

    let again = other.take_one().await;
    promise!(
        again.attempt == 2,
        "an extended lease expires one lease after the last extension";
        "{again:?}"
    );
}

pub(crate) async fn an_expired_lease_returns_what_happened_to_the_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    client.put("job").await;
    let job = client.take_briefly().await;
    b.elapse(b.lease() + b.timing.tolerance).await;

    match client.settle(&job.lease, Verdict::Ack).await {
        LeaseOutcome::Done => client.is_over(0).await,
        LeaseOutcome::Lost => {
            let again = client.take_one().await;
            client.ack(&again.lease).await;
            client.is_over(0).await;
        }
    }
}

pub(crate) async fn a_batch_returns_one_outcome_per_lease(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    for name in ["stale", "acked", "retried", "released", "dead"] {
        client.put(name).await;
    }

    let mut leases = HashMap::new();
    for job in client.take(5).await {
        leases.insert(String::from_utf8_lossy(&job.body).into_owned(), job.lease);
    }
    client.ack(&leases["stale"]).await;

    let settlement = |name: &str, verdict: Verdict| Settlement {
        lease: leases[name].clone(),
        verdict,
    };
    let later = FAR;
    let outcomes = client
        .driver
        .settle(vec![
            settlement("acked", Verdict::Ack),
            settlement("stale", retry(Duration::ZERO)),
            settlement("retried", retry(later)),
            settlement("released", Verdict::Release { delay: later }),
            settlement("dead", dead()),
        ])
        .await;

    use LeaseOutcome::{Done, Lost};
    let is_right = match &outcomes {
        Ok(outcomes) if b.can().stale_settle => *outcomes == [Done, Lost, Done, Done, Done],
        Ok(outcomes) => outcomes.len() == 5 && outcomes.iter().filter(|o| **o == Done).count() >= 4,
        Err(_) => false,
    };
    promise!(
        is_right,
        "settling a mixed batch returns [Done, Lost, Done, Done, Done], in the order of the call";
        "{outcomes:?}"
    );
    client
        .holds("two waiting jobs and one dead letter", [0, 2, 0, 1])
        .await;

    let no_answers = client.driver.settle(Vec::new()).await;
    promise!(
        matches!(&no_answers, Ok(answers) if answers.is_empty()),
        "an empty batch returns no outcomes";
        "{no_answers:?}"
    );
}
