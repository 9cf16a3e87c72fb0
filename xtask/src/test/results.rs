//! The progress of a run, and its summary.

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

/// How often the progress is printed.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// With the reason.
    NotApplicable(String),
    /// With the output.
    Failed(String),
}

/// The results of all passes.
#[derive(Debug)]
pub(super) struct Results {
    /// Whether each test gets a line.
    is_verbose: bool,
    printed_at: Instant,
    passed: usize,
    not_applicable: usize,
    /// The name and the output of each failed test.
    failed: Vec<(String, String)>,
}

impl Results {
    pub(super) fn new(is_verbose: bool) -> Self {
        Self {
            is_verbose,
            printed_at: Instant::now(),
            passed: 0,
            not_applicable: 0,
            failed: Vec::new(),
        }
    }

    pub(super) fn failures(&self) -> usize {
        self.failed.len()
    }

    pub(super) fn add(&mut self, name: String, outcome: Outcome, took: Duration) {
        let line = format!("{:6.1} s  {name}", took.as_secs_f64());
        match &outcome {
            Outcome::Failed(_) => println!("FAILED {line}"),
            _ if !self.is_verbose => {}
            Outcome::Passed => println!("ok     {line}"),
            Outcome::NotApplicable(reason) => println!("n/a    {line}: {reason}"),
        }
        match outcome {
            Outcome::Passed => self.passed += 1,
            Outcome::NotApplicable(_) => self.not_applicable += 1,
            Outcome::Failed(output) => self.failed.push((name, output)),
        }
    }

    /// Prints how many tests of a pass have ended, if it is time for that. `oldest` is the test
    /// that has run for the longest.
    pub(super) fn show_progress(&mut self, ended: usize, all: usize, oldest: &str) {
        if self.printed_at.elapsed() >= PROGRESS_EVERY {
            self.printed_at = Instant::now();
            println!("{ended:5} of {all} tests done; running {oldest}");
        }
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, output) in &self.failed {
            writeln!(f, "---- {name} ----\n{}\n", output.trim())?;
        }
        write!(f, "{} passed, {} failed", self.passed, self.failed.len())?;
        write!(f, ", {} not applicable", self.not_applicable)
    }
}
