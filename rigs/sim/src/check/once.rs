//! An effect with `once_in` happens once for a job, and before its handler takes it as done.

use std::{collections::BTreeMap, time::Duration};

use goqueue::JobId;

use super::{Found, at, exceptions::Exception::ReceiptExpired, model::Model};
use crate::history::{Event, Time};

/// How long a receipt is certainly kept beyond the planned wait of its job.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Returns whether a job had been due for a year before it started the run that it is in at this
/// time.
fn may_have_expired(model: &Model<'_>, id: JobId, time: Time) -> bool {
    model.life_at(id, time).is_some_and(|life| {
        let mut earlier = life.runs().rev().filter(|run| run.start < time).skip(1);
        earlier
            .next()
            .is_some_and(|run| life.due_after(run).saturating_add(YEAR) < time)
    })
}

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    let mut effects = BTreeMap::new();
    for line in &model.history.lines {
        match line.event {
            Event::Effect(id) => {
                if let Some(first) = effects.insert(id, line.at)
                    && !model.excuses(ReceiptExpired, may_have_expired(model, id, line.at))
                {
                    let (job, first, second) = (model.keys[&id], at(first), at(line.at));
                    let text = format!("{job:?} had its effect at {first} and at {second}");
                    found.add("effect twice", text);
                }
            }
            Event::EffectDone(id) if !effects.contains_key(&id) => {
                let (job, time) = (model.keys[&id], at(line.at));
                let text = format!("{job:?} left out its effect at {time}, and had not had it");
                found.add("effect lost", text);
            }
            _ => {}
        }
    }
}
