//! The state machine of one circuit: closed, open or on trial.

use std::time::Duration;

use tokio::time::Instant;

/// When a circuit opens, and for how long.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub(super) failures: u32,
    pub(super) open_for: Duration,
}

/// The circuit of a key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Circuit {
    /// Jobs run. Counts consecutive failures.
    Closed { failures: u32 },
    /// No job runs until then.
    Open { until: Instant },
    /// One job runs as a trial. If it has not ended by `until`, another one runs.
    Trial { until: Instant },
}

impl Default for Circuit {
    fn default() -> Self {
        Self::Closed { failures: 0 }
    }
}

/// Whether a job may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Run,
    /// Not before this long from now.
    Wait(Duration),
}

/// What the result of a run says about the dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    Good,
    Bad,
    None,
}

/// How a result changed the circuit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Opened,
    Closed,
    None,
}

impl Circuit {
    pub(super) fn admit(&mut self, now: Instant, rule: &Rule) -> Admission {
        match *self {
            Circuit::Closed { .. } => Admission::Run,
            Circuit::Open { until } if now < until => Admission::Wait(until - now),
            Circuit::Trial { until } if now < until => {
                let often = (rule.open_for / 10).max(Duration::from_millis(100));
                Admission::Wait(often.min(until - now))
            }
            Circuit::Open { .. } | Circuit::Trial { .. } => {
                let until = now + rule.open_for;
                *self = Circuit::Trial { until };
                Admission::Run
            }
        }
    }

    /// Records the result of a run that started after the circuit last opened.
    pub(super) fn saw(&mut self, sign: Sign, now: Instant, rule: &Rule) -> Change {
        match (&mut *self, sign) {
            (Circuit::Trial { .. }, Sign::Good) => {
                *self = Circuit::Closed { failures: 0 };
                Change::Closed
            }
            (Circuit::Trial { .. }, Sign::Bad) => {
                let until = now + rule.open_for;
                *self = Circuit::Open { until };
                Change::Opened
            }
            (Circuit::Trial { .. }, Sign::None) => {
                // The next job is the trial.
                *self = Circuit::Open { until: now };
                Change::None
            }
            (Circuit::Closed { failures }, Sign::Good) => {
                *failures = 0;
                Change::None
            }
            (Circuit::Closed { failures }, Sign::Bad) => {
                *failures += 1;
                if *failures < rule.failures {
                    return Change::None;
                }

                let until = now + rule.open_for;
                *self = Circuit::Open { until };
                Change::Opened
            }
            _ => Change::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULE: Rule = Rule {
        failures: 2,
        open_for: Duration::from_secs(10),
    };
    const SECOND: Duration = Duration::from_secs(1);

    fn opened(now: Instant) -> Circuit {
        let mut circuit = Circuit::Closed { failures: 0 };
        assert_eq!(circuit.saw(Sign::Bad, now, &RULE), Change::None);
        assert_eq!(circuit.saw(Sign::Bad, now, &RULE), Change::Opened);
        circuit
    }

    #[test]
    fn a_success_in_between_keeps_it_closed() {
        let mut circuit = Circuit::Closed { failures: 0 };
        let now = Instant::now();

        for sign in [Sign::Bad, Sign::Good, Sign::Bad, Sign::None] {
            assert_eq!(circuit.saw(sign, now, &RULE), Change::None);
            assert_eq!(circuit.admit(now, &RULE), Admission::Run);
        }

        assert_eq!(circuit.saw(Sign::Bad, now, &RULE), Change::Opened);
    }

    #[test]
    fn one_trial_decides() {
        let now = Instant::now();
        for (sign, change, then) in [
            (Sign::Good, Change::Closed, Admission::Run),
            (Sign::Bad, Change::Opened, Admission::Wait(10 * SECOND)),
            (Sign::None, Change::None, Admission::Run),
        ] {
            let mut circuit = opened(now);
            let late = now + 4 * SECOND;
            assert_eq!(circuit.admit(late, &RULE), Admission::Wait(6 * SECOND));

            let due = now + 10 * SECOND;
            assert_eq!(circuit.admit(due, &RULE), Admission::Run);
            assert_eq!(circuit.admit(due, &RULE), Admission::Wait(SECOND));

            assert_eq!(circuit.saw(sign, due, &RULE), change);
            assert_eq!(circuit.admit(due, &RULE), then);
        }
    }

    #[test]
    fn a_trial_without_an_end_is_followed_by_another() {
        let now = Instant::now();
        let mut circuit = opened(now);

        for trial in 1..4 {
            let due = now + 10 * SECOND * trial;
            assert_eq!(circuit.admit(due, &RULE), Admission::Run);
            assert_eq!(circuit.admit(due, &RULE), Admission::Wait(SECOND));

            let late = due + 10 * SECOND - SECOND / 2;
            assert_eq!(circuit.admit(late, &RULE), Admission::Wait(SECOND / 2));
        }

        assert_eq!(circuit.saw(Sign::Good, now, &RULE), Change::Closed);
    }
}
