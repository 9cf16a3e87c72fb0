//! Reads the records of a job's steps and waits (*leaves*), and writes their index and their
//! history. `mod.rs` defines the terms.
//!
//! The index names the records of the runs that have ended normally. A name that it lacks may still
//! have a record, from a run whose worker was lost. So each new leaf is read as well, some of
//! them in advance (`ahead.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Journals,
    ahead::ReadAhead,
    catch_up::may_continue,
    phase::{Goal, Leaf, Phase},
    state::{Halt, Known, State},
    work::Work,
};
use crate::{
    context::{JobContext, after},
    driver::Record,
    error::Result,
    step::{
        KEEP,
        history::{self, History, Id},
        index::{Index, index_key},
        restarts_in,
    },
    store::{Versioned, Write, decode},
    wait::{
        failure::failed_step,
        record::{Ending, START, Start, Waiter, second_chance_name, start_name},
    },
    worker::Shared,
};

/// Which records the job has.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) is_loaded: bool,
    pub(super) index: Option<Versioned<Index>>,
    /// Whether the stored index may differ from this one, since another process has changed it or
    /// it was never read.
    pub(super) is_outdated: bool,
    /// The names of the records that this run has written, or that other processes may write for
    /// it.
    pub(super) may_exist: BTreeSet<String>,
    /// The names of the records that this run has found although the index lacks them. They may
    /// expire early, and are renewed after the run. They are not the strays of `stop.rs`.
    ///
    /// Test: `the_last_failure_of_a_step_outlasts_a_kill_although_no_step_follows`.
    pub(super) strays: BTreeSet<String>,
    /// How many names `may_exist` had when the index was last written or found complete.
    indexed: usize,
    /// How many names were added to the index after the run.
    pub(super) kept: Option<usize>,
    /// Set by the first read.
    ahead: Option<ReadAhead>,
}

impl Records {
    /// Records that the run has come to a step. Returns whether the first read has shown that the
    /// step has no record.
    fn come_to_step(&mut self, name: &str, cx: &JobContext) -> bool {
        let ahead = self.ahead.as_mut().zip(Journals::of(cx));
        ahead.is_some_and(|(ahead, all)| ahead.come_to(name, cx.name(), &all.early_steps))
    }

    pub(super) fn is_indexed(&self, name: &str) -> bool {
        self.index
            .as_ref()
            .is_some_and(|index| index.value.names.contains(name))
    }
}

impl State {
    /// Returns whether a job that is being suspended has records that its index lacks.
    pub(super) fn needs_index(&self) -> bool {
        let Records {
            is_outdated,
            may_exist,
            indexed,
            ..
        } = &self.records;
        self.is_closing
            && self.suspension.is_some()
            && self.halt.is_none()
            && !is_outdated
            && may_exist.len() > *indexed
    }

    /// Returns whether a wait needs to know if its waiter record exists, and that record has not
    /// been read.
    pub(super) fn needs_waiters(&self) -> bool {
        let unchecked = self
            .leaves
            .named()
            .filter(|(_, leaf)| matches!(leaf.phase, Phase::Unchecked) && self.serves(leaf));
        let mut names = unchecked
            .map(|(name, _)| name)
            .chain(self.to_leave.iter().filter(|_| !self.is_final));

        self.halt.is_none()
            && names.any(|name| {
                self.known
                    .get(name)
                    .is_some_and(|known| known.is_waiter_unknown())
            })
    }

    /// Returns the names of the records that leaves need. A leaf that needs no read is marked as
    /// known, without any records.
    fn unread(&mut self, cx: &JobContext) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        let mut assumed = Vec::new();
        let is_new = self.records.is_loaded && self.log.next().is_none();

        for (name, leaf) in self.leaves.named() {
            // A step that was dropped after its code had returned may have begun again. A read
            // could overtake the write of its value, and find nothing.
            let is_being_stored =
                self.storing.contains(name) || self.values.iter().any(|(other, _)| other == name);
            if !matches!(leaf.phase, Phase::Unread) || !self.may_read(leaf) || is_being_stored {
                continue;
            }

            let failure = self.log.expected_failure(name, leaf.id);
            match &leaf.goal {
                _ if self.known.contains_key(name) => {}
                Goal::Step if failure.is_none() && self.records.come_to_step(name, cx) => {
                    assumed.push(name.clone());
                }
                Goal::Step => drop(names.insert(name.clone())),
                // No read is needed, since writing the start reveals an earlier record. Rivals
                // (waits for one key that are open together) must be read, since their names depend
                // on their records.
                Goal::Sleep(_) | Goal::SleepUntil(_) | Goal::Signal(..)
                    if is_new && failure.is_none() && !leaf.has_rival =>
                {
                    assumed.push(name.clone());
                }
                _ => names.extend([name.clone(), start_name(name)]),
            }
            names.extend(failure);
        }

        // A call may be dropped before its records are read, and cancelling its child needs them.
        let losers = self
            .to_cancel
            .iter()
            .filter(|name| !self.known.contains_key(*name) && self.halt.is_none());
        names.extend(losers.flat_map(|name| [name.clone(), start_name(name)]));

        for name in assumed {
            self.known.insert(name.clone(), Box::default());
            self.refresh(&name);
        }

        names
    }
}

impl Work<'_> {
    pub(super) async fn load(&self) -> Result<()> {
        let (names, is_loaded) = {
            let mut state = self.journal.lock();
            (state.unread(self.cx), state.records.is_loaded)
        };

        match (names.is_empty(), is_loaded) {
            (true, _) => Ok(()),
            (_, true) => self.read(names).await,
            (_, false) => self.read_all(names).await,
        }
    }

    /// Reads these records, which replace what was known under their names. Rival waits among them
    /// may get other names.
    pub(super) async fn read(&self, names: BTreeSet<String>) -> Result<()> {
        let keys = Vec::from_iter(names.iter().map(|name| self.key(name)));
        let records = self.store.read_all_shared(keys).await?;
        let records = BTreeMap::from_iter(iter::zip(names, records));

        let mut state = self.journal.lock();
        self.learn(&mut state, &records)?;

        // A lost worker has stored these waits without an index, so the first read has not found
        // them. Test: `waits_find_their_records_although_a_lost_worker_has_stored_only_some`.
        let is_read = |name: &str, leaf: &Leaf| leaf.has_rival && records.contains_key(name);
        let is_any_stored = state
            .leaves
            .named()
            .any(|(name, leaf)| is_read(name, leaf) && state.records_of(name).is_some());
        if is_any_stored {
            state.rename_waits(is_read);
        }

        Ok(())
    }

    /// Reads the index and the history together with the first leaves, and then all that the index
    /// names.
    async fn read_all(&self, mut names: BTreeSet<String>) -> Result<()> {
        let job = self.cx.id();
        let store = self.store;
        names.insert(history::NAME.into());
        let expected = Journals::of(self.cx).map(|all| all.early_steps.expected(self.cx.name()));
        let expected = expected.unwrap_or_default();

        // The reply is taken apart from its end: the index, the expected steps, and then `names`.
        let keys = names.iter().chain(&expected).map(|name| self.key(name));
        let keys = Vec::from_iter(keys.chain([index_key(job)]));
        let asked = Instant::now();
        let mut records = store.read_all_shared(keys).await?;

        let index = records
            .pop()
            .flatten()
            .map(|record| Versioned::<Index>::decode(&index_key(job), &record));
        let mut index = index.transpose()?;

        let later = iter::zip(expected, records.drain(names.len()..));
        let missing = later
            .filter(|(_, record)| record.is_none())
            .map(|(name, _)| name);
        let ahead = ReadAhead {
            asked,
            missing: BTreeSet::from_iter(missing),
            steps: 0,
        };
        let mut records = BTreeMap::from_iter(iter::zip(names, records));

        // A history from before the last `restart_with` does not apply to this run.
        let restarts = self.cx.envelope().restarts;
        let history = decode::<History>(&history::key(job), records[history::NAME].as_ref())?;
        let codecs = self.cx.queue_handle().codecs();
        self.journal.lock().codecs = codecs.clone();
        let history = codecs.reveal(history);
        let stored_after = history.as_ref().map(|history| history.restarts);
        let mut history = history
            .filter(|history| history.restarts == restarts)
            .unwrap_or_default();

        // This comes before the second read, which then leaves the former steps out.
        if restarts > 0
            && let Some(index) = &mut index
        {
            let is_former = stored_after.is_some_and(|count| count < restarts);
            Box::pin(self.delete_former_steps(index, is_former)).await?;
        }

        // A backend without lookups, such as SQS, may release a job by sending a copy. The original
        // may then be delivered again after the job has started afresh, and must not run its steps.
        let names = index.iter().flat_map(|index| &index.value.names);
        if !self.cx.queue_handle().can_look_up()
            && names.map(|name| restarts_in(name)).max() > Some(restarts)
        {
            let mut state = self.journal.lock();
            state.is_outdated_copy = true;
            state.halt = Some(Halt::For(Duration::ZERO));
            return Ok(());
        }

        let listed = index.iter().flat_map(|index| &index.value.names);
        let rest = Vec::from_iter(listed.filter(|name| !records.contains_key(*name)).cloned());
        let keys = Vec::from_iter(rest.iter().map(|name| self.key(name)));
        records.extend(iter::zip(rest, store.read_all_shared(keys).await?));

        // In `try_join!(step(a), wait(b))`, the waiter of `b` stays after `a` has failed, and the
        // signal makes the job due before its retry. The job is then snoozed for the time left.
        // Test: `a_signal_does_not_shorten_the_delay_of_a_retry`.
        let mut halt = None;
        let mut retry_at = None;
        if history.not_before.is_some() || history.step_retry.is_some() {
            let clock = Box::pin(store.read_clock_shared()).await?;
            let left = |due: u64| {
                let left = due.checked_sub(clock.time).filter(|left| *left > 0);
                left.map(Duration::from_millis)
            };
            halt = history.not_before.and_then(left).map(Halt::For);
            history.not_before = halt.as_ref().and(history.not_before);
            let retry_in = history.step_retry.as_ref().and_then(|one| left(one.due));
            retry_at = retry_in.map(|left| after(clock.answered, left));
        }

        // The last worker was lost while the job became a dead letter (`death.rs`).
        // Test: `a_saga_whose_worker_is_killed_as_it_dies_is_only_tried_again_by_a_retry`.
        if let Some(error) = history
            .death
            .as_ref()
            .and_then(|death| death.error_after_crash(self.cx))
        {
            halt = Some(Halt::Failed(error));
        }

        // The rest happens under one lock, since a leaf's phase depends on its records, the log and
        // its name. The phases that `learn` gives are corrected at the end.
        let mut state = self.journal.lock();
        state.records.index = index;
        state.records.ahead = Some(ahead);
        state.records.is_outdated = false;
        self.learn(&mut state, &records)?;

        history
            .catch_up
            .take_if(|stored| !may_continue(self.cx, stored));
        state.log.load(history, retry_at);

        // A stored history may not name the step around a leaf, but the leaf's
        // record does.
        let outer = Vec::from_iter(state.known.iter().filter_map(|(name, known)| {
            Some((Id::of(name), Id::of(known.place()?.within.as_ref()?)))
        }));
        state.log.add_outer(outer);

        state.records.is_loaded = true;

        // The waits that are open have got their names without the records (`naming.rs`).
        // Test: `waits_for_a_signal_are_an_error_only_if_one_loses_and_nothing_tells_which`.
        state.rename_waits(|_, _| true);
        state.halt = state.halt.take().or(halt);

        for name in Vec::from_iter(state.leaves.named().map(|(name, _)| name.clone())) {
            state.refresh(&name);
        }

        Ok(())
    }

    /// Decodes records that were read, and updates the phases of the leaves that need them. The
    /// start of a wait has to be in `records` together with its ending.
    fn learn(&self, state: &mut State, records: &BTreeMap<String, Option<Record>>) -> Result<()> {
        for (name, record) in records {
            if record.is_some()
                && !state.records.is_indexed(name)
                && !state.records.may_exist.contains(name)
            {
                state.records.strays.insert(name.clone());
            }

            let key = || self.key(name);
            if failed_step(name).is_some() {
                let failed = match record {
                    Some(record) => decode(&key(), Some(record))?,
                    None => None,
                };
                state.failed.insert(name.clone(), failed);
            } else if !name.ends_with(START) {
                let start = records.get(&start_name(name)).and_then(Option::as_ref);
                let ending = decode::<Ending>(&key(), record.as_ref())?;
                let start = decode::<Start>(&key(), start)?;

                // Another process may write the ending of a wait, or retry a dead child.
                if start.is_some() {
                    state.records.may_exist.insert(name.clone());
                }
                if ending.as_ref().is_some_and(Ending::is_dead) {
                    state.records.may_exist.insert(second_chance_name(name));
                }

                let known = Box::new(Known {
                    is_resumed: start.is_some(),
                    start,
                    ending,
                    ..Known::default()
                });
                state.known.insert(name.clone(), known);
            }
        }

        let leaves = state.leaves.named().filter(|(name, leaf)| {
            matches!(leaf.phase, Phase::Unread) || records.contains_key(*name)
        });
        for name in Vec::from_iter(leaves.map(|(name, _)| name.clone())) {
            state.refresh(&name);
        }

        state.activity.note();
        Ok(())
    }

    /// Finds out which waiters exist, all at once, if that matters for one of them.
    pub(super) async fn read_waiters(&self) -> Result<()> {
        let (names, keys): (Vec<_>, Vec<_>) = {
            let state = self.journal.lock();
            if !state.needs_waiters() {
                return Ok(());
            }

            let unknown = state
                .known
                .iter()
                .filter(|(_, known)| known.is_waiter_unknown());
            unknown
                .filter_map(|(name, known)| {
                    Some((
                        name.clone(),
                        known.start.as_ref()?.waiter_key(self.cx.id(), name)?,
                    ))
                })
                .unzip()
        };

        let records = self.store.read_all_shared(keys.clone()).await?;

        let mut state = self.journal.lock();
        for ((name, key), record) in iter::zip(iter::zip(names, &keys), records) {
            let waiter = decode::<Waiter>(key, record.as_ref())?;
            let known = state.known.entry(name).or_default();

            // The waiter of an earlier child of this call does not count.
            let own = known
                .start
                .as_ref()
                .and_then(Start::child)
                .map(|child| child.id);
            known.has_waiter =
                Some(waiter.is_some_and(|waiter| waiter.child.map(|child| child.id) == own));
        }

        Ok(())
    }

    /// Writes records together with the changes of the history, and returns for each whether its
    /// condition was met. If the time is given, the index is written as well.
    pub(super) async fn save(&self, mut writes: Vec<Write>, now: Option<u64>) -> Result<Vec<bool>> {
        let job = self.cx.id();
        let codecs = self.cx.queue_handle().codecs();
        let count = writes.len();
        Box::pin(self.time_catch_up()).await?;

        let (changes, index) = {
            let mut state = self.journal.lock();
            let state = &mut *state;
            let ids = |is_wait: bool| {
                let open = state.leaves.all();
                let open = open.filter(|leaf| leaf.is_inside() && !leaf.is_given_up());
                let open = open.filter(|leaf| leaf.goal.is_wait() == is_wait);
                Vec::from_iter(open.map(|leaf| leaf.id))
            };
            let pending = ids(true);
            let open = ids(false);

            // Two pending waits may both have their results in the next run, which then needs the
            // history. Test: `missed_signals_wait_for_a_timer_beside_an_await_that_never_ends`.
            if pending.len() > 1 {
                state.log.note_rivals();
            }

            // The application may have dropped a step because it shuts down together with its
            // worker. The next run must not hold that step back.
            // Test: `a_step_that_is_dropped_while_its_worker_stops_is_not_held_back`.
            if Shared::of(self.cx).is_none_or(|worker| worker.stop.is_cancelled()) {
                let saved = state.log.saved_recent_drops();
                state.log.forget_recent_drops(|id| !saved.contains(&id));
            }

            let changes = state.log.changes(
                &pending,
                &open,
                state.catch_up_to_store(self.cx.running().run_number()),
                self.cx.envelope().restarts,
            );

            let failures = changes.failures.iter().map(|(name, failed)| {
                (
                    &**name,
                    Write::set(self.key(name), &codecs.conceal(failed.clone())),
                )
            });
            let history = changes.history.iter().map(|history| {
                (
                    history::NAME,
                    Write::set(history::key(job), &codecs.conceal(history.clone())),
                )
            });
            for (name, write) in failures.chain(history) {
                state.records.may_exist.insert(name.into());
                writes.push(write.expires_in(KEEP).tagged(&self.cx.envelope().tags));
            }

            (
                changes,
                now.and_then(|now| self.new_index(&mut state.records, now)),
            )
        };

        // The index is the last write, so that `done.last()` below is its outcome.
        let stored = index
            .as_ref()
            .and_then(|(write, _)| write.record().cloned());
        let index = index.map(|(write, index)| {
            writes.push(write);
            // If the reply is lost, it is unknown which index is stored.
            self.journal.lock().records.is_outdated = true;
            index
        });

        let mut done = self.store.write_shared(writes).await?;

        let mut state = self.journal.lock();
        state.log.note_saved(changes);
        if let (Some(value), Some(stored), Some(true)) = (index, stored, done.last()) {
            (state.records.index, state.records.is_outdated) =
                (Some(Versioned { stored, value }), false);
        }

        done.truncate(count);
        Ok(done)
    }

    /// Returns `None` if the index is complete, or is left to the worker after the run.
    fn new_index(&self, records: &mut Records, now: u64) -> Option<(Write, Index)> {
        records.indexed = records.may_exist.len();
        if records.is_outdated
            || records
                .may_exist
                .iter()
                .all(|name| records.is_indexed(name))
        {
            return None;
        }

        let before = records.index.as_ref();
        // `renewed_at` returns `None` if the records are due to be renewed. The worker does that
        // after the run, and also adds the records in `strays` then (`tidy.rs`).
        let renewed_at = before.map_or(Some(now), |index| index.value.renewed_at(now))?;
        let mut names = before
            .map(|index| index.value.names.clone())
            .unwrap_or_default();
        names.extend(records.may_exist.difference(&records.strays).cloned());

        let index = Index::new(
            self.cx.running().lease().queue.clone(),
            names,
            renewed_at,
            now,
        );
        Some((
            index.write(self.cx.id(), before.map(|index| &index.stored)),
            index,
        ))
    }

    pub(super) async fn save_index(&self) -> Result<()> {
        let now = Journals::clock(self.cx).estimate(self.store).await?;
        self.save(Vec::new(), Some(now)).await.map(drop)
    }
}
