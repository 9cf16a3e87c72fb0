//! Tags: texts by which jobs, batches and workflows are found and erased.

use super::Envelope;
use crate::error::{Error, Result};

/// The maximum number of tags of a job, including those of its batch or workflow. A child or an
/// added member may have 32, with those that it inherits.
pub const MAX_TAGS: usize = 8;
/// The same for a child or an added member, including those of its parents.
pub(crate) const MAX_WITH_INHERITED: usize = 4 * MAX_TAGS;
/// The maximum length of a tag, in bytes. A tag is not empty, and has no control characters.
pub const MAX_TAG: usize = 128;

pub(crate) fn is_tag(tag: &str) -> bool {
    (1..=MAX_TAG).contains(&tag.len()) && !tag.chars().any(char::is_control)
}

pub(crate) fn check_tag(tag: &str) -> Result<()> {
    if is_tag(tag) {
        return Ok(());
    }

    Err(Error::Invalid {
        what: "tag",
        given: tag.into(),
        allowed: "1 to 128 bytes without control characters",
    })
}

/// Validates tags, and returns them sorted, each once.
pub(crate) fn checked_tags(mut tags: Vec<String>) -> Result<Vec<String>> {
    tags.iter().try_for_each(|tag| check_tag(tag))?;

    tags.sort_unstable();
    tags.dedup();
    if tags.len() > MAX_TAGS {
        return Err(Error::InvalidSetting {
            setting: "tag",
            given: format!("{} tags", tags.len()),
            allowed: "at most 8, with those of the job's type, batch or workflow",
        });
    }

    Ok(tags)
}

impl Envelope {
    /// Returns this job with the tags of its parent before its own, or `None` if it has all of
    /// them.
    pub(crate) fn inheriting(&self, inherited: &[String]) -> Option<Self> {
        inherited.iter().find(|tag| !self.tags.contains(tag))?;

        let own = self.tags.iter().filter(|tag| !inherited.contains(tag));
        let mut tags = Vec::from_iter(inherited.iter().chain(own).cloned());
        if tags.len() > MAX_WITH_INHERITED {
            let dropped = tags.split_off(MAX_WITH_INHERITED);
            tracing::warn!(job = %self.id, ?dropped, "child has too many tags with those of its parents; dropping some of its own");
        }

        Some(Self {
            tags,
            ..self.clone()
        })
    }
}
