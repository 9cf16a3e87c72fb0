//! What jobs wait for, and their groups, as JSON and in words.

use std::mem;

use goqueue_core::{
    Envelope, Queue, QueueName, Result,
    backlog::{Backlog, GroupInfo},
    driver::JobInfo,
    limit::BudgetInfo,
    select::State,
};
use serde::Serialize;

use super::{
    advice, can_page,
    human::{count, time},
    json::Detailed,
};

#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Backlogs {
    /// The given queues, or all.
    pub queues: Vec<Backlog>,
}

impl Backlogs {
    pub async fn read(queue: &Queue, names: &[QueueName]) -> Result<Self> {
        let queues = queue.backlogs(names).await?;
        Ok(Self { queues })
    }
}

/// Formats a count of ready jobs, with `~` for an estimate.
pub fn ready(backlog: &Backlog, jobs: u64) -> String {
    let is_estimate = backlog.is_estimate && jobs > 0;
    format!("{}{}", if is_estimate { "~" } else { "" }, count(jobs))
}

/// Returns what ready jobs are blocked by, each with its number: `key`, `group` or `limit`.
pub fn blocked(backlog: &Backlog) -> Vec<(&'static str, String)> {
    // More places in their groups would not start these jobs, so the limit is what they wait for.
    let mut waiting = backlog.waiting;
    if backlog.is_limited {
        waiting.limit += mem::take(&mut waiting.key) + mem::take(&mut waiting.group);
    }

    let all = waiting.by_reason().into_iter();
    let blocked = all.filter(|(by, jobs)| matches!(*by, "key" | "group" | "limit") && *jobs > 0);
    Vec::from_iter(blocked.map(|(by, jobs)| (by, ready(backlog, jobs))))
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Groups))]
#[non_exhaustive]
pub struct GroupLines {
    /// The largest groups of each queue and the held ones, the largest first.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<crate::schema::Group>))]
    pub groups: Vec<GroupLine>,
    /// False if a large group may be missing, because there were too many to compare.
    pub is_complete: bool,
}

impl GroupLines {
    pub fn of_one(line: GroupLine) -> Self {
        Self {
            groups: vec![line],
            is_complete: true,
        }
    }

    /// Reads the `most` largest groups of each queue, and the held ones.
    pub async fn read(queue: &Queue, names: &[QueueName], most: usize) -> Result<Self> {
        let mut groups = Vec::new();
        let mut is_complete = true;
        for (name, found) in names.iter().zip(queue.groups_of(names, most).await?) {
            is_complete &= found.is_complete;
            groups.extend(found.groups.into_iter().map(|group| GroupLine {
                queue: name.clone(),
                group,
            }));
        }

        Ok(Self {
            groups,
            is_complete,
        })
    }
}

#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct GroupLine {
    /// The queue of the group.
    pub queue: QueueName,
    #[serde(flatten)]
    pub group: GroupInfo,
}

impl GroupLine {
    pub async fn read(queue: &Queue, name: &QueueName, key: &str) -> Result<Self> {
        Ok(Self {
            queue: name.clone(),
            group: queue.group(name.as_str(), key).await?,
        })
    }

    /// Formats the number of blocked jobs, with `+` if counting has stopped.
    pub fn blocked(&self) -> String {
        count(self.group.blocked) + if self.group.has_more { "+" } else { "" }
    }

    /// Formats the taken places and the concurrency of the group, as in `2 of 5`.
    pub fn places(&self) -> String {
        let most = self.group.concurrency.map(|most| count(most.into()));
        count(self.group.places) + &most.map(|most| format!(" of {most}")).unwrap_or_default()
    }

    /// Formats what the group has spent, as in `1,200 of 5000/1day`, for each budget.
    pub fn budgets(&self) -> Vec<String> {
        let spent = |one: &BudgetInfo| format!("{} of {}", count(one.used), one.budget);
        self.group.budgets.iter().map(spent).collect()
    }

    /// Returns until when the group waits for a budget, if it does.
    pub fn out_of_budget_until(&self) -> Option<u64> {
        let budgets = self.group.budgets.iter();
        budgets.filter_map(|one| one.held_until).max()
    }

    pub fn state(&self) -> String {
        let hold = self.group.hold.map(|hold| hold.until);
        match (hold, self.out_of_budget_until()) {
            (Some(Some(until)), _) => format!("held until {}", time(until)),
            (Some(None), _) => "held until resumed".into(),
            (None, Some(until)) => format!("out of budget until {}", time(until)),
            (None, None) if self.group.blocked > 0 => "full".into(),
            (None, None) => "open".into(),
        }
    }
}

/// Returns the key of a stored job's group.
pub fn group_of(body: &[u8]) -> Option<String> {
    Some(Envelope::decode(body).ok()?.group?.key)
}

impl Detailed {
    /// Adds the group of a job, and the reasons why it is not running, and the advice on its retry.
    pub async fn explain(&mut self, queue: &Queue, info: Option<&JobInfo>) -> Result<()> {
        self.group = info.and_then(|info| group_of(&info.body));
        self.state = info.map(State::of).or(self.state);
        if let Some(info) = info {
            self.run = queue.run_of(info).await;
        }

        if self.shown.status == "waiting" && can_page(queue) {
            let reasons = queue.why_waiting(&self.shown.queue, self.shown.id.parse()?);
            self.reasons = reasons.await?.unwrap_or_default();
        }

        let name = QueueName::new(&self.shown.queue)?;
        let id = self.shown.id.parse()?;
        let is_dead = self.state == Some(State::Dead);
        let letter = if is_dead && can_page(queue) {
            queue.inspect()?.dead_letter(&name, id).await?
        } else {
            None
        };

        let body = info.map(|info| &info.body[..]);
        let body = body.or(letter.as_ref().map(|letter| &letter.body[..]));
        self.advice = advice::of_job(queue, (&name, id), body.unwrap_or_default(), is_dead).await?;

        Ok(())
    }
}
