//! Finds the jobs that come too late for their deadline.
//!
//! A deadline is the latest time at which a job may start. A job that comes back from a wait has
//! started, and dropping it would leave its work half done. That includes a forwarded job whose
//! endpoint has accepted it.
//!
//! The hook only marks the run. It is refused next to the handler, so that the layers see it, and
//! `DeadlineLayer` can make a dead letter of it.

use std::time::Duration;

use super::record::START;
use crate::{
    context::{JobContext, Overdue},
    queue::EXPIRES_AT,
    step::index,
    worker::{
        Shared, ask_store,
        hooks::{BeforeRun, Check},
    },
};

pub(crate) struct Deadlines;

impl BeforeRun for Deadlines {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let header = job.envelope().headers.get(EXPIRES_AT)?;
        let mark = |overdue| job.running().attachments.add(Box::new(overdue));
        let Ok(deadline) = header.parse() else {
            mark(Overdue::Invalid(header.clone()));
            return None;
        };

        let late = shared.queue.now_millis().saturating_sub(deadline);
        if late == 0 || job.envelope().restarts > 0 {
            return None;
        }

        let admit = move || async move {
            let has_waited = match shared.patient.optional_store() {
                Some(store) => {
                    let records = index::names(store, job.id()).await?;
                    records.iter().any(|name| name.ends_with(START))
                }
                None => false,
            };
            if !has_waited {
                mark(Overdue::By(Duration::from_millis(late)));
            }
            Ok(Ok(()))
        };
        Some(Box::pin(ask_store(shared, job.running(), admit)))
    }
}
