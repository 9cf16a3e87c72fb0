//! `goqueue show`

use goqueue::JobStatus;
use goqueue_report::{
    finished::Finished,
    human::run_text,
    timeline::{Timeline, attempts},
};

use super::{dead::followed, timeline, waits};
use crate::{
    args::control::Show,
    backend::Backend,
    failure::{Failure, Result},
    output::{
        self,
        human::{age, plain, plain_lines, time},
        job::{Deployed, content_in, pretty},
        json,
    },
};

pub(super) async fn run(backend: &Backend, args: &Show) -> Result {
    let queue = &args.queue;
    let id = args.id;
    let reference = backend.queue().job(queue.as_str(), id);
    let status = reference.status().await?;
    if status == JobStatus::Gone {
        let message = format!("queue `{queue}` has no job `{id}`");
        let advice = match backend.queue().finished_job(id).await {
            Ok(Some(job)) => format!(
                "it has ended as {}; see `goqueue finished show {id}`",
                job.outcome
            ),
            _ => {
                "it has ended, or never existed; outcomes are kept for jobs enqueued with `tracked`"
                    .into()
            }
        };
        return Err(Failure::new(message).help(advice));
    }

    // Not all backends can look up jobs; then the status is all there is.
    let info = reference.info().await.ok().flatten();
    let details = reference.details().await?;
    // The steps of a cancelled job stay in the store for a while, and are not shown.
    let steps = if status.has_ended() && !matches!(status, JobStatus::Dead { .. }) {
        Vec::new()
    } else {
        waits::steps(backend, id).await?
    };

    let deployed = Deployed::read(backend.queue()).await;
    let shown = json::Shown {
        id: id.to_string(),
        queue: queue.to_string(),
        status: status.to_string(),
        job: info.as_ref().map(|info| deployed.job(info)),
    };
    let mut all = json::Detailed::new(shown, &status, details.clone());
    all.explain(backend.queue(), info.as_ref()).await?;

    if args.output.json {
        all.steps = steps;
        return output::json(&all);
    }

    let mut text = format!(
        "id            {id}\nqueue         {queue}\nstatus        {}\n",
        match all.state.filter(|_| !status.has_ended()) {
            Some(state) => state.to_string(),
            None if status == JobStatus::Done => "succeeded".into(),
            None => plain(&status.to_string()),
        }
    );
    for (at, reason) in all.reasons.iter().enumerate() {
        let label = if at == 0 { "why" } else { "" };
        text += &format!("{label:<14}{}\n", plain(&reason.to_string()));
    }

    if let Some(run) = &all.run {
        text += &format!("running       {}\n", run_text(run));
        text += &format!("started       {}\n", time(run.started_at));
    }
    if let Some(group) = &all.group {
        text += &format!("group         {}\n", plain(group));
    }
    if let JobStatus::Running(Some(progress)) = &status {
        let done = progress.done;
        let total = progress.total;
        let what = plain(&progress.text);
        text += &format!("progress      {done} of {total}  {what}\n");
    }

    if let Some(info) = info {
        let content = content_in(backend.queue(), &info.body);
        text += &format!(
            "name          {}\n",
            plain(content.name.as_deref().unwrap_or("(unreadable)"))
        );
        if !content.tags.is_empty() {
            text += &format!("tags          {}\n", plain(&content.tags.join(" ")));
        }
        if let Some(batch) = content.batch {
            text += &format!("part of       {batch}\n");
        }
        if let Some(slot) = content.headers.get(goqueue::schedule::SCHEDULED_FOR) {
            text += &format!("scheduled for {}\n", plain(slot));
        }
        text += &format!("attempts      {}\n", info.attempts);
        if let Some(at) = content.enqueued_at {
            text += &format!("enqueued      {}\n", time(at));
        }
        if status == JobStatus::Waiting && !info.due_in.is_zero() {
            text += &format!("due in        {}\n", age(info.due_in));
        }
        if let Some(error) = &info.last_error {
            text += &format!("last error    {}\n", plain(error));
        }

        if let Some(payload) = &content.payload {
            text += &format!("\npayload\n{}\n", plain_lines(&pretty(payload.get())));
        } else if let Some(reason) = &content.unreadable {
            text += &format!("\npayload\n({})\n", plain(reason));
        }
    } else if let Some(name) = &details.name {
        text += &format!("name          {}\n", plain(name));
    }

    if let Some(output) = &details.output {
        text += &format!("\noutput\n{}\n", plain_lines(&pretty(output.get())));
    } else if let Some(error) = &details.unreadable_output {
        text += &format!(
            "\noutput\n(failed to decode output: {})\n",
            plain(&error.to_string())
        );
    }

    let attempts = attempts(backend.queue(), id).await.unwrap_or_else(|error| {
        say!("note: finished jobs cannot be read: {error}");
        Vec::new()
    });
    let job = all.shown.job.as_ref();
    let story = Timeline {
        enqueued_at: job.and_then(|job| job.content.enqueued_at),
        steps: &steps,
        attempts: &attempts,
        errors: &details.errors,
        end: None,
    };

    let finished = if status.has_ended() && steps.is_empty() && !attempts.is_empty() {
        backend.queue().finished_job(id).await?
    } else {
        None
    };
    let finished = finished.map(|job| Finished::from(job).without_logged_secrets());

    text += &timeline::section(&finished.as_ref().map_or(story, Timeline::of_finished));
    text += &followed::section(&all.advice);
    output::text(&text)
}
