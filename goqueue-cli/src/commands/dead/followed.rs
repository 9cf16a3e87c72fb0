//! Lists the dead letters that have run further steps after their failure, and asks before retrying
//! them. Also prints the advice on jobs for which a plain retry is not enough.

use goqueue::select::{Change, Followed, OnFollowed};
use goqueue_report::{
    advice::{self, Advice},
    select::quoted,
};

use crate::{
    commands::select::Run,
    confirm::{can_ask, confirm},
    failure::Result,
    output::human::{count, counted, plain},
};

/// The most dead letters that the warning describes.
const LISTED: usize = 20;

pub(super) fn handling(run: &Run<'_>, has_yes: bool) -> OnFollowed {
    if can_ask() && !has_yes && !run.is_dry {
        OnFollowed::SetAside
    } else {
        OnFollowed::List
    }
}

pub(super) fn list(change: &Change) {
    let found = &change.details.followed.found;
    if found.is_empty() {
        return;
    }

    say!(
        "warning: {} ran further steps after a failure. A retry tries the failed step again, but does not reverse those steps, and \
         does not repeat the earlier ones that they may have undone:",
        counted(found.len() as u64, "dead letter")
    );

    for ((queue, id), failure) in found.iter().take(LISTED) {
        let later = Vec::from_iter(
            failure
                .later
                .iter()
                .map(|step| format!("`{}`", plain(step))),
        );
        let step = plain(&failure.step);
        say!(
            "  {queue} {id}: after `{step}` had failed, it ran {}",
            later.join(", ")
        );

        if let Some(first) = failure.earlier.first() {
            let first = quoted(first);
            say!("    to start over: goqueue dead retry {queue} {id} --from-step {first}");
        }
    }

    if found.len() > LISTED {
        say!("  and {} more", count((found.len() - LISTED) as u64));
    }
}

/// Asks about the dead letters that were set aside. Returns the change that retries them, unless
/// the user declines.
pub(super) fn ask(run: &Run<'_>, change: &Change) -> Result<Option<Change>> {
    let followed = &change.details.followed;
    if followed.found.is_empty() {
        return Ok(None);
    }

    let letters = counted(followed.found.len() as u64, "dead letter");
    match confirm(&format!("this retries {letters} nevertheless"), false) {
        Ok(()) => Ok(Some(run.change(&[]).of_ids(followed.found.keys().cloned()))),
        Err(declined) if change.changed().done == 0 => Err(declined),
        Err(_) => Ok(None),
    }
}

/// Prints what else to do after a retry, or after a dry run.
pub(super) async fn advise(run: &Run<'_>, change: &Change) {
    let followed = &change.details.followed;
    let all = advice::of_retry(followed);

    // The retry has happened, so an error here must not hide its result.
    match advice::still_open(run.backend.queue(), all).await {
        Ok(all) if all.is_empty() => {}
        Ok(all) => {
            warn(&all);
            if followed.examined > Followed::ADVISED {
                let first = Followed::ADVISED;
                say!("note: only the first {first} dead letters were checked for this");
            }
        }
        Err(error) => say!("note: failed to check for dead parents: {error}"),
    }
}

pub(in crate::commands) fn warn(all: &[Advice]) {
    for advice in all.iter().take(LISTED) {
        say!("warning: job {}: {}", advice.job, plain(&advice.why));
        say!("  {}", advice.command);
    }

    if all.len() > LISTED {
        say!("  and {} more", count((all.len() - LISTED) as u64));
    }
}

/// Formats the advice for `goqueue show` and `goqueue dead show`.
pub(in crate::commands) fn section(all: &[Advice]) -> String {
    let lines = |advice: &Advice| format!("  {}\n    {}\n", plain(&advice.why), advice.command);
    match all {
        [] => String::new(),
        _ => format!("\nadvice\n{}", String::from_iter(all.iter().map(lines))),
    }
}
