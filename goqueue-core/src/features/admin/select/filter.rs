//! Lets the backend leave out jobs that cannot be selected, so that they are not fetched and
//! decoded.
//!
//! A job with a tag, a key or a name has that text in its stored bytes. So does a job that has it
//! in its payload, which is why the conditions are still checked on every job that is returned.

use super::{SelectedJob, condition::Condition};
use crate::{
    driver::{FilteredPage, Inspect, JobState, PageRequest},
    error::Result,
    job::QueueName,
};

/// The text that every selected job contains, and whether the next page is searched for it.
#[derive(Debug)]
pub(super) struct Filter {
    text: String,
    /// Whether the next page is read without the filter. The backend compares more jobs than fit
    /// into a page, so the filter saves little while a quarter of the jobs have the text.
    is_paused: bool,
}

impl Filter {
    pub(super) fn of(conditions: &[Condition]) -> Option<Self> {
        let labels = conditions.iter().filter_map(|condition| match condition {
            Condition::Tag(text) | Condition::OrderingKey(text) | Condition::Group(text) => {
                Some(text)
            }
            _ => None,
        });
        // Names come last, since most jobs of a queue may have the same one.
        let names = conditions.iter().filter_map(|condition| match condition {
            Condition::Name(name) => Some(name),
            _ => None,
        });

        Some(Self {
            text: unescaped_part(labels.chain(names).next()?),
            is_paused: false,
        })
    }

    /// Returns the text to search the next page for.
    pub(super) fn text(&self) -> Option<&str> {
        (!self.is_paused).then_some(&self.text)
    }

    /// Decides about the next page, after one that had room for `limit` jobs.
    pub(super) fn note(&mut self, page: &[SelectedJob], limit: usize) {
        let has_text = |job: &&SelectedJob| {
            str::from_utf8(job.body()).is_ok_and(|body| body.contains(&self.text))
        };

        self.is_paused = if self.is_paused {
            page.iter().filter(has_text).count() * 4 >= limit
        } else {
            page.len() >= limit
        };
    }
}

/// Reads a page of the jobs that may have a tag, from the backend's index if it has one.
pub(crate) async fn peek_with_tag(
    inspect: &dyn Inspect,
    name: &QueueName,
    state: JobState,
    tag: &str,
    page: PageRequest,
) -> Result<FilteredPage> {
    // Running jobs are few, so all are listed. The empty text bounds the scheduled jobs that a call
    // passes on its way.
    if state == JobState::Running {
        return inspect.peek_containing(name, state, "", page).await;
    }

    if let Some(page) = inspect.peek_tagged(name, state, tag, page.clone()).await? {
        return Ok(FilteredPage::new(page, 0));
    }
    let text = unescaped_part(tag);
    inspect.peek_containing(name, state, &text, page).await
}

/// Returns the longest part of a JSON string, with its quotes, that all encoders write alike.
/// Programs in other languages store jobs too, and some escape `/`, `<`, `=` or all that is not
/// ASCII.
fn unescaped_part(text: &str) -> String {
    let is_plain = |one: char| one.is_ascii_alphanumeric() || " -.:_".contains(one);
    let mut parts = Vec::from_iter(text.split(|one| !is_plain(one)).map(String::from));

    let last = parts.len() - 1;
    parts[0].insert(0, '"');
    parts[last].push('"');

    let longest = parts.into_iter().max_by_key(String::len);
    longest.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_no_character_that_an_encoder_may_escape() {
        for (tag, expected) in [
            ("order:7", r#""order:7""#),
            ("shop/order-17", r#"order-17""#),
            ("customer:müller", r#""customer:m"#),
            (r#"a"quoted word"b"#, "quoted word"),
            ("注文", "\""),
            ("", r#""""#),
        ] {
            assert_eq!(unescaped_part(tag), expected, "{tag}");
        }
    }
}
