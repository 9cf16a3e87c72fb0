//! A forwarded job is sent once, lives on its heartbeats, and ends with the result that its
//! endpoint was told is stored.

use goqueue::JobId;

use super::{Found, at, exceptions::Exception::*, model::Model, waits::excuses_lost_steps};
use crate::{
    history::{Event, Time},
    program::WaitSpec,
    world::{WaitEvent, Waited},
};

impl Model<'_> {
    fn wait_events(&self) -> impl Iterator<Item = (Time, &WaitEvent)> {
        (self.history.lines.iter()).filter_map(|line| match &line.event {
            Event::Wait(event) => Some((line.at, event)),
            _ => None,
        })
    }

    fn requests(&self, id: JobId) -> Vec<Time> {
        let all = self.wait_events();
        let own = all.filter(|(_, event)| **event == WaitEvent::Requested { id });
        Vec::from_iter(own.map(|(time, _)| time))
    }

    /// Returns when the result of a job with a single request was stored, and its value.
    pub(super) fn stored_result(&self, job: JobId) -> Option<(Time, Time)> {
        let stored = self.wait_events().find_map(|(time, event)| match *event {
            WaitEvent::ResultStored { id, value } if id == job => Some((time, value)),
            _ => None,
        });
        stored.filter(|_| self.requests(job).len() == 1)
    }
}

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for (time, event) in model.wait_events() {
        let &WaitEvent::Returned { id, result, .. } = event else {
            continue;
        };
        let Some(life) = model.life_at(id, time) else {
            continue;
        };
        let [WaitSpec::Callback(work)] = life.spec.waits[..] else {
            continue;
        };
        let requests = model.requests(id);
        let since = requests.first().copied().unwrap_or(time);
        let is_in_time = work.pause.0 * 2 < work.timeout.0
            && model.is_calm((since, time))
            && !model.may_be_removed(life);
        let rule = match model.stored_result(id) {
            // The worker may have been lost, or told to stop, before it has stored the request.
            _ if requests.len() > 1 => {
                let period = (since, time);
                let is_cut = model.is_touched(life, period) || !model.faults.absences.is_empty();
                (!model.excuses(DeliveredAgain, is_cut)).then_some("forwarded twice")
            }
            Some((_, value)) => (result != Waited::Received(value)).then_some("result lost"),
            None => (result == Waited::TimedOut && is_in_time).then_some("heartbeat lost"),
        };
        if let Some(rule) = rule
            && !excuses_lost_steps(model, life.key, time)
            && !model.excuses(WaitMoved, model.has_moved((since, time)))
        {
            let text = format!("{:?} ended with {result:?} at {}", life.key, at(time));
            found.add(rule, text);
        }
    }
}
