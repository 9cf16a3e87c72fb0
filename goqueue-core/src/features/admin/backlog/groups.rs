//! Lists the largest groups of a queue.
//!
//! No backend keeps a count for each group, which would cost every job a write. So the listing
//! first counts the jobs of many groups, each up to a small bound. The largest groups that reach
//! this bound are counted again, with a larger bound.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    iter,
};

use serde::Serialize;

use super::{GroupHold, few_at_a_time};
use crate::{
    driver::{Blocking, GroupCounts},
    error::Result,
    job::{DEFAULT_GROUP_CONCURRENCY, Envelope, Group, GroupId, QueueName, check_key},
    limit::BudgetInfo,
    queue::Queue,
};

/// The most groups that [`Queue::groups`] returns for their size.
pub const MAX_GROUPS: usize = 100;
/// The number of groups after which a driver may stop looking for more.
const COMPARED: usize = 500;
/// The most blocked jobs that one call counts, over all groups.
const COUNTED: u64 = 200_000;
/// The name of this feature in errors.
const LISTING: &str = "listing groups";

/// The result of [`Queue::groups`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Groups {
    /// The largest groups, the held ones and those with their own budget, largest first.
    pub groups: Vec<GroupInfo>,
    /// False if a group that is not listed may be larger than one that is, which takes hundreds of
    /// groups.
    pub is_complete: bool,
}

/// A group and its jobs. Those that are delayed, snoozed or wait for a retry do not count, since
/// they use none of its concurrency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GroupInfo {
    /// The key of the group.
    pub key: String,
    /// The jobs that count towards the group's concurrency: ready, running, or delayed by its rate
    /// limit, hold or budget.
    pub places: u64,
    /// The jobs that wait because the group's concurrency is used up.
    pub blocked: u64,
    /// Whether there are more jobs than were counted.
    pub has_more: bool,
    /// The `group_concurrency` of its next job. `None` if no job was found.
    pub concurrency: Option<u32>,
    /// The `group_rate` of its next job.
    pub rate: Option<String>,
    /// The hold, if there is one.
    pub hold: Option<GroupHold>,
    /// What it has spent of each budget of the queue.
    pub budgets: Vec<BudgetInfo>,
}

impl GroupInfo {
    /// Returns the number of its jobs, with and without a place.
    #[must_use]
    pub fn jobs(&self) -> u64 {
        self.places + self.blocked
    }

    fn new(key: String, counts: GroupCounts, of: Option<Group>, hold: Option<GroupHold>) -> Self {
        let concurrency = |group: &Group| group.concurrency.unwrap_or(DEFAULT_GROUP_CONCURRENCY);
        Self {
            key,
            places: counts.places,
            blocked: counts.blocked,
            has_more: !counts.is_exact,
            concurrency: of.as_ref().map(concurrency),
            rate: of.and_then(|group| group.rate),
            hold,
            budgets: Vec::new(),
        }
    }
}

/// Counts the jobs of each group, up to an equal share of `COUNTED`.
async fn count(
    driver: &dyn Blocking,
    queue: &QueueName,
    ids: Vec<GroupId>,
) -> Result<BTreeMap<GroupId, GroupCounts>> {
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }

    let most = COUNTED / ids.len() as u64;
    let counts = driver.group_counts(queue, &ids, most).await?;
    Ok(iter::zip(ids, counts).collect())
}

/// Returns the keys and limits of groups, which only their jobs have.
async fn describe(
    driver: &dyn Blocking,
    queue: &QueueName,
    ids: &[GroupId],
) -> Result<BTreeMap<GroupId, Group>> {
    let mut groups = BTreeMap::new();
    // Few at a time, since jobs may be large.
    for ids in ids.chunks(MAX_GROUPS) {
        for (id, body) in iter::zip(ids, driver.group_jobs(queue, ids).await?) {
            let job = body.and_then(|body| Envelope::decode(&body).ok());
            groups.extend(job.and_then(|job| Some((*id, *job.group?))));
        }
    }

    Ok(groups)
}

impl Queue {
    /// Returns the `most` largest groups of a queue, at most [`MAX_GROUPS`], all held ones, and
    /// up to `most` with their [own budget](Queue::set_budget). It compares 500 groups, and up to
    /// 500 more that have blocked jobs. Except on Redis, it stops counting at 200,000 jobs over all groups.
    ///
    /// # Errors
    /// An invalid queue name, [`Error::Unsupported`](crate::Error::Unsupported) on SQS, or the
    /// error of the backend.
    pub async fn groups(&self, queue: &str, most: usize) -> Result<Groups> {
        let queues = [QueueName::new(queue)?];
        Ok(self.groups_of(&queues, most).await?.remove(0))
    }

    /// Like [`groups`](Queue::groups), for several queues in their order.
    #[doc(hidden)]
    pub async fn groups_of(&self, queues: &[QueueName], most: usize) -> Result<Vec<Groups>> {
        self.with_groups(LISTING)?;
        let with_budget = self.groups_with_own_budget(queues, most.min(MAX_GROUPS));
        self.groups_and(queues, most, with_budget.await?).await
    }

    /// Like [`groups_of`](Queue::groups_of), without the idle groups that have their own budget. For
    /// the metrics, which are read often and have no use for those.
    #[doc(hidden)]
    pub async fn busy_groups_of(&self, queues: &[QueueName], most: usize) -> Result<Vec<Groups>> {
        self.with_groups(LISTING)?;
        let none = vec![Vec::new(); queues.len()];
        self.groups_and(queues, most, none).await
    }

    /// Returns the largest and the held groups of each queue, and those in `with_budget`.
    async fn groups_and(
        &self,
        queues: &[QueueName],
        most: usize,
        with_budget: Vec<Vec<String>>,
    ) -> Result<Vec<Groups>> {
        let most = most.min(MAX_GROUPS);
        let holds = self.holds_of(queues).await?;

        let each = iter::zip(queues, iter::zip(holds, with_budget));
        let each = each.map(|(queue, (holds, with_budget))| {
            self.largest_groups(queue, holds, with_budget, most)
        });
        few_at_a_time(Vec::from_iter(each)).await
    }

    async fn largest_groups(
        &self,
        queue: &QueueName,
        mut holds: BTreeMap<String, GroupHold>,
        with_budget: Vec<String>,
        most: usize,
    ) -> Result<Groups> {
        let driver = self.with_groups(LISTING)?;

        // These are listed even without jobs, since an operator has changed them.
        let named = holds.keys().cloned().chain(with_budget);
        let mut named = BTreeMap::from_iter(named.map(|key| (GroupId::of(&key), key)));

        let (ids, mut is_complete) = driver.group_ids(queue, COMPARED).await?;
        let ids = BTreeSet::from_iter(ids.into_iter().chain(named.keys().copied()));
        let mut all = Vec::from_iter(count(driver, queue, Vec::from_iter(ids)).await?);
        all.sort_by_key(|(_, counts)| Reverse(counts.places + counts.blocked));

        let mut listed = BTreeMap::new();
        for (rank, (id, counts)) in all.into_iter().enumerate() {
            let is_large = rank < most && counts.places + counts.blocked > 0;
            if is_large || named.contains_key(&id) {
                listed.insert(id, counts);
            } else {
                is_complete &= counts.is_exact;
            }
        }

        let stopped = listed.iter().filter(|(_, counts)| !counts.is_exact);
        let stopped = Vec::from_iter(stopped.map(|(id, _)| *id));
        listed.extend(count(driver, queue, stopped).await?);

        let with_jobs = listed
            .iter()
            .filter(|(_, one)| one.places + one.blocked > 0);
        let with_jobs = Vec::from_iter(with_jobs.map(|(id, _)| *id));
        let mut described = describe(driver, queue, &with_jobs).await?;

        let mut groups = Vec::new();
        for (id, counts) in listed {
            let group = described.remove(&id);
            let key = named.remove(&id);
            let Some(key) = key.or_else(|| Some(group.as_ref()?.key.clone())) else {
                is_complete = false;
                continue;
            };

            let hold = holds.remove(&key);
            groups.push(GroupInfo::new(key, counts, group, hold));
        }

        self.add_budgets(queue, &mut groups).await?;
        groups.sort_by(|a, b| (b.jobs(), &a.key).cmp(&(a.jobs(), &b.key)));
        Ok(Groups {
            groups,
            is_complete,
        })
    }

    /// Returns one group of a queue. A key that no job has gives a group without jobs.
    ///
    /// # Errors
    /// An invalid key. Otherwise as for [`groups`](Queue::groups).
    pub async fn group(&self, queue: &str, key: &str) -> Result<GroupInfo> {
        check_key("group", key)?;
        let queue = &QueueName::new(queue)?;
        let driver = self.with_groups(LISTING)?;

        let id = GroupId::of(key);
        let counts = count(driver, queue, vec![id]).await?.remove(&id);
        let group = describe(driver, queue, &[id]).await?.remove(&id);
        let hold = self.group_holds(queue).await?.remove(key);
        let counts = counts.unwrap_or_default();

        let mut info = GroupInfo::new(key.into(), counts, group, hold);
        self.add_budgets(queue, std::slice::from_mut(&mut info))
            .await?;
        Ok(info)
    }

    async fn add_budgets(&self, queue: &QueueName, groups: &mut [GroupInfo]) -> Result<()> {
        let keys = Vec::from_iter(groups.iter().map(|group| group.key.as_str()));
        let budgets = self.budgets_of(queue, &keys).await?;

        for (group, budgets) in iter::zip(groups, budgets) {
            group.budgets = budgets;
        }
        Ok(())
    }
}
