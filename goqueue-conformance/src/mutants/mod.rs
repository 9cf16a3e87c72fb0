//! Faulty drivers that each break one promise, and the cases that must detect it. They prove that
//! the suite detects faults.

mod driver;
mod harness;
mod routing;
mod state;
mod table;

use std::fmt;

use crate::{clause::Clause, harness::Harness, suite::Case, verdict};

use driver::Fault;
use harness::MutantHarness;
pub use routing::ROUTING_MUTANTS;
pub use state::STATE_MUTANTS;
pub use table::MUTANTS;

/// The in-memory driver with one fault.
#[derive(Clone, Copy)]
pub struct Mutant {
    /// What the driver does wrong.
    pub name: &'static str,
    /// The cases that must detect it, each with the clause that is violated.
    pub cases: &'static [(Clause, &'static str)],
    fault: Fault,
}

impl Mutant {
    /// Checks that each of its cases fails.
    ///
    /// # Panics
    /// If a case passes or does not exist.
    pub fn check(&self) {
        let harness = MutantHarness::new(self.fault);
        for (clause, name) in self.cases {
            let case = Case::named(*clause, name)
                .unwrap_or_else(|| panic!("{clause} has no case `{name}`"));

            match verdict(&harness, case) {
                Err(broken) => println!("mutant `{}` was detected:\n{broken}\n", self.name),
                Ok(()) => panic!("mutant `{}` passes case `{name}` of {clause}", self.name),
            }
        }
    }
}

impl fmt::Debug for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:?}", self.name, self.cases)
    }
}

/// Returns the harness of the mutants without a fault, which must pass the suite.
#[must_use]
pub fn without_fault() -> impl Harness {
    MutantHarness::new(|_, _| {})
}
