//! One table of incidents and harmless situations. The page, the command and the gauge have to
//! agree on each, and each command that a problem suggests has to be valid. The first thing that a
//! problem advises has to end its incident.

pub(super) mod advice;
mod cuts;
mod jobs;
mod long_runs;
mod others;
mod stalls;

use std::collections::BTreeSet;

use goqueue::{JobId, select::State};
use goqueue_report::problems::Problems;
use tokio::time::Instant;

use super::{scene::Scene, service::pass};
use crate::places::{Kind, Place};

/// The seconds between two checks. They meet every phase of the reports and of a minute.
const STEP: u64 = 13;
/// For how many seconds each situation is watched. That is longer than any deadline.
const WATCHED: u64 = 480;
/// Within how many seconds the work has to catch up after a cure. A retry that nobody has brought
/// forward takes longer.
const CATCH_UP: u64 = 3_000;

/// Each function creates its situation. That of an incident returns what the operator does by hand
/// to follow the advice, such as a change of the code. The advice itself has the commands.
macro_rules! table {
    (
        incidents { $($module:ident::$name:ident: $kind:literal, $within:literal, $text:literal, $advice:literal;)* }
        harmless { $($quiet_module:ident::$quiet:ident;)* }
    ) => {
        $(#[tokio::test(start_paused = true)]
        async fn $name() {
            let scene = Scene::new(seed(stringify!($name)));
            let cure = $module::$name(&scene).await;
            is_reported(&scene, $kind, $within, $text).await;
            advice::follow(&scene, $advice, cure).await;
            ends(&scene).await;
        })*
        $(#[tokio::test(start_paused = true)]
        async fn $quiet() {
            let scene = Scene::new(seed(stringify!($quiet)));
            $quiet_module::$quiet(&scene).await;
            stays_quiet(&scene).await;
        })*
    };
}

// An incident has the kind of its only box, the seconds within which that shows, a part of it, and
// how its advice begins.
table! {
    incidents {
        jobs::every_run_of_a_backlog_times_out: "failing", 180, "typically after 20s", "fix the cause";
        jobs::a_circuit_breaker_is_open: "failing", 180, "its circuit breaker is open", "fix the cause";
        jobs::every_run_behind_a_rate_layer_fails: "failing", 180, "connection refused", "fix the cause";
        jobs::one_service_is_down_for_two_queues: "failing", 180, "`report.build` in queue `reports`", "fix the cause";
        jobs::jobs_fail_until_they_die: "failing", 180, "died in the last hour", "fix the cause";
        jobs::more_jobs_die_than_were_deleted: "dead_letters", 180, "10 jobs died", "fix the cause";
        jobs::every_job_dies_at_once: "failing", 180, "died of the error \"no such mailbox\"", "fix the cause";
        jobs::a_hang_under_a_long_timeout_stops_its_queue: "stalled", 180, "30 jobs may hang", "if they do hang, fix the cause";
        jobs::one_hang_stops_three_queues: "stalled", 180, "queue `news` wait", "if they do hang, fix the cause";
        jobs::a_few_runs_hang_and_no_job_waits: "stalled", 180, "3 jobs may hang", "if they do hang, fix the cause";
        jobs::a_retry_blocks_its_ordering_key: "stalled", 180, "behind a failed job", "fix the cause";
        jobs::a_queue_never_gets_its_turn: "stalled", 180, "start none of its jobs", "start a worker";
        jobs::the_last_worker_dies_with_work_for_it: "no_worker", 180, "is overdue by", "start the workers";
        jobs::a_queue_has_no_worker: "no_worker", 180, "no worker serves queue `mial`", "start a worker";
        jobs::no_worker_has_the_handler: "no_worker", 180, "handler for `mail.sned`", "deploy a worker";
        jobs::no_worker_can_read_a_payload: "no_worker", 180, "unknown variant", "deploy a type";
        jobs::the_workers_lack_a_key: "failing", 180, "lack the key", "fix the cause";
        jobs::there_are_too_few_workers: "growing", 420, "keeps growing", "add workers";
        cuts::every_run_crashes_its_worker: "failing", 180, "keep losing their workers", "if the workers run out of memory";
        cuts::one_crash_stops_two_queues: "failing", 180, "queue `reports`", "if the workers run out of memory";
        cuts::one_job_crashes_beside_successes_of_its_name: "failing", 140, "one job was cut short", "fix the cause";
        cuts::one_job_crashes_beside_another_name: "failing", 180, "runs of `report.build` in queue `mail` keep losing their workers:", "fix the cause";
        cuts::ten_videos_meet_memory_for_two: "failing", 180, "keep losing their workers", "if the workers run out of memory";
        cuts::suspects_wait_for_their_turn: "failing", 180, "one after the other", "start more workers";
        cuts::a_watchdog_restarts_the_worker: "failing", 180, "shutdowns of workers have interrupted", "stop what restarts";
        cuts::a_watchdog_spares_only_the_short_jobs: "failing", 280, "keep being interrupted", "stop what restarts";
        cuts::jobs_fail_some_time_after_three_deploys: "failing", 120, "connection refused", "fix the cause";
        long_runs::runs_that_advance_starve_another_queue: "stalled", 180, "take all slots", "start a worker";
        long_runs::a_unique_job_hangs_beside_others: "stalled", 180, "their unique key", "if they do hang, fix the cause";
        long_runs::a_member_of_a_batch_hangs_beside_others: "stalled", 180, "their batch", "if they do hang, fix the cause";
        long_runs::a_run_hangs_and_repeats_its_progress: "stalled", 180, "1 job may hang", "if they do hang, fix the cause";
        long_runs::a_run_hangs_beside_an_older_one_that_advances: "stalled", 180, "1 job may hang", "if they do hang, fix the cause";
        long_runs::parents_wait_in_their_slots: "stalled", 180, "keeps its slot", "replace `result` or `wait` in the handler with `cx.child`";
        stalls::an_endpoint_never_answers: "stalled", 180, "30 jobs may hang", "if they do hang, fix the cause";
        stalls::a_hang_leaves_long_jobs_of_another_queue_one_slot: "stalled", 180, "30 jobs may hang; report.build", "if they do hang, fix the cause";
        stalls::a_hang_blocks_its_ordering_key: "stalled", 180, "1 job may hang", "if they do hang, fix the cause";
        stalls::the_sink_of_dead_letters_is_down: "dead_letters", 180, "32 jobs died", "fix the cause";
        stalls::a_retry_inside_a_packed_workflow_blocks_its_key: "stalled", 120, "after the error \"closed\"", "fix the cause";
        stalls::a_failing_job_holds_its_unique_key: "stalled", 180, "their unique key", "fix the cause";
        stalls::a_holder_of_a_unique_key_keeps_timing_out: "stalled", 180, "is retried now", "fix the cause";
        stalls::three_times_the_rate_of_a_limit_arrives: "growing", 420, "limit `provider` allows 30/1m starts", "raise the limit";
        stalls::three_times_the_concurrency_of_a_limit_arrives: "growing", 420, "limit `provider` allows 2 jobs at once", "raise the limit";
        others::the_only_worker_with_a_schedule_dies: "schedules", 180, "no running worker declares it", "start a worker";
        others::a_declared_schedule_panics: "schedules", 180, "the workers do not fire it", "fix the cause";
        others::an_endpoint_answers_only_429: "failing", 180, "answers 429", "fix the cause";
        others::a_cron_job_hangs: "schedules", 180, "1 job may hang", "if they do hang, fix the cause";
        others::a_cron_job_waits_for_its_retry: "failing", 180, "schedule `often` is held up", "fix the cause";
        others::the_last_worker_dies_before_a_schedule: "schedules", 180, "no worker is running", "start a worker";
        others::a_consumer_fails_on_every_message: "failing", 180, "card declined", "fix the cause";
        others::a_consumer_hangs: "stalled", 180, "has not advanced", "fix what makes";
        others::a_consumer_is_too_slow: "growing", 420, "falls further behind", "add consumers";
        others::a_consumer_rejects_a_message: "dead_messages", 180, "1 dead message", "fix the cause";
        others::a_group_has_no_consumer: "no_subscriber", 180, "has no subscriber", "start its consumer";
    }
    harmless {
        jobs::an_hourly_quota_is_used_up;
        jobs::a_queue_is_paused_and_has_no_worker;
        jobs::a_group_is_held_and_has_no_worker;
        jobs::one_tenant_imports_more_and_more;
        jobs::a_large_backlog_shrinks;
        jobs::a_job_is_retried_once_in_a_quiet_queue;
        jobs::a_job_fails_slowly_twice_in_a_quiet_queue;
        jobs::one_job_keeps_failing_while_a_few_others_succeed;
        jobs::the_first_jobs_of_a_type_are_slow_within_their_timeout;
        jobs::handlers_poll_by_snoozing;
        jobs::jobs_sleep_or_are_delayed;
        jobs::a_rate_layer_snoozes_a_backlog;
        jobs::one_worker_is_killed_and_replaced;
        jobs::a_queue_is_resumed_after_a_deploy;
        jobs::failing_jobs_were_cancelled_beside_a_backlog;
        jobs::dead_letters_were_deleted;
        jobs::one_key_has_a_long_run_and_another_a_short_retry;
        cuts::a_rolling_deploy_interrupts_a_long_job_on_each_worker;
        cuts::two_deploys_interrupt_a_long_job;
        cuts::a_deploy_is_corrected_at_once;
        cuts::a_kill_follows_a_deploy;
        cuts::deploys_interrupt_jobs_that_advance_in_between;
        cuts::restarts_interrupt_a_job_whose_steps_advance;
        cuts::one_kill_loses_many_long_runs;
        cuts::a_job_that_polls_has_once_lost_its_worker;
        long_runs::a_long_run_reports_its_progress;
        long_runs::long_runs_that_advance_keep_other_work_waiting;
        long_runs::a_cron_job_advances_beyond_its_interval;
        stalls::a_hang_has_ended_without_an_operator;
        stalls::four_backlogs_wait_for_tokens;
        stalls::parents_wait_for_children_in_another_queue;
        others::a_deploy_has_removed_a_schedule;
        others::a_cron_job_is_known_to_outlast_its_interval;
        others::a_schedule_and_the_queue_of_another_are_paused;
        others::a_consumer_works_off_a_backlog;
        others::a_consumer_postpones_its_message;
    }
}

#[tokio::test(start_paused = true)]
async fn no_limit_is_advised_that_would_hold_back_healthy_jobs() {
    cuts::videos_crash_the_workers_of_a_busy_queue(&Scene::new(seed("limit"))).await;
}

fn seed(name: &str) -> u64 {
    let offset = std::env::var("GOQUEUE_TEST_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    name.len() as u64 + offset
}

/// Returns the kinds of problems for the page, the command and the gauge.
async fn kinds(scene: &Scene, found: &Problems) -> [Vec<String>; 3] {
    assert_eq!(found.unchecked, [""; 0]);
    [
        scene.kinds_on_page().await,
        found.problems.iter().map(|one| one.kind.into()).collect(),
        scene.kinds_in_gauge().await.into_iter().collect(),
    ]
}

async fn is_reported(scene: &Scene, kind: &str, within: u64, text: &str) {
    let began = Instant::now();
    let mut shown_after = None;
    let mut said = BTreeSet::new();
    while began.elapsed().as_secs() < WATCHED {
        pass(STEP).await;
        let found = scene.found().await;
        let kinds = kinds(scene, &found).await;
        let found = found.problems;
        let seconds = began.elapsed().as_secs();

        if seconds >= within {
            assert_eq!(kinds, [[kind]; 3], "after {seconds}s: {found:#?}");
        }
        if found.is_empty() {
            assert_eq!(shown_after, None, "green again after {seconds}s");
        } else {
            shown_after.get_or_insert(seconds);
        }
        said.extend(found.iter().flat_map(|one| [one.text(), one.fix.clone()]));
    }
    println!("shown after {}s", shown_after.unwrap());

    assert!(said.iter().any(|one| one.contains(text)), "{said:#?}");
    let quoted = said
        .iter()
        .flat_map(|one| one.split('`').skip(1).step_by(2));
    are_valid(quoted.filter(|one| one.starts_with("goqueue "))).await;
}

/// Runs each form of a command once, on an empty database.
async fn are_valid(commands: impl Iterator<Item = &str>) {
    let place = Place::new(Kind::Sqlite).await;
    let id = JobId::new().to_string();
    let mut forms = BTreeSet::new();
    for command in commands {
        if !forms.insert(command.replace(|c: char| c.is_ascii_hexdigit() || "sm".contains(c), "")) {
            continue;
        }
        let command = command.replace(" ID", &format!(" {id}"));
        let words = shlex::split(&command).unwrap();
        let answer = place.run(&Vec::from_iter(words[1..].iter().map(String::as_str)));
        let asks_to_confirm = answer.stderr.contains("pass `--yes` to confirm");
        assert!(
            answer.code != Some(2) || asks_to_confirm,
            "{command}: {answer:?}"
        );
    }
    place.leave().await;
}

/// Expects the work that was held up to be done, and the page to turn green.
async fn ends(scene: &Scene) {
    let cured_at = Instant::now();
    loop {
        pass(STEP).await;
        let waited = cured_at.elapsed();
        let live = [State::Ready, State::Scheduled, State::Running];
        let earlier = scene.queue.jobs().states(live).older_than(waited);
        let earlier = earlier.list().next().await;
        let Some(job) = earlier.transpose().unwrap() else {
            break;
        };
        assert!(waited.as_secs() < CATCH_UP, "still there: {:?}", job.live());
    }

    for _ in 0..WATCHED / STEP {
        pass(STEP).await;
        advice::retry_dead_letters(scene).await;
        if kinds(scene, &scene.found().await)
            .await
            .iter()
            .all(Vec::is_empty)
        {
            return;
        }
    }
    panic!("still reported: {:#?}", scene.found().await.problems);
}

async fn stays_quiet(scene: &Scene) {
    for check in 1..=WATCHED / STEP {
        pass(STEP).await;
        let is_quiet = kinds(scene, &scene.found().await)
            .await
            .iter()
            .all(Vec::is_empty);
        assert!(
            is_quiet,
            "after {}s: {:#?}",
            check * STEP,
            scene.found().await.problems
        );
    }
}
