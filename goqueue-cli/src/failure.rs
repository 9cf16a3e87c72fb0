//! Errors of commands: the message, the advice and the exit code.

use std::{io, process::ExitCode};

use clap::error::{ContextKind, ContextValue};
use goqueue::{Error, config::redact};
use goqueue_report::secrets::hide_text;

use crate::args;

pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

/// Exit code: the operation failed.
const FAILED: u8 = 1;
/// Exit code: the command line is invalid.
const USAGE: u8 = 2;

/// An error message with its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    message: String,
    help: Option<String>,
    is_unsupported: bool,
    is_transient: bool,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            code: FAILED,
            message: message.into(),
            help: None,
            is_unsupported: false,
            is_transient: false,
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self {
            code: USAGE,
            ..Self::new(message)
        }
    }

    /// A failure whose output has already been printed.
    pub(crate) fn said() -> Self {
        Self::new("")
    }

    pub(crate) fn help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Marks a failure of the backend that a setting such as `state.url` names.
    pub(crate) fn of_backend(mut self, key: &str) -> Self {
        if !self.message.is_empty() {
            self.message.insert_str(0, &format!("`{key}`: "));
        }
        self
    }

    /// Adds an alternative if the backend does not support the operation. Changes no other failure.
    pub(crate) fn instead(self, help: &str) -> Self {
        if self.is_unsupported {
            self.help(help)
        } else {
            self
        }
    }

    /// Whether a retry cannot help.
    pub(crate) fn is_lasting(&self) -> bool {
        !self.is_transient
    }

    pub(crate) fn text(&self) -> &str {
        &self.message
    }

    /// Prints the failure to standard error and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        if !self.message.is_empty() {
            say!("goqueue: {}", self.message);
        }
        if let Some(help) = &self.help {
            say!("  help: {help}");
        }
        ExitCode::from(self.code)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let mut failure = match error {
            // A server may quote what it was sent.
            Error::Backend { .. } => Self::new(hide_text(&error.to_string())),
            _ => Self::new(error.to_string()),
        };
        failure.is_unsupported = matches!(error, Error::Unsupported { .. });
        failure.is_transient = error.is_transient();
        if failure.is_transient {
            failure = failure.help("this may be temporary; run `goqueue doctor` to find the cause");
        }
        failure
    }
}

/// Standard output cannot be written. A closed pipe is not a failure: `head` closes it, for
/// example.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self {
                code: 0,
                ..Self::said()
            };
        }
        Self::new(format!("failed to write the output: {error}"))
    }
}

/// Prints the error of an invalid command line, or the requested help.
pub(crate) fn usage(mut error: clap::Error) -> ExitCode {
    if !error.use_stderr() {
        use io::Write;
        // A closed pipe is not a failure.
        let _ = io::stdout().write_all(error.render().to_string().as_bytes());
        return ExitCode::SUCCESS;
    }

    suggest_nothing_destructive(&mut error);
    // A URL pasted into the wrong place comes back in the message.
    say!("{}", redact(error.render().to_string().trim_end()));
    ExitCode::from(USAGE)
}

/// Removes suggestions of commands and options that delete: `pause` is similar to `purge`.
fn suggest_nothing_destructive(error: &mut clap::Error) {
    let suggested = [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg];
    for kind in suggested {
        let harmless = match error.remove(kind) {
            Some(ContextValue::Strings(mut names)) => {
                names.retain(|name| !args::is_destructive(name));
                ContextValue::Strings(names)
            }
            Some(ContextValue::String(name)) if !args::is_destructive(&name) => {
                ContextValue::String(name)
            }
            Some(ContextValue::String(_)) => {
                // The usage line contains the suggestion too.
                error.remove(ContextKind::Usage);
                continue;
            }
            _ => continue,
        };

        if harmless != ContextValue::Strings(Vec::new()) {
            error.insert(kind, harmless);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_goes_only_with_what_the_backend_cannot_do() {
        let unsupported = Error::Unsupported {
            driver: "x",
            capability: "listing",
        };

        let failure = Failure::from(unsupported).instead("use that");
        assert_eq!(failure.help.as_deref(), Some("use that"));

        let failure = Failure::from(Error::EmptyRegistry).instead("use that");
        assert_eq!(failure.help, None);
    }
}
