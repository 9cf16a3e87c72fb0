//! Carries the kind of a [`JobError`] through other types of errors.
//!
//! A box, `anyhow` and `eyre` may hide the type of the error that they hold, but they pass on its
//! sources. So the kind travels as a source.

use std::{error::Error, fmt};

use super::JobError;
use crate::error::{BoxError, chain::chain};

/// A [`JobError`] as a standard error.
#[derive(Debug)]
pub(super) struct Carrier(Carried);

#[derive(Debug)]
struct Carried(JobError);

impl Carrier {
    pub(super) fn new(error: JobError) -> Self {
        Self(Carried(error))
    }
}

impl fmt::Display for Carrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Carried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for Carrier {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

impl Error for Carried {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.original()
    }
}

/// Returns the outermost `JobError` in an error.
pub(super) fn carried<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a JobError> {
    chain(error).find_map(|error| Some(&error.downcast_ref::<Carried>()?.0))
}

/// Shows the error in a report of `anyhow` or `eyre` as its source, so that it can be downcast.
struct Opened<R>(R);

impl<R: AsRef<dyn Error + Send + Sync>> fmt::Display for Opened<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.0.as_ref(), f)
    }
}

impl<R: AsRef<dyn Error + Send + Sync>> fmt::Debug for Opened<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.0.as_ref(), f)
    }
}

impl<R: AsRef<dyn Error + Send + Sync>> Error for Opened<R> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.0.as_ref())
    }
}

/// Takes the error out of an `Option<R>`.
#[cfg_attr(
    not(any(feature = "anyhow", feature = "eyre")),
    expect(dead_code, reason = "only reports need it")
)]
fn open<R: AsRef<dyn Error + Send + Sync> + Send + Sync + 'static>(
    error: &mut dyn std::any::Any,
) -> Option<BoxError> {
    Some(Box::new(Opened(error.downcast_mut::<Option<R>>()?.take()?)))
}

/// Converts the error of a function handler. Unlike `From`, this knows its type.
pub(crate) fn into_job_error<E: Into<JobError> + 'static>(error: E) -> JobError {
    const REPORTS: &[fn(&mut dyn std::any::Any) -> Option<BoxError>] = &[
        #[cfg(feature = "anyhow")]
        open::<anyhow::Error>,
        #[cfg(feature = "eyre")]
        open::<eyre::Report>,
    ];

    let mut error = Some(error);
    match (REPORTS.iter().find_map(|open| open(&mut error)), error) {
        (Some(opened), _) => opened.into(),
        (None, Some(error)) => error.into(),
        (None, None) => unreachable!("only `open` takes the error"),
    }
}

#[cfg(feature = "anyhow")]
impl From<JobError> for anyhow::Error {
    fn from(error: JobError) -> Self {
        Self::new(Carrier::new(error))
    }
}

#[cfg(feature = "eyre")]
impl From<JobError> for eyre::Report {
    fn from(error: JobError) -> Self {
        Self::new(Carrier::new(error))
    }
}
