//! An error together with its causes.

use super::Error;

type AnyError = dyn std::error::Error + 'static;

/// Iterates over an error and its sources, including the error of a backend's client library.
pub(crate) fn chain(error: &AnyError) -> impl Iterator<Item = &AnyError> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref() {
        Some(Error::Backend { source, .. }) => Some(&**source),
        Some(Error::Batch(error)) => Some(&**error),
        _ => error.source(),
    })
}

/// Formats an error and its sources as one line, without sources that are already part of the text.
pub(crate) fn describe(error: &AnyError) -> String {
    let mut text = error.to_string();
    for source in chain(error).skip(1) {
        let source = source.to_string();
        if !text.contains(&source) {
            text.push_str(": ");
            text.push_str(&source);
        }
    }
    text
}
