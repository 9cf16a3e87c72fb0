//! Checks the ledgers of a run against the contract.

mod deliveries;
mod fates;
mod history;
mod keys;
mod letters;
mod limits;
mod pauses;
mod schedule;
#[cfg(test)]
mod tests;

use std::fmt;

use crate::ledger::Line;

pub use history::History;

/// The capabilities of the backend that the checks depend on.
#[derive(Clone, Copy, Debug)]
pub struct Claims {
    /// Whether a late settlement is always refused.
    pub stale_settle: bool,
    /// Whether lost deliveries are distinguished from failures.
    pub lost_deliveries: bool,
}

/// A violation of the contract.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated clause.
    pub clause: &'static str,
    /// What happened.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.clause, self.text)
    }
}

/// Returns all violations, clause by clause.
#[must_use]
pub fn check(lines: &[Line], claims: Claims) -> Vec<Violation> {
    let history = History::of(lines);
    let mut found = Found::default();
    fates::check(&history, &mut found);
    deliveries::check(&history, claims, &mut found);
    letters::check(&history, claims, &mut found);
    keys::check_order(&history, &mut found);
    keys::check_unique(&history, &mut found);
    keys::check_free(&history, &mut found);
    schedule::check(&history, &mut found);
    pauses::check(&history, &mut found);
    limits::check(lines, &mut found);
    found.0
}

/// The violations found so far.
#[derive(Debug, Default)]
pub(crate) struct Found(Vec<Violation>);

impl Found {
    fn note(&mut self, clause: &'static str, text: String) {
        self.0.push(Violation { clause, text });
    }
}
