//! Confirmation before deleting something.

use std::io::{self, BufRead, IsTerminal, Write};

use crate::failure::{Failure, Result};

pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Returns `Ok` if the user passed `--yes` or confirms on the terminal. `what` is a clause:
/// "this permanently deletes 12 dead letters from queue `mail`".
pub(crate) fn confirm(what: &str, yes: bool) -> Result {
    if yes {
        return Ok(());
    }
    if !can_ask() {
        return Err(Failure::usage(format!("{what}; nothing was changed"))
            .help("no terminal to ask for confirmation: pass `--yes` to confirm"));
    }

    let what = crate::output::escaped(what);
    let mut screen = io::stderr();
    write!(screen, "{what}. Continue? [y/N] ")?;
    screen.flush()?;

    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new("nothing was changed")),
    }
}
