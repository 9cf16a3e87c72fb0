//! Summaries of the records of steps. A finished job keeps the summaries, since the records are
//! deleted with the job.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    ChildError, StepInfo, StepKind, StepState, inbox,
    record::{Ending, Failure, On, Start},
};
use crate::{
    codec::{Codecs, Encoded, StoredValue, Texts},
    step::{Place, shown},
};

/// How much a finished job keeps of the value or the error of one step, and of those of all its
/// steps, in bytes.
const KEPT_OF_ONE: usize = 1024;
const KEPT_OF_ALL: usize = 32 * 1024;

/// Times are in milliseconds since the Unix epoch. A stored record may lack some.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StepSummary {
    name: String,
    #[serde(skip)]
    pub(crate) place: Place,
    /// `None` for a step that is no wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    on: Option<On>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    began_at: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ended_at: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    end: Option<End>,
    /// Whether the handler has dropped it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_dropped: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum End {
    /// The JSON as a text, since PostgreSQL cannot read every escape that it may have.
    Value(String),
    Encoded(Encoded),
    NotKept,
    Failed(Failure),
    Error(String),
}

impl StepSummary {
    /// Returns `None` if there is neither record.
    pub(crate) fn new(name: String, start: Option<Start>, ending: Option<Ending>) -> Option<Self> {
        let (place, began_at, on) = match start {
            Some(start) => (start.place, Some(start.since), Some(start.on)),
            None => {
                let Ending { place, ran, .. } = ending.as_ref()?;
                (
                    place.clone().unwrap_or_default(),
                    ran.map(|ran| ran.0),
                    None,
                )
            }
        };

        let ended_at = ending.as_ref().and_then(|ending| {
            let at = ending.at.map(|at| at.0).or(ending.ran.map(|ran| ran.1))?;
            // A signal or a message may have been sent before the wait.
            Some(at.max(began_at.unwrap_or_default()))
        });

        let end = ending.map(
            |mut ending| match (ending.failure.take(), ending.into_value()) {
                (Some(failure), _) => End::Failed(failure),
                (
                    _,
                    StoredValue {
                        encoded: Some(encoded),
                        ..
                    },
                ) => End::Encoded(encoded),
                (_, StoredValue { value, .. }) => {
                    End::Value(value.map(|json| json.get().into()).unwrap_or_default())
                }
            },
        );

        Some(Self {
            name,
            place,
            on,
            began_at,
            ended_at,
            end,
            is_dropped: false,
        })
    }

    /// Describes a step that has returned an error.
    pub(crate) fn failed(name: String, place: Place, error: &str, at: Option<u64>) -> Self {
        Self {
            name,
            place,
            on: None,
            began_at: None,
            ended_at: at,
            end: Some(End::Error(error.into())),
            is_dropped: false,
        }
    }

    pub(crate) fn dropped_if(self, is_dropped: bool) -> Self {
        Self { is_dropped, ..self }
    }

    pub(crate) fn encoded(&self) -> Option<&Encoded> {
        match &self.end {
            Some(End::Encoded(encoded)) => Some(encoded),
            _ => None,
        }
    }

    /// Sorts and shortens the steps for a finished job. `ended_at` is the end of the job, by the
    /// clock of its worker.
    pub(crate) fn for_keeping(mut steps: Vec<Self>, ended_at: u64) -> Vec<Self> {
        steps.sort_by_key(|step| step.place.number);

        let mut room = KEPT_OF_ALL;
        for step in &mut steps {
            for time in [&mut step.began_at, &mut step.ended_at]
                .into_iter()
                .flatten()
            {
                *time = ended_at.min(*time);
            }

            if let Some(end) = &mut step.end {
                room = room.saturating_sub(end.shorten(room.min(KEPT_OF_ONE)));
            }
        }

        steps
    }

    pub(crate) fn into_info(self, codecs: &Codecs) -> StepInfo {
        let time = |millis| UNIX_EPOCH + Duration::from_millis(millis);
        let kind = match self.on {
            None => StepKind::Step,
            Some(On::Time { until }) => StepKind::Sleep { until: time(until) },
            Some(On::Signal { key, until }) => match (inbox::key_of(&key), time(until)) {
                (Some(key), until) => StepKind::Message {
                    key: key.into(),
                    until,
                },
                (None, until) => StepKind::Signal { key, until },
            },
            Some(On::Child(child)) => StepKind::Call {
                id: child.id,
                queue: child.queue,
                name: child.name,
            },
        };

        let done = |value, encoded| {
            let json = StoredValue { value, encoded }.json(codecs);
            json.map_or_else(StepState::Unreadable, StepState::Done)
        };
        let state = match (self.end, &kind) {
            (None, _) if self.is_dropped => StepState::Dropped,
            (None, _) => StepState::Waiting,
            (Some(End::Value(json)), _) => done(RawValue::from_string(json).ok(), None),
            (Some(End::Encoded(encoded)), _) => done(None, Some(encoded)),
            (Some(End::NotKept), _) => StepState::NotKept,
            (Some(End::Error(error)), _) => StepState::Error(error),
            (Some(End::Failed(failure)), StepKind::Call { id, .. }) => {
                StepState::Failed(ChildError::new(&self.name, *id, failure))
            }
            (Some(End::Failed(_)), _) => StepState::TimedOut,
        };

        StepInfo {
            name: shown(&self.name).into(),
            stored_name: self.name,
            kind,
            state,
            began_at: self.began_at.map(time),
            ended_at: self.ended_at.map(time),
            place: self.place,
        }
    }
}

impl Texts for StepSummary {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        match &mut self.end {
            Some(End::Error(text)) => change(text),
            Some(End::Failed(failure)) => failure.each_text(change),
            _ => {}
        }
    }
}

impl End {
    /// Drops a value or cuts an error that has more than `most` bytes. Returns how many are left.
    fn shorten(&mut self, most: usize) -> usize {
        let size = match self {
            Self::Value(json) => json.len(),
            Self::Encoded(encoded) => encoded.as_str().len(),
            Self::Error(text)
            | Self::Failed(
                Failure::Dead { error: text, .. } | Failure::Discarded { reason: text },
            ) => {
                if text.len() > most {
                    let start = &text[..text.floor_char_boundary(most)];
                    // Cut at white space, since the password in half of a URL could not be
                    // recognized and hidden.
                    *text = format!("{}…", start.trim_end_matches(|c: char| !c.is_whitespace()));
                }

                *text = text.replace('\0', "\u{fffd}");
                return text.len();
            }
            Self::NotKept | Self::Failed(_) => 0,
        };

        if size <= most {
            return size;
        }

        *self = Self::NotKept;
        0
    }
}
