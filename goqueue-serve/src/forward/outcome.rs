//! The body of a callback, and the result that it gives its job.

use std::fmt;

use goqueue_core::{
    JobContext, JobError, JobResult,
    state::{MAX_OUTPUT, Progress},
    worker::shortened,
};
use http::StatusCode;
use serde::{
    Deserialize, Deserializer as _, Serialize,
    de::{IgnoredAny, MapAccess, Visitor},
};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::reply::printable;
use crate::{body, fields::Whole, problem::Problem};

/// The most bytes of a body that are read.
pub(super) const LARGEST: usize = 256 * 1024;

/// The result of a job that was answered with 202, or its progress. `{}` is a success without an
/// output.
#[derive(Deserialize, ToSchema)]
#[schema(as = Callback)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with `output`, `error` or `progress`"
)]
pub(crate) struct Report {
    /// The job has succeeded with this output, of at most 48 KiB.
    #[schema(value_type = Value, required = false)]
    output: Option<Box<RawValue>>,
    /// The attempt has failed with this error.
    error: Option<String>,
    /// Whether the error makes the job a dead letter at once.
    permanent: Option<bool>,
    /// Reports that the work continues, and restarts the callback timeout. `{}` keeps the last
    /// progress.
    #[schema(inline)]
    progress: Option<Steps>,
}

#[derive(Deserialize, ToSchema)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with `done`, `total` or `text`"
)]
struct Steps {
    /// The completed steps.
    #[schema(value_type = Option<u64>)]
    done: Option<Whole<u64>>,
    /// The number of all steps.
    #[schema(value_type = Option<u64>)]
    total: Option<Whole<u64>>,
    /// What the job is doing. The first 1,024 bytes are kept.
    text: Option<String>,
}

/// The value of the signal for which the job waits.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    output: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    permanent: bool,
}

pub(super) enum Callback {
    /// A report of progress. `None` keeps the previous progress.
    Progress(Option<Progress>),
    /// The result of the job. The `Problem` is the reply to the endpoint if its result was too
    /// large and has been replaced.
    Result(Outcome, Option<Problem>),
}

impl Callback {
    /// Takes at most one byte more than [`LARGEST`].
    pub(super) fn parse(json: &[u8], needs_output: bool) -> Result<Self, Problem> {
        // serde would also read a list as a struct.
        if !json.trim_ascii_start().starts_with(b"{") {
            return Err(Problem::bad_request(
                "expected a JSON object with `output`, `error` or `progress`, or `{}`",
            ));
        }

        if json.len() > LARGEST {
            let fields = fields_with_values(json);
            let has = |name: &str| fields.iter().any(|field| field == name);
            return match (has("error"), has("output"), has("progress")) {
                (false, true, _) => Ok(Self::too_large(needs_output)),
                (false, false, true) => Err(body::too_large(LARGEST)),
                _ => {
                    let error = format!("callback is too large: limit is {LARGEST} bytes");
                    Ok(Self::Result(
                        Outcome::failure(error),
                        Some(body::too_large(LARGEST)),
                    ))
                }
            };
        }

        let Report {
            output,
            mut error,
            permanent,
            progress,
        } = body::parse(json)?;
        let permanent = permanent.unwrap_or_default();

        match (&output, &mut error, progress) {
            (Some(_), Some(_), _) => {
                return Err(Problem::bad_request(
                    "expected `output` or `error`, got both",
                ));
            }
            (_, None, _) if permanent => {
                return Err(Problem::bad_request("expected `error` beside `permanent`"));
            }
            (None, None, Some(steps)) => return Ok(Self::Progress(steps.into_progress())),
            (Some(output), ..) if output.get().len() + r#"{"output":}"#.len() > MAX_OUTPUT => {
                return Ok(Self::too_large(needs_output));
            }
            // `without_reply` recognizes these words, and keeps the rest out of logs.
            (_, Some(error), _) => {
                *error = shortened(format!("endpoint answered with an error: {error}"));
            }
            _ => {}
        }

        let outcome = Outcome {
            output,
            error,
            permanent,
        };
        Ok(Self::Result(outcome, None))
    }

    /// Returns the result for an output that is too large. The endpoint has done the work, so the
    /// job is not retried.
    fn too_large(needs_output: bool) -> Self {
        if !needs_output {
            return Self::Result(Outcome::default(), None);
        }

        let error = format!("output of the callback is too large: limit is {MAX_OUTPUT} bytes");
        let detail = format!("{error}; the job becomes a dead letter");
        let outcome = Outcome {
            permanent: true,
            ..Outcome::failure(error)
        };
        Self::Result(
            outcome,
            Some(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)),
        )
    }
}

/// Returns the fields that are not `null` in the start of a JSON object, including the field that
/// is cut off.
fn fields_with_values(start: &[u8]) -> Vec<String> {
    struct Fields<'a>(&'a mut Vec<String>);

    impl<'de> Visitor<'de> for Fields<'_> {
        type Value = ();

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
            while let Some(name) = object.next_key()? {
                self.0.push(name);
                if object.next_value::<Option<IgnoredAny>>()?.is_none() {
                    self.0.pop();
                }
            }
            Ok(())
        }
    }

    let mut names = Vec::new();
    // The JSON is cut off, so the parser ends with an error.
    let _ = serde_json::Deserializer::from_slice(start).deserialize_map(Fields(&mut names));
    names
}

impl Steps {
    fn into_progress(self) -> Option<Progress> {
        (self.done.is_some() || self.total.is_some() || self.text.is_some()).then(|| Progress {
            done: self.done.map_or(0, Whole::get),
            total: self.total.map_or(0, Whole::get),
            text: self.text.unwrap_or_default(),
        })
    }
}

impl Outcome {
    pub(super) fn failure(error: String) -> Self {
        Self {
            error: Some(error),
            ..Self::default()
        }
    }

    pub(super) fn may_retry(&self) -> bool {
        self.error.is_some() && !self.permanent
    }

    pub(super) fn into_result(self, cx: &JobContext) -> JobResult {
        match (self.error, self.output) {
            (Some(error), _) if self.permanent => Err(JobError::permanent(printable(&error))),
            (Some(error), _) => Err(printable(&error).into()),
            (None, Some(output)) => cx.output(&output),
            (None, None) => Ok(()),
        }
    }
}
