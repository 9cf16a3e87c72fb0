//! Finds the jobs that come too late for their deadline.
//!
//! A deadline is the latest time at which a job may start. A job that comes back from a wait has
//! started, and dropping it would leave its work half done. That includes a forwarded job whose
//! endpoint has accepted it.
//!
//! An expired job that has only stored steps does not go on, since its next step may be what comes
//! too late. It becomes a dead letter, so that someone sees the half that is done.
//!
//! The hook only marks the run. It is refused next to the handler, so that the layers see it, and
//! `DeadlineLayer` can make a dead letter of it.

use std::time::Duration;

use super::record::{START, is_pause};
use crate::{
    context::{JobContext, Overdue},
    error::Result,
    job::Envelope,
    queue::{EXPIRES_AT, Queue},
    step::{index, shown},
    worker::{
        Shared, ask_store,
        hooks::{BeforeRun, Check},
    },
};

/// A job that has missed its deadline, and must not run.
#[derive(Clone, Copy)]
pub(crate) struct Expired {
    pub(crate) by: Duration,
    pub(crate) has_steps: bool,
}

impl Queue {
    /// Returns by how much a job is past its deadline, if it is.
    pub(crate) fn lateness(&self, job: &Envelope) -> Option<Duration> {
        let deadline = job.headers.get(EXPIRES_AT)?.parse().ok()?;
        let late = self.now_millis().saturating_sub(deadline);
        (late > 0).then_some(Duration::from_millis(late))
    }

    /// Returns whether a job has expired. Makes a call only if its deadline has passed.
    pub(crate) async fn expired(&self, job: &Envelope) -> Result<Option<Expired>> {
        let Some(by) = self.lateness(job).filter(|_| job.restarts == 0) else {
            return Ok(None);
        };
        let records = match self.optional_store() {
            Some(store) => index::names(store, job.id).await?,
            None => <_>::default(),
        };

        // Two other names end like that of a wait's start: that of the history is only the mark, and
        // that of a step's failure has a second one.
        let mut starts = records.iter().filter_map(|name| name.strip_suffix(START));
        if starts.any(|name| !name.is_empty() && !name.contains(START) && !is_pause(shown(name))) {
            return Ok(None);
        }

        let is_step = |name: &str| !name.contains(START) && !is_pause(shown(name));
        let has_steps = records.iter().any(|name| is_step(name));
        Ok(Some(Expired { by, has_steps }))
    }
}

pub(crate) struct Deadlines;

impl BeforeRun for Deadlines {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let header = job.envelope().headers.get(EXPIRES_AT)?;
        let mark = |overdue| job.running().attachments.add(Box::new(overdue));
        if header.parse::<u64>().is_err() {
            mark(Overdue::Invalid(header.clone()));
        }
        shared.queue.lateness(job.envelope())?;

        let admit = move || async move {
            if let Some(Expired { by, has_steps }) = shared.patient.expired(job.envelope()).await? {
                mark(Overdue::Late { by, has_steps });
            }
            Ok(Ok(()))
        };
        Some(Box::pin(ask_store(shared, job.running(), admit)))
    }
}
