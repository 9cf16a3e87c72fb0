//! Stores the waits of a run, and finds their results.

use std::{collections::BTreeSet, iter, time::Duration};

use futures_util::future::{try_join, try_join_all};
use tokio::time::Instant;

use super::{
    Journals,
    phase::{Goal, Phase},
    state::State,
    turns::Rank,
    work::Work,
};
use crate::{
    codec::StoredValue,
    context::after,
    error::Result,
    step::KEEP,
    store::{Reading, Write, decode, millis},
    system::MAX_RANDOM,
    wait::{
        inbox::{self, Unread},
        record::{Ending, On, Stamp, Start, Waiter, second_chance_name, start_key, start_name},
        signal::signal_key,
    },
};

/// A longer wait takes several snoozes.
const LONGEST_SNOOZE: Duration = Duration::from_secs(365 * 24 * 3600);
/// The shortest time between two polls of a job that cannot be woken.
const SHORTEST_POLL: Duration = Duration::from_secs(1);

/// A wait that is being checked.
pub(super) struct Pending {
    pub(super) name: String,
    number: u32,
    pub(super) start: Start,
    pub(super) ending: Option<Ending>,
    pub(super) has_waiter: bool,
    /// Whether it was found pending before.
    pub(super) is_polled: bool,
    /// Whether this run has just stored it.
    is_new: bool,
}

/// What a check has found.
pub(super) enum Finding {
    /// The ending is stored.
    Ended(Ending),
    /// It is to be stored.
    Ends(Ending),
    /// A message, or else the timeout of the wait for one.
    Message(Option<Box<Unread>>, Stamp),
    /// No sender would find the job, or the child may not exist.
    Unregistered,
    Waiting(Phase),
    Unchanged,
}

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

    /// Adds the writes of a start, of which the first has a condition unless it replaces another one.
    pub(super) fn add_start(
        &self,
        state: &mut State,
        name: &str,
        start: &Start,
        writes: &mut Vec<Write>,
    ) {
        let (key, known) = (
            start_key(self.cx.id(), name),
            state.known.entry(name.into()).or_default(),
        );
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

    /// Stores the new sleeps, and waits for signals and messages. Returns the clock if there were any.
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
        let (now, mut writes, mut starts) = (clock.time, Vec::new(), Vec::new());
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
            let (start, at) = (
                Start {
                    place,
                    since: now,
                    may_renew: true,
                    site,
                    renews,
                    on,
                },
                writes.len(),
            );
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

    /// Finds out whether waits have ended. That includes all pending ones, so that no result overtakes an earlier one.
    pub(super) async fn check(&self, clock: Option<Reading>) -> Result<()> {
        let (waits, is_any_due) = self.pending();
        let clock = self.clock_for(&waits, clock, is_any_due);
        let (clock, records) = try_join(clock, self.read_results(&waits)).await?;
        let mut findings = self.find_all(&waits, records, clock).await?;
        // A message takes a call of its own, so an earlier result may have come after the call that has looked for that one.
        let has_message = findings
            .iter()
            .any(|one| matches!(one, Finding::Message(Some(_), _)));
        let is_timer = |wait: &&Pending| matches!(wait.start.on, On::Time { .. });
        if has_message && waits.iter().filter(|wait| !is_timer(wait)).count() > 1 {
            let records = self.read_results(&waits).await?;
            findings = self.find_all(&waits, records, clock).await?;
        }

        let (mut endings, mut waiters) = (Vec::new(), Vec::new());
        for (wait, finding) in iter::zip(&waits, &findings) {
            match finding {
                Finding::Ends(ending) => endings.push((wait.name.clone(), ending.clone())),
                Finding::Unregistered if wait.start.child().is_none() => {
                    waiters.push(self.waiter(&wait.name, &wait.start).write());
                }
                _ => {}
            }
        }
        let writes = Vec::from_iter(
            endings
                .iter()
                .map(|(name, ending)| ending.write(self.cx.id(), name))
                .chain(waiters),
        );
        let done = self.store.write_shared(writes).await?;
        let mut stored = self.first_endings(&endings, &done).await?.into_iter();
        let mut state = self.journal.lock();
        for (wait, finding) in iter::zip(waits, findings) {
            let finding = match finding {
                Finding::Ends(own) => Finding::Ended(stored.next().unwrap_or(own)),
                other => other,
            };
            state.apply(&wait, finding);
        }
        Ok(())
    }

    /// Returns a reading of the clock, unless no deadline matters. `own` is the one with which waits were just started.
    async fn clock_for(
        &self,
        waits: &[Pending],
        own: Option<Reading>,
        is_any_due: bool,
    ) -> Result<Option<Reading>> {
        let timed = waits.iter().filter(|wait| is_any_due || !wait.is_polled);
        let Some(last) = timed.filter_map(|wait| wait.start.until()).max() else {
            return Ok(own);
        };
        // An earlier reading can show that a deadline has passed, but not that it has not: a test may have advanced the clock.
        let clock = Journals::clock(self.cx);
        let passed = clock
            .recent()
            .filter(|recent| recent.earliest() >= last && !is_any_due);
        match own.filter(|_| !is_any_due).or(passed) {
            None => clock.refresh(self.store).await.map(Some),
            reading => Ok(reading),
        }
    }

    /// Returns the waits to check, and whether the deadline of one has passed.
    fn pending(&self) -> (Vec<Pending>, bool) {
        let (state, now) = (self.journal.lock(), Instant::now());
        let (mut waits, mut is_any_due) = (Vec::new(), false);
        for (name, leaf) in state.leaves.named().filter(|(_, leaf)| state.serves(leaf)) {
            let Some((known, start)) = state
                .known
                .get(name)
                .and_then(|known| Some((known, known.start.as_ref()?)))
            else {
                continue;
            };
            match leaf.phase {
                Phase::Unchecked if known.has_waiter.is_some() || !leaf.goal.has_waiter() => {}
                Phase::Waiting {
                    deadline: Some(deadline),
                    ..
                } if deadline <= now => is_any_due = true,
                Phase::Waiting { .. } if leaf.goal.has_waiter() => {}
                _ => continue,
            }
            waits.push(Pending {
                name: name.clone(),
                number: leaf.number,
                start: start.clone(),
                ending: known.ending.clone(),
                has_waiter: known.has_waiter == Some(true),
                is_polled: leaf.is_waiting(),
                is_new: !known.is_resumed && !leaf.is_live,
            });
        }
        (waits, is_any_due)
    }

    /// Returns for each wait the ending that another process has stored, and its signal.
    async fn read_results(
        &self,
        waits: &[Pending],
    ) -> Result<Vec<(Option<Ending>, Option<Ending>)>> {
        let keys_of = |wait: &Pending| match &wait.start.on {
            On::Signal { key, .. } if wait.start.inbox().is_none() => {
                vec![self.key(&wait.name), signal_key(key)]
            }
            On::Child(_) if wait.ending.is_none() => vec![self.key(&wait.name)],
            _ => Vec::new(),
        };
        let keys = Vec::from_iter(waits.iter().map(keys_of));
        let mut records = self.store.read_all_shared(keys.concat()).await?.into_iter();
        let mut next = |key: Option<&_>| {
            key.map_or(Ok(None), |key| {
                decode(key, records.next().flatten().as_ref())
            })
        };
        keys.iter()
            .map(|keys| Ok((next(keys.first())?, next(keys.get(1))?)))
            .collect()
    }

    async fn find_all(
        &self,
        waits: &[Pending],
        records: Vec<(Option<Ending>, Option<Ending>)>,
        clock: Option<Reading>,
    ) -> Result<Vec<Finding>> {
        let find = |(wait, (ending, signal))| self.find(wait, ending, signal, clock);
        try_join_all(Vec::from_iter(iter::zip(waits, records).map(find))).await
    }

    async fn find(
        &self,
        wait: &Pending,
        ending: Option<Ending>,
        signal: Option<Ending>,
        clock: Option<Reading>,
    ) -> Result<Finding> {
        let until = match &wait.start.on {
            On::Child(child) => return self.find_child(wait, child, ending).await,
            On::Time { until } | On::Signal { until, .. } => *until,
        };
        // What is there when a wait begins is in time, whatever the clock of its sender says.
        let latest = if wait.is_new { u64::MAX } else { until };
        let is_over = clock.is_some_and(|clock| clock.earliest() >= until);
        if let Some(key) = wait.start.inbox() {
            let message = inbox::first(self.store, key, Some((self.cx.id(), &wait.name))).await?;
            match message.map(|message| (message.sent(), message)) {
                Some((sent, message)) if sent.0 <= latest => {
                    return Ok(Finding::Message(Some(Box::new(message)), sent));
                }
                None if !is_over => {}
                _ if is_over => return Ok(Finding::Message(None, Stamp::deadline(until))),
                _ => {}
            }
        }
        Ok(match (ending, signal, clock) {
            (Some(ending), ..) => Finding::Ended(ending),
            (_, Some(signal), _) => Finding::Ends(signal.unless_after(latest)),
            _ if is_over => Finding::Ends(match wait.start.on {
                On::Time { .. } => Ending::of(StoredValue::default()).at(Stamp::deadline(until)),
                _ => Ending::timed_out(until),
            }),
            _ if !wait.has_waiter && !matches!(wait.start.on, On::Time { .. }) => {
                Finding::Unregistered
            }
            (.., None) => Finding::Unchanged,
            (.., Some(clock)) => {
                let left = Duration::from_millis(until - clock.time).min(LONGEST_SNOOZE);
                let waited = Duration::from_millis(clock.time.saturating_sub(wait.start.since));
                let snooze = match wait.start.on {
                    On::Time { .. } => self.longest_snooze(),
                    _ => self.until_woken(waited),
                };
                Finding::Waiting(Phase::Waiting {
                    deadline: Some(after(clock.answered, left)),
                    snooze,
                })
            }
        })
    }

    fn longest_snooze(&self) -> Duration {
        self.cx
            .queue_handle()
            .capabilities()
            .delay
            .max
            .unwrap_or(LONGEST_SNOOZE)
    }

    /// Returns for how long a job may be snoozed. One that cannot be woken polls, after a tenth of the time that it has waited.
    pub(super) fn until_woken(&self, waited: Duration) -> Duration {
        match self.cx.queue_handle().can_look_up() {
            true => self.longest_snooze(),
            false => self.longest_snooze().min((waited / 10).max(SHORTEST_POLL)),
        }
    }

    /// Stores the result of the wait for a message whose turn it is.
    pub(super) async fn claim(&self) -> Result<()> {
        let claim = {
            let state = self.journal.lock();
            state
                .leaves
                .named()
                .find_map(|(name, leaf)| match &leaf.phase {
                    Phase::Claiming(message, Rank::Event(stamp, _)) if state.serves(leaf) => {
                        Some((name.clone(), message.clone(), stamp.0))
                    }
                    _ => None,
                })
        };
        let Some((name, message, time)) = claim else {
            return Ok(());
        };
        let ending = match message {
            Some(message) => message.claim(self.store, (self.cx.id(), &name)).await?,
            None => Some(Ending::timed_out(time)),
        };
        let endings = Vec::from_iter(ending.map(|ending| (name.clone(), ending)));
        let writes = Vec::from_iter(
            endings
                .iter()
                .map(|(name, ending)| ending.write(self.cx.id(), name)),
        );
        let done = self.save(writes, None).await?;
        let ending = self.first_endings(&endings, &done).await?.pop();
        let mut state = self.journal.lock();
        state.known.entry(name.clone()).or_default().ending = ending;
        // Other leaves may have found the same message.
        let found = state
            .leaves
            .named()
            .filter(|(_, leaf)| matches!(leaf.phase, Phase::Found(..)));
        for name in Vec::from_iter(found.map(|(name, _)| name.clone()).chain([name])) {
            state.refresh(&name);
        }
        Ok(())
    }
}

impl State {
    fn apply(&mut self, wait: &Pending, finding: Finding) {
        let (name, known) = (&wait.name, self.known.entry(wait.name.clone()).or_default());
        let leaf = self
            .leaves
            .get_mut(name)
            .filter(|leaf| leaf.number == wait.number);
        match (finding, leaf) {
            (Finding::Ended(ending), leaf) => {
                if let Some(leaf) = leaf {
                    leaf.is_live |= wait.is_new;
                }
                if ending.is_dead() {
                    self.records.may_exist.insert(second_chance_name(name));
                }
                (known.ending, known.is_key_free) = (Some(ending), true);
                self.refresh(name);
            }
            (Finding::Unregistered, Some(leaf)) if wait.start.child().is_some() => {
                leaf.phase = Phase::New;
            }
            // It is checked once more, since a sender may have missed it.
            (Finding::Unregistered, _) if wait.start.child().is_none() => {
                known.has_waiter = Some(true);
            }
            (Finding::Message(message, stamp), Some(leaf)) => {
                leaf.phase = Phase::Found(message, Rank::of(known, leaf, stamp));
            }
            (Finding::Waiting(phase), Some(leaf)) => {
                (leaf.phase, leaf.is_live) = (phase, true);
                self.activity.note_waiting();
                if !wait.is_polled && wait.is_new {
                    self.activity.note();
                }
            }
            _ => {}
        }
    }
}

/// Adds a duration to a time, up to the largest number that all readers of JSON keep exact.
pub(super) fn later(time: u64, by: Duration) -> u64 {
    time.saturating_add(millis(by)).min(MAX_RANDOM)
}
