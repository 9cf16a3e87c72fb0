//! Finds the results of the waits of a run.
//!
//! A wait has up to three records: its *start*, its *ending* (the result), and a *waiter*, by which
//! a sender or a child finds the job. `mod.rs` defines the other terms.

use std::{iter, time::Duration};

use futures_util::future::{try_join, try_join_all};
use tokio::time::Instant;

use super::{
    Journals,
    phase::{Phase, Rank},
    state::State,
    work::Work,
};
use crate::{
    codec::StoredValue,
    context::after,
    error::Result,
    store::{Reading, decode},
    wait::{
        inbox::{self, Unread},
        record::{Ending, On, Stamp, Start, second_chance_name},
        signal::signal_key,
    },
};

/// A longer wait takes several snoozes.
const LONGEST_SNOOZE: Duration = Duration::from_secs(365 * 24 * 3600);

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
    /// Whether an earlier run has stored it, and this one has not looked for its message yet.
    is_first_look: bool,
}

/// What a check has found.
pub(super) enum Finding {
    /// The ending is stored.
    Ended(Ending),
    /// The ending still has to be stored.
    Ends(Ending),
    /// A message, or else the timeout of the wait for one.
    Message(Option<Box<Unread>>, Stamp),
    /// No sender would find the job, or the child may not exist.
    Unregistered,
    Waiting(Phase),
    Unchanged,
}

impl Work<'_> {
    /// Finds out whether waits have ended. That includes all pending ones, so that no result
    /// overtakes an earlier one.
    pub(super) async fn check(&self, clock: Option<Reading>) -> Result<()> {
        let (waits, is_any_due) = self.pending();
        let clock = self.clock_for(&waits, clock, is_any_due);
        let (clock, records) = try_join(clock, self.read_results(&waits)).await?;

        let findings = iter::zip(&waits, records)
            .map(|(wait, (ending, signal))| self.find(wait, ending, signal, clock));
        let mut findings = try_join_all(findings).await?;

        // Another wait may have ended while an inbox was read, and before its message was sent. So
        // the waits without a message are read again. Test: `no_later_result_overtakes_a_signal`.
        let has_message = |one: &Finding| matches!(one, Finding::Message(Some(_), _));
        if findings.iter().any(has_message) {
            let again = iter::zip(&waits, self.read_results(&waits).await?);
            for ((wait, (ending, signal)), finding) in iter::zip(again, &mut findings) {
                if !has_message(finding) {
                    *finding = self.find(wait, ending, signal, clock).await?;
                }
            }
        }

        let mut endings = Vec::new();
        let mut waiters = Vec::new();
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

    /// Returns a reading of the clock, unless no deadline matters. `own` is the reading with which
    /// waits were just started.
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

        // An earlier reading can show that a deadline has passed, but not that it has not: a test
        // may have advanced the clock.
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
        let state = self.journal.lock();
        let now = Instant::now();
        let mut waits = Vec::new();
        let mut is_any_due = false;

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
                is_first_look: known.is_resumed && !leaf.is_waiting() && !known.has_found_message,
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

        // A signal or message that exists when a wait begins is in time, whatever the clock of its
        // sender says.
        let latest = if wait.is_new { u64::MAX } else { until };
        let is_over = clock.is_some_and(|clock| clock.earliest() >= until);

        if let Some(key) = wait.start.inbox() {
            let receiver = Some((self.cx.id(), &*wait.name));
            // The last worker may have been lost between the claim and the ending.
            let may_have_claim = wait.is_first_look && self.cx.running().attempt() > 1;
            let message = inbox::first(self.store, key, receiver, may_have_claim).await?;
            match message.map(|message| (message.sent(), message)) {
                Some((sent, message)) if sent.0 <= latest || message.is_claimed() => {
                    return Ok(Finding::Message(Some(Box::new(message)), sent));
                }
                None if !is_over => {}
                _ if is_over => return Ok(Finding::Message(None, Stamp::deadline(until))),
                _ => {}
            }
        }

        let signal = signal.filter(|signal| self.is_for_job(signal, wait));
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

    /// Returns whether a stored signal counts for a wait. One that was stale when the wait began counts
    /// only for a job that existed before, and only once.
    fn is_for_job(&self, signal: &Ending, wait: &Pending) -> bool {
        let job = self.cx.envelope();
        let sent = signal.at.map(|at| at.0);
        let has_had_it = || {
            let state = self.journal.lock();
            sent <= job.last_signal || state.received_signals().any(|at| Some(at) == sent)
        };

        !signal.is_stale_at(wait.start.since)
            || !(signal.is_stale_at(job.enqueued_at) || has_had_it())
    }

    fn longest_snooze(&self) -> Duration {
        self.cx
            .queue_handle()
            .capabilities()
            .delay
            .max
            .unwrap_or(LONGEST_SNOOZE)
    }

    /// Returns for how long the job may be snoozed while it waits for an event.
    pub(super) fn until_woken(&self, waited: Duration) -> Duration {
        let until_woken = self.cx.queue_handle().until_woken(waited);
        until_woken.min(self.longest_snooze())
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
        let name = &wait.name;
        let known = self.known.entry(wait.name.clone()).or_default();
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
            // The wait is checked once more, since a sender may have missed the new waiter.
            (Finding::Unregistered, _) if wait.start.child().is_none() => {
                known.has_waiter = Some(true);
            }
            (Finding::Message(message, stamp), Some(leaf)) => {
                known.has_found_message = true;
                leaf.phase = Phase::Found(message, Rank::of(known, leaf, stamp));
            }
            // The guard skips a wait that needs another check, because a step has failed during
            // this check.
            (Finding::Waiting(phase), Some(leaf)) if leaf.is_waiting() || !wait.is_polled => {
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
