//! Parks the jobs of a group that is out of budget. Their handlers are not called, so they repeat no
//! work and use no start of a rate.

use std::{iter, sync::Arc, time::Duration};

use futures_util::future::try_join;

use super::record::{LONGEST_PAUSE, Spending, budget_key};
use crate::{
    context::{Attachment, JobContext},
    error::Result,
    limit::{LIMITS, Limits, Rate, units::account::FRESH},
    store::decode,
    window::MICROS_PER_MILLI,
    worker::{
        Shared, check_in_turn,
        hooks::{Admission, BeforeRun, Check, Refusal},
    },
};

pub(crate) struct Budgets(pub(crate) Arc<Limits>);

/// The names of the budgets that apply to a job.
#[derive(Debug)]
struct Applying(Vec<String>);

impl Attachment for Applying {}

impl JobContext {
    /// Returns the names of the budgets of this job's queue, if the job has a group.
    pub(in crate::features::flow) fn budgets(&self) -> &[String] {
        let applying = self.running().attachments.get::<Applying>();
        applying.map_or(&[], |names| &names.0)
    }
}

impl BeforeRun for Budgets {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let group = job.envelope().group.as_ref()?;
        let budgets = self.0.budgets_of(&job.running().lease().queue);
        if budgets.is_empty() || job.running().is_in_place() {
            return None;
        }

        let names = Applying(budgets.iter().map(|(name, _)| name.clone()).collect());
        job.running().attachments.add(Box::new(names));

        let admission = admit(shared, &group.key, budgets);
        Some(check_in_turn(shared, job, admission))
    }
}

async fn admit(shared: &Shared, group: &str, budgets: Vec<(String, Rate)>) -> Result<Admission> {
    let store = shared.queue.store(LIMITS)?;
    let keys = Vec::from_iter(budgets.iter().map(|(limit, _)| budget_key(limit, group)));
    let read = store.read_all_shared(keys.clone());
    let (records, clock) = try_join(read, store.clock().read(store, FRESH)).await?;
    let now = clock.earliest() * MICROS_PER_MILLI;

    // A test would need thousands of drains for a month.
    let longest = if shared.settings.skips_time() {
        Duration::MAX
    } else {
        LONGEST_PAUSE
    };

    for ((key, record), (_, budget)) in iter::zip(&keys, records).zip(budgets) {
        let mut spending: Spending = decode(key, record.as_ref())?.unwrap_or_default();
        if let Some(pause) = spending.at(now, budget).pause(longest) {
            return Ok(Err(Refusal::InTurn(pause)));
        }
    }
    Ok(Ok(()))
}
