//! Colours and the width of the terminal.

use std::{env, io::IsTerminal};

/// Whether to use colours: only on a terminal that supports them, and not if `NO_COLOR` is set to
/// any value.
pub(crate) fn has_colour(stream: &impl IsTerminal) -> bool {
    let is_refused = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
        || env::var_os("TERM").is_some_and(|term| term == "dumb");
    stream.is_terminal() && !is_refused
}

/// The width of the terminal in columns; `None` if the output is not a terminal.
pub(crate) fn width() -> Option<u16> {
    if !std::io::stdout().is_terminal() {
        return None;
    }
    let size = crossterm::terminal::size().ok();
    // Some terminals do not know their own size.
    size.map(|(columns, _)| columns)
        .filter(|columns| *columns > 0)
}

pub(crate) const BOLD: &str = "\x1b[1m";
pub(crate) const DIM: &str = "\x1b[2m";
pub(crate) const RED: &str = "\x1b[31m";
pub(crate) const RESET: &str = "\x1b[0m";
