//! The error of a job that panicked.

use std::{backtrace::Backtrace, fmt};

use super::place::Place;

/// The error of a job that panicked. It counts as a failure, and the job is retried.
///
/// Use [`JobError::downcast_ref`](goqueue_core::JobError::downcast_ref) to find it in a job's
/// result.
#[derive(Debug)]
pub struct Panicked {
    message: String,
    place: Option<Place>,
}

impl Panicked {
    pub(super) fn new(message: String, place: Option<Place>) -> Self {
        Self { message, place }
    }

    /// The panic message.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The source file, line and column, such as `src/mail.rs:12:9`. `None` if a panic hook was set
    /// after the layer was created and does not call the previous hook.
    #[must_use]
    pub fn location(&self) -> Option<&str> {
        self.place.as_ref().map(|place| place.location.as_str())
    }

    /// The backtrace of the panic. `None` in the same case as [`location`](Panicked::location).
    #[must_use]
    pub fn backtrace(&self) -> Option<&Backtrace> {
        self.place.as_ref().map(|place| &place.backtrace)
    }
}

impl fmt::Display for Panicked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "panicked: {}", self.message)?;
        match self.location() {
            Some(location) => write!(f, " ({location})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Panicked {}
