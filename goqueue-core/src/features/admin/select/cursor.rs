//! Where a reader is in the lists of a selection, and the text with which another request continues
//! there.
//!
//! The text is `QUEUE/STATE/AFTER`, or only `AFTER` if the selection names one queue and has one
//! list. `AFTER` is opaque here: `page.rs` has its forms.

use std::collections::VecDeque;

use super::State;
use crate::job::QueueName;

/// The jobs of one queue in one state.
#[derive(Debug)]
pub(super) struct List {
    pub(super) queue: QueueName,
    pub(super) state: State,
}

#[derive(Debug)]
pub(super) struct Cursor {
    /// The lists that are left, the current one first.
    lists: VecDeque<List>,
    /// Where the next page of the current list begins; `None` at its beginning.
    after: Option<String>,
    /// Whether there can only be one list, so that the text need not name it.
    is_single: bool,
}

impl Cursor {
    /// Creates a cursor at the beginning of the first list.
    pub(super) fn new(lists: VecDeque<List>, is_single: bool) -> Self {
        Self {
            lists,
            after: None,
            is_single,
        }
    }

    /// Returns the current list, or `None` at the end.
    pub(super) fn list(&self) -> Option<&List> {
        self.lists.front()
    }

    pub(super) fn after(&self) -> Option<String> {
        self.after.clone()
    }

    /// Moves to the `next` of a page, or to the next list if that page was the last.
    pub(super) fn advance(&mut self, next: Option<String>) {
        self.after = next;
        if self.after.is_none() {
            self.lists.pop_front();
        }
    }

    /// Returns the text. There is none at the end, or at the beginning of a single list.
    pub(super) fn encode(&self) -> Option<String> {
        let List { queue, state } = self.list()?;
        if self.is_single {
            return self.after();
        }

        let after = self.after.as_deref().unwrap_or_default();
        Some(format!("{queue}/{state}/{after}"))
    }

    /// Moves to a text from [`encode`](Self::encode). Returns `None` if it names none of the lists.
    pub(super) fn skip_to(&mut self, text: &str) -> Option<()> {
        if self.is_single {
            self.after = Some(text.to_owned());
            return Some(());
        }

        let (queue, rest) = text.split_once('/')?;
        let (state, after) = rest.split_once('/')?;
        let is_named = |list: &List| list.queue.as_str() == queue && list.state.as_str() == state;

        self.lists.drain(..self.lists.iter().position(is_named)?);
        self.after = Some(after.to_owned()).filter(|after| !after.is_empty());
        Some(())
    }
}
