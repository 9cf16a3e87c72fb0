//! Finds the attributes of a job type that the backend would refuse.

use super::{Queue, request::Origin};
use crate::{error::Error, job::JobOptions};

/// Copies the option of one attribute from the second argument to the first.
type CopyOption = fn(&mut JobOptions, &JobOptions);

/// The attributes that depend on the backend. Each comes after those that it needs.
const ATTRIBUTES: [(&str, CopyOption); 9] = [
    ("`unique`, `unique_by` or `unique_key`", |to, from| {
        to.unique_key.clone_from(&from.unique_key);
    }),
    ("`unique_for`", |to, from| to.unique_for = from.unique_for),
    ("`unique_until_started`", |to, from| {
        to.unique_until_started = from.unique_until_started;
    }),
    ("`ordering_key`", |to, from| {
        to.ordering_key.clone_from(&from.ordering_key);
    }),
    ("`priority`", |to, from| to.priority = from.priority),
    ("`group`", |to, from| to.group.clone_from(&from.group)),
    ("`group_concurrency`", |to, from| {
        to.group_concurrency = from.group_concurrency;
    }),
    ("`group_rate`", |to, from| {
        to.group_rate.clone_from(&from.group_rate);
    }),
    ("`tracked`", |to, from| to.tracked_for = from.tracked_for),
];

impl Queue {
    /// Returns each attribute with the error that enqueueing would have. Makes no call.
    ///
    /// Enqueueing stops at its first error, so this adds the attributes to a job one by one.
    pub(crate) fn unsupported_attributes(
        &self,
        declared: &JobOptions,
    ) -> Vec<(&'static str, Error)> {
        let mut accepted = JobOptions::default();
        let mut refused = Vec::new();

        for (attribute, copy) in ATTRIBUTES {
            let mut options = accepted.clone();
            copy(&mut options, declared);
            if options == accepted {
                continue;
            }

            let mut job = self.enqueue_raw("sample", "null");
            job.draft.options = options.clone();
            // The program's codecs must not see the sample.
            job.over.origin = Origin::Encoded;

            match job.into_template() {
                Ok(_) => accepted = options,
                Err(error @ Error::Unsupported { .. }) => refused.push((attribute, error)),
                // This attribute needs another one that was already refused.
                Err(_) => {}
            }
        }

        refused
    }
}
