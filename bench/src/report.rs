//! The output of the results, as text and JSON.

use std::{
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    contest::OTHER_BUILD,
    process,
    sample::{Sample, percentile},
};

/// If this variable is set, each [`Record`] is printed as JSON, on a line that starts with its
/// name.
pub(crate) const RECORDS: &str = "GOQUEUE_BENCH_RECORDS";

static PRINTED: Mutex<Printed> = Mutex::new(Printed {
    figures: Vec::new(),
    has_failure: false,
});

/// The results that this process has printed. They are judged at its end.
#[derive(Debug, Default)]
pub(crate) struct Printed {
    pub(crate) figures: Vec<Figure>,
    pub(crate) has_failure: bool,
}

fn printed() -> MutexGuard<'static, Printed> {
    PRINTED.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn take_printed() -> Printed {
    mem::take(&mut printed())
}

/// What a step tells `compare`. All but the misses go on the benchmark page.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Record {
    Figure(Figure),
    Note(String),
    Failure(String),
    Miss(String),
}

pub(crate) fn is_step_of_compare() -> bool {
    std::env::var_os(RECORDS).is_some()
}

pub(crate) fn record(record: &Record) {
    if is_step_of_compare() {
        println!("{RECORDS}{}", serde_json::json!(record));
    }
}

/// Prints a sentence that belongs to the results.
pub(crate) fn note(text: &str) {
    println!("{text}");
    record(&Record::Note(text.into()));
}

/// Prints why results are missing.
pub(crate) fn failure(text: &str) {
    println!("{text}");
    record(&Record::Failure(text.into()));
    printed().has_failure = true;
}

/// The results of the rounds of one measurement.
#[derive(Debug, Default)]
pub(crate) struct Runs(Vec<f64>);

impl Runs {
    pub(crate) fn add_rate(&mut self, jobs: usize, took: Duration) {
        self.0.push(jobs as f64 / took.as_secs_f64());
    }

    pub(crate) fn add(&mut self, round: Sample) {
        self.0.push(round.rate());
    }

    pub(crate) fn median(&self) -> f64 {
        percentile(&self.0, 0.5)
    }
}

/// The result of a measurement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) unit: String,
    /// The median.
    pub(crate) value: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
    /// The medians of other queues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) peers: Vec<(String, f64)>,
    /// The other queues whose rounds overlap with those of goqueue.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) level: Vec<String>,
    /// The load average of the machine during the measurement.
    pub(crate) load: f64,
}

impl Figure {
    /// Returns a result without a spread and without peers.
    pub(crate) fn plain(name: impl Into<String>, unit: &'static str, value: f64) -> Self {
        Self {
            name: name.into(),
            unit: unit.into(),
            value,
            low: value,
            high: value,
            peers: Vec::new(),
            level: Vec::new(),
            load: process::load(),
        }
    }

    /// Returns the median of rounds, with their spread.
    pub(crate) fn of_rounds(name: impl Into<String>, unit: &'static str, rounds: &[f64]) -> Self {
        Self {
            low: percentile(rounds, 0.0),
            high: percentile(rounds, 1.0),
            ..Self::plain(name, unit, percentile(rounds, 0.5))
        }
    }

    /// Adds the rounds of another queue.
    pub(crate) fn add_peer(&mut self, name: &str, rounds: &[f64]) {
        self.peers.push((name.into(), percentile(rounds, 0.5)));
        if percentile(rounds, 0.0) <= self.high && self.low <= percentile(rounds, 1.0) {
            self.level.push(name.into());
        }
    }

    /// Splits a name such as `redis: plain jobs` into the backend and the rest. Most names have no
    /// backend.
    pub(crate) fn backend_and_name(&self) -> (Option<&str>, &str) {
        match self.name.split_once(": ") {
            Some((backend @ ("redis" | "postgres" | "mysql" | "mariadb" | "sqlite"), name)) => {
                (Some(backend), name)
            }
            _ => (None, &self.name),
        }
    }

    /// Returns the strongest of the other queues, and its result.
    pub(crate) fn strongest_peer(&self) -> Option<&(String, f64)> {
        let peers = self.peers.iter().filter(|(name, _)| name != OTHER_BUILD);
        peers.min_by(|a, b| self.times(a.1).total_cmp(&self.times(b.1)))
    }

    /// Returns how many times as fast this result is as another one.
    pub(crate) fn times(&self, other: f64) -> f64 {
        if matches!(&*self.unit, "ms" | "requests/s") {
            other / self.value
        } else {
            self.value / other
        }
    }
}

/// Prints a result, and keeps it for its targets.
pub(crate) fn print(figure: &Figure) {
    // A run that is too short for a figure has no number for it.
    if figure.value.is_finite() {
        let mut recorded = figure.clone();
        recorded.peers.retain(|(peer, _)| peer != OTHER_BUILD);
        recorded.level.retain(|peer| peer != OTHER_BUILD);
        record(&Record::Figure(recorded));
    }
    let mut line = format!(
        "{:<46} {:>12} {}",
        figure.name,
        number(figure.value),
        figure.unit
    );
    if figure.low < figure.high {
        line += &format!("   {} to {}", number(figure.low), number(figure.high));
    }
    for (peer, value) in &figure.peers {
        line += &format!("   {:.2} x {peer}", figure.times(*value));
        if figure.level.contains(peer) {
            line += " (level)";
        }
    }
    println!("{line}   (load {:.1})", figure.load);
    printed().figures.push(figure.clone());
}

/// Prints a rate with its spread.
pub(crate) fn rate(name: &str, runs: &Runs) {
    print(&Figure::of_rounds(name, "jobs/s", &runs.0));
}

/// Prints a result without a spread and without peers.
pub(crate) fn figure(name: impl Into<String>, unit: &'static str, value: f64) {
    print(&Figure::plain(name, unit, value));
}

/// Formats a number with thousands separators, or with three decimals if it is below 100.
pub(crate) fn number(value: f64) -> String {
    if value < 100.0 || !value.is_finite() {
        return format!("{value:.3}");
    }
    count(value.round() as usize)
}

/// Formats a whole number with thousands separators.
pub(crate) fn count(value: usize) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
