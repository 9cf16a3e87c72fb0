//! Judges the results of a subcommand by their targets.

mod list;
#[cfg(test)]
mod tests;

use std::fmt;

use self::list::TARGETS;
use crate::{
    contest::OTHER_BUILD,
    report::{self, Figure, Record},
    sample::Failure,
};

/// The limit of a result. Its units are those of the result, or a factor by which goqueue is as
/// fast as another contender.
#[derive(Clone, Copy, Debug)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
    TimesStrongestPeer(f64),
    TimesOtherBuild(f64),
}

/// A bound for one result. It counts as one target for each of its backends.
#[derive(Debug)]
struct Target {
    backends: &'static [&'static str],
    /// The name of the result. A `*` stands for a size that an option sets.
    name: &'static str,
    unit: &'static str,
    bound: Bound,
    /// Why the bound is where it is. It is printed with a miss.
    reason: &'static str,
}

impl Bound {
    /// Returns the value that the bound limits, or `None` if the other contender has not taken
    /// part.
    fn value_of(self, figure: &Figure) -> Option<f64> {
        let other = match self {
            Self::AtLeast(_) | Self::AtMost(_) => return Some(figure.value),
            Self::TimesStrongestPeer(_) => figure.strongest_peer(),
            Self::TimesOtherBuild(_) => figure.peers.iter().find(|(name, _)| name == OTHER_BUILD),
        };
        other.map(|(_, value)| figure.times(*value))
    }

    /// Returns whether a value meets the bound. `NaN` meets none.
    fn allows(self, value: f64) -> bool {
        match self {
            Self::AtMost(most) => value <= most,
            Self::AtLeast(least)
            | Self::TimesStrongestPeer(least)
            | Self::TimesOtherBuild(least) => value >= least,
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtLeast(least) => write!(f, "at least {least}"),
            Self::AtMost(most) => write!(f, "at most {most}"),
            Self::TimesStrongestPeer(least) => {
                write!(f, "at least {least} x as fast as the strongest peer")
            }
            Self::TimesOtherBuild(least) => {
                write!(f, "at least {least} x as fast as {OTHER_BUILD}")
            }
        }
    }
}

impl Target {
    fn is_for(&self, backend: &str, name: &str, unit: &str) -> bool {
        let has_name = match self.name.split_once('*') {
            Some((start, end)) => name.starts_with(start) && name.ends_with(end),
            None => name == self.name,
        };
        has_name && unit == self.unit && self.backends.contains(&backend)
    }
}

/// A result, compared with one of its targets.
#[derive(Debug)]
struct Verdict {
    is_met: bool,
    text: String,
}

/// Compares results with their targets. `backend` is that of the results that do not name their
/// own.
fn verdicts(backend: Option<&str>, figures: &[Figure]) -> Vec<Verdict> {
    let mut verdicts = Vec::new();
    for figure in figures {
        let (own, name) = figure.backend_and_name();
        let Some(backend) = own.or(backend) else {
            continue;
        };
        let unit = &figure.unit;
        for target in TARGETS.iter().filter(|one| one.is_for(backend, name, unit)) {
            let Target { bound, reason, .. } = target;
            let Some(value) = bound.value_of(figure) else {
                continue;
            };
            let got = report::number(value);
            verdicts.push(Verdict {
                is_met: bound.allows(value),
                text: format!("{backend}: {name} ({unit}): expected {bound}, got {got}. {reason}"),
            });
        }
    }
    verdicts
}

/// Prints the targets that the results of this process have missed. Returns an error if there are
/// any, or if results are missing.
///
/// In a step of `compare`, it sends the misses to `compare` instead, which fails at the end of its
/// run.
pub(crate) fn judge(backend: Option<&str>) -> Result<(), Failure> {
    let printed = report::take_printed();
    let verdicts = verdicts(backend, &printed.figures);
    let misses = Vec::from_iter(verdicts.iter().filter(|verdict| !verdict.is_met));
    let all = verdicts.len();
    println!("\n{} of {all} targets met", all - misses.len());
    for miss in &misses {
        println!("MISSED {}", miss.text);
        report::record(&Record::Miss(miss.text.clone()));
    }
    if report::is_step_of_compare() {
        Ok(())
    } else if printed.has_failure {
        Err("results are missing".into())
    } else if !misses.is_empty() {
        Err(format!("missed {} of {all} targets", misses.len()).into())
    } else {
        Ok(())
    }
}
