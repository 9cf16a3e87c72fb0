//! Refuses groups and priorities that a backend cannot keep.

use super::Queue;
use crate::{driver::Feature, error::Result, job::Envelope};

impl Queue {
    pub(crate) fn check_routing(&self, job: &Envelope) -> Result<()> {
        let need = |feature, name| match self.driver().routing_for(feature) {
            Some(_) => Ok(()),
            None => Err(self.unsupported(name)),
        };

        if !job.priority.is_normal() {
            need(Feature::Priorities, "priority (use queues with weights)")?;
        }

        let Some(group) = &job.group else {
            return Ok(());
        };
        if group.concurrency.is_some() {
            need(Feature::GroupLimits, "group_concurrency")?;
        }
        if group.rate.is_some() {
            need(Feature::GroupLimits, "group_rate")?;
            self.store("group_rate")?;
        }

        need(Feature::Groups, "group")
    }
}
