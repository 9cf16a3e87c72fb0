//! Tests of what the log passes on to the next run.

use std::time::Duration;

use super::*;
use crate::{
    context::Polled,
    journal::{
        leaves::{Cause, Leaves},
        phase::{Goal, Phase},
    },
};

/// A run without a handler, whose steps begin at once.
#[derive(Default)]
struct Run {
    log: Log,
    leaves: Leaves,
}

impl Run {
    fn step(&mut self, name: &str) -> Box<Leaf> {
        self.log.note_begin(name, false, true);
        let revision = self.log.revision();
        self.leaves
            .begin(name, Goal::Step, Vec::new(), Polled::Directly, revision);
        self.leaves.set_phase(name, Phase::Running);
        self.leaves.close(name).unwrap()
    }

    fn times_out(&mut self, name: &str) {
        let leaf = self.step(name);
        self.log
            .note_drop(name, &leaf, Cause::Other, Duration::from_secs(6));
    }

    fn succeeds(&mut self, name: &str) {
        let leaf = self.step(name);
        self.log.note_result(name, &leaf, None, Place::default());
    }

    fn fails(&mut self, name: &str) -> JobError {
        let leaf = self.step(name);
        let error = JobError::from(format!("{name} failed"));
        self.log
            .note_failure(name, &leaf, &error, Place::default(), false);
        error
    }

    fn next_run(&self) -> Self {
        let mut next = Self::default();
        let history = self.log.changes(&[], &[], None, 0).history;
        next.log.load(
            history.unwrap_or_else(|| self.log.saved.history.clone()),
            None,
        );
        next
    }

    fn has_given_up(&mut self, name: &str) -> bool {
        let leaf = self.step(name);
        self.log.is_given_up(&leaf)
    }
}

#[test]
fn a_drop_is_stored_once_a_step_follows() {
    let mut run = Run::default();
    run.times_out("a");
    assert!(!run.next_run().has_given_up("a"));

    let next = run.step("b");
    assert!(!run.log.is_saved(next.revision));
    assert!(run.next_run().has_given_up("a"));
    assert!(run.next_run().log.dropped_after() >= Some(Duration::from_secs(6)));
}

#[test]
fn no_error_asks_for_another_try_of_a_dropped_step_that_another_has_followed() {
    for is_own in [false, true] {
        let mut run = Run::default();
        run.times_out("a");
        run.succeeds("b");

        let error = if is_own {
            JobError::from("one of two has timed out")
        } else {
            run.fails("mail")
        };
        run.log.note_returned(&error, false, 3);

        assert!(run.next_run().has_given_up("a"));
    }
}

#[test]
fn a_drop_outlasts_a_divergence_and_each_round_of_a_loop() {
    let mut run = Run::default();
    (0..7).for_each(|_| run.times_out("a"));
    run.succeeds("b");

    let mut run = run.next_run();
    run.log.diverge();
    for _ in 0..7 {
        assert!(run.has_given_up("a"));
        run.times_out("a");
    }

    assert!(!run.has_given_up("a"));
}

#[test]
fn as_many_calls_of_has_step_get_false_as_before() {
    let mut run = Run::default();
    let id = Id::of("charge");
    assert!(!run.log.has_step(id, false, None));

    run.step("charge");
    assert!(!run.log.is_saved(run.log.revision()));

    let mut run = run.next_run().next_run();
    assert!(!run.log.has_step(id, true, None));
    assert!(run.log.has_step(id, true, None));
    assert!(run.log.is_saved(run.log.revision()));
}
