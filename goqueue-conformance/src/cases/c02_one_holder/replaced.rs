//! Leases that get another token.
#![allow(
    deprecated,
    reason = "a driver that has this call must keep its promises"
)]

use std::{collections::BTreeSet, time::Duration};

use goqueue_core::{
    Error,
    driver::{Lease, LeaseOutcome, Settlement, UniqueCapability, Verdict},
};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, Client, FAR},
};

async fn is_supported(client: &Client) -> bool {
    let replaced = client.driver.replace_tokens(Vec::new()).await;
    !matches!(replaced, Err(Error::Unsupported { .. }))
}

async fn replace(client: &Client, leases: &[Lease]) -> Vec<Lease> {
    let replaced = client.driver.replace_tokens(leases.to_vec()).await;
    promise!(
        replaced.as_ref().is_ok_and(|new| new.len() == leases.len()),
        "replacing tokens returns one lease for each";
        "{replaced:?}"
    );
    replaced.unwrap_or_default()
}

async fn cannot_release(client: &Client, stale: &Lease) {
    let delay = Duration::ZERO;
    let outcome = client.settle(stale, Verdict::Release { delay }).await;
    promise!(
        outcome == LeaseOutcome::Lost,
        "a release with a stale token is lost";
        "{outcome:?}"
    );
}

pub(crate) async fn a_replaced_token_is_stale(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    if !is_supported(&client).await {
        return not_applicable("the driver does not replace tokens");
    }

    client.put("plain").await;
    let mut keyed = match b.can().unique {
        UniqueCapability::Exact => client.unique("key", Duration::ZERO),
        _ => client.job("keyed"),
    };
    keyed.ordering_key = b.can().ordering.then(|| "key".into());
    client.store(keyed.clone()).await;

    let first = Vec::from_iter(client.take(2).await.into_iter().map(|job| job.lease));
    replace(&client, &first).await;
    // The call is repeated, as if its reply had been lost.
    let second = replace(&client, &first).await;
    let third = replace(&client, &second).await;
    replace(&client, &first).await;

    for stale in first.iter().chain(&second) {
        cannot_release(&client, stale).await;
    }
    client.finds_nothing("both jobs are still leased").await;
    client.holds("both jobs are running", [0, 0, 2, 0]).await;

    for lease in &third {
        client.release(lease, Duration::ZERO).await;
    }
    let jobs = client.take(2).await;
    promise!(
        jobs.iter().all(|job| (job.attempt, job.lost) == (1, 0)),
        "replacing a token counts no attempt";
        "{jobs:?}"
    );

    for lease in replace(
        &client,
        &Vec::from_iter(jobs.into_iter().map(|job| job.lease)),
    )
    .await
    {
        client.ack(&lease).await;
    }

    // The ack has freed the job's unique key and its ordering key.
    client.store(keyed).await;
    client.ack(&client.take_one().await.lease).await;
    client.is_over(0).await;
}

pub(crate) async fn replacing_a_stale_token_changes_nothing(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    if !is_supported(&client).await {
        return not_applicable("the driver does not replace tokens");
    }

    client.put("job").await;
    let released = client.take_one().await.lease;
    client.release(&released, Duration::ZERO).await;
    let held = client.take_one().await.lease;

    for stale in replace(&client, &[released]).await {
        let outcome = client.extend(&stale, FAR).await;
        promise!(
            outcome == LeaseOutcome::Lost,
            "the lease that replaces a stale one is stale too";
            "{outcome:?}"
        );
        cannot_release(&client, &stale).await;
    }

    client.ack(&held).await;
    client.is_over(0).await;
}

pub(crate) async fn jobs_with_replaced_tokens_get_their_own_verdicts(h: &dyn Harness) {
    const JOBS: usize = 32;
    let b = Bench::new(h).await;
    let client = b.client();
    if !is_supported(&client).await {
        return not_applicable("the driver does not replace tokens");
    }

    let jobs = (0..JOBS).map(|_| client.job("job"));
    client.push_all(jobs.collect()).await;

    let mut settlements = Vec::new();
    let mut released = BTreeSet::new();
    for (number, job) in client.take(JOBS).await.into_iter().enumerate() {
        let mut lease = job.lease;
        for _ in 0..number % 3 {
            lease = replace(&client, &[lease]).await.remove(0);
        }
        let delay = if number % 2 == 0 { FAR } else { Duration::ZERO };
        released.extend(delay.is_zero().then_some(lease.id));
        let verdict = Verdict::Release { delay };
        settlements.push(Settlement { lease, verdict });
    }

    let settled = client.driver.settle(settlements).await;
    let ready = BTreeSet::from_iter(client.reserve(JOBS).await.iter().map(|job| job.lease.id));
    promise!(
        ready == released,
        "exactly the jobs that were released without a delay are ready";
        "{ready:?} instead of {released:?}, after {settled:?}"
    );
}
