//! Finds the queues whose due jobs make no progress, and what blocks these jobs.

mod blockers;
mod crashes;
mod workers;

use std::time::Duration;

use goqueue_core::{QueueName, Result, state::EndpointState};

use super::{
    Cure, MINUTE, PATIENCE, Problem, Problems, REPORT_DELAY,
    evidence::Evidence,
    hangs::{self, Hangs, is_long},
    progress::has_live_worker,
};
use crate::{
    can_page,
    causes::SeenJob,
    human::{age, counted},
    json::{QueueLine, millis},
    secrets::hide_text,
};

/// A queue that shares its workers is passed over when it has waited for this many of their runs.
const TURNS: u32 = 20;
/// How long a queue may wait for healthy runs of other queues, in milliseconds.
const STARVED: u64 = 15 * MINUTE;

pub(super) async fn find(evidence: &Evidence<'_>, hangs: &mut Hangs, found: &mut Problems) {
    // A job without a handler is claimed and put off again and again, so it may be in any state.
    let has_jobs = |line: &&QueueLine| line.scheduled + line.ready + line.running > 0;
    if evidence.seen.lines.iter().any(has_jobs) {
        let names = evidence.fleet.without_handler.iter();
        found
            .problems
            .extend(names.map(|name| workers::no_handler(name)));

        for (name, error) in &evidence.fleet.unreadable {
            found.problems.push(workers::no_reader(name, error));
        }
    }

    for line in evidence.active() {
        let checked = check(evidence, line, hangs, found).await;
        found.unless_failed(
            &format!("check why jobs of queue `{}` wait", line.queue),
            checked,
        );
    }

    // After all queues, since the job in the way of an ordering key may be in any of them.
    for line in evidence.active() {
        let checked = blockers::check_holders(evidence, line, found).await;
        found.unless_failed(
            &format!("check the failed jobs of queue `{}`", line.queue),
            checked,
        );
    }
}

async fn check(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    hangs: &mut Hangs,
    found: &mut Problems,
) -> Result<()> {
    if line.ready == 0 || crashes::explain(evidence, line, found).await? {
        return Ok(());
    }

    let Some(backlog) = evidence.backlog(line) else {
        let error = format!("failed to read the backlog of queue `{}`", line.queue);
        found.unchecked.push(error);
        return Ok(());
    };

    let is_served = !evidence.workers_of(&line.queue).is_empty();
    let mut runs = Vec::new();
    if !keeps_ending(evidence, line) && evidence.has_overdue_jobs(line).await? {
        if is_served {
            runs = check_slots(evidence, line, found).await?;
        } else if !evidence.has_activity(&line.queue) {
            // If the queue had recent activity, a deploy might just be replacing all workers.
            workers::add_absent(evidence, line, found);
        }
    }

    // These jobs wait although the rest of their queue may make progress.
    if runs.is_empty() && backlog.waiting.group > 0 {
        runs = hangs::blocking_groups(evidence, line).await?;
    }
    if runs.is_empty() && backlog.waiting.key > 0 {
        runs = blockers::check_keys(evidence, line, found).await?;
    }

    let title = format!(
        "jobs of queue `{}` wait for runs that do not end",
        line.queue
    );
    hangs.add("stalled", &line.queue, title, runs);
    Ok(())
}

/// Returns whether the runs of a queue end so often that a look at its running jobs is needless.
fn keeps_ending(evidence: &Evidence<'_>, line: &QueueLine) -> bool {
    let rows = evidence.rows(&line.queue).into_iter();
    let mut points = rows.flat_map(|row| &row.points);
    points.any(|one| has_live_worker(&one.runs) && one.at + MINUTE + REPORT_DELAY > evidence.now())
}

/// Explains a stuck queue that has workers. Returns the runs in its way, if that is the cause.
async fn check_slots(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    found: &mut Problems,
) -> Result<Vec<SeenJob>> {
    if !can_page(evidence.queue) {
        found
            .problems
            .extend(workers::all_busy(evidence, line).await?);
        return Ok(Vec::new());
    }

    let hanging = hanging_beside_kept_slots(evidence, line).await?;
    if !hanging.is_empty() {
        return Ok(hanging);
    }

    let rivals = rivals(evidence, line).await?;
    let mut running = Vec::new();
    for rival in &rivals {
        running.extend(evidence.running_if_any_is_long(rival).await?);
    }
    if !running.is_empty() && running.iter().all(|job| is_long(job)) {
        let starves = starves_beside(line, &running) && evidence.limits_of(line).await?.is_empty();

        // No job makes progress, so the runs are reported even before their timeouts.
        let hanging = hangs::unusual(evidence, running).await?;
        if hanging.is_empty()
            && starves
            && let Some(mut problem) = not_started(evidence, line)
        {
            problem.cause += "; long runs of other queues take all slots";
            found.problems.push(problem);
        }
        return Ok(hanging);
    }

    let is_explained = found.problems.iter().any(|one| one.concerns(&line.queue));
    if !is_explained && is_passed_over(evidence, line, &rivals).await? {
        found.problems.extend(not_started(evidence, line));
    }

    Ok(Vec::new())
}

/// Returns the hanging runs of other queues that leave a queue only the slot that each worker keeps for
/// it. Its own runs are then not the cause, however long they take.
async fn hanging_beside_kept_slots(
    evidence: &Evidence<'_>,
    line: &QueueLine,
) -> Result<Vec<SeenJob>> {
    let workers = evidence.workers_of(&line.queue);
    let kept = workers.len() as u64;
    if !(1..=kept).contains(&line.running) || workers.iter().any(|worker| worker.has_free_slot()) {
        return Ok(Vec::new());
    }

    let mut running = Vec::new();
    for other in evidence
        .seen
        .lines
        .iter()
        .filter(|other| other.running > kept)
    {
        let mut served = workers.iter().flat_map(|worker| &worker.queues);
        if served.any(|own| own.as_str() == other.queue) {
            running.extend(evidence.running_if_any_is_long(other).await?);
        }
    }

    if !running.iter().all(|job| is_long(job)) {
        return Ok(Vec::new());
    }
    hangs::unusual(evidence, running).await
}

/// Returns whether a queue has had no slot for a long time, since other queues have runs that
/// advance but do not end.
fn starves_beside(line: &QueueLine, running: &[&SeenJob]) -> bool {
    let is_lasting = |job: &&SeenJob| {
        let run = job.run.as_ref();
        run.is_some_and(|run| run.idle_for_ms.is_some() && run.running_for_ms >= STARVED)
    };
    line.running == 0 && line.oldest_ready_ms >= Some(STARVED) && running.iter().all(is_lasting)
}

/// Returns the queues whose running jobs are in the way. A queue that runs nothing waits for those
/// with which it shares its workers and limits.
async fn rivals<'a>(evidence: &Evidence<'a>, line: &'a QueueLine) -> Result<Vec<&'a QueueLine>> {
    if line.running > 0 {
        return Ok(vec![line]);
    }

    let limits = evidence.limits_of(line).await?;
    let workers = evidence.workers_of(&line.queue);

    let is_rival = |other: &&QueueLine| {
        let mut served = workers.iter().flat_map(|worker| &worker.queues);
        let shares_limit = limits
            .iter()
            .any(|info| info.limit.queues.contains(&other.queue));
        other.running > 0 && (shares_limit || served.any(|own| own.as_str() == other.queue))
    };
    Ok(evidence
        .seen
        .lines
        .iter()
        .copied()
        .filter(is_rival)
        .collect())
}

/// Returns whether the workers start none of a queue's jobs, although they could.
async fn is_passed_over(
    evidence: &Evidence<'_>,
    line: &QueueLine,
    rivals: &[&QueueLine],
) -> Result<bool> {
    if line.running > 0 || evidence.has_activity(&line.queue) {
        return Ok(false);
    }
    if !rivals.is_empty() {
        let has_limit = !evidence.limits_of(line).await?.is_empty();
        return Ok(!has_limit && !awaits_turn(evidence, line, rivals));
    }

    // The workers are idle. They may just have started, or the queue may just have been resumed.
    evidence.let_workers_start().await;
    let name = QueueName::new(&line.queue)?;
    let now = evidence.queue.inspect()?.quick_stats(&name).await?.stats;
    Ok(now.running == 0 && now.ready >= line.ready)
}

/// Returns whether a queue may just be between two of its turns, while its rivals have the slots.
fn awaits_turn(evidence: &Evidence<'_>, line: &QueueLine, rivals: &[&QueueLine]) -> bool {
    let own = evidence.rows(&line.queue);
    let last_end = own.iter().map(|row| row.last_at + MINUTE).max();
    let since_end = last_end.map(|at| evidence.now().saturating_sub(at));
    let waited = since_end.into_iter().chain(line.oldest_ready_ms).min();

    let rows = rivals.iter().flat_map(|rival| evidence.rows(&rival.queue));
    let turn = rows.filter_map(|row| Some(row.latest.duration?.p50)).max();
    let patience = millis(turn.unwrap_or_default().saturating_mul(TURNS)).max(PATIENCE);
    waited.is_some_and(|time| time < patience)
}

/// Reports jobs that no worker starts, and names an endpoint that is not up. Returns `None` if that
/// endpoint is full, since the jobs then wait on purpose.
fn not_started(evidence: &Evidence<'_>, line: &QueueLine) -> Option<Problem> {
    let queue = &line.queue;
    let mut cause = ready_jobs(line);
    let mut fix = format!(
        "start a worker that serves only this queue; `goqueue show {queue} ID` says why a job waits"
    );

    let workers = evidence.workers_of(queue);
    let endpoints = workers.iter().flat_map(|worker| &worker.endpoints);
    let mut own = endpoints
        .filter(|one| one.queues.is_empty() || one.queues.iter().any(|own| own.as_str() == queue));
    if let Some(endpoint) = own.find(|one| one.state != EndpointState::Up) {
        cause += &format!("; the endpoint `{}` is {}", endpoint.name, endpoint.state);
        fix = "fix the endpoint; the jobs then go on by themselves".into();
        match &endpoint.state {
            EndpointState::Full => return None,
            EndpointState::Down { error } => cause += &format!(": {}", hide_text(error)),
            _ => {}
        }
    }

    let problem = Problem::new(
        "stalled",
        format!("the workers of queue `{queue}` start none of its jobs"),
        cause,
        fix,
        Cure::ReadyJobs,
    );
    Some(problem.in_queue(queue))
}

pub(super) fn ready_jobs(line: &QueueLine) -> String {
    let verb = if line.ready == 1 { "is" } else { "are" };
    let oldest = line.oldest_ready_ms.map(Duration::from_millis);
    let oldest = oldest.map(|time| format!(", the oldest for {}", age(time)));
    format!(
        "{} {verb} ready{}",
        counted(line.ready, "job"),
        oldest.unwrap_or_default()
    )
}
