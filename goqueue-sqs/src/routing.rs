//! Maps the groups of jobs to the message groups of SQS fair queues.

use goqueue_core::{
    driver::{Driver, Feature, Routing},
    job::Route,
};

use crate::SqsDriver;

/// Returns the message group of a job on a standard queue.
pub(crate) fn fair_group(body: &[u8]) -> Option<String> {
    Some(Route::of(body).group?.id.to_string())
}

impl Routing for SqsDriver {
    fn supports(&self, feature: Feature) -> bool {
        // On a FIFO queue, a message group runs one job at a time.
        feature == Feature::Groups && !self.capabilities().ordering
    }
}
