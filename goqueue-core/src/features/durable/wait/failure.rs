//! The record of an error that a step has returned, and that its handler has handled.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    ChildError,
    record::{Ending, START},
};
use crate::{
    codec::{Codecs, Texts},
    job::{JobError, JobErrorKind},
    step::Place,
    store::millis,
    system::now_millis,
};

/// The most bytes of the text that are stored.
const MAX_TEXT: usize = 8 * 1024;

/// Returns the name of the record for a failure of a step, counted from 1. A handler may try a step
/// again under its name.
pub(crate) fn failure_name(step: &str, number: u32) -> String {
    format!("{step}{START}{number}{START}")
}

/// Returns the step whose failure has a record with this name.
pub(crate) fn failed_step(name: &str) -> Option<&str> {
    let (step, number) = name.strip_suffix(START)?.split_once(START)?;
    (!number.is_empty()).then_some(step)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Failed {
    pub(crate) place: Place,
    kind: Kind,
    pub(super) text: String,
    /// When it was stored, by the clock of its worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) at: Option<u64>,
    /// The name and the ending of a call inside the step, if this is its error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    call: Option<(String, Ending)>,
}

/// Times are in milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Retry,
    RetryIn(u64),
    Permanent,
    Snooze(u64),
    Discard,
}

impl Texts for Failed {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        change(&mut self.text);
        if let Some((_, ending)) = &mut self.call {
            ending.failure.each_text(change);
        }
    }
}

impl Failed {
    pub(crate) fn new(error: &JobError, place: Place) -> Self {
        let kind = match error.kind() {
            JobErrorKind::Retry => Kind::Retry,
            JobErrorKind::RetryIn(delay) => Kind::RetryIn(millis(delay)),
            JobErrorKind::Permanent | JobErrorKind::Undecodable => Kind::Permanent,
            JobErrorKind::Snooze(delay) => Kind::Snooze(millis(delay)),
            JobErrorKind::Discard => Kind::Discard,
        };

        let text = error.message();
        let call = error.source_as::<ChildError>();
        Self {
            place,
            kind,
            text: text[..text.floor_char_boundary(MAX_TEXT)].into(),
            at: Some(now_millis()),
            call: call.map(|call| (call.step.clone(), call.to_ending())),
        }
    }

    pub(crate) fn to_error(&self, codecs: &Codecs) -> JobError {
        if let Some(error) = self
            .call
            .as_ref()
            .and_then(|(step, ending)| ChildError::of(step, ending, codecs))
        {
            return JobError::permanent(error);
        }

        let kind = match self.kind {
            Kind::Retry => JobErrorKind::Retry,
            Kind::RetryIn(delay) => JobErrorKind::RetryIn(Duration::from_millis(delay)),
            Kind::Permanent => JobErrorKind::Permanent,
            Kind::Snooze(delay) => JobErrorKind::Snooze(Duration::from_millis(delay)),
            Kind::Discard => JobErrorKind::Discard,
        };
        JobError::restored(kind, codecs.reveal(self.text.clone()))
    }
}
