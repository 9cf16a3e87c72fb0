//! Pushes the child jobs of a run, cancels children that no call waits for, and retries (*takes
//! up*) dead children. `mod.rs` defines the other terms.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    time::Duration,
};

use futures_util::{
    StreamExt, TryStreamExt,
    future::{join_all, try_join},
    stream,
};

use super::{
    Journals,
    checks::{Finding, Pending},
    leaf::cannot_wait,
    phase::Phase,
    work::Work,
};
use crate::{
    error::{Error, Result},
    job::{JobId, parent::Parent},
    step::{KEEP, history::Id},
    store::Write,
    system::{now_millis, random_number},
    wait::{
        call::{take_up, until_settled},
        family,
        purges::may_be_purged,
        record::{Child, Ending, Failure, On, Start, Waiter, second_chance_name, start_name},
    },
};

/// For how long a parent is snoozed. The end of its child wakes it.
const SNOOZE: Duration = Duration::from_secs(24 * 3600);
/// The number of children that are cancelled or taken up at the same time.
const AT_ONCE: usize = 16;

impl Work<'_> {
    fn waiting_for(&self, child: &Child) -> Phase {
        Phase::Waiting {
            deadline: None,
            snooze: self.until_woken(child.id.age()).min(SNOOZE),
        }
    }

    /// Returns the lasting id, if there is one, of each call that has had no child yet. No such call
    /// is missing when this returns.
    async fn lasting_ids(&self) -> Result<BTreeMap<String, Option<JobId>>> {
        let job = self.cx.envelope();
        let mut ids = BTreeMap::new();

        while job.is_in_workflow() {
            let new = {
                let state = self.journal.lock();
                let calls = state.leaves.named().filter(|(name, leaf)| {
                    matches!(leaf.phase, Phase::Pushing)
                        && !ids.contains_key(*name)
                        && state
                            .known
                            .get(*name)
                            .is_none_or(|known| known.start.is_none())
                });
                Vec::from_iter(
                    calls.filter_map(|(name, leaf)| Some((name.clone(), leaf.child.clone()?))),
                )
            };
            if new.is_empty() {
                break;
            }

            let lookups =
                Vec::from_iter(new.iter().map(|(name, child)| child.lasting_id(job, name)));
            let found: Vec<_> = stream::iter(lookups)
                .buffered(AT_ONCE)
                .try_collect()
                .await?;
            ids.extend(iter::zip(new.into_iter().map(|(name, _)| name), found));
        }
        Ok(ids)
    }

    pub(super) async fn push_children(&self) -> Result<()> {
        let lasting_ids = self.lasting_ids().await?;
        let mut calls = Vec::new();
        let mut starts = Vec::new();
        let mut writes = Vec::new();

        {
            let mut state = self.journal.lock();
            let is_served = state.halt.is_none() && !state.is_closing && !state.has_ended;
            let new = state
                .leaves
                .named()
                .filter(|(_, leaf)| is_served && matches!(leaf.phase, Phase::Pushing));
            let mut new = Vec::from_iter(new.filter_map(|(name, leaf)| {
                Some((
                    name.clone(),
                    leaf.child.clone()?,
                    state.leaves.place_of(leaf),
                ))
            }));
            new.sort_by_key(|(.., place)| place.number);

            for (name, child, place) in new {
                let known = state
                    .known
                    .get(&name)
                    .filter(|known| known.ending.is_none());
                let earlier = known.and_then(|known| known.start.clone());
                let is_repeated = earlier.is_some();
                let mut described = child.describe();
                described.id = lasting_ids
                    .get(&name)
                    .copied()
                    .flatten()
                    .unwrap_or(described.id);
                let on = On::Child(described);
                let start = earlier.unwrap_or(Start {
                    place,
                    since: now_millis(),
                    on,
                    may_renew: false,
                    site: None,
                    renews: None,
                });

                // The index of the write of the start, or `None` if an earlier run has stored the
                // start.
                let at = (!is_repeated).then_some(writes.len());
                if !is_repeated {
                    self.add_start(&mut state, &name, &start, &mut writes);
                    starts.push((name.clone(), start.clone(), at));
                }
                calls.push((name, child, start, at));
            }
        }

        if calls.is_empty() {
            return Ok(());
        }

        let (done, now) = try_join(
            self.save(writes, None),
            Journals::clock(self.cx).estimate(self.store),
        )
        .await?;

        let is_stored = |at: Option<usize>| at.is_none_or(|at| done[at]);
        self.note_starts(Vec::from_iter(
            starts
                .into_iter()
                .map(|(name, start, at)| (name, start, is_stored(at))),
        ))
        .await?;
        calls.retain(|(.., at)| is_stored(*at));

        let mut pushes = Vec::new();
        let mut callers = Vec::new();
        for (name, new, start, at) in calls {
            let caller = self.waiter(&name, &start);
            let parent = Parent {
                id: caller.job,
                queue: caller.queue.clone(),
                step: name,
                is_repeated: at.is_none(),
                copy: (!self.cx.queue_handle().can_look_up()).then(random_number),
                is_in_workflow: self.cx.envelope().is_in_workflow(),
            };
            pushes.extend(
                start
                    .child()
                    .cloned()
                    .map(|child| async move { new.push(&child, parent).await }),
            );
            callers.push(caller);
        }

        self.note_pushes(iter::zip(callers, join_all(pushes).await).collect(), now)
            .await
    }

    /// Registers the job as the caller of the children that are in their queues.
    async fn note_pushes(&self, pushes: Vec<(Waiter, Result<()>)>, now: u64) -> Result<()> {
        let mut callers = Vec::new();
        let mut result = Ok(());

        for (caller, pushed) in pushes {
            match pushed {
                Ok(()) => callers.push(caller),
                // These errors may go away without a change to the job.
                Err(error)
                    if error.is_transient()
                        || matches!(error, Error::Backend { .. } | Error::Closed { .. }) =>
                {
                    result = Err(error);
                }
                Err(error) => self
                    .journal
                    .lock()
                    .fail(&caller.step, cannot_wait(&caller.step, &error)),
            }
        }

        let writes = Vec::from_iter(callers.iter().map(Waiter::write));
        for caller in &callers {
            // Note the waiter before the write, since the reply may be lost.
            self.journal
                .lock()
                .known
                .entry(caller.step.clone())
                .or_default()
                .has_waiter = Some(true);
        }

        self.save(writes, Some(now)).await?;

        let mut state = self.journal.lock();
        for Waiter { step, child, .. } in callers {
            if let (Some(leaf), Some(child)) = (state.leaves.get_mut(&step), child) {
                (leaf.phase, leaf.is_live) = (self.waiting_for(&child), true);
            }
        }

        state.activity.note();
        result
    }

    pub(super) async fn find_child(
        &self,
        wait: &Pending,
        child: &Child,
        ending: Option<Ending>,
    ) -> Result<Finding> {
        let queue = self.cx.queue_handle();
        Ok(match ending.or_else(|| wait.ending.clone()) {
            Some(ending) => {
                if child.has_key && wait.has_waiter {
                    until_settled(queue, child, &ending).await?;
                }
                Finding::Ended(ending)
            }
            None if wait.is_polled => Finding::Unchanged,
            None if !wait.has_waiter => Finding::Unregistered,
            None if may_be_purged(queue, child).await? => {
                Finding::Ends(Ending::failed(Failure::Cancelled).of_child(child.id))
            }
            None => Finding::Waiting(self.waiting_for(child)),
        })
    }

    /// Cancels the children of the calls that the handler has dropped.
    pub(super) async fn cancel_children(&self) -> Result<()> {
        let (mut callers, is_final) = {
            let mut state = self.journal.lock();
            if state.halt.is_some()
                || state
                    .to_cancel
                    .iter()
                    .any(|name| !state.known.contains_key(name))
            {
                return Ok(());
            }

            let mut callers = Vec::new();
            for name in BTreeSet::from_iter(mem::take(&mut state.to_cancel)) {
                let known = &state.known[&name];
                match (&known.start, &known.ending) {
                    _ if state.leaves.get(&name).is_some() && !state.is_final => {}
                    (Some(start), None) => callers.push(self.waiter(&name, start)),
                    (Some(_), Some(_)) => state.to_leave.push(name),
                    (None, _) => {}
                }
            }

            (callers, state.is_final)
        };

        callers.retain(|caller| caller.child.is_some());
        if callers.is_empty() {
            return Ok(());
        }

        // A later run must drop these calls as well.
        self.save(Vec::new(), None).await?;

        let cancels = Vec::from_iter(callers.iter().map(|caller| self.cancel(caller, is_final)));
        stream::iter(cancels)
            .buffer_unordered(AT_ONCE)
            .try_collect()
            .await
    }

    async fn cancel(&self, caller: &Waiter, is_final: bool) -> Result<()> {
        family::abandon(self.cx.queue_handle(), caller).await?;

        let name = &caller.step;
        let key = self.key(&caller.step);
        let mut ending = Ending::failed(Failure::Cancelled);
        (ending.child, ending.is_dropped) = (caller.child.as_ref().map(|child| child.id), true);

        // If the handler makes the call again, it gets the result of a child that has been faster,
        // or else a new child.
        if !is_final {
            match self.store.get::<Ending>(&key).await? {
                Some(first) if !matches!(first.failure, Some(Failure::Cancelled)) => ending = first,
                _ => drop(
                    self.store
                        .write_one(Write::set(key, &ending).expires_in(KEEP))
                        .await?,
                ),
            }
        }

        let mut state = self.journal.lock();
        let known = state.known.entry(name.clone()).or_default();
        (known.ending, known.has_waiter) = (Some(ending), Some(false));
        state.refresh(name);
        Ok(())
    }

    /// Takes up the children of the calls that had not succeeded when the job became a dead letter.
    pub(super) async fn repair(&self) -> Result<()> {
        let mut calls = Vec::new();
        {
            let mut state = self.journal.lock();
            let broken = state
                .leaves
                .named()
                .filter(|(_, leaf)| matches!(leaf.phase, Phase::Repair) && state.may_read(leaf));

            for name in Vec::from_iter(broken.map(|(name, _)| name.clone())) {
                let known = &state.known[&name];
                let is_dead = known.ending.as_ref().map(Ending::is_dead);
                calls.extend(
                    known
                        .start
                        .as_ref()
                        .map(|start| (self.waiter(&name, start), is_dead)),
                );
                state.records.may_exist.insert(second_chance_name(&name));
            }
        }

        let queue = self.cx.queue_handle();
        let repairs = calls.iter().filter_map(|(caller, is_dead)| match is_dead {
            Some(false) => None,
            _ => Some(take_up(
                queue,
                caller,
                caller.child.as_ref()?,
                is_dead.is_some(),
            )),
        });
        stream::iter(Vec::from_iter(repairs))
            .buffer_unordered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await?;

        let names = calls.into_iter().map(|(caller, _)| caller.step);
        let names = BTreeSet::from_iter(names.flat_map(|name| [start_name(&name), name]));
        self.read(names.clone()).await?;

        let mut state = self.journal.lock();
        for name in &names {
            state.log.note_retried(Id::of(name));
            state.refresh(name);
        }

        Ok(())
    }
}
