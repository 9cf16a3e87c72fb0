//! Makes the calls of `stored_now`, `step_with` and `restart_with`.

use super::{Generator, MINUTE, SECOND};
use crate::{
    Feature::*,
    program::{Action, Blow, JobSpec, Kind, Step},
    world::journal::{JournalSpec, StepSpec},
};

impl Generator {
    pub(super) fn choose_journal(&mut self, job: &mut JobSpec) {
        if job.kind != Kind::Plain {
            return;
        }
        // A FIFO queue of SQS refuses restarts, and the wait between two attempts.
        let can_wait = self.can.all || !self.can.ordering;
        let spec = JournalSpec {
            stores_time: self.uses(StoredNow, 60),
            step: self.uses(StepWith, 60).then(|| self.step_with(can_wait)),
            restarts: match can_wait && self.uses(RestartWith, 50) {
                true => self.rng.u8(1..3),
                false => 0,
            },
        };
        job.journal = (spec != JournalSpec::default()).then_some(spec);
    }

    fn step_with(&mut self, can_wait: bool) -> StepSpec {
        StepSpec {
            retries: if can_wait { self.rng.u32(..3) } else { 0 },
            pause: match self.is_real {
                true => self.span(&[20, 300]),
                false => self.span(&[20, 300, 6 * SECOND, MINUTE]),
            },
            failures: self.rng.usize(..5),
            undoes: self.chance(60),
            returns_error: self.chance(50),
        }
    }

    /// A scene: a step fails for good, and the handler undoes its work and returns the error.
    pub(super) fn saga_dies(&mut self) -> Vec<Step> {
        self.used.extend([StepWith, RetryDead]);
        match self.chance(50) {
            true => self.before("settle", 0, Blow::Kill),
            false => self.aim(&[("settle", 2), ("step", 5)]),
        }
        let step = StepSpec {
            retries: self.rng.u32(..2),
            pause: self.span(&[20]),
            failures: self.rng.usize(2..5),
            undoes: true,
            returns_error: true,
        };
        let mut job = self.simple();
        job.spec.journal = Some(JournalSpec {
            step: Some(step),
            ..JournalSpec::default()
        });
        let retry = Action::RetryDead(0);
        vec![self.enqueue(&[0], job), self.after(&[3 * MINUTE], retry)]
    }
}
