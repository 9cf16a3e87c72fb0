//! Scenes in which an operator changes jobs that depend on each other.

use super::{DAY, Generator, HOUR, MINUTE, SECOND};
use crate::{
    Feature::*,
    program::{Action, Answer, JobSpec, Labelled, Route, Step, WaitSpec},
    world::selections::{Change, Selected},
};

impl Generator {
    pub(super) fn blocked_jobs_are_removed(&mut self) -> Vec<Step> {
        if self.chance(40) {
            self.aim(&[("ending", 3), ("remove", 6)]);
        }
        let mut steps = self.fragile_jobs();
        let (feature, removal) = match self.chance(50) {
            true => (Purge, Action::Purge(0)),
            false => (Selections, Action::Select(Selected::default())),
        };
        self.used.insert(feature);
        steps.push(self.after(&[10 * SECOND], removal));
        steps
    }

    pub(super) fn jobs_change_their_queue(&mut self) -> Vec<Step> {
        self.used.insert(Selections);
        self.aim(&[("move_jobs", 3), ("targets", 1), ("run_now", 2)]);
        for worker in &mut self.setup.workers {
            (worker.only_queue, worker.queue_slots) = (None, None);
        }
        let mut steps = self.fragile_jobs();
        let mut batch = self.simple_batch();
        batch.spec.jobs[0].spec.delay = self.span(&[MINUTE]);
        let change = Action::Select(Selected {
            change: Change::ToOtherQueue,
            ..Selected::default()
        });
        steps.push(self.create(&[0], batch, Route::default()));
        steps.push(self.after(&[0, 300, 10 * SECOND], change));
        steps
    }

    pub(super) fn result_comes_during_a_pause(&mut self) -> Vec<Step> {
        self.used.extend([Forwarded, Pause]);
        self.aim(&[("signal", 1), ("heartbeat", 3), ("result", 1), ("step", 2)]);
        let mut job = self.simple();
        self.forward(&mut job.spec);
        let pause = Action::Pause(0, self.span(&[MINUTE, 25 * HOUR, 40 * DAY]));
        vec![
            self.enqueue(&[0], job),
            self.after(&[SECOND, 12 * SECOND], pause),
        ]
    }

    /// Enqueues jobs that are blocked by an ordering key, and parents whose children wait.
    fn fragile_jobs(&mut self) -> Vec<Step> {
        self.used.extend([OrderingKeys, Snoozes, Waits]);
        let mut jobs = vec![self.snoozing(Some(0))];
        for _ in 0..self.one_of(&[1, 5]) {
            let mut blocked = self.simple();
            blocked.spec.order = Some(0);
            jobs.push(blocked);
        }
        for order in [None, Some(1), Some(1)] {
            let mut child = self.snoozing(order);
            if self.chance(40) {
                let grandchild = self.snoozing(None);
                child.spec.waits = vec![WaitSpec::Call(Box::new(grandchild))];
            }
            let mut parent = self.simple();
            parent.spec.waits = vec![WaitSpec::Call(Box::new(child))];
            jobs.push(parent);
        }
        Vec::from_iter(jobs.into_iter().map(|job| self.enqueue(&[0, 300], job)))
    }

    fn snoozing(&mut self, order: Option<u8>) -> Labelled<JobSpec> {
        let mut job = self.simple();
        job.spec.order = order;
        job.spec.script = vec![Answer::Snooze(self.span(&[HOUR]))];
        job
    }
}
