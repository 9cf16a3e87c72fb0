//! A model of how a tracked job ends: the outcome is stored first, and then the job leaves its
//! queue. All interleavings of two workers are tried, with a crash at any point.

use std::collections::BTreeSet;

/// What the backend knows about the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Backend {
    is_queued: bool,
    /// The worker that holds the lease.
    holder: Option<usize>,
    /// The worker whose outcome is stored.
    outcome: Option<usize>,
}

/// What a worker does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Claim,
    Look,
    Run,
    Store,
    Settle,
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    backend: Backend,
    next: [Step; 2],
    /// The outcome that each worker has reported.
    reported: [Option<usize>; 2],
    can_crash: bool,
}

/// The order of the last two steps.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    StoreFirst,
    SettleFirst,
}

fn after(step: Step, order: Order) -> Step {
    match (step, order) {
        (Step::Claim, _) => Step::Look,
        (Step::Look, _) => Step::Run,
        (Step::Run, Order::StoreFirst) => Step::Store,
        (Step::Store, Order::StoreFirst) => Step::Settle,
        (Step::Run, Order::SettleFirst) => Step::Settle,
        (Step::Settle, Order::SettleFirst) => Step::Store,
        (Step::Settle | Step::Store | Step::Ended, _) => Step::Ended,
    }
}

/// Returns the states that can follow: a worker takes its next step, a lease expires, or a worker
/// crashes.
fn following(state: &State, order: Order) -> Vec<State> {
    let mut states = Vec::new();
    for worker in 0..2 {
        let step = state.next[worker];
        let mut new = state.clone();
        new.next[worker] = after(step, order);
        let is_possible = match step {
            Step::Claim => {
                new.backend.holder = Some(worker);
                state.backend.is_queued && state.backend.holder.is_none()
            }
            Step::Look => {
                // A job that has an outcome is settled without running.
                if let Some(outcome) = state.backend.outcome {
                    new.reported[worker] = Some(outcome);
                    new.next[worker] = Step::Settle;
                }
                true
            }
            Step::Run => true,
            Step::Store => {
                let outcome = *new.backend.outcome.get_or_insert(worker);
                new.reported[worker] = Some(outcome);
                true
            }
            Step::Settle => {
                if state.backend.holder == Some(worker) {
                    new.backend.is_queued = false;
                    new.backend.holder = None;
                }
                true
            }
            Step::Ended => false,
        };
        if is_possible {
            states.push(new);
        }
        if state.can_crash && step != Step::Ended {
            let mut crashed = state.clone();
            (crashed.next[worker], crashed.can_crash) = (Step::Ended, false);
            states.push(crashed);
        }
    }
    if state.backend.holder.is_some() {
        let mut expired = state.clone();
        expired.backend.holder = None;
        states.push(expired);
    }
    states
}

/// Returns all states that can be reached.
fn reachable(order: Order) -> BTreeSet<State> {
    let start = State {
        backend: Backend {
            is_queued: true,
            holder: None,
            outcome: None,
        },
        next: [Step::Claim; 2],
        reported: [None; 2],
        can_crash: true,
    };
    let (mut seen, mut open) = (BTreeSet::new(), vec![start]);
    while let Some(state) = open.pop() {
        if seen.insert(state.clone()) {
            open.extend(following(&state, order));
        }
    }
    seen
}

/// Returns whether the job is gone without an outcome.
fn is_lost(state: &State) -> bool {
    let can_store = state
        .next
        .iter()
        .any(|step| *step != Step::Ended && *step != Step::Claim);
    !state.backend.is_queued && state.backend.outcome.is_none() && !can_store
}

#[test]
fn a_job_has_one_outcome_whoever_crashes() {
    let states = reachable(Order::StoreFirst);
    assert!(states.len() > 100, "{} states", states.len());
    for state in &states {
        let mut reported = state.reported.iter().flatten();
        let first = reported.next();
        assert!(
            reported.all(|outcome| Some(outcome) == first),
            "two outcomes: {state:?}"
        );
        let is_gone = !state.backend.is_queued;
        assert!(
            !is_gone || state.backend.outcome.is_some(),
            "left without an outcome: {state:?}"
        );
    }
}

#[test]
fn the_other_order_loses_outcomes() {
    assert!(reachable(Order::SettleFirst).iter().any(is_lost));
}
