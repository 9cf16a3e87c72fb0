//! C22: by the records of the handlers, no more jobs run or start than the limit says.

use std::collections::HashMap;

use super::Found;
use crate::{
    ledger::{Event, Line, micros},
    limits::{CONCURRENCY, STARTS, WINDOW},
};

/// A permit outlasts the start of its job by a second. A process that stands still for half of that may outlive it.
const STALL: u64 = 500_000;

pub(super) fn check(lines: &[Line], found: &mut Found) {
    let (mut starts, mut changes) = (Vec::new(), Vec::new());
    // For each process, the time of its last line and the end of its last stall.
    let mut seen = HashMap::<_, (u64, Option<u64>)>::new();
    for line in lines {
        let (last, resumed) = seen.entry(&line.who).or_insert((line.at, None));
        if line.at - std::mem::replace(last, line.at) >= STALL {
            *resumed = Some(line.at);
        }
        let is_steady = |since: u64| resumed.is_none_or(|at| at + STALL <= since);
        match line.event {
            Event::LimitedStart if is_steady(line.at) => starts.push(line.at),
            Event::LimitedEnd { began } if is_steady(began) => {
                changes.extend([(began, 1), (line.at.min(began + STALL), -1)]);
            }
            _ => {}
        }
    }
    let most = STARTS as usize;
    if let Some(row) = starts
        .windows(most + 1)
        .find(|row| row[most] - row[0] < micros(WINDOW))
    {
        let text = format!(
            "more than {STARTS} jobs started from {} to {}, within {WINDOW:?}",
            row[0], row[most]
        );
        found.note("C22", text);
    }
    changes.sort_unstable();
    let mut running = 0;
    for (at, change) in changes {
        running += change;
        if running > i64::from(CONCURRENCY) {
            return found.note(
                "C22",
                format!("{running} jobs ran at {at}, with a limit of {CONCURRENCY}"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the violations of runs in separate processes. Times are in milliseconds.
    fn violations(runs: u64, every: u64, takes: u64) -> usize {
        let run = |n: u64| {
            let began = n * every * 1_000;
            let events = [
                (began, Event::LimitedStart),
                (began + takes * 1_000, Event::LimitedEnd { began }),
            ];
            events.map(|(at, event)| Line {
                at,
                who: n.to_string(),
                event,
            })
        };
        let (mut lines, mut found) = (Vec::from_iter((0..runs).flat_map(run)), Found::default());
        lines.sort_by_key(|line| line.at);
        check(&lines, &mut found);
        found.0.len()
    }

    #[test]
    fn one_job_too_many_is_found() {
        assert_eq!((violations(9, 10, 30), violations(9, 10, 31)), (0, 1));
        assert_eq!((violations(50, 100, 1), violations(21, 99, 1)), (0, 1));
        assert_eq!(violations(9, 10, 5_000), 0, "the processes were frozen");
    }
}
