//! Makes the waits of jobs, their children, forwarded jobs, and signals.

use super::{DAY, Generator, HOUR, MINUTE, SECOND, jobs::Place};
use crate::{
    Feature::*,
    program::{Action, JobSpec, Kind, Span, WaitSpec},
    world::endpoint::Work,
};

impl Generator {
    pub(super) fn choose_waits(&mut self, job: &mut JobSpec, place: Place) {
        if job.kind != Kind::Plain || !self.uses(Waits, 50) {
            return;
        }
        for _ in 0..self.one_of(&[1, 1, 2, 3]) {
            let wait = match self.rng.u8(..5) {
                0 | 1 if !matches!(place, Place::Leaf | Place::Schedule) => self.child(),
                0..3 => WaitSpec::Sleep(self.wait_time()),
                3 => WaitSpec::Signal(self.rng.u8(..self.keys * 2), self.wait_time()),
                _ => WaitSpec::Message(self.rng.u8(..self.keys * 2), self.wait_time()),
            };
            // A job that has got a signal fails if it waits for it again.
            let has_signal = |key| {
                (job.waits.iter())
                    .any(|other| matches!(other, WaitSpec::Signal(own, _) if *own == key))
            };
            job.waits.push(match wait {
                WaitSpec::Signal(key, time) if has_signal(key) => WaitSpec::Message(key, time),
                wait => wait,
            });
        }
        job.joins = self.chance(40);
    }

    /// Turns a job into one that an endpoint accepts, and ends later.
    pub(super) fn forward(&mut self, job: &mut JobSpec) {
        let work = Work {
            beats: self.one_of(&[0, 0, 1, 4]),
            pause: self.span(&[0, 300, 4 * SECOND, 15 * SECOND]),
            timeout: self.span(&[10 * SECOND, 10 * SECOND, MINUTE]),
        };
        (job.kind, job.waits) = (Kind::Forwarded, vec![WaitSpec::Callback(work)]);
        (job.work, job.steps, job.once, job.timeout) = (Span::default(), 0, false, None);
        job.script.clear();
    }

    fn wait_time(&mut self) -> Span {
        match self.setup.imitates {
            // A job that cannot be woken runs again and again.
            Some(_) => self.span(&[300, 5 * SECOND, MINUTE]),
            None if self.is_real => self.span(&[20, 300, 3 * SECOND]),
            None => self.wait(),
        }
    }

    fn child(&mut self) -> WaitSpec {
        let mut child = self.job(Place::Leaf);
        let job = &mut child.spec;
        // Behind a key it might wait for its own parent.
        (
            job.order,
            job.unique,
            job.unique_for,
            job.replace,
            job.until_started,
            job.expires,
        ) = (None, None, None, false, false, None);
        (job.priority, job.group) = if self.can.all {
            (job.priority, job.group)
        } else {
            (0, None)
        };
        if self.setup.imitates.is_some() {
            (job.delay, job.retry_delay) = (job.delay.min(self.wait_time()), self.wait_time());
        }
        WaitSpec::Call(Box::new(child))
    }

    pub(super) fn signal(&mut self) -> Action {
        let keep = self
            .chance(25)
            .then(|| self.span(&[1, SECOND, HOUR, 60 * DAY]));
        let key = self.rng.u8(..self.keys * 2);
        Action::Signal { key, keep }
    }
}
