//! Spends from the budget of a group. The jobs of a group in one process share their writes, and all
//! groups share their calls.

use futures_util::future::try_join;
use tokio::time::Instant;

use super::record::{LONGEST_PAUSE, Spending, budget_key};
use crate::{
    error::Result,
    limit::{
        LIMITS,
        catalog::{Catalog, catalog_key},
        units::account::{Account, Answer, FRESH, Refusal, Request},
    },
    store::{Attempt, Entry, Store, decode, until_written},
    window::MICROS_PER_MILLI,
};

impl Account {
    pub(in crate::features::flow::limit) async fn submit_for(
        &self,
        group: &str,
        request: Request,
    ) -> Result<Answer> {
        let store = self.queue.store(LIMITS)?.patient();
        let attempt = |requests| self.attempt_for(group, store, requests);
        let serve = |requests| until_written(requests, attempt);

        let combiner = store.combiner(&budget_key(&self.name, group));
        combiner.submit(request, serve).await
    }

    /// Applies the requests with at most one conditional write.
    async fn attempt_for(
        &self,
        group: &str,
        store: Store<'_>,
        requests: Vec<Request>,
    ) -> Result<Attempt<Vec<Answer>, Vec<Request>>> {
        let keys = [catalog_key(), budget_key(&self.name, group)];
        let read = store.read_all_shared(keys.to_vec());
        let (mut records, clock) = try_join(read, store.clock().read(store, FRESH)).await?;
        let mut entry = Entry::<Spending>::of(keys[1].clone(), records[1].take())?;
        let catalog: Catalog = decode(&keys[0], records[0].as_ref())?.unwrap_or_default();

        let limits = catalog.for_worker(&self.queue.config().limits);
        let Some(of_limit) = limits.get(&*self.name).and_then(|limit| limit.budget) else {
            return Ok(Attempt::Done(vec![Answer::OtherKind; requests.len()]));
        };
        let limit = &limits[&*self.name];

        let now = clock.earliest() * MICROS_PER_MILLI;
        let latest = clock.latest(Instant::now()) * MICROS_PER_MILLI;
        let before = entry.value.clone();
        let mut balance = entry.value.at(now, of_limit);

        // Corrections come first, since they decide what the other requests can have.
        let mut refunds = Vec::new();
        for request in &requests {
            match request {
                Request::Refund(refund) => refunds.push(&**refund),
                Request::Excess(units) => _ = balance.add(*units, latest),
                Request::Spend(_) | Request::Leave(_) => {}
            }
        }
        balance.refund(refunds.into_iter());

        let mut answers = Vec::new();
        for request in &requests {
            let Request::Spend(claim) = request else {
                answers.push(Answer::Noted);
                continue;
            };

            if claim.needs > u64::from(balance.budget.count()) {
                answers.push(Answer::Refused(Refusal::TooMany {
                    needs: claim.needs,
                    quota: balance.budget,
                }));
            } else if let Some(until) = balance.spend(claim.units, claim.needs, latest) {
                let limit = limit.clone().into();
                answers.push(Answer::Granted { until, limit });
            } else {
                let pause = balance.pause(LONGEST_PAUSE).unwrap_or_default();
                answers.push(Answer::OutOfBudget(pause));
            }
        }

        if entry.value == before {
            return Ok(Attempt::Done(answers));
        }

        let write = entry.write_at(now, of_limit);
        Ok(if store.write_shared(vec![write]).await? == [true] {
            Attempt::Done(answers)
        } else {
            Attempt::Conflict(requests)
        })
    }
}
