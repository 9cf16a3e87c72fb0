//! The planner's decisions for a worker with ten slots. Its claims take 10 ms, so it reserves the
//! jobs of 40 ms ahead.

use super::*;

const SLOTS: usize = 10;
const CLAIM_TIME: Duration = Duration::from_millis(10);

/// A claim that has ended `at` this millisecond, and has left `waiting` jobs without a slot.
#[derive(Clone, Copy)]
struct Claim {
    at: u64,
    asked_for: usize,
    got: usize,
    job_size: usize,
    waiting: usize,
}

/// The two claims with which each row begins. By the second one, 40 of their 70 jobs have ended.
const BACKLOG: [Claim; 2] = [
    Claim {
        at: 0,
        asked_for: 10,
        got: 10,
        job_size: 100,
        waiting: 0,
    },
    Claim {
        at: 30,
        asked_for: 60,
        got: 60,
        job_size: 100,
        waiting: 20,
    },
];
const THIRD: Claim = Claim {
    at: 60,
    asked_for: 100,
    got: 100,
    job_size: 100,
    waiting: 60,
};

struct Row {
    name: &'static str,
    policy: Policy,
    third_claim: Option<Claim>,
    /// The milliseconds between the last claim and the decision.
    delay: u64,
    free_slots: usize,
    is_rationed: bool,
    /// The step, and the number of jobs ahead.
    expected: (Step, usize),
}

const NOTHING_AHEAD: (Step, usize) = (Step::StartWaiting { left: 0 }, 0);

const BUSY: Row = Row {
    name: "a busy worker claims while its last jobs wait",
    policy: Policy::Automatic,
    third_claim: None,
    delay: 0,
    free_slots: 0,
    is_rationed: false,
    // 40 jobs in 30 ms are 53 in 40 ms. Fewer than half of that wait.
    expected: (Step::TakeNoSlots, 53),
};

const ROWS: &[Row] = &[
    BUSY,
    Row {
        name: "reserving ahead is turned off",
        policy: Policy::Never,
        expected: NOTHING_AHEAD,
        ..BUSY
    },
    Row {
        name: "a queue has a limit",
        is_rationed: true,
        expected: NOTHING_AHEAD,
        ..BUSY
    },
    Row {
        name: "jobs take more than a second",
        delay: 5_000,
        expected: NOTHING_AHEAD,
        ..BUSY
    },
    Row {
        name: "prefetch bounds the jobs ahead",
        policy: Policy::Prefetch(30),
        expected: (Step::StartWaiting { left: 15 }, 30),
        ..BUSY
    },
    Row {
        name: "an empty claim ends the backlog",
        third_claim: Some(Claim {
            got: 0,
            waiting: 0,
            ..THIRD
        }),
        expected: (Step::WaitForSlot, 0),
        ..BUSY
    },
    Row {
        name: "regression: idle slots when a claim takes longer than a job",
        third_claim: Some(THIRD),
        // The period began with 20 waiting jobs, which count too. Of 120, 50 have ended in 30 ms.
        expected: (Step::StartWaiting { left: 33 }, 66),
        ..BUSY
    },
    Row {
        name: "regression: idle slots when ordering keys keep a claim small",
        third_claim: Some(Claim {
            got: 20,
            waiting: SLOTS,
            ..THIRD
        }),
        // A job waits for each slot, so the backlog goes on. Of 90 jobs, 70 have ended in 60 ms.
        expected: (Step::TakeNoSlots, 46),
        ..BUSY
    },
    Row {
        name: "regression: idle slots when large jobs follow small ones",
        third_claim: Some(Claim {
            got: 2,
            job_size: MOST_BYTES / 2,
            waiting: 1,
            ..THIRD
        }),
        free_slots: 9,
        // Two such jobs fit. The waiting one starts first, so that the claim gets the other slots.
        expected: (Step::StartWaiting { left: 0 }, 2),
        ..BUSY
    },
    Row {
        name: "regression: late starts of new jobs on a busy worker",
        third_claim: Some(Claim {
            got: 1,
            waiting: 1,
            ..THIRD
        }),
        // One job without a slot is no backlog.
        expected: NOTHING_AHEAD,
        ..BUSY
    },
];

fn decide(row: &Row) -> (Step, usize) {
    let start = Instant::now() + CLAIM_TIME;
    let time = |millis| start + Duration::from_millis(millis);
    let mut planner = Planner::new(row.policy, Mode::Serve, Duration::from_secs(30));

    for claim in BACKLOG.into_iter().chain(row.third_claim) {
        let plan = Plan {
            jobs: claim.asked_for,
            bytes: Some(MOST_BYTES),
            wait: WAIT_AHEAD,
            is_rapid: true,
            may_end_drain: false,
        };
        let sample = Sample {
            asked: time(claim.at) - CLAIM_TIME,
            answered: time(claim.at),
            jobs: claim.got,
            bytes: claim.got * claim.job_size,
            largest_job: claim.job_size,
            slots: SLOTS,
            waiting_jobs: claim.waiting,
        };
        planner.note_claim(plan, sample);
    }

    let last = row.third_claim.unwrap_or(BACKLOG[1]);
    let worker = Occupancy {
        slots: SLOTS,
        free_slots: row.free_slots,
        waiting_jobs: last.waiting,
        is_rationed: row.is_rationed,
    };
    let (step, ahead) = planner.next_step(worker, time(last.at + row.delay));
    (step, ahead.jobs)
}

#[test]
fn jobs_are_reserved_ahead_only_in_a_backlog_of_short_jobs() {
    for row in ROWS {
        assert_eq!(decide(row), row.expected, "{}", row.name);
    }
}

#[test]
fn claims_are_rapid_once_the_first_jobs_have_ended_within_a_few_claims() {
    for (policy, got, delay, expected) in [
        (Policy::Automatic, SLOTS, CLAIM_TIME, true),
        (Policy::Automatic, SLOTS, CLAIM_TIME * CLAIMS, false),
        // The free slots may be those of long jobs from earlier claims.
        (Policy::Automatic, SLOTS - 1, CLAIM_TIME, false),
        (Policy::Never, SLOTS, CLAIM_TIME, false),
    ] {
        let mut planner = Planner::new(policy, Mode::Serve, Duration::from_secs(30));
        let asked = Instant::now();
        let plan = |planner: &Planner, free_slots, time| {
            let worker = Occupancy {
                slots: SLOTS,
                free_slots,
                waiting_jobs: 0,
                is_rationed: false,
            };
            planner.plan(Situation {
                free_slots,
                ahead: planner.next_step(worker, time).1,
                waiting_jobs: 0,
                waiting_bytes: 0,
                is_idle_drain: false,
                time,
            })
        };

        let first = plan(&planner, got, asked);
        assert!(!first.is_rapid);
        let sample = Sample {
            asked,
            answered: asked + CLAIM_TIME,
            jobs: got,
            bytes: got,
            largest_job: 1,
            slots: SLOTS,
            waiting_jobs: 0,
        };
        planner.note_claim(first, sample);

        let second = plan(&planner, SLOTS, sample.answered + delay);
        assert_eq!(second.is_rapid, expected, "{policy:?}, {got}, {delay:?}");
    }
}
