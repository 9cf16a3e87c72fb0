//! The history of runs as JSON and as text.

use std::time::Duration;

use goqueue_core::{
    Queue, Result,
    history::{History, Percentiles, Period, Runs},
};
use serde_json::{Value, json};

use super::{human::age, json::millis};

/// Stands for jobs whose name or queue was not stored.
pub const OTHER: &str = "(other)";

/// Reads the history, of one queue or job name if given.
pub async fn read(
    backend: &Queue,
    period: Period,
    queue: Option<&str>,
    name: Option<&str>,
) -> Result<History> {
    let mut query = backend.history(period);
    if let Some(queue) = queue {
        query = query.queue(queue);
    }
    if let Some(name) = name {
        query = query.name(name);
    }
    query.await
}

/// Returns what `goqueue history --json` prints.
pub fn json(history: &History) -> Value {
    let points = history
        .points
        .iter()
        .map(|point| with_runs(json!({ "at": point.at }), &point.runs));
    let jobs = history
        .jobs
        .iter()
        .map(|job| with_runs(json!({ "queue": job.queue, "name": job.name }), &job.runs));
    let all = json!({
        "period": history.period.as_str(),
        "step_ms": millis(history.period.step()),
        "points": Value::from_iter(points),
        "jobs": Value::from_iter(jobs),
    });
    with_runs(all, &history.total)
}

fn with_runs(mut object: Value, runs: &Runs) -> Value {
    let millis = |time: Duration| time.as_micros() as f64 / 1e3;
    let times = |of: Percentiles| json!({ "p50": millis(of.p50), "p95": millis(of.p95), "max": millis(of.max) });
    object["runs"] = json!({
        "succeeded": runs.succeeded,
        "retried": runs.retried,
        "dead": runs.dead,
        "other": runs.other,
        "wait_ms": runs.wait.map(times),
        "duration_ms": runs.duration.map(times),
    });
    object
}

/// `<1ms`, `250ms`, `1.4s`, `3m 20s`.
pub fn span(time: Duration) -> String {
    match time.as_millis() {
        0 => "<1ms".into(),
        1_050..9_950 => format!("{:.1}s", time.as_secs_f64()),
        _ => age(time),
    }
}

/// Returns the median and the 95th percentile, or `none` twice.
pub fn spans(times: Option<Percentiles>, none: &str) -> [String; 2] {
    times.map_or_else(
        || [none; 2].map(String::from),
        |times| [times.p50, times.p95].map(span),
    )
}
