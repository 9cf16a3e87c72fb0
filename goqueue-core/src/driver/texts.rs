//! Names the fields with a job's error in the values that drivers take and return, so that the core
//! can encrypt and decrypt them.

use super::{DeadLetterInfo, FilteredPage, JobInfo, Page, Verdict};
use crate::codec::Texts;

impl Texts for Verdict {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        if let Self::Retry { error, .. } | Self::Dead { error, .. } = self {
            change(error);
        }
    }
}

impl Texts for JobInfo {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        self.last_error.each_text(change);
    }
}

impl Texts for DeadLetterInfo {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        change(&mut self.error);
    }
}

impl<T: Texts> Texts for Page<T> {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        self.items.each_text(change);
    }
}

impl Texts for FilteredPage {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        self.page.each_text(change);
    }
}
