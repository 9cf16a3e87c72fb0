use clap::Parser;

use super::*;
use crate::{Arguments, compare::recorded_figures};

fn are_met(backend: Option<&str>, figure: Figure) -> Vec<bool> {
    let verdicts = verdicts(backend, &[figure]);
    verdicts.iter().map(|verdict| verdict.is_met).collect()
}

fn beside(name: &str, unit: &'static str, value: f64, peers: &[(&str, f64)]) -> Figure {
    let mut figure = Figure::plain(name, unit, value);
    figure.peers = Vec::from_iter(peers.iter().map(|(name, value)| ((*name).into(), *value)));
    figure
}

#[test]
fn there_are_at_most_40_targets_and_each_has_a_reason() {
    let count: usize = TARGETS.iter().map(|target| target.backends.len()).sum();
    assert!(count <= 40, "{count} targets");
    for target in TARGETS {
        assert!(target.reason.ends_with('.'), "{target:?}");
    }
}

/// A target whose result is renamed would never be missed.
#[test]
fn every_target_of_the_page_has_a_recorded_result() {
    let mut recorded = Vec::new();
    for (command, figure) in recorded_figures() {
        let what = Arguments::parse_from(format!("bench {command}").split(' ')).what;
        let (own, name) = figure.backend_and_name();
        let backend = own.or(what.backend()).unwrap();
        recorded.push([backend, name, &figure.unit].map(String::from));
    }
    let mut unrecorded = Vec::new();
    for target in TARGETS {
        for backend in target.backends {
            let mut own = recorded.iter().filter(|[of, ..]| of == backend);
            if !own.any(|[_, name, unit]| target.is_for(backend, name, unit)) {
                unrecorded.push(target.name);
            }
        }
    }
    let outside_compare = [
        "10 jobs by unique key",
        "workers 100, queues 1, 0 ms: load",
        "removing a backlog beside a worker",
        "removing a backlog beside a worker",
        "removing a backlog beside a worker",
        "consumer, empty handler",
        "consumer, handler of 10 ms",
        "consumer, peak memory",
    ];
    assert_eq!(unrecorded, outside_compare);
}

#[test]
fn peers_and_the_other_build_are_judged_apart() {
    let drain = |peers| are_met(Some("redis"), beside("drain", "jobs/s", 100.0, peers));
    assert!(drain(&[]).is_empty());
    assert_eq!(drain(&[("slow", 50.0), ("fast", 101.0)]), [false]);
    assert_eq!(drain(&[("slow", 50.0), (OTHER_BUILD, 110.0)]), [true, true]);
    assert_eq!(
        drain(&[("slow", 50.0), (OTHER_BUILD, 120.0)]),
        [true, false]
    );
}

#[test]
fn a_shorter_time_is_faster() {
    let pick_up = |peers| are_met(Some("redis"), beside("pick-up", "ms", 2.0, peers));
    assert_eq!(pick_up(&[("slow", 4.0)]), [true]);
    assert_eq!(pick_up(&[("slow", 4.0), ("fast", 1.0)]), [false]);
}

#[test]
fn a_result_without_a_number_is_a_miss() {
    for (value, is_met) in [(1.0, true), (1.2, false), (f64::NAN, false)] {
        let growth = Figure::plain("postgres: its memory, last third", "x the first", value);
        assert_eq!(are_met(None, growth), [is_met], "{value}");
    }
}
