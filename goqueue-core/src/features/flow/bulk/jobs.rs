//! The jobs that a bulk handler gets in one call.

use std::{
    ops::Deref,
    sync::{Arc, OnceLock},
};

use crate::{
    context::{JobContext, MissingState},
    job::{Job, JobError},
};

/// The jobs of one call, each with the error that the handler has set.
pub(super) type Members = Arc<[(JobContext, OnceLock<JobError>)]>;

/// The jobs of one call of a [`BulkHandler`](super::BulkHandler). Dereferences to a slice, which is
/// never empty.
#[derive(Debug)]
pub struct Jobs<T> {
    jobs: Vec<T>,
    members: Members,
}

impl<T: Job> Jobs<T> {
    pub(super) fn decode(members: Members) -> Result<Self, JobError> {
        let jobs = members.iter().map(|(cx, _)| cx.job());
        let jobs = jobs.collect::<Result<_, _>>()?;
        Ok(Self { jobs, members })
    }

    /// Sets the result of one job, whatever the handler returns. Any [`JobError`] works, and the
    /// first one counts.
    ///
    /// # Panics
    /// If `index` is out of range.
    pub fn fail(&self, index: usize, error: impl Into<JobError>) {
        self.members[index].1.get_or_init(|| error.into());
    }

    /// Returns the context of one job.
    ///
    /// # Panics
    /// If `index` is out of range.
    #[must_use]
    pub fn context(&self, index: usize) -> &JobContext {
        &self.members[index].0
    }

    /// Returns the worker's state of this type.
    ///
    /// # Errors
    /// As for [`JobContext::state`].
    pub fn state<S: Send + Sync + 'static>(&self) -> Result<&S, MissingState> {
        self.context(0).state()
    }
}

impl<T> Deref for Jobs<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.jobs
    }
}

impl<T> IntoIterator for Jobs<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.jobs.into_iter()
    }
}

impl<'a, T> IntoIterator for &'a Jobs<T> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.jobs.iter()
    }
}
