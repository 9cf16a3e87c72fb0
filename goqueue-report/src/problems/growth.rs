//! Finds backlogs that keep growing. A large one that shrinks is no problem.

use std::collections::BTreeMap;

use goqueue_core::{Result, driver::QuickStats, limit::LimitInfo};

use super::{
    Cure, MINUTE, Problem, Problems,
    evidence::{Evidence, has_waited},
    waiting::ready_jobs,
};
use crate::{
    human::{age, count, counted},
    json::QueueLine,
};

/// The lengths of the windows that are compared, in minutes. The longer ones find slow growth, and
/// growth under bursts.
const WINDOWS: [u64; 3] = [2, 5, 15];
/// After a longer gap between two counts, the earlier ones belong to another backlog.
const MAX_GAP: u64 = 3 * MINUTE;

/// The lowest count before a backlog grew.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Growth {
    pub(super) from: u64,
    pub(super) minutes_ago: u64,
}

impl Growth {
    /// Compares the lowest counts of three windows, since a backlog that is filled in bursts goes
    /// up and down. `counts` is keyed by the start of each minute. Less growth than `least` is
    /// noise.
    pub(super) fn of(
        counts: &BTreeMap<u64, u64>,
        current: u64,
        now: u64,
        least: u64,
    ) -> Option<Self> {
        let mut later = now;
        let unbroken = counts.iter().rev().take_while(|(at, _)| {
            std::mem::replace(&mut later, **at).saturating_sub(**at) <= MAX_GAP
        });
        let unbroken = Vec::from_iter(unbroken);
        let newest = *unbroken.first()?.0;

        WINDOWS.into_iter().find_map(|minutes| {
            let lowest = |window: u64| {
                let own = unbroken.iter();
                let own = own.filter(|(at, _)| (newest - **at) / MINUTE / minutes == window);
                own.map(|(at, jobs)| (**jobs, **at)).min()
            };
            let (last, _) = lowest(0)?;
            let (middle, _) = lowest(1)?;
            let (first, at) = lowest(2)?;

            let keeps_rising = first < middle && middle < last && last <= current;
            (keeps_rising && last - first >= least).then(|| Self {
                from: first,
                minutes_ago: now.saturating_sub(at) / MINUTE,
            })
        })
    }

    pub(super) fn text(&self) -> String {
        let ago = std::time::Duration::from_secs(self.minutes_ago * 60);
        format!("there were {} about {} ago", count(self.from), age(ago))
    }
}

/// Reports growing backlogs. Skips a queue that has another problem, since that problem causes the
/// growth.
pub(super) async fn find(evidence: &Evidence<'_>, found: &mut Problems) {
    for line in evidence.active() {
        let stops_jobs = |one: &Problem| one.kind != "schedules" && one.concerns(&line.queue);
        if !has_waited(line) || found.problems.iter().any(stops_jobs) {
            continue;
        }

        if let Some(growth) = growth_of(evidence, line) {
            let problem = explain(evidence, line, &growth).await;
            let problem = found.unless_failed("read the limits", problem);
            found.problems.extend(problem.flatten());
        }
    }
}

fn growth_of(evidence: &Evidence<'_>, line: &QueueLine) -> Option<Growth> {
    let queue = &line.queue;
    let counts = evidence.history()?.ready.get(queue)?;

    // The counts are taken at any moment of their minute, and large ones may be estimates.
    let points = evidence.rows(queue).into_iter().flat_map(|row| &row.points);
    let recent = points.filter(|point| point.at + 3 * MINUTE > evidence.now());
    let mut least = recent.map(|point| point.runs.finished()).sum::<u64>() / 3;
    if line.ready >= QuickStats::LIMIT {
        least = least.max(line.ready / 10);
    }
    Growth::of(counts, line.ready, evidence.now(), least)
}

/// Returns `None` if the jobs wait on purpose.
async fn explain(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    growth: &Growth,
) -> Result<Option<Problem>> {
    let queue = &line.queue;
    let Some(backlog) = evidence.backlog(line) else {
        return Ok(None);
    };

    // A group or a key only holds back its own jobs.
    let half = (line.ready - growth.from).div_ceil(2);
    if backlog.startable + backlog.waiting.limit < half {
        return Ok(None);
    }

    let mut problem = Problem::new(
        "growing",
        format!("the backlog of queue `{queue}` keeps growing"),
        format!("{}; {}", ready_jobs(line), growth.text()),
        format!(
            "add workers or slots; `goqueue backlog {queue}` shows how many jobs they could start"
        ),
        Cure::Workers,
    );

    let limits = evidence.limits_of(line).await?;
    if limits.iter().any(|info| info.held_until.is_some()) {
        return Ok(None);
    }

    let tightest = limits
        .iter()
        .find_map(|info| Some((&info.name, bound_of(info, line.ready)?)));
    match tightest {
        Some((name, bound)) => {
            problem.cause += &format!("; limit `{name}` allows {bound}");
            problem.fix = format!(
                "raise the limit `{name}`, or enqueue fewer jobs; more workers do not help"
            );
            problem.cure = Cure::ReadyJobs;
        }
        None if backlog.startable < half => return Ok(None),
        None => {}
    }
    Ok(Some(problem.in_queue(queue)))
}

/// Returns the part of a limit that is used up, and that cannot keep up with this many jobs.
fn bound_of(info: &LimitInfo, ready: u64) -> Option<String> {
    let limit = &info.limit;

    // Starts come free all the time, so three quarters count as used up. A quota whose next window has
    // room for all ready jobs will catch up.
    if let Some(rate) = limit.rate
        && u64::from(info.starts) * 4 >= u64::from(rate.count()) * 3
        && ready > u64::from(rate.count())
    {
        return Some(format!("{rate} starts"));
    }
    if let Some(units) = limit.units.filter(|_| info.units_waiters > 0) {
        return Some(format!("{units} units"));
    }

    let most = limit.concurrency.filter(|most| info.permits >= *most)?;
    Some(format!("{} at once", counted(most.into(), "job")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a count for each minute up to now. Zero stands for none.
    fn grows(counts: &[u64]) -> bool {
        let by_minute = (0..)
            .map(|minute| minute * MINUTE)
            .zip(counts.iter().copied());
        let by_minute = by_minute.filter(|(_, jobs)| *jobs > 0).collect();
        let now = counts.len() as u64 * MINUTE;
        Growth::of(&by_minute, counts[counts.len() - 1], now, 10).is_some()
    }

    #[test]
    fn a_backlog_grows_if_its_lowest_counts_keep_rising() {
        assert!(grows(&[10, 20, 30, 40, 50]));
        assert!(grows(&[
            100, 80, 60, 40, 20, 130, 110, 90, 70, 50, 160, 140, 120, 100, 80
        ]));

        assert!(!grows(&[10, 20, 30, 40]), "too short");
        assert!(!grows(&[100, 101, 102, 103, 104]), "noise");
        assert!(!grows(&[10, 900, 890, 880, 870, 860]), "one import");
        assert!(!grows(&[90, 60, 30, 90, 60, 30, 90, 60, 30, 90]), "bursts");
        assert!(
            !grows(&[10, 0, 0, 0, 0, 20, 0, 0, 0, 0, 30]),
            "three backlogs"
        );
    }
}
