//! The output of the results and their targets, as text and JSON.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    contest::OTHER_BUILD,
    process,
    sample::{Sample, percentile},
};

/// If this variable is set, each [`Record`] is printed as JSON, on a line that starts with its name.
pub(crate) const RECORDS: &str = "GOQUEUE_BENCH_RECORDS";

/// A piece of the benchmark page.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Record {
    Figure(Figure),
    Note(String),
    Failure(String),
}

pub(crate) fn record(record: &Record) {
    if std::env::var_os(RECORDS).is_some() {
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

    fn spread(&self) -> (f64, f64) {
        (percentile(&self.0, 0.0), percentile(&self.0, 1.0))
    }
}

/// The target of a result. A healthy build meets it on two cores that it shares with the server, with room for rounds that differ.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    AtLeast(f64),
    AtMost(f64),
    TimesPeer(&'static str, f64),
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
    /// The load average of the machine during the measurement.
    pub(crate) load: f64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) verdicts: Vec<Verdict>,
}

/// A target, and whether it is met.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) target: String,
    pub(crate) is_met: bool,
}

impl Figure {
    /// Returns a result without a target.
    pub(crate) fn plain(name: impl Into<String>, unit: &'static str, value: f64) -> Self {
        Self {
            name: name.into(),
            unit: unit.into(),
            value,
            low: value,
            high: value,
            peers: Vec::new(),
            load: process::load(),
            verdicts: Vec::new(),
        }
    }

    /// Returns and prints a result with a target.
    pub(crate) fn with_target(
        name: impl Into<String>,
        unit: &'static str,
        value: f64,
        target: Target,
    ) -> Self {
        let figure = Self::judged(name, unit, value, target);
        print(&figure);
        figure
    }

    /// Returns a result with a target.
    pub(crate) fn judged(
        name: impl Into<String>,
        unit: &'static str,
        value: f64,
        target: Target,
    ) -> Self {
        let mut figure = Self::plain(name, unit, value);
        figure.judge(&[target]);
        figure
    }

    /// Returns how many times as fast this result is as another one.
    pub(crate) fn times(&self, other: f64) -> f64 {
        if matches!(&*self.unit, "ms" | "requests/s") {
            other / self.value
        } else {
            self.value / other
        }
    }

    pub(crate) fn judge(&mut self, targets: &[Target]) {
        for target in targets {
            let (target, is_met) = match target {
                Target::AtLeast(least) => (format!(">= {least}"), self.value >= *least),
                Target::AtMost(most) => (format!("<= {most}"), self.value <= *most),
                Target::TimesPeer(peer, least) => {
                    // Skip the target if the peer was not measured.
                    let measured = self.peers.iter().find(|(name, _)| name == peer);
                    let Some((_, value)) = measured else { continue };
                    (format!(">= {least} x {peer}"), self.times(*value) >= *least)
                }
            };
            self.verdicts.push(Verdict { target, is_met });
        }
    }
}

/// Prints a result and its targets.
pub(crate) fn print(figure: &Figure) {
    // A run that is too short for a figure has no number for it.
    if figure.value.is_finite() {
        let mut recorded = figure.clone();
        recorded.peers.retain(|(peer, _)| peer != OTHER_BUILD);
        (recorded.verdicts).retain(|verdict| !verdict.target.ends_with(OTHER_BUILD));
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
    }
    println!("{line}   (load {:.1})", figure.load);
    for Verdict { target, is_met } in &figure.verdicts {
        println!(
            "    target {target}: {}",
            if *is_met { "met" } else { "NOT met" }
        );
    }
}

/// Prints how many targets were met.
pub(crate) fn summary(figures: &[Figure]) {
    let verdicts = || {
        figures
            .iter()
            .flat_map(|f| f.verdicts.iter().map(move |v| (f, v)))
    };
    let met = verdicts().filter(|(_, verdict)| verdict.is_met).count();
    println!("\n{met} of {} targets met", verdicts().count());
    for (figure, verdict) in verdicts().filter(|(_, verdict)| !verdict.is_met) {
        println!("NOT met: {}, {}", figure.name, verdict.target);
    }
}

/// Prints a rate with its spread and its target, if it has one.
pub(crate) fn rate(name: &str, runs: &Runs, at_least: Option<f64>) {
    let (median, (low, high)) = (runs.median(), runs.spread());
    let mut figure = Figure::plain(name, "jobs/s", median);
    (figure.low, figure.high) = (low, high);
    figure.judge(
        &at_least
            .map(Target::AtLeast)
            .into_iter()
            .collect::<Vec<_>>(),
    );
    print(&figure);
}

/// Prints any other result with its target.
pub(crate) fn figure(name: &str, value: f64, unit: &'static str, at_most: f64) {
    Figure::with_target(name, unit, value, Target::AtMost(at_most));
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
