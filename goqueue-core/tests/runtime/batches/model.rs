//! A model of how a batch of two members ends. All interleavings of three deliveries are tried,
//! with any number of crashes and lost leases at any point.

use std::collections::BTreeSet;

/// The member of each delivery.
const MEMBERS: [usize; 3] = [0, 0, 1];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    #[default]
    Claim,
    Mark,
    Scan,
    Release,
    SetTimer,
    Push,
    NoteQueued,
    Settle,
    Ended,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    next: [Step; 3],
    repairs: [bool; 3],
    holder: [Option<usize>; 2],
    is_marked: [bool; 2],
    is_settled: [bool; 2],
    /// How many ends were recorded, including repeated ones.
    counter: u8,
    is_released: bool,
    is_queued: bool,
    pushes: u8,
    has_timer: bool,
    has_fault: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Protocol {
    Ours,
    WithCounter,
    WithoutTimer,
}

fn step(mut state: State, who: usize, protocol: Protocol) -> Option<State> {
    let member = MEMBERS[who];
    state.next[who] = match state.next[who] {
        Step::Claim if state.holder[member].is_none() && !state.is_settled[member] => {
            state.holder[member] = Some(who);
            Step::Mark
        }
        Step::Claim | Step::Ended => return None,
        Step::Mark => {
            state.repairs[who] = std::mem::replace(&mut state.is_marked[member], true);
            state.counter += 1;
            Step::Scan
        }
        Step::Scan if protocol == Protocol::WithCounter && state.counter >= 2 => Step::Release,
        Step::Scan if state.is_marked == [true; 2] => Step::Release,
        Step::Scan => Step::Settle,
        Step::Release if state.is_queued => Step::Settle,
        Step::Release if state.is_released && !state.repairs[who] => Step::SetTimer,
        Step::Release => {
            state.is_released = true;
            Step::Push
        }
        Step::SetTimer => {
            state.has_timer = protocol != Protocol::WithoutTimer;
            Step::Settle
        }
        Step::Push => {
            state.pushes += 1;
            Step::NoteQueued
        }
        Step::NoteQueued => {
            state.is_queued = true;
            Step::Settle
        }
        Step::Settle => {
            state.is_settled[member] |= state.holder[member]
                .take_if(|holder| *holder == who)
                .is_some();
            Step::Ended
        }
    };
    Some(state)
}

/// A crash needs no step of its own: it is a lease that expires, and a delivery that never
/// continues.
fn reachable(protocol: Protocol) -> BTreeSet<State> {
    let (mut seen, mut open) = (BTreeSet::new(), vec![State::default()]);
    while let Some(state) = open.pop() {
        if seen.insert(state) {
            open.extend((0..3).filter_map(|who| step(state, who, protocol)));
            for member in 0..2 {
                let mut expired = state;
                expired.has_fault |= expired.holder[member].take().is_some();
                open.push(expired);
            }
        }
    }
    seen
}

/// Returns whether nothing would push the callback if all workers crashed now.
fn is_lost(state: &State) -> bool {
    state.is_settled == [true; 2] && state.pushes == 0 && !state.has_timer
}

fn is_early(state: &State) -> bool {
    state.pushes > 0 && state.is_marked != [true; 2]
}

#[test]
fn the_callback_is_never_early_or_lost() {
    let states = reachable(Protocol::Ours);
    assert!(states.len() > 1_000, "{} states", states.len());
    for state in &states {
        assert!(!is_early(state) && !is_lost(state), "{state:?}");
        assert!(state.pushes <= 1 || state.has_fault, "{state:?}");
    }
}

#[test]
fn simpler_protocols_are_wrong() {
    assert!(reachable(Protocol::WithCounter).iter().any(is_early));
    assert!(reachable(Protocol::WithoutTimer).iter().any(is_lost));
}
