//! Reports a backend that refuses writes. The queues do not show that, since no job arrives.

use std::ops::ControlFlow;

use goqueue_core::{Queue, driver::FindingStatus};

use super::{Cure, Problem, Problems};
use crate::{causes::constant_part, secrets::hide_text};

const REFUSES: &str = "backend_refuses";
const FULL: &str = "backend_full";

/// Breaks if the backend takes no writes at all. A full Redis still lets workers run their jobs.
pub(super) async fn find(queue: &Queue, found: &mut Problems) -> ControlFlow<()> {
    const WHAT: &str = "check that the backend takes new jobs";

    let Some(checked) = found.unless_failed(WHAT, queue.check_writes().await) else {
        return ControlFlow::Continue(());
    };
    if let Some(refusal) = checked {
        if refusal.status != FindingStatus::Problem {
            found.blind_spots.push(refusal.found);
            return ControlFlow::Continue(());
        }

        found.problems.push(Problem::new(
            REFUSES,
            "the backend refuses writes".into(),
            hide_text(&refusal.found).into(),
            refusal.fix.unwrap_or_default(),
            Cure::Backend,
        ));
        return ControlFlow::Break(());
    }

    match queue.health().await.error {
        Some(error) if error.is_backend_full() => found.problems.push(Problem::new(
            FULL,
            "the backend is full, and refuses new jobs".into(),
            error.to_string(),
            "give it more memory, or make room; `goqueue doctor` says what fills it".into(),
            Cure::Backend,
        )),
        Some(error) => found.unchecked.push(format!("failed to {WHAT}: {error}")),
        None => {}
    }

    ControlFlow::Continue(())
}

/// Removes the problems that follow from that of the backend, since their advice would not help.
pub(super) fn absorb_symptoms(found: &mut Problems) {
    let Some((backend, others)) = found.problems.split_first() else {
        return;
    };

    let is_symptom: Vec<bool> = match backend.kind {
        // Only what has died before is a problem of its own.
        REFUSES => {
            found.unchecked.clear();
            let is_death = |one: &Problem| matches!(one.kind, "dead_letters" | "dead_messages");
            others.iter().map(|one| !is_death(one)).collect()
        }
        // Schedules cannot enqueue their jobs, and handlers fail with the same error. A queue
        // without a worker keeps its own problem, since its jobs may be what fills the backend.
        FULL => {
            let error = constant_part(&backend.cause);
            let reason = error.split(": ").nth(1).unwrap_or(&error);
            let follows = |one: &Problem| match one.kind {
                "schedules" => matches!(one.cure, Cure::Schedules),
                "failing" => one.cause.contains(reason),
                _ => false,
            };
            others.iter().map(follows).collect()
        }
        _ => return,
    };

    let others = found.problems.split_off(1);
    for (other, is_symptom) in others.into_iter().zip(is_symptom) {
        if is_symptom {
            found.problems[0].add_also(other.title);
        } else {
            found.problems.push(other);
        }
    }
}
