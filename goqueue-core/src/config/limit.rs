//! The definition of a limit over all workers, and its validation.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    error::config::ConfigError,
    job::{QueueName, rate::Rate},
    telemetry::warn_if_misspelt,
};

/// The longest window of [`Limit::units`] and [`Limit::budget`].
pub(crate) const LONGEST_WINDOW: Duration = Duration::from_secs(31 * 24 * 3600);

/// A limit on the jobs of some queues, counted together over all workers. It needs a concurrency, a
/// rate or both, unless it is a [budget](Self::budget).
///
/// ```
/// # use goqueue_core::{Queue, Result, limit::Limit};
/// # async fn example(queue: Queue) -> Result<()> {
/// let limit = Limit::new(["cards", "refunds"]).concurrency(10).rate("90/10s".parse()?);
/// queue.set_limit("stripe", limit).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Limit {
    /// The queues whose jobs are counted.
    pub queues: Vec<String>,
    /// The maximum number of jobs that run at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The maximum number of starts in any window, including retries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    /// The maximum number of units, such as tokens, that handlers
    /// [spend](crate::JobContext::spend) in any window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub units: Option<Rate>,
    /// The maximum number of units that the jobs of each group spend in any window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<Rate>,
}

impl Limit {
    /// Creates a limit on these queues.
    #[must_use]
    pub fn new(queues: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self {
            queues: queues
                .into_iter()
                .map(|name| name.as_ref().into())
                .collect(),
            ..Self::default()
        }
    }

    /// Sets the maximum number of jobs that run at once, at least 1.
    #[must_use]
    pub fn concurrency(mut self, jobs: u32) -> Self {
        self.concurrency = Some(jobs);
        self
    }

    /// Sets the maximum number of starts in any window.
    #[must_use]
    pub fn rate(mut self, rate: Rate) -> Self {
        self.rate = Some(rate);
        self
    }

    /// Sets the maximum number of units that handlers [spend](crate::JobContext::spend) in any
    /// window, which may be up to 31 days long. The limit also needs a concurrency.
    #[must_use]
    pub fn units(mut self, units: Rate) -> Self {
        self.units = Some(units);
        self
    }

    /// Sets the maximum number of units that the jobs of each [group](crate::queue::Enqueue::group)
    /// [spend](crate::JobContext::spend) in any window, which may be up to 31 days long. Such a limit
    /// has nothing else. [`Queue::set_budget`](crate::Queue::set_budget) gives one group another
    /// budget.
    #[must_use]
    pub fn budget(mut self, units: Rate) -> Self {
        self.budget = Some(units);
        self
    }

    pub(crate) fn covers(&self, queue: &QueueName) -> bool {
        self.queues.iter().any(|name| name == queue.as_str())
    }

    pub(crate) fn warn_of_misspelt_queues(&self, name: &str, known: &[&str]) {
        let queues = Vec::from_iter(self.queues.iter().map(String::as_str));
        warn_if_misspelt(&format!("limits.{name}"), &queues, known);
    }

    /// Checks this limit by itself, and against those of `others` with another name.
    pub(crate) fn check(
        &self,
        name: &str,
        others: &BTreeMap<String, Self>,
    ) -> Result<(), ConfigError> {
        let fail =
            |key: &str, problem: &str| ConfigError::new(format!("limits.{name}{key}"), problem);

        if QueueName::new(name).is_err() {
            let problem = "expected a name of 1 to 64 ASCII letters, digits, `_`, `-` or `.`";
            return Err(fail("", problem));
        }

        let mut queues = BTreeSet::new();
        for queue in &self.queues {
            QueueName::new(queue).map_err(|error| fail(".queues", &error.to_string()))?;
            if !queues.insert(queue) {
                let problem = format!("expected each queue once, got `{queue}` twice");
                return Err(fail(".queues", &problem));
            }
        }
        if queues.is_empty() {
            return Err(fail(".queues", "expected at least one queue, got none"));
        }

        for (key, units) in [(".units", self.units), (".budget", self.budget)] {
            if let Some(units) = units.filter(|units| units.window() > LONGEST_WINDOW) {
                let problem = format!("expected a window of at most 31 days, got {units}");
                return Err(fail(key, &problem));
            }
        }
        if self.budget.is_some() {
            if self.concurrency.is_some() || self.rate.is_some() || self.units.is_some() {
                let problem = "expected only `queues` beside it; put `concurrency`, `rate` and \
                               `units` into another limit";
                return Err(fail(".budget", problem));
            }
            return Ok(());
        }

        if self.concurrency == Some(0) {
            let problem = "expected at least 1, got 0; to stop all jobs, pause their queues";
            return Err(fail(".concurrency", problem));
        }
        if self.units.is_some() && self.concurrency.is_none() {
            let problem = "expected a `concurrency` as well, since jobs wait for units in their \
                           slots and would take all of them";
            return Err(fail(".units", problem));
        }
        if self.concurrency.is_none() && self.rate.is_none() {
            return Err(fail(
                "",
                "expected `concurrency`, `rate` or both, or a `budget`, got neither",
            ));
        }

        for (other_name, other) in others {
            if other_name != name && queues == other.queues.iter().collect() {
                self.check_against(name, other_name, other)?;
            }
        }
        Ok(())
    }

    /// Checks this limit against another one for the same queues.
    fn check_against(&self, name: &str, other_name: &str, other: &Self) -> Result<(), ConfigError> {
        let Some((key, own, theirs)) = self.difference(other) else {
            return Ok(());
        };

        let problem = format!(
            "{own} contradicts limit `{other_name}`, which allows {theirs} for the same queues"
        );
        Err(ConfigError::new(format!("limits.{name}{key}"), problem))
    }

    /// Returns a key that the two limits set to different values, with both values. Rates with
    /// different windows complement each other.
    fn difference(&self, other: &Self) -> Option<(&'static str, String, String)> {
        if let Some((own, theirs)) = self.concurrency.zip(other.concurrency)
            && own != theirs
        {
            return Some((".concurrency", own.to_string(), theirs.to_string()));
        }

        let (own, theirs) = self.rate.zip(other.rate)?;
        (own.window() == theirs.window() && own != theirs)
            .then(|| (".rate", own.to_string(), theirs.to_string()))
    }
}

/// Checks the limits of a configuration.
pub(crate) fn check_all(limits: &BTreeMap<String, Limit>) -> Result<(), ConfigError> {
    // Maps a set of queues and a rate's window to a limit that has both. The window `None` stands
    // for the concurrency.
    let mut known = BTreeMap::new();
    for (name, limit) in limits {
        limit.check(name, &BTreeMap::new())?;
    }

    for (name, limit) in limits.iter().rev() {
        let queues = BTreeSet::from_iter(&limit.queues);
        let windows = limit.rate.map(|rate| Some(rate.window()));
        for window in limit.concurrency.map(|_| None).into_iter().chain(windows) {
            let (other_name, other) = *known
                .entry((queues.clone(), window))
                .or_insert((name, limit));
            limit.check_against(name, other_name, other)?;
        }
    }

    Ok(())
}
