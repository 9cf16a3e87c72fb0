//! Stale leases.

use std::time::Duration;

use goqueue_core::{
    JobId,
    driver::{Lease, LeaseOutcome, Reserved, Settlement, Verdict},
};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Client, FAR, dead, retry},
};

pub(crate) async fn a_stale_ack_changes_nothing(h: &dyn Harness) {
    stale(h, Verdict::Ack).await;
}

pub(crate) async fn a_stale_retry_changes_nothing(h: &dyn Harness) {
    stale(h, retry(Duration::ZERO)).await;
}

pub(crate) async fn a_stale_release_changes_nothing(h: &dyn Harness) {
    stale(
        h,
        Verdict::Release {
            delay: Duration::ZERO,
        },
    )
    .await;
}

pub(crate) async fn a_stale_dead_letter_changes_nothing(h: &dyn Harness) {
    stale(h, dead()).await;
}

pub(crate) async fn a_stale_extension_changes_nothing(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let old = b.client();
    let new = b.another().await;
    let (stale, held) = overtaken(&b, &old, &new).await;

    new.extend(&held.lease, b.lease()).await;
    let outcome = old.extend(&stale.lease, FAR).await;
    is_lost(&b, outcome, "an extension");

    b.elapse(b.lease()).await;
    let third = old.take_one().await;
    promise!(
        third.attempt == 3,
        "a stale extension does not change when the current lease expires (attempt 3)";
        "{third:?}"
    );

    is_lost(&b, new.settle(&held.lease, Verdict::Ack).await, "an ack");
    old.ack(&third.lease).await;
    old.is_over(0).await;
}

pub(crate) async fn a_stale_lease_next_to_the_current_one_is_lost(h: &dyn Harness) {
    use LeaseOutcome::{Done, Lost};

    let b = Bench::new(h).await;
    let client = b.client();
    let (stale, held) = overtaken(&b, &client, &client).await;

    let leases = vec![stale.lease.clone(), held.lease.clone()];
    let extended = client.driver.extend(leases, FAR).await;
    promise!(
        matches!(extended.as_deref(), Ok([Lost, Done])) || !b.can().stale_settle,
        "extending the old and the current lease of a job in one call returns [Lost, Done]";
        "{extended:?}"
    );

    let ends = [stale.lease, held.lease].map(|lease| Settlement {
        lease,
        verdict: Verdict::Ack,
    });
    let settled = client.driver.settle(ends.into()).await;
    promise!(
        matches!(settled.as_deref(), Ok([Lost, Done])) || !b.can().stale_settle,
        "acking the old and the current lease of a job in one call returns [Lost, Done]";
        "{settled:?}"
    );
    client.is_over(0).await;
}

async fn stale(h: &dyn Harness, verdict: Verdict) {
    let b = Bench::new(h).await;
    let old = b.client();
    let new = b.another().await;
    let (stale, held) = overtaken(&b, &old, &new).await;

    let what = format!("{verdict:?}");
    let outcome = old.settle(&stale.lease, verdict).await;
    is_lost(&b, outcome, &what);

    old.finds_nothing(&format!(
        "after a stale {what} the job is still leased by the second worker"
    ))
    .await;
    new.counts("one running job and nothing else", |stats| {
        (stats.ready, stats.scheduled, stats.running, stats.dead) == (0, 0, 1, 0)
    })
    .await;

    let outcome = new.extend(&held.lease, FAR).await;
    promise!(
        outcome == LeaseOutcome::Done,
        "after a stale {what} the current lease can be extended";
        "{outcome:?}"
    );

    new.ack(&held.lease).await;
    new.is_over(0).await;
}

/// Reserves a job as `old`, lets the lease expire, and reserves the job again as `new`.
async fn overtaken(b: &Bench<'_>, old: &Client, new: &Client) -> (Reserved, Reserved) {
    old.put("job").await;
    let stale = old.take_briefly().await;
    b.elapse(b.lease()).await;
    let held = new.take_one().await;
    (stale, held)
}

fn is_lost(b: &Bench<'_>, outcome: LeaseOutcome, what: &str) {
    promise!(
        outcome == LeaseOutcome::Lost || !b.can().stale_settle,
        "{what} with a lease that is not valid returns Lost";
        "{outcome:?}"
    );
}

pub(crate) async fn a_settled_lease_is_lost(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().stale_settle {
        return stale_settlements_may_pass(&b).await;
    }

    let client = b.client();
    let later = FAR;
    let endings = [
        Verdict::Ack,
        retry(later),
        Verdict::Release { delay: later },
        dead(),
    ];

    for ending in endings {
        client.put("job").await;
        let job = client.take_one().await;
        client.end(&job.lease, ending.clone()).await;

        for again in [Verdict::Ack, retry(Duration::ZERO), dead()] {
            let told = format!("{again:?} after {ending:?}");
            is_lost(&b, client.settle(&job.lease, again).await, &told);
        }
        is_lost(
            &b,
            client.extend(&job.lease, b.lease()).await,
            "an extension",
        );
        client
            .finds_nothing(&format!("the job was settled with {ending:?}"))
            .await;
    }

    client
        .holds("two waiting jobs and one dead letter", [0, 2, 0, 1])
        .await;
}

pub(crate) async fn an_unknown_lease_is_lost(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().stale_settle {
        return stale_settlements_may_pass(&b).await;
    }

    let client = b.client();
    client.put("one").await;
    client.put("two").await;
    let jobs = client.take(2).await;
    let swapped = Lease {
        token: jobs[1].lease.token.clone(),
        ..jobs[0].lease.clone()
    };
    let unknown = Lease {
        id: JobId::new(),
        ..jobs[0].lease.clone()
    };

    for lease in [&swapped, &unknown] {
        for verdict in [Verdict::Ack, retry(Duration::ZERO), dead()] {
            let told = format!("{verdict:?} (made-up {lease:?})");
            is_lost(&b, client.settle(lease, verdict).await, &told);
        }
        is_lost(&b, client.extend(lease, b.lease()).await, "an extension");
    }

    client.finds_nothing("both jobs are still leased").await;
    client.ack(&jobs[0].lease).await;
    client.ack(&jobs[1].lease).await;
    client.is_over(0).await;
}

/// Checks that a stale settlement does not bring a job back on backends that may accept it.
async fn stale_settlements_may_pass(b: &Bench<'_>) {
    let client = b.client();
    client.put("job").await;
    let job = client.take_one().await;
    client.ack(&job.lease).await;
    let _ = client.settle(&job.lease, retry(Duration::ZERO)).await;
    client.finds_nothing("the job is acked").await;
}
