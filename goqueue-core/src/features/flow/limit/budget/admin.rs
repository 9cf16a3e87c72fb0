//! Reads and changes the budgets of single groups.

use std::time::Duration;

use serde::Serialize;

use super::record::{BUDGET, Spending, budget_key};
use crate::{
    config::limit::{LONGEST_WINDOW, Limit},
    driver::PageRequest,
    error::{Error, Result},
    job::{GroupId, QueueName, check_key},
    limit::{LIMITS, Rate},
    queue::Queue,
    store::{Entry, decode},
    window::MICROS_PER_MILLI,
};

/// What a group has spent of its [budget](Limit::budget).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BudgetInfo {
    /// The name of the limit.
    pub limit: String,
    /// The units that the group may spend, such as `1000000/30days`.
    pub budget: Rate,
    /// Whether that was set for this group alone.
    pub is_own: bool,
    /// How many of the spent units still count.
    pub used: u64,
    /// If a job did not get its units: when there is room for them. The jobs of the group wait until
    /// then.
    pub held_until: Option<u64>,
}

impl BudgetInfo {
    fn new(limit: &str, of_limit: Rate, mut spending: Spending, now: u64) -> Self {
        let is_own = spending.own.is_some();
        let balance = spending.at(now * MICROS_PER_MILLI, of_limit);
        let held_until = balance.held_until();

        Self {
            limit: limit.into(),
            budget: balance.budget,
            is_own,
            used: balance.used(),
            held_until: held_until.map(|time| time.div_ceil(MICROS_PER_MILLI)),
        }
    }
}

impl Queue {
    /// Returns what a group has spent of a limit's [budget](Limit::budget).
    ///
    /// # Errors
    /// [`Error::Invalid`] for the key, or if there is no such limit with a budget. Otherwise as for
    /// [`limits`](Queue::limits).
    pub async fn budget(&self, limit: &str, group: &str) -> Result<BudgetInfo> {
        check_key("group", group)?;
        let (_, of_limit) = self.limit_with_budget(limit).await?;

        let store = self.store(LIMITS)?;
        let spending = store.get(&budget_key(limit, group)).await?;
        let now = store.now().await?;
        Ok(BudgetInfo::new(
            limit,
            of_limit,
            spending.unwrap_or_default(),
            now,
        ))
    }

    /// Gives one group its own budget, in place of that of the limit, until
    /// [`reset_budget`](Queue::reset_budget). What the group has spent still counts. If its jobs
    /// wait and now have room, they start at once.
    ///
    /// # Errors
    /// [`Error::InvalidSetting`] for a window of more than 31 days. Otherwise as for
    /// [`budget`](Queue::budget).
    pub async fn set_budget(&self, limit: &str, group: &str, budget: Rate) -> Result<()> {
        if budget.window() > LONGEST_WINDOW {
            return Err(Error::InvalidSetting {
                setting: "budget",
                given: budget.to_string(),
                allowed: "a window of at most 31 days",
            });
        }

        let change = Box::pin(self.change_budget(limit, group, Some(budget)));
        self.within_deadline("set a budget", change).await.map(drop)
    }

    /// Undoes [`set_budget`](Queue::set_budget). Returns whether the group had its own budget.
    ///
    /// # Errors
    /// As for [`budget`](Queue::budget).
    pub async fn reset_budget(&self, limit: &str, group: &str) -> Result<bool> {
        let change = Box::pin(self.change_budget(limit, group, None));
        self.within_deadline("reset a budget", change).await
    }

    async fn change_budget(&self, name: &str, group: &str, own: Option<Rate>) -> Result<bool> {
        check_key("group", group)?;
        let (limit, of_limit) = self.limit_with_budget(name).await?;
        let store = self.store(LIMITS)?;
        let now = store.now().await? * MICROS_PER_MILLI;

        let change = |mut entry: Entry<Spending>| async move {
            let before = std::mem::replace(&mut entry.value.own, own);
            entry.value.group = own.map(|_| group.into());
            entry.value.at(now, of_limit).forget_refusal();
            let write = (before != own).then(|| entry.write_at(now, of_limit));
            Ok((write, before.is_some()))
        };
        let had_own = store.update(budget_key(name, group), change).await?;

        if let Ok(driver) = self.with_groups(LIMITS) {
            for queue in &limit.queues {
                let queue = QueueName::new(queue)?;
                // In a `TestQueue`, jobs may be parked for the whole window.
                let within: Duration = LONGEST_WINDOW * 2;
                driver
                    .wake_group(&queue, GroupId::of(group), within)
                    .await?;
            }
        }
        Ok(had_own)
    }

    async fn limit_with_budget(&self, name: &str) -> Result<(Limit, Rate)> {
        let limit = self.listed_limits().await?.remove(name);
        let budget = limit.as_ref().and_then(|limit| limit.budget);

        limit.zip(budget).ok_or_else(|| Error::Invalid {
            what: "limit",
            given: name.into(),
            allowed: r#"a limit with a `budget`, such as `budget = "1000000/30d"`"#,
        })
    }

    /// Returns for each queue the groups that have their own budget, up to `most` for each limit.
    pub(crate) async fn groups_with_own_budget(
        &self,
        queues: &[QueueName],
        most: usize,
    ) -> Result<Vec<Vec<String>>> {
        let mut all = vec![Vec::new(); queues.len()];
        let Some(store) = self.optional_store() else {
            return Ok(all);
        };

        for (name, limit) in self.listed_limits().await? {
            if limit.budget.is_none() || most == 0 {
                continue;
            }

            // The ids of a limit's records begin with its name.
            let prefix = format!("{name} ");
            let page = PageRequest {
                limit: most,
                after: Some(prefix.clone()),
            };
            let mut groups = Vec::new();
            for (key, record) in store.list(BUDGET, page).await?.items {
                if key.id.starts_with(&prefix) {
                    let spending: Option<Spending> = decode(&key, Some(&record))?;
                    groups.extend(spending.and_then(|spending| spending.group));
                }
            }

            for (own, queue) in all.iter_mut().zip(queues) {
                if limit.covers(queue) {
                    own.extend_from_slice(&groups);
                }
            }
        }
        Ok(all)
    }

    /// Returns for each of these groups what it has spent of the budgets of a queue.
    pub(crate) async fn budgets_of(
        &self,
        queue: &QueueName,
        groups: &[&str],
    ) -> Result<Vec<Vec<BudgetInfo>>> {
        let mut all = vec![Vec::new(); groups.len()];
        let Some(store) = self.optional_store() else {
            return Ok(all);
        };
        if groups.is_empty() {
            return Ok(all);
        }

        for (name, limit) in self.listed_limits().await? {
            let Some(of_limit) = limit.budget.filter(|_| limit.covers(queue)) else {
                continue;
            };
            let keys = Vec::from_iter(groups.iter().map(|group| budget_key(&name, group)));
            let records = store.get_all::<Spending>(&keys).await?;
            let now = store.now().await?;

            for (budgets, record) in all.iter_mut().zip(records) {
                let spending = record.unwrap_or_default();
                budgets.push(BudgetInfo::new(&name, of_limit, spending, now));
            }
        }
        Ok(all)
    }
}
