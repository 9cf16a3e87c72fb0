//! The deliberate breaks of the programs in the docs of the last release.
//!
//! A break is listed as its upgrade step: replacements of text, which are applied to the old
//! programs before they are compiled. So the check also shows that the step is enough. A release
//! empties the list.

use std::collections::BTreeMap;

use super::{LAST_VERSION, Result};

pub(super) struct Break {
    /// Words from its row in the changelog's table of upgrade steps.
    step: &'static str,
    /// Pairs of an old text and the new one.
    replacements: &'static [(&'static str, &'static str)],
}

pub(super) const BREAKS: &[Break] = &[];

/// Applies the upgrade steps to the texts of these files.
///
/// Fails if the changelog lacks a step, or if no file has a text that is to be replaced.
pub(super) fn apply(
    breaks: &[Break],
    changelog: &str,
    files: &mut BTreeMap<String, String>,
) -> Result {
    let heading = format!("### Upgrading from {LAST_VERSION}\n");
    let (_, rest) = changelog.split_once(&heading).unwrap_or_default();
    let steps = rest.split("\n#").next().unwrap_or_default();

    for Break { step, replacements } in breaks {
        if !steps.contains(step) {
            let heading = heading.trim_end();
            return Err(format!("expected {step:?} under `{heading}` in CHANGELOG.md").into());
        }
        for (old, new) in *replacements {
            if !files.values().any(|text| text.contains(old)) {
                return Err(format!("no program has {old:?}, which {step:?} replaces").into());
            }
            for text in files.values_mut() {
                *text = text.replace(old, new);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upgrade(step: &'static str, program: &str) -> Result<String> {
        let changelog =
            format!("### Upgrading from {LAST_VERSION}\n\nCall `fleet`.\n\n### Added\n\n`other`\n");
        let mut files = BTreeMap::from([("a.md".to_owned(), program.to_owned())]);
        let replacements = &[("workers()", "fleet()")];
        apply(&[Break { step, replacements }], &changelog, &mut files)?;
        Ok(files["a.md"].clone())
    }

    #[test]
    fn a_step_is_applied() {
        assert_eq!(upgrade("Call `fleet`", "q.workers()").unwrap(), "q.fleet()");
    }

    #[test]
    fn a_break_needs_a_step_in_the_changelog() {
        let error = upgrade("`other`", "q.workers()").unwrap_err();
        assert!(error.to_string().contains("CHANGELOG.md"), "{error}");
    }

    #[test]
    fn a_break_has_to_concern_a_program() {
        let error = upgrade("Call `fleet`", "q.jobs()").unwrap_err();
        assert!(error.to_string().starts_with("no program has"), "{error}");
    }
}
