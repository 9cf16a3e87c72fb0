//! Keeps a circuit per key, and reports the result of each run to it.

use std::time::Duration;

use goqueue_core::{JobContext, StopReason};
use tokio::time::Instant;

use super::circuit::{Admission, Change, Circuit, Rule, Sign};
use crate::{clock, key::ByKey};

/// The circuits of all keys.
#[derive(Clone, Debug)]
pub(super) struct Circuits {
    rule: Rule,
    by_key: ByKey<Known>,
}

#[derive(Debug, Default)]
struct Known {
    circuit: Circuit,
    /// When a run last ended.
    ended: Option<Instant>,
    /// Runs in progress.
    runs: usize,
    /// How often the circuit has opened. Results of runs that started before it last opened are
    /// ignored.
    opened: u64,
}

/// A run in progress. Reports its result to the circuit, also if it is dropped.
pub(super) struct Watch {
    circuits: Circuits,
    key: String,
    opened: u64,
    context: JobContext,
    is_told: bool,
}

impl Circuits {
    pub(super) fn new(rule: Rule) -> Self {
        Self {
            rule,
            by_key: ByKey::default(),
        }
    }

    /// Admits a job, or returns how long to snooze it.
    pub(super) fn admit(&self, key: &str, context: &JobContext) -> Result<Watch, Duration> {
        let now = clock::now(context);
        let mut circuits = self.by_key.lock();
        let known = circuits.entry(key, |known| known.is_over(now, &self.rule));
        let known = known.or_default();

        if let Admission::Wait(wait) = known.circuit.admit(now, &self.rule) {
            return Err(wait);
        }

        known.runs += 1;
        Ok(Watch {
            circuits: self.clone(),
            key: key.to_owned(),
            opened: known.opened,
            context: context.clone(),
            is_told: false,
        })
    }

    fn saw(&self, key: &str, opened: u64, sign: Sign, now: Instant) {
        let mut circuits = self.by_key.lock();
        let Some(known) = circuits.get_mut(key) else {
            return;
        };

        known.runs -= 1;
        known.ended = Some(now);
        let change = if known.opened == opened {
            known.circuit.saw(sign, now, &self.rule)
        } else {
            Change::None
        };
        known.opened += u64::from(change == Change::Opened);
        drop(circuits);

        match change {
            Change::Opened => {
                let open_for = self.rule.open_for;
                tracing::warn!(key, ?open_for, "circuit opened, pausing its jobs");
            }
            Change::Closed => tracing::info!(key, "circuit closed, resuming its jobs"),
            Change::None => {}
        }
    }
}

impl Known {
    /// Returns whether the key can be forgotten. After twice `open_for` without a run, even an open
    /// circuit would admit a trial.
    fn is_over(&self, now: Instant, rule: &Rule) -> bool {
        let is_long_ago = self
            .ended
            .is_none_or(|ended| now - ended > rule.open_for * 2);
        self.runs == 0 && (self.circuit == Circuit::default() || is_long_ago)
    }
}

impl Watch {
    pub(super) fn saw(mut self, sign: Sign) {
        self.is_told = true;
        self.tell(sign);
    }

    fn tell(&self, sign: Sign) {
        // The error of a cancelled run says nothing about the dependency, but a timeout does.
        let job = &self.context;
        let is_cancelled = job.is_cancelled() && job.stop_reason() != Some(StopReason::TimedOut);
        let sign = match sign {
            Sign::Bad if is_cancelled => Sign::None,
            sign => sign,
        };

        self.circuits
            .saw(&self.key, self.opened, sign, clock::now(&self.context));
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if !self.is_told {
            // The run was dropped without a result, as after a panic or a timeout.
            self.tell(Sign::Bad);
        }
    }
}
