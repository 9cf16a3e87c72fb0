//! Generates and checks the table of cases in the documentation.

use std::{fmt::Write, path::Path};

use super::CASES;
use crate::clause::Clause;

/// The lines of a document that surround the [`table`].
pub const MARKS: [&str; 2] = ["<!-- cases: begin -->", "<!-- cases: end -->"];

/// If set, [`check_table`] writes the table instead of comparing it.
const BLESS: &str = "GOQUEUE_TEST_BLESS";

/// Returns a Markdown table of the clauses and their cases.
#[must_use]
pub fn table() -> String {
    table_of(Clause::ALL.into_iter().map(|clause| {
        let cases = CASES.iter().filter(|case| case.clause == clause);
        let names = cases.map(|case| case.name).collect();
        (format!("{clause:?} {}", clause.title()), names)
    }))
}

/// Formats clauses and the names of their cases as a Markdown table.
pub(crate) fn table_of(rows: impl Iterator<Item = (String, Vec<&'static str>)>) -> String {
    let mut text = String::from("| clause | cases |\n| --- | --- |\n");
    for (clause, names) in rows {
        let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
        let _ = writeln!(text, "| {clause} | {} |", names.join(" · "));
    }
    text
}

/// Compares the table in a document with the list of cases.
///
/// # Panics
/// When they differ, with the command that updates the table, and when the document cannot be read
/// or lacks the [`MARKS`].
pub fn check_table(document: &Path) {
    check_table_between(document, MARKS, &table());
}

/// Compares `table` with the text between two lines of a document.
pub(crate) fn check_table_between(document: &Path, marks: [&str; 2], table: &str) {
    let path = document.display();
    let text = std::fs::read_to_string(document)
        .unwrap_or_else(|error| panic!("failed to read {path}: {error}"));

    let [begin, end] = marks;
    let found = text.split_once(begin).and_then(|(before, rest)| {
        let (held, after) = rest.split_once(end)?;
        Some((before, held, after))
    });
    let Some((before, held, after)) = found else {
        panic!("{path} has no table of cases: expected the lines `{begin}` and `{end}`");
    };

    if held.trim() == table.trim() {
        return;
    }

    if std::env::var_os(BLESS).is_some() {
        let text = format!("{before}{begin}\n{table}{end}{after}");
        std::fs::write(document, text)
            .unwrap_or_else(|error| panic!("failed to write {path}: {error}"));
        return;
    }

    panic!(
        "the table of cases in {path} is out of date; run this test with {BLESS}=1 to update it\n\
        expected:\n{table}\nfound:\n{held}"
    );
}
