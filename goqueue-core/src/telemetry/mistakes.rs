//! Warnings of what is probably a mistake in the program.

use std::{
    collections::BTreeSet,
    io::{Write as _, stderr},
};

use parking_lot::Mutex;
use tracing::{Dispatch, dispatcher, subscriber::NoSubscriber};

/// The maximum number of warnings per process. Subjects include names that programs generate at
/// runtime, so they are unbounded.
const MAX_WARNINGS: usize = 1_000;

/// Logs a warning, unless this process has given one about the same subject.
///
/// First programs and unit tests often have no subscriber, in which case the warning goes to
/// standard error.
pub(crate) fn warn_once(subject: &[&str], message: &str) {
    static GIVEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

    let mut given = GIVEN.lock();
    if given.len() >= MAX_WARNINGS || !given.insert(subject.join(" ")) {
        return;
    }
    drop(given);

    tracing::warn!("{message}");
    if dispatcher::get_default(Dispatch::is::<NoSubscriber>) {
        // Unlike `eprintln!`, this cannot panic, and the test harness does not capture the output.
        let _ = writeln!(stderr(), "goqueue: warning: {message}");
    }
}

/// Warns if a setting names an unknown queue, and leaves out a known one with a similar name.
pub(crate) fn warn_if_misspelt(setting: &str, named: &[&str], known: &[&str]) {
    for name in named.iter().filter(|name| !known.contains(name)) {
        let is_meant = |known: &&&str| !named.contains(known) && is_similar(name, known);

        if let Some(meant) = known.iter().find(is_meant) {
            let message = format!(
                "`{setting}` names the queue `{name}`, which no job type of this program uses; \
                 did you mean `{meant}`?"
            );
            warn_once(&[setting, name], &message);
        }
    }
}

fn is_similar(one: &str, other: &str) -> bool {
    // Numbered queues, such as `mail1` and `mail2`, differ on purpose.
    if !one
        .matches(char::is_numeric)
        .eq(other.matches(char::is_numeric))
    {
        return false;
    }

    let one = one.to_lowercase();
    let other = other.to_lowercase();
    let slips = match one.len().max(other.len()) {
        ..4 => 0,
        6.. if one.contains(&other) || other.contains(&one) => 2,
        _ => 1,
    };
    strsim::osa_distance(&one, &other) <= slips
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_are_similar_and_other_queues_are_not() {
        for slip in ["mails", "Mail", "MAIL", "mial", "email", "emails", "mai"] {
            assert!(is_similar(slip, "mail"), "{slip}");
        }

        for other in ["mail2", "mail-low", "media", "sms"] {
            assert!(!is_similar(other, "mail"), "{other}");
        }
        assert!(!is_similar("cpu", "gpu"));
        assert!(!is_similar("imports", "exports"));
        assert!(!is_similar("sync-eu", "sync-us"));
    }
}
