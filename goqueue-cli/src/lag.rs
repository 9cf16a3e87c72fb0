//! Checks that a change has missed nothing on a backend that cannot page, such as SQS.
//!
//! A listing there lacks what another process is reading, and only the counts show that. But they
//! may be a minute old, so a command waits for them before it reports a failure.

use std::{collections::BTreeSet, time::Duration};

use goqueue::{JobId, QueueName, driver::PageRequest};
use tokio::time::{Instant, sleep};

use crate::{
    backend::Backend,
    failure::{Failure, Result},
    output::human::counted,
};

/// How long counts lag, and how long a killed process hides messages, with a margin.
const LAG: Duration = Duration::from_secs(65);

/// Waits until the counts agree with what the command has read, or until they must be current.
pub(crate) async fn wait(mut agree: impl AsyncFnMut() -> Result<bool>) -> Result {
    say!("note: the backend counts more than was read; waiting up to a minute for its counts");

    let began = Instant::now();
    loop {
        let is_current = began.elapsed() >= LAG;
        if agree().await? || is_current {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the failure of a change that could not read some dead letters.
pub(crate) fn failure(unread: u64) -> Failure {
    let letters = counted(unread, "dead letter");
    Failure::new(format!("failed to check about {letters}")).help(
        "another process hides them, or they are beyond the limit of a listing; run the command again",
    )
}

/// The dead letters that a listing may miss. There are none on a backend that can page.
pub(crate) struct Unpaged<'a> {
    backend: &'a Backend,
    queues: Vec<QueueName>,
}

impl<'a> Unpaged<'a> {
    /// Covers one queue, or all.
    pub(crate) async fn of(backend: &'a Backend, queue: Option<&QueueName>) -> Result<Self> {
        let queues = match queue {
            _ if backend.can_page() => Vec::new(),
            Some(queue) => vec![queue.clone()],
            None => backend.inspect()?.queues().await?,
        };
        Ok(Self { backend, queues })
    }

    pub(crate) async fn count(&self) -> Result<u64> {
        let mut dead = 0;
        for queue in &self.queues {
            dead += self.backend.inspect()?.stats(queue).await?.dead;
        }
        Ok(dead)
    }

    /// Returns the result of `search`, and about how many dead letters it has missed. If it misses
    /// some and may wait, it runs once more after the counts have caught up.
    pub(crate) async fn read<T>(
        &self,
        mut may_wait: bool,
        search: impl AsyncFn() -> Result<T>,
        checked: fn(&T) -> u64,
    ) -> Result<(T, u64)> {
        loop {
            let before = self.count().await?;
            let found = search().await?;
            let checked = checked(&found);

            // Dead letters that came or went during the search were not missed.
            let unread = before.min(self.count().await?).saturating_sub(checked);
            if unread == 0 || !may_wait {
                return Ok((found, unread));
            }

            wait(async || Ok(self.count().await? <= checked)).await?;
            may_wait = false;
        }
    }

    /// Like [`read`](Self::read), for the ids of all dead letters.
    pub(crate) async fn ids(&self, may_wait: bool) -> Result<(BTreeSet<JobId>, u64)> {
        let list = async || {
            let mut ids = BTreeSet::new();
            for queue in &self.queues {
                let all = PageRequest::first(usize::MAX);
                let page = self.backend.inspect()?.dead_letters(queue, all).await?;
                ids.extend(page.items.iter().map(|letter| letter.id));
            }
            Ok(ids)
        };
        self.read(may_wait, list, |ids| ids.len() as u64).await
    }
}
