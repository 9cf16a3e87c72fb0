//! Stores the waits of a run.
//!
//! A wait has up to three records: its *start*, its *ending* (the result), and a *waiter*, by which
//! a sender or a child finds the job.

use std::{collections::BTreeSet, time::Duration};

use super::{
    Journals,
    phase::{Goal, Phase},
    state::State,
    work::Work,
};
use crate::{
    error::Result,
    step::KEEP,
    store::{Reading, Write, millis},
    system::MAX_RANDOM,
    wait::record::{On, Start, Waiter, start_key, start_name},
};

impl Work<'_> {
    pub(super) fn waiter(&self, name: &str, start: &Start) -> Waiter {
        let (signal, until) = match &start.on {
            On::Signal { key, until } => (Some(key.clone()), Some(*until)),
            _ => (None, None),
        };

        Waiter {
            job: self.cx.id(),
            queue: self.cx.running().lease().queue.clone(),
            name: self.cx.name().into(),
            step: name.into(),
            batch: self.cx.envelope().batch.as_ref().map(|of| of.id),
            signal,
            until,
            child: start.child().cloned(),
        }
    }

    /// Adds the writes that store the start of a wait. The first write is a conditional insert,
    /// unless it replaces an earlier start.
    pub(super) fn add_start(
        &self,
        state: &mut State,
        name: &str,
        start: &Start,
        writes: &mut Vec<Write>,
    ) {
        let key = start_key(self.cx.id(), name);
        let known = state.known.entry(name.into()).or_default();
        let write = if known.start.is_some() {
            Write::set(key, start)
        } else {
            Write::insert(key, start)
        };
        writes.push(write.tagged(&self.cx.envelope().tags).expires_in(KEEP));

        if known.start.is_some() {
            // The former wait may have ended unseen.
            writes.push(Write::delete(self.key(name)));
        }

        state
            .records
            .may_exist
            .extend([name.into(), start_name(name)]);
    }

    /// Notes the starts that are stored, and reads those that another run has stored first.
    pub(super) async fn note_starts(
        &self,
        starts: impl IntoIterator<Item = (String, Start, bool)>,
    ) -> Result<()> {
        let mut earlier = BTreeSet::new();
        for (name, start, is_done) in starts {
            if !is_done {
                earlier.extend([start_name(&name), name]);
                continue;
            }

            let mut state = self.journal.lock();
            let known = state.known.entry(name.clone()).or_default();
            known.has_waiter = Some(matches!(start.on, On::Signal { .. }));
            (known.start, known.ending, known.is_resumed) = (Some(start), None, false);
        }

        self.read(earlier).await
    }

    /// Stores the new sleeps and the new waits for signals and messages. Returns a reading of the
    /// clock if there were any.
    pub(super) async fn start_waits(&self) -> Result<Option<Reading>> {
        let new = |state: &State| {
            let new = state.leaves.named().filter(|(_, leaf)| {
                matches!(leaf.phase, Phase::New)
                    && !leaf.goal.needs_turn_to_begin()
                    && state.serves(leaf)
            });
            Vec::from_iter(new.map(|(name, leaf)| {
                let site = leaf.origin.as_ref().map(|origin| origin.site);
                (
                    name.clone(),
                    leaf.goal.clone(),
                    state.leaves.place_of(leaf),
                    site,
                )
            }))
        };

        let new = new(&self.journal.lock());
        if new.is_empty() {
            return Ok(None);
        }

        let clock = Journals::clock(self.cx).refresh(self.store).await?;
        let now = clock.time;

        let mut writes = Vec::new();
        let mut starts = Vec::new();
        for (name, goal, place, site) in new {
            let on = match goal {
                Goal::Sleep(time) => On::Time {
                    until: later(now, time),
                },
                Goal::SleepUntil(time) => On::Time {
                    until: later(0, time),
                },
                Goal::Signal(key, timeout) => On::Signal {
                    key,
                    until: later(now, timeout),
                },
                Goal::Step | Goal::Child => continue,
            };

            let before =
                |state: &State| Some(state.known.get(&name)?.start.as_ref()?.first_began());
            let renews = before(&self.journal.lock());
            let start = Start {
                place,
                since: now,
                may_renew: true,
                site,
                renews,
                on,
            };

            let at = writes.len();
            self.add_start(&mut self.journal.lock(), &name, &start, &mut writes);
            if let On::Signal { .. } = start.on {
                writes.push(self.waiter(&name, &start).write());
            }
            starts.push((name, start, at));
        }

        let done = self.save(writes, Some(now)).await?;
        let names = Vec::from_iter(starts.iter().map(|(name, ..)| name.clone()));
        self.note_starts(Vec::from_iter(
            starts
                .into_iter()
                .map(|(name, start, at)| (name, start, done[at])),
        ))
        .await?;

        let mut state = self.journal.lock();
        for name in names {
            if let Some(known) = state
                .known
                .get_mut(&name)
                .filter(|known| known.is_resumed && known.may_have_waiter())
            {
                // The waiter that was just written has the wrong deadline.
                known.has_waiter = Some(known.ending.is_some());
            }
            state.refresh(&name);
        }

        Ok(Some(clock))
    }
}

/// Adds a duration to a time, up to the largest number that all readers of JSON keep exact.
pub(super) fn later(time: u64, by: Duration) -> u64 {
    time.saturating_add(millis(by)).min(MAX_RANDOM)
}
