//! Which process has handled which job in its calls to the backend, and what it has listed.
//!
//! The checker needs the first to tell which jobs a fault has touched, and the second for the cost
//! of scans.

use goqueue::{
    JobId, Result,
    driver::{JobInfo, Page, Record},
};

use super::{Client, Process, Site};
use crate::history::{Pid, Time};

/// The kind of the records of open calls. Their ids begin with that of the parent.
const CALLS: &str = "caller";

/// What a call does with a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    /// It may store the job in this backend.
    Sends(u8),
    /// It has reserved the job, also if the reply is lost.
    Reserves,
    Removes,
    /// It was about to put the job back. Only recorded for packed jobs.
    Releases,
    /// It was about to acknowledge the job, so it has stored all that its features need.
    Acknowledges,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Contact {
    pub(crate) at: Time,
    pub(crate) pid: Pid,
    pub(crate) id: JobId,
    pub(crate) handling: Handling,
}

/// What a page is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listed {
    /// From `peek`.
    Jobs,
    /// From `peek_containing`.
    JobsQuickly,
    Calls,
}

/// A page that a process has read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Listing {
    pub(crate) at: Time,
    pub(crate) pid: Pid,
    pub(crate) of: Listed,
    /// For calls, their parents.
    pub(crate) jobs: Vec<JobId>,
}

/// Empty on real time, where a driver may repeat a call or lose its reply unseen.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Traffic {
    pub(crate) contacts: Vec<Contact>,
    pub(crate) listings: Vec<Listing>,
}

impl Process {
    fn has_traffic(&self) -> bool {
        !self.world.host.is_real() && self.client != Client::Observer && !self.killed.is_cancelled()
    }

    pub(super) fn handles(&self, handling: Handling, ids: impl IntoIterator<Item = JobId>) {
        let (at, pid) = (self.world.now(), self.pid);
        let contacts = ids.into_iter().map(|id| Contact {
            at,
            pid,
            id,
            handling,
        });
        if self.has_traffic() {
            self.world.traffic.lock().contacts.extend(contacts);
        }
    }

    pub(super) fn sends(&self, to: Site, ids: impl IntoIterator<Item = JobId>) {
        self.handles(Handling::Sends(to as u8), ids);
    }

    fn lists(&self, of: Listed, jobs: Vec<JobId>) {
        let (at, pid) = (self.world.now(), self.pid);
        if self.has_traffic() && !jobs.is_empty() {
            self.world
                .traffic
                .lock()
                .listings
                .push(Listing { at, pid, of, jobs });
        }
    }

    pub(super) async fn list_jobs(
        &self,
        of: Listed,
        call: impl Future<Output = Result<Page<JobInfo>>>,
    ) -> Result<Page<JobInfo>> {
        let page = self.call(false, call).await?;
        self.lists(of, page.items.iter().map(|job| job.id).collect());
        Ok(page)
    }

    pub(super) async fn list_records(
        &self,
        kind: &str,
        call: impl Future<Output = Result<Page<(String, Record)>>>,
    ) -> Result<Page<(String, Record)>> {
        let page = self.call(true, call).await?;
        let calls = page.items.iter().filter(|_| kind == CALLS);
        let parents = calls.filter_map(|(id, _)| id.split('/').next()?.parse().ok());
        self.lists(Listed::Calls, parents.collect());
        Ok(page)
    }
}
