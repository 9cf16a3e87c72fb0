//! Reports the dead letters of the last hour.

use super::{Cure, Problem, Problems};
use crate::{
    causes::{Cause, Causes},
    human::counted,
    json::QueueLine,
    select::quoted,
};

/// Returns the command that retries the recent dead letters of a cause. Its error has gaps for what
/// varies, so the command selects by the longest part between them.
fn retry_command(cause: &Cause) -> String {
    let parts = cause.error.split(['…', '*', '`']);
    let parts = parts.map(|part| part.trim_matches(|c: char| !c.is_alphanumeric()));
    let longest = parts.max_by_key(|part| part.len()).unwrap_or_default();

    let mut command = String::from("goqueue dead retry --all-queues --newer-than 1h");
    for (option, text) in [("name", cause.name.as_str()), ("error", longest)] {
        if !text.is_empty() {
            command += &format!(" --{option} {}", quoted(text));
        }
    }
    command
}

/// Adds each dead letter to the reported problem that explains it. All other dead letters become
/// one new problem.
pub(super) fn find(causes: &Causes, found: &mut Problems) {
    let mut explained = vec![Vec::new(); found.problems.len()];
    let mut others = Vec::new();
    for cause in &causes.causes {
        for (queue, counts) in cause.queues.iter().filter(|(_, own)| own.last_hour > 0) {
            let mut problems = found.problems.iter();
            match problems.position(|problem| problem.explains(queue, &cause.name)) {
                Some(at) => explained[at].push((cause, counts.last_hour)),
                None => others.push((cause, queue.as_str(), counts.last_hour)),
            }
        }
    }

    let least = if causes.read < causes.all {
        "at least "
    } else {
        ""
    };
    let died = |jobs| format!("{least}{} died in the last hour", counted(jobs, "job"));
    for (problem, causes) in found.problems.iter_mut().zip(explained) {
        if let Some((most, _)) = causes.iter().max_by_key(|(_, jobs)| *jobs) {
            // While the cause lasts, a retry would only make the jobs die again, or crash workers.
            problem
                .also
                .insert(0, died(causes.iter().map(|(_, jobs)| jobs).sum()));
            let command = retry_command(most);
            problem.fix += &format!("; afterwards, `{command}` runs the dead letters again");
        }
    }

    let Some((most, ..)) = others.iter().max_by_key(|(cause, ..)| cause.all.last_hour) else {
        return;
    };
    let of_most = others
        .iter()
        .filter(|(cause, ..)| std::ptr::eq(*cause, *most));

    let mut problem = Problem::new(
        "dead_letters",
        died(others.iter().map(|(.., jobs)| jobs).sum()),
        format!(
            "the most frequent error is \"{}\", of {} in {}",
            most.error,
            most.name,
            Vec::from_iter(of_most.map(|(_, queue, _)| *queue)).join(", ")
        ),
        format!("fix the cause, then run `{}`", retry_command(most)),
        Cure::Failures,
    );
    for (_, queue, _) in &others {
        problem.add_queue(queue);
    }

    // The fix is for all queues, and released versions leave `queue` empty too.
    problem.queue = None;
    found.problems.push(problem);
}

/// Returns a problem for all dead letters, whose ages are unknown.
pub(super) fn by_count(lines: &[&QueueLine]) -> Option<Problem> {
    let with_dead = || lines.iter().filter(|line| line.dead > 0);
    let jobs: u64 = with_dead().map(|line| line.dead).sum();

    let mut problem = Problem::new(
        "dead_letters",
        format!("{} died", counted(jobs, "job")),
        "their errors were not read".into(),
        "see why with `goqueue dead list --all-queues`, then retry or delete them".into(),
        Cure::Failures,
    );
    with_dead().for_each(|line| problem.add_queue(&line.queue));
    (jobs > 0).then_some(problem)
}
