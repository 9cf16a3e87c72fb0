//! Runs a handler that is never stopped, and records its events and their consequences as a script.
//! `mod.rs` defines the terms.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

use fastrand::Rng;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::handler::{Leaf, Node, Outcome, Runtime};

pub(super) const TIMED_OUT: &str = "timeout";
/// Each run waits again for the timer of every step that was given up. With more such steps, a run
/// would not be done before the next event.
const MOST_GIVEN_UP: usize = 15;

#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) path: String,
    pub(super) leaf: Leaf,
    /// Whether the event is the expiry of the leaf's deadline.
    pub(super) is_deadline: bool,
}

#[derive(Debug, Default)]
pub(super) struct Round {
    /// If there are several events, no worker runs the job before the last event.
    pub(super) events: Vec<Event>,
    /// What has happened by the end of the round.
    pub(super) facts: BTreeSet<String>,
}

/// For each node and each of its branches, the number of events before the end of that branch.
pub(super) type Ends = BTreeMap<(String, usize), usize>;

#[derive(Debug)]
pub(super) struct Script {
    pub(super) handler: Node,
    pub(super) rounds: Vec<Round>,
    pub(super) effects: Vec<String>,
    pub(super) outcome: Outcome,
    pub(super) ends: Ends,
}

#[derive(Default)]
struct State {
    /// The leaves that have no result yet.
    open: BTreeMap<String, (Leaf, Waker)>,
    /// The results that the leaves have not taken yet, each with the number of its event.
    results: BTreeMap<String, (Outcome, usize)>,
    events: usize,
    /// The latest event whose result was taken in this epoch.
    latest: usize,
    facts: BTreeSet<String>,
    effects: Vec<String>,
    ends: Ends,
    given_up: usize,
    /// The leaves that have done something in this epoch, which lasts from one event to the next.
    /// They may take any time.
    active: Vec<(String, Leaf)>,
    /// Whether a step around other leaves has ended in this epoch. Storing it may take any time as
    /// well.
    has_stored: bool,
    /// Whether the timing of the leaves could change what the handler does.
    has_race: bool,
}

#[derive(Default)]
struct Reference(Mutex<State>);

/// Removes a leaf from `State::open` when its future is dropped.
struct Open<'a>(&'a Reference, &'a str);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.0.lock().open.remove(self.1);
    }
}

impl Runtime for Reference {
    fn leaf(&self, path: String, leaf: Leaf) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            let _open = Open(self, &path);
            let mut is_new = true;
            poll_fn(|task| {
                let mut state = self.0.lock();
                if std::mem::take(&mut is_new) {
                    state.begin(&path, leaf, task.waker());
                } else if let Some((outcome, event)) = state.results.remove(&path) {
                    state.latest = state.latest.max(event);
                    state.active.push((path.clone(), leaf));
                    state.facts.insert(format!("ended {path}"));
                    return Poll::Ready(outcome);
                }
                Poll::Pending
            })
            .await
        })
    }

    fn scope<'a>(&'a self, path: String, inner: BoxFuture<'a, Outcome>) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            // A scope takes time to begin, as any step does.
            self.0
                .lock()
                .active
                .push((path, Leaf::Step { fails: false }));
            let outcome = inner.await;

            let mut is_stored = false;
            self.0.lock().has_stored = true;
            // Storing the outcome takes time, so the scope yields once to the other branches.
            poll_fn(|task| {
                if std::mem::replace(&mut is_stored, true) {
                    Poll::Ready(())
                } else {
                    task.waker().wake_by_ref();
                    Poll::Pending
                }
            })
            .await;

            outcome
        })
    }

    fn goes_first(&self, node: &str, branch: usize, is_stream: bool) {
        let mut state = self.0.lock();
        let own = format!("{node}{branch}/");
        let is_rival = |path: &String| path.starts_with(node) && !path.starts_with(&own);

        // Among branches that can end at the same poll, `select!` may choose any. A stream yields
        // them in the order of their first wake-ups. goqueue only keeps that order if the branches
        // also end in it.
        let is_open = |event: usize| !is_stream || event < state.latest;
        let has_rival = state
            .results
            .iter()
            .any(|(path, (_, event))| is_rival(path) && is_open(*event));
        state.has_race |= has_rival || state.active.iter().any(|(path, _)| is_rival(path));
    }

    fn branch_ends(&self, node: &str, branch: usize) {
        let mut state = self.0.lock();
        let events = state.events;
        state.ends.insert((node.into(), branch), events);

        // A step around the last leaf has yet to be stored when that leaf ends, and the next event
        // must not race with that write.
        state.facts.insert(format!("branch {node}{branch}"));
    }

    fn is_reversed(&self) -> bool {
        false
    }
}

impl State {
    fn begin(&mut self, path: &str, leaf: Leaf, waker: &Waker) {
        self.given_up += usize::from(leaf == Leaf::GivenUp);
        if leaf.has_step() {
            self.effects.push(path.into());
        }

        if !leaf.needs_event() {
            self.results
                .insert(path.into(), (leaf.outcome(path), self.events));
        }

        let has_result = self.results.contains_key(path);
        if has_result || !matches!(leaf, Leaf::Sleep | Leaf::Signal) {
            self.active.push((path.into(), leaf));
        }
        if has_result {
            waker.wake_by_ref();
        } else {
            drop(self.open.insert(path.into(), (leaf, waker.clone())));
        }
    }

    fn apply(
        &mut self,
        Event {
            path,
            leaf,
            is_deadline,
        }: &Event,
    ) {
        if let Leaf::Child { .. } = leaf {
            self.effects.push(path.clone());
        }

        let outcome = match (leaf, is_deadline) {
            (Leaf::Sleep, _) | (_, false) => leaf.outcome(path),
            (_, true) => Ok(TIMED_OUT.into()),
        };
        self.events += 1;
        self.results.insert(path.clone(), (outcome, self.events));

        if let Some((_, waker)) = self.open.remove(path) {
            waker.wake();
        }
    }

    /// Returns the events that can end the open leaves, in a random order.
    fn events(&self, rng: &mut Rng, has_clock: bool) -> Vec<Event> {
        let event = |(path, (leaf, _)): (&String, &(Leaf, Waker))| Event {
            path: path.clone(),
            leaf: *leaf,
            is_deadline: *leaf == Leaf::Sleep
                || (leaf.is_signal() && has_clock && rng.u8(..4) == 0),
        };

        let mut events = Vec::from_iter(self.open.iter().map(event));
        events.retain(|event| has_clock || !event.is_deadline);
        rng.shuffle(&mut events);
        events
    }

    /// Returns whether the next event may come before a worker has caught up with this epoch.
    fn may_be_overtaken(&self, has_clock: bool) -> bool {
        (has_clock || !self.has_stored)
            && self.active.iter().all(|(_, leaf)| match leaf {
                // A step takes much less than the time between two events.
                Leaf::Step { .. } => has_clock,
                Leaf::Sleep | Leaf::Signal | Leaf::Child { .. } => {
                    has_clock || self.active.len() == 1
                }
                _ => false,
            })
    }
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl Script {
    /// Returns `None` if the handler of this seed does not end, gives up too many steps, or has a
    /// race that no event decides. Only with a virtual clock do deadlines pass at given times.
    pub(super) fn of(seed: u64, has_clock: bool) -> Option<Self> {
        let mut rng = Rng::with_seed(seed);
        let reference = Reference::default();
        let handler = Node::generate(&mut rng);

        let flag = Arc::new(Flag(AtomicBool::new(true)));
        let waker = Waker::from(Arc::clone(&flag));
        let mut run = handler.run(&reference, String::new());

        let mut rounds = Vec::new();
        let mut round = Round::default();
        let mut next = Vec::<Event>::new();
        let mut outcome = None;
        loop {
            while outcome.is_none() && flag.0.swap(false, Relaxed) {
                if let Poll::Ready(ended) = run.as_mut().poll(&mut Context::from_waker(&waker)) {
                    outcome = Some(ended);
                }
            }

            let mut state = reference.0.lock();
            // A signal may come after its wait was dropped.
            next.retain(|event| event.leaf == Leaf::Signal || state.open.contains_key(&event.path));
            if next.is_empty() || !state.may_be_overtaken(has_clock) {
                round.facts = std::mem::take(&mut state.facts);
                let open = state.open.keys().map(|path| format!("began {path}"));
                round.facts.extend(open);
                rounds.push(std::mem::take(&mut round));

                if outcome.is_some() {
                    break;
                }
                next = state.events(&mut rng, has_clock);
                next.truncate(rng.usize(1..=4));
            }

            let event = next.pop()?;
            (state.active, state.latest, state.has_stored) = (Vec::new(), 0, false);
            state.apply(&event);
            round.events.push(event);
        }

        drop(run);
        let State {
            mut effects,
            ends,
            has_race,
            given_up,
            ..
        } = reference.0.into_inner();
        effects.sort();

        (!has_race && given_up <= MOST_GIVEN_UP).then_some(Self {
            handler,
            rounds,
            effects,
            outcome: outcome?,
            ends,
        })
    }
}
