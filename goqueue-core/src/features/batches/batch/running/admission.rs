//! Finds out whether jobs are the chosen copies, and whether they have ended before. Jobs that
//! start together share the calls. `records/mod.rs` explains the terms.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
    time::Duration,
};

use futures_util::future::try_join4;

use crate::{
    batch::{
        BatchState,
        end::phase::{DAY, KEEP_CANCELLED},
        records::{copies::Chosen, head::Head, ledger::Ledger, marks::Mark, pages::Page},
    },
    error::Result,
    job::{
        JobId,
        membership::{JobCopy, Membership, Role},
    },
    store::{decode, sharing},
};

/// For how long a choice is kept at first if the head has not been read. Enough for the default
/// settings.
const KEEP_AT_FIRST: Duration = Duration::from_millis(KEEP_CANCELLED + 30 * DAY);
/// With more dependents, a head is not read again for each of them.
const LARGE_HEAD: usize = 256;

/// A job that is about to start.
#[derive(Clone, Debug)]
pub(crate) struct Ask {
    pub(crate) job: JobId,
    pub(crate) role: Role,
    pub(crate) copy: Option<JobCopy>,
    pub(crate) attempt: u32,
    pub(crate) run: u32,
}

/// What is stored about such a job. `None` if its batch is gone.
pub(crate) type Found = Option<Standing>;

#[derive(Debug)]
pub(crate) struct Standing {
    pub(crate) head: Arc<Head>,
    pub(crate) chosen: Option<Chosen>,
    pub(crate) mark: Mark,
}

impl Ask {
    /// Returns whether a head that was read a moment ago tells enough about the job.
    fn is_settled_by(&self, head: &Head) -> bool {
        if self.run != head.run {
            return false;
        }
        let Role::Dependent(at) = self.role else {
            // An unsealed head is read again: once a `BatchStart` has sealed it, later members need
            // no choice.
            return head.is_sealed || self.copy.as_ref().is_none_or(JobCopy::is_added);
        };

        // Once a job is known to be queued, only a run or the removal of a copy changes its mark.
        head.dependents.0.len() > LARGE_HEAD
            && head.dependents.get(at) == Mark::Queued
            && !head.has_copies
            && self.attempt == 1
    }
}

impl Ledger {
    /// Returns whether a job may start without a call: it is the chosen copy of a member, and has
    /// no recorded end except from before it was requeued.
    pub(crate) fn is_first_run(&self, head: &Head, of: &Membership, attempt: u32) -> bool {
        let (Role::Member(number), 1, None) = (of.role, attempt, head.cancelled_at) else {
            return false;
        };

        match &of.copy {
            _ if of.run != head.run => false,
            None => true,
            // Each copy has its own number, and only the chosen one is marked.
            Some(copy) if copy.is_added() => self.seen.is_queued(number),
            Some(_) => head.is_unpacked_once,
        }
    }

    /// Proposes a job as the copy that runs, and returns what is stored about it.
    pub(crate) async fn standing(&self, ask: Ask) -> Result<Found> {
        let found = self
            .admitting
            .submit(ask, |asks| sharing(self.standings(asks)));
        self.store()?.within("read state", found).await
    }

    /// Like `standing`, for several jobs. Mostly takes one round trip, since its calls do not
    /// depend on each other.
    async fn standings(&self, asks: Vec<Ask>) -> Result<Vec<Found>> {
        let copies = asks
            .iter()
            .filter_map(|ask| Some((ask.copy.clone()?, ask.job)));
        // The member that adds a job has mostly chosen it already.
        let (added, others): (Vec<_>, Vec<_>) = copies.partition(|(copy, _)| copy.is_added());

        let cached =
            (self.cached_head()).filter(|head| asks.iter().all(|ask| ask.is_settled_by(head)));
        let keep = (self.last_head()).map_or(KEEP_AT_FIRST, |head| head.keeps_choices());
        let head = async {
            match &cached {
                Some(head) => Ok(Some(Arc::clone(head))),
                None => self.head().await,
            }
        };

        let (mut head, proposed, (marks, known), _) = try_join4(
            head,
            self.choose(keep, &others),
            self.marks_and_choices(&asks, &added),
            // Reads the clock now, so that the ends of the jobs need no call for it.
            self.roughly_now(),
        )
        .await?;

        let is_dependent = |ask: &Ask| matches!(ask.role, Role::Dependent(_));
        if cached.is_some()
            && proposed.iter().any(|one| one.is_repeated)
            && asks.iter().any(is_dependent)
        {
            head = self.head().await?;
        }

        let new = iter::zip(&others, &proposed).filter(|(_, one)| !one.is_repeated);
        let new = Vec::from_iter(new.map(|((copy, _), _)| self.copy_key(&copy.key)));
        let Some(head) = head else {
            self.store()?.forget(&new).await?;
            return Ok(asks.iter().map(|_| None).collect());
        };
        if head.keeps_choices() > keep {
            self.store()?.renew(&new, head.keeps_choices()).await?;
        }

        let unknown = iter::zip(added, &known).filter(|(_, known)| known.is_none());
        let unknown = Vec::from_iter(unknown.map(|(copy, _)| copy));
        let mut late = self.choose(keep, &unknown).await?.into_iter();

        // The deletion of the batch may have listed its choices before these were stored, and they
        // do not expire.
        if !unknown.is_empty()
            && head.state != BatchState::Running
            && self.head().await?.is_none_or(|head| head.is_deleted)
        {
            let keys = Vec::from_iter(unknown.iter().map(|(copy, _)| self.copy_key(&copy.key)));
            self.store()?.forget(&keys).await?;
        }

        let mut proposed = proposed.into_iter();
        let mut known = known.into_iter();
        let mut found = Vec::with_capacity(asks.len());
        for ask in asks {
            let chosen = ask.copy.and_then(|copy| {
                if copy.is_added() {
                    known.next().flatten().or_else(|| late.next())
                } else {
                    proposed.next()
                }
            });
            let mark = match ask.role {
                Role::Member(number) => marks[&number],
                role => self.mark_of_job(&head, role).await?,
            };
            let head = Arc::clone(&head);
            found.push(Some(Standing { head, chosen, mark }));
        }

        Ok(found)
    }

    /// Reads the marks of the members by their numbers, and what was chosen for each of these
    /// copies.
    async fn marks_and_choices(
        &self,
        asks: &[Ask],
        copies: &[(JobCopy, JobId)],
    ) -> Result<(BTreeMap<u64, Mark>, Vec<Option<Chosen>>)> {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for ask in asks {
            if let Role::Member(number) = ask.role {
                members
                    .entry(self.page_of(number))
                    .or_default()
                    .push(number);
            }
        }

        let copies = Vec::from_iter(copies.iter().map(|(copy, _)| self.copy_key(&copy.key)));
        let keys = BTreeSet::from_iter(members.keys().chain(&copies).cloned());
        let keys = Vec::from_iter(keys);
        let records = BTreeMap::from_iter(iter::zip(&keys, self.store()?.read(&keys).await?));

        let mut marks = BTreeMap::new();
        for (key, members) in &members {
            let page = decode::<Page>(key, records[key].as_ref())?.unwrap_or_default();
            marks.extend(
                members
                    .iter()
                    .map(|number| (*number, page.mark_of(*number))),
            );
            // `is_first_run` then admits further added members of this page without a call.
            self.seen.keep(members[0], page);
        }

        let chosen = copies.iter().map(|key| decode(key, records[key].as_ref()));
        Ok((marks, chosen.collect::<Result<_>>()?))
    }
}
