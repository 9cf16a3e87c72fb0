//! The error of enqueuing many jobs, with the result of each.

use std::fmt;

use super::{Error, Result};
use crate::job::Enqueued;

/// An error for a batch of which some jobs were not stored.
#[derive(Debug)]
pub struct BulkError {
    pub(crate) outcomes: Vec<Result<Enqueued>>,
}

impl BulkError {
    /// Returns the result of each job, in the order they were given.
    pub fn outcomes(&self) -> &[Result<Enqueued>] {
        &self.outcomes
    }

    /// Returns the result of each job by value.
    pub fn into_outcomes(self) -> Vec<Result<Enqueued>> {
        self.outcomes
    }

    /// Returns the indexes of the jobs that are not known to be stored.
    pub fn failed(&self) -> impl Iterator<Item = usize> + '_ {
        self.outcomes
            .iter()
            .enumerate()
            .filter(|(_, outcome)| outcome.is_err())
            .map(|(at, _)| at)
    }

    fn first_error(&self) -> Option<&Error> {
        self.outcomes
            .iter()
            .find_map(|outcome| outcome.as_ref().err())
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.outcomes
            .iter()
            .flat_map(|o| o.as_ref().err())
            .all(Error::is_transient)
    }
}

impl fmt::Display for BulkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.failed().count();
        let all = self.outcomes.len();
        write!(f, "{failed} of {all} jobs were not stored")?;

        match self.first_error() {
            Some(error) => write!(f, "; first error: {error}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for BulkError {}
