//! The results of the cells of one test.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use super::{
    backend::Driver,
    rows::Row,
    table::{Check, Miss},
};

pub(super) struct Report {
    driver: Driver,
    held: usize,
    not_applicable: usize,
    refused: Listing,
    failed: Listing,
}

impl Report {
    pub(super) fn new(driver: Driver) -> Self {
        Self {
            driver,
            held: 0,
            not_applicable: 0,
            refused: Listing::default(),
            failed: Listing::default(),
        }
    }

    pub(super) fn add(&mut self, column: &'static str, row: Row, result: Check) {
        match result {
            Ok(()) => self.held += 1,
            Err(Miss::NotApplicable) => self.not_applicable += 1,
            Err(Miss::Refused(error)) => self.refused.add(column, error, row),
            Err(Miss::Failed(problem)) => self.failed.add(column, problem, row),
        }
    }

    /// Prints the refusals and the counts, and panics with all cells that fail.
    pub(super) fn finish(self) {
        let (refusals, failures) = (self.refused.count, self.failed.count);
        let total = self.held + refusals + failures;

        print!("{}", self.refused.lines("refused"));
        println!(
            "{:?}: of {total} cells, {} hold, {refusals} are refused and {failures} fail; \
             {} others do not apply",
            self.driver, self.held, self.not_applicable
        );
        assert!(failures == 0, "\n{}", self.failed.lines("failed"));
    }
}

#[derive(Default)]
struct Listing {
    /// The rows for each column and message.
    rows: BTreeMap<(&'static str, String), BTreeSet<String>>,
    /// Counts a row once for each seed.
    count: usize,
}

impl Listing {
    fn add(&mut self, column: &'static str, message: String, row: Row) {
        let rows = self.rows.entry((column, message)).or_default();
        rows.insert(row.to_string());
        self.count += 1;
    }

    fn lines(&self, label: &str) -> String {
        let mut text = String::new();
        for ((column, message), rows) in &self.rows {
            let rows: Vec<_> = rows.iter().map(String::as_str).collect();
            writeln!(text, "{label}: {column}: {message} [{}]", rows.join(", ")).unwrap();
        }

        text
    }
}
