//! A fixed set of seeds, and faulty drivers that the checker must detect.

use std::collections::BTreeSet;

use clap::ValueEnum;
use goqueue_sim::{Feature, Options, Pairs, Planted, Program, Target, generate, shrink, simulate};

/// The fixed set runs in this many tests, which can run side by side.
const PARTS: usize = 4;

/// Returns few programs in which all pairs of features meet: each has the most pairs that have not
/// met before.
fn fixed_set() -> Vec<Program> {
    let mut left: Vec<_> = (1..=3_000)
        .map(|seed| generate(seed, Target::Virtual, &[]))
        .collect();
    // Large programs take too long without optimisation.
    let is_small = |program: &Program| program.workers() <= 8 && program.jobs() <= 60;
    left.retain(is_small);
    let (mut chosen, mut pairs) = (Vec::new(), Pairs::default());
    while let Some(best) = left
        .iter()
        .max_by_key(|program| pairs.count_new(&program.features))
        && pairs.count_new(&best.features) > 0
    {
        pairs.add(&best.features);
        chosen.push(best.clone());
    }
    for (one, other) in pairs.missing() {
        let mut programs = (1..=3_000).map(|seed| generate(seed, Target::Virtual, &[one, other]));
        let has_both = |used: &BTreeSet<Feature>| used.contains(&one) && used.contains(&other);
        if let Some(found) = programs.find(|one| is_small(one) && has_both(&one.features)) {
            pairs.add(&found.features);
            chosen.push(found);
        }
    }
    println!("{} programs; {pairs}", chosen.len());
    assert_eq!(pairs.missing(), []);
    chosen
}

fn part_keeps_all_promises(part: usize) {
    for program in fixed_set().iter().skip(part).step_by(PARTS) {
        let violations = simulate(program, Options::default()).violations;
        assert_eq!(
            violations,
            [],
            "run `cargo xtask simulate --seed {}`:\n{program}",
            program.seed()
        );
    }
}

#[test]
fn the_first_part_of_the_fixed_set_keeps_all_promises() {
    part_keeps_all_promises(0);
}

#[test]
fn the_second_part_of_the_fixed_set_keeps_all_promises() {
    part_keeps_all_promises(1);
}

#[test]
fn the_third_part_of_the_fixed_set_keeps_all_promises() {
    part_keeps_all_promises(2);
}

#[test]
fn the_fourth_part_of_the_fixed_set_keeps_all_promises() {
    part_keeps_all_promises(3);
}

#[test]
fn a_seed_gives_the_same_history_twice() {
    use Feature::*;
    let with = [
        Workflows,
        Tracking,
        Steps,
        Concurrency,
        Schedules,
        Outbox,
        Cancel,
        Kills,
        LostReplies,
        Encryption,
    ];
    let histories = [1, 2, 3].map(|seed| {
        let run = || simulate(&generate(seed, Target::Virtual, &with), Options::default()).history;
        let history = run();
        assert!(history == run(), "seed {seed}");
        assert!(history.runs() > 0, "seed {seed}");
        history
    });
    assert!(histories[0] != histories[1]);
}

/// Returns the features in which a fault shows, and the rule that it breaks.
fn symptom(fault: Planted) -> (&'static [Feature], &'static str) {
    use Feature::*;
    match fault {
        Planted::ForgetRetries => (&[Failures], "job lost"),
        Planted::ForgetAcks => (&[], "runs twice"),
        Planted::ForgetAttempts => (&[Failures], "too many attempts"),
        Planted::ForgetErrors => (&[Failures], "error lost"),
        Planted::IgnoreDelays => (&[Delays], "starts early"),
        Planted::LengthenDelays => (&[Delays], "starts late"),
        Planted::IgnoreOrder => (&[OrderingKeys, Delays], "out of order"),
        Planted::IgnoreUnique => (&[UniqueKeys, Delays], "unique key twice"),
        Planted::KeepUnique => (&[UniqueKeys], "false duplicate"),
        Planted::ForgetPauses => (&[Pause, Delays], "pause ignored"),
        Planted::KeepRecords => (&[Tracking], "record stays"),
    }
}

fn first_failure(fault: Planted) -> (Program, &'static str, Options) {
    let ((with, rule), options) = (
        symptom(fault),
        Options {
            planted: Some(fault),
        },
    );
    let mut programs = (1..=6_000)
        .map(|seed| generate(seed, Target::Virtual, with))
        .filter(|one| one.workers() == 1 && one.jobs() <= 12);
    let fails = |program: &Program| {
        simulate(program, options)
            .violations
            .iter()
            .any(|one| one.rule == rule)
    };
    (
        programs
            .find(fails)
            .unwrap_or_else(|| panic!("no program shows {fault:?}")),
        rule,
        options,
    )
}

#[test]
fn each_planted_fault_is_found() {
    for fault in Planted::value_variants() {
        first_failure(*fault);
    }
}

#[test]
fn a_failure_is_shrunk_to_one_step() {
    let (program, rule, options) = first_failure(Planted::IgnoreDelays);
    let small = shrink(&program, rule, options).to_string();
    let (_set_up, step) = small.split_once('\n').unwrap();
    assert!(
        step.contains("delay:") && step.lines().count() == 1,
        "{small}"
    );
}

#[test]
fn one_of_many_workers_takes_the_result_of_a_forwarded_job() {
    let workers = ["{}"; 8].join(",");
    let program = format!(
        r#"{{"seed": 1, "setup": {{"round_trip": "10ms", "workers": [{workers}], "traps": [{{"call": "settle"}}]}},
        "steps": [{{"action": {{"Enqueue": {{"jobs": [{{"label": 1, "kind": "Forwarded",
            "waits": [{{"Callback": {{"pause": "300ms", "timeout": "1m"}}}}]}}]}}}}}}]}}"#
    );
    let outcome = simulate(&serde_json::from_str(&program).unwrap(), Options::default());
    assert_eq!(outcome.violations, []);
    let runs = outcome.history.runs();
    assert!(
        runs <= 3,
        "it was sent, ended in place and reserved again, but ran {runs} times"
    );
}

#[test]
fn a_worker_that_is_killed_as_its_job_dies_retries_nothing() {
    let saga = r#""journal": {"step": {"failures": 1, "undoes": true, "returns_error": true}}"#;
    let parent = r#""script": ["Permanent", "Permanent"], "waits": [{"Call": {"label": 2, "script": ["Permanent"]}}]"#;
    // Each of the first settlements, since one of them is that of the dead letter.
    for (job, skips) in [(saga, 0), (parent, 0), (parent, 1), (parent, 2)] {
        let program = format!(
            r#"{{"seed": 1, "setup": {{"traps": [{{"call": "settle", "skips": {skips}}}]}},
            "steps": [{{"action": {{"Enqueue": {{"jobs": [{{"label": 1, {job}}}]}}}}}}]}}"#
        );
        let outcome = simulate(&serde_json::from_str(&program).unwrap(), Options::default());
        assert_eq!(outcome.violations, [], "{job}, after {skips} settlements");
    }
}

/// Histories that keep all promises, although they look like violations.
#[test]
fn the_checker_accepts_what_the_guides_allow() {
    for (what, seed, setup, action) in [
        (
            "a worker acknowledges a surplus copy, and is lost before it has stored the success",
            903_736,
            r#"{"traps": [{"call": "push", "is_after": true}, {"blow": {"Stall": "25s"}, "call": "batchjob", "skips": 1},
                {"call": "waketimer"}]}"#,
            r#"{"Create": {"batch": {"label": 1, "deadline": "5s", "is_workflow": true,
                "jobs": [{"label": 2}, {"label": 4, "work": "20ms"}]}}}"#,
        ),
        (
            "a batch expires after its last member, while its creator is stalled",
            907_787,
            r#"{"traps": [{"blow": {"Stall": "25s"}, "call": "batchcopy"}]}"#,
            r#"{"Create": {"repeats": true, "batch": {"label": 1, "deadline": "5s", "has_key": true, "jobs": [{"label": 2}]}}}"#,
        ),
        (
            "a worker is killed after it has counted a job without a handler as dead",
            1_799_532_678_799_202_u64,
            r#"{"traps": [{"blow": "Kill", "call": "run_now"}], "unknown_job_timeout": "20s"}"#,
            r#"{"Create": {"batch": {"label": 5, "into_job": true, "is_workflow": true,
                "jobs": [{"label": 7, "form": "NewName"}], "on_first_failure": {"label": 8}}}}"#,
        ),
        (
            "dozens of silent runs are stopped, each with a warning, beside a program of one job",
            1_799_551_637_290_404,
            r#"{"hangs": true}"#,
            r#"{"Enqueue": {"jobs": [{"label": 1}]}}"#,
        ),
        (
            "the push of an added job times out, and the retry is killed just after it has pushed the job",
            1_799_551_637_291_459,
            r#"{"traps": [{"blow": {"Stall": "25s"}, "call": "push", "skips": 1},
                {"blow": "Kill", "call": "push", "is_after": true, "skips": 1}]}"#,
            r#"{"Create": {"batch": {"label": 33, "is_workflow": true,
                "jobs": [{"label": 34, "adds": [{"label": 35}], "retries": 1, "retry_delay": "1h"}]}}}"#,
        ),
        (
            "a child wakes its parent, which sleeps on until its retry",
            911_596,
            r#"{"round_trip": "50ms", "traps": [{"call": "step", "is_after": true}]}"#,
            r#"{"Enqueue": {"jobs": [{"label": 3, "retries": 2, "retry_delay": "1h", "timeout": "400ms",
                "waits": [{"Call": {"label": 4}}]}]}}"#,
        ),
    ] {
        let program =
            format!(r#"{{"seed": {seed}, "setup": {setup}, "steps": [{{"action": {action}}}]}}"#);
        let program: Program = serde_json::from_str(&program).unwrap();
        let violations = simulate(&program, Options::default()).violations;
        assert_eq!(violations, [], "{what}");
    }
}

/// Programs of several steps, which have broken a rule or have looked so.
#[test]
fn shrunk_failures_keep_all_promises() {
    for (what, seed, setup, steps) in [
        (
            "a new job takes the key of one that is cancelled by name, before the worker knows",
            1_798_850_229_844_295_u64,
            "{}",
            r#"{"wait": "1ms", "action": {"Enqueue": {"jobs": [{"label": 14, "queue": 1, "unique": 80}]}}},
            {"action": {"CancelNamed": [1, ""]}},
            {"action": {"Enqueue": {"jobs": [{"label": 15, "queue": 1, "unique": 80}]}}}"#,
        ),
        (
            "a schedule waits for the next attempt of a step",
            1_799_532_678_800_917,
            r#"{"schedule": {"every": "20s", "overlap": "Skip",
                "job": {"journal": {"step": {"failures": 4, "pause": "1m", "retries": 1}}}}}"#,
            r#"{"action": {"Create": {"batch": {"label": 2}}}, "dies_after": 0}"#,
        ),
        (
            "the creator of a workflow is killed after its push, and the second job starts hours later",
            1_798_850_229_834_463,
            r#"{"traps": [{"call": "push", "is_after": true}, {"blow": {"Stall": "25s"}, "call": "batchpage"}]}"#,
            r#"{"action": {"Create": {"batch": {"label": 1, "is_workflow": true, "jobs": [
                {"label": 2, "adds": [{"label": 3}], "retries": 1, "retry_delay": "6h"}, {"label": 5, "after_end": [2]}]}}}}"#,
        ),
        (
            "the caller that cancels a packed job is killed after it has stored the head",
            366,
            r#"{"traps": [{"call": "batchhead", "is_after": true}]}"#,
            r#"{"action": {"Create": {"batch": {"label": 1, "into_job": true, "is_workflow": true, "on_end": {"label": 10}}}}},
            {"action": {"Cancel": 1}}"#,
        ),
        (
            "a packed job is cancelled after its worker was killed before it could claim the key",
            70,
            r#"{"round_trip": "50ms", "traps": [{"call": "batchhead", "is_after": true, "skips": 1}]}"#,
            r#"{"action": {"Create": {"batch": {"label": 5, "into_job": true, "has_key": true, "on_end": {"label": 6}}}}},
            {"action": {"Create": {"batch": {"label": 7, "has_key": true}}}},
            {"wait": "4s", "action": {"Cancel": 5}}"#,
        ),
        (
            "a packed job is cancelled after its worker was killed before it could push the callback",
            11_570,
            r#"{"traps": [{"call": "batchhead", "is_after": true, "skips": 2}]}"#,
            r#"{"action": {"Create": {"batch": {"label": 27, "into_job": true, "on_end": {"label": 28}, "packed": {"has_tag": true}}}}},
            {"action": {"CancelTagged": 27}}"#,
        ),
        (
            "a callback waits for its packed job, which needs its place in their group",
            1,
            r#"{"group_concurrency": 1}"#,
            r#"{"action": {"Create": {"batch": {"label": 1, "into_job": true, "jobs": [{"label": 2, "work": "1s"}],
                "on_end": {"label": 3}, "packed": {"group": 0, "unique": 60}}}}}"#,
        ),
        (
            "a part gets the expiry of its packed job, not the earlier one of the job that adds it",
            1,
            "{}",
            r#"{"action": {"Create": {"batch": {"label": 1, "into_job": true, "is_workflow": true, "packed": {"has_extras": true},
                "jobs": [{"label": 2, "expires": "1day", "adds": [{"label": 3, "delay": "15days"}]}]}}}}"#,
        ),
        (
            "a dead member is delivered again after the creation of its batch has failed",
            1_798_850_229_866_977,
            r#"{"traps": [{"call": "push"}, {"blow": {"Stall": "25s"}, "call": "push", "is_after": true, "skips": 1},
                {"call": "settle"}]}"#,
            r#"{"action": {"Create": {"batch": {"label": 1, "on_success": {"label": 5}}}}},
            {"action": {"Create": {"batch": {"label": 6, "jobs": [{"label": 7}]}}}},
            {"action": {"Create": {"batch": {"label": 9, "jobs": [{"label": 10, "script": [{"RetryIn": "6h"}]}]}}}}"#,
        ),
        (
            "the next time of a schedule comes before the retry of its last job",
            1_799_412_858_896_543,
            r#"{"schedule": {"every": "1day", "overlap": "Skip", "job": {"retries": 3, "retry_delay": "15days", "script": ["Fail"]}}}"#,
            "",
        ),
        (
            "a job moves to another queue, and a later one with its ordering key does not",
            1_799_413_247_940_204,
            r#"{"round_trip": "10ms"}"#,
            r#"{"action": {"Enqueue": {"jobs": [{"label": 5, "waits": [{"Call": {"label": 3, "work": "300ms"}}]}]}}},
            {"wait": "300ms", "action": {"Enqueue": {"jobs": [{"label": 8, "waits": [{"Call": {"label": 6, "order": 1,
                "waits": [{"Call": {"label": 7, "work": "300ms"}}]}}]}]}}},
            {"wait": "300ms", "action": {"Enqueue": {"jobs": [{"label": 10, "waits": [{"Call": {"label": 9, "order": 1}}]}]}}},
            {"action": {"Select": {"change": "ToOtherQueue"}}}"#,
        ),
    ] {
        let program = format!(r#"{{"seed": {seed}, "setup": {setup}, "steps": [{steps}]}}"#);
        let program: Program = serde_json::from_str(&program).unwrap();
        let violations = simulate(&program, Options::default()).violations;
        assert_eq!(violations, [], "{what}");
    }
}
