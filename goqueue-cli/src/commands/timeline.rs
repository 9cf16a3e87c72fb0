//! The timeline in `goqueue show` and `goqueue finished show`.

use std::time::Duration;

use goqueue_report::{
    finished::Attempt,
    timeline::{Event, Timeline},
};

use crate::output::human::{age, count, plain, time};

/// The most characters of a step's value.
const LONGEST: usize = 200;

/// Each error and each entry of a log is one line, so that none can pose as another.
pub(super) fn section(story: &Timeline<'_>) -> String {
    let events = story.events();
    let mut text = String::new();
    if events
        .iter()
        .all(|(_, event)| matches!(event, Event::Enqueued))
    {
        return text;
    }

    for (at, event) in events {
        let (title, details) = match event {
            Event::Enqueued => ("enqueued".into(), Vec::new()),
            Event::Step(step) => {
                let (what, name) = step.title();
                let state = step.label(story.is_over());
                let title = format!("{} `{name}`: {state}{}", what.to_lowercase(), step.took());
                let child = step.child.iter();
                let child =
                    child.map(|job| format!("`{}` {} in queue `{}`", job.name, job.id, job.queue));
                (
                    title,
                    child.chain(step.result(story.is_over()).map(cut)).collect(),
                )
            }
            Event::Attempt(one) => attempt(one),
            Event::Failure(failed) => (
                format!("attempt {}: failed", failed.attempt),
                vec![format!("error: {}", failed.error)],
            ),
            Event::End(outcome, why) => (
                format!("ended: {outcome}"),
                Vec::from_iter(why.map(String::from)),
            ),
        };

        text += &format!(
            "  {:20}  {}\n",
            at.map(time).unwrap_or_default(),
            plain(&title)
        );
        text.extend(
            details
                .iter()
                .map(|line| format!("{:26}{}\n", "", plain(line))),
        );
    }

    format!("\ntimeline\n{text}")
}

pub(super) fn cut(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(LONGEST) {
        text.replace_range(end.., "…");
    }
    text
}

fn attempt(attempt: &Attempt) -> (String, Vec<String>) {
    let number = attempt.attempt;
    let took = age(Duration::from_millis(attempt.took()));
    let title = format!(
        "attempt {number}: {} after {took} on {}",
        attempt.label(),
        attempt.worker
    );

    let log = attempt.log.iter();
    let mut lines = Vec::from_iter(
        log.map(|line| format!("{} {:<5} {}", attempt.offset(line), line.level, line.text)),
    );
    if attempt.log_cut > 0 {
        lines.push(format!(
            "the log is cut: {} bytes are not kept",
            count(attempt.log_cut)
        ));
    }
    lines.extend(attempt.error.iter().map(|error| format!("error: {error}")));

    (title, lines)
}
