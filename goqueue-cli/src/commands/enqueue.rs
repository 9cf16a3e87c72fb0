//! `goqueue enqueue`

use goqueue::{
    Enqueued,
    job::{DEFAULT_QUEUE, reserved},
};

use crate::{
    args::Enqueue,
    backend::Backend,
    failure::{Failure, Result},
    output::{self, json},
};

/// Applies the options of the command line to one job or to many.
macro_rules! with_options {
    ($enqueue:expr, $args:expr) => {{
        let mut enqueue = $enqueue.queue($args.queue.as_str());
        if let Some(delay) = $args.delay {
            enqueue = enqueue.delay(delay);
        }
        if let Some(key) = &$args.ordering_key {
            enqueue = enqueue.ordering_key(key);
        }
        if let Some(priority) = $args.priority {
            enqueue = enqueue.priority(priority);
        }
        if let Some(key) = &$args.group {
            enqueue = enqueue.group(key);
        }
        if let Some(jobs) = $args.group_concurrency {
            enqueue = enqueue.group_concurrency(jobs);
        }
        if let Some(rate) = &$args.group_rate {
            enqueue = enqueue.group_rate(rate);
        }
        if let Some(attempts) = $args.max_attempts {
            enqueue = enqueue.max_attempts(attempts);
        }
        if let Some(timeout) = $args.timeout {
            enqueue = enqueue.timeout(timeout);
        }
        for tag in &$args.tags {
            enqueue = enqueue.tag(tag);
        }
        for (name, value) in &$args.headers {
            enqueue = enqueue.header(name, value);
        }
        enqueue
    }};
}

pub(super) mod input;
mod lines;

pub(super) async fn run(backend: &Backend, args: Enqueue) -> Result {
    let queue = backend.queue();
    reserved::check_job(
        &args.name,
        args.unique_key.as_deref(),
        args.ordering_key.as_deref(),
    )?;

    let given = args.payload.as_deref().filter(|given| *given != "-");
    if args.lines {
        return lines::run(queue, given, &args).await;
    }

    let payload = match given {
        Some(json) => json.to_owned(),
        None => input::read_all(queue.capabilities())?,
    };
    input::check(&payload, given.is_some())?;

    let mut enqueue = with_options!(queue.enqueue_raw(&args.name, payload), args);
    if let Some(key) = args.unique_key {
        enqueue = enqueue.unique_key(key);
    }
    if args.replace {
        enqueue = enqueue.replace();
    }

    let enqueued = enqueue.await.map_err(|error| {
        Failure::from(error).instead(
            "omit this option, or use a backend that supports it: any but SQS, where FIFO queues support \
             keys",
        )
    })?;

    if args.output.json {
        return output::json(&json::Enqueued {
            id: enqueued.id().to_string(),
            queue: args.queue.to_string(),
            duplicate: enqueued.is_duplicate(),
        });
    }

    if let Enqueued::Duplicate(_) = enqueued {
        say!("note: nothing was enqueued: this job already has the unique key");
    } else if args.queue.as_str() == DEFAULT_QUEUE {
        say!("note: enqueued to queue `{DEFAULT_QUEUE}`; use `--queue` to choose another");
    }
    output::text(&format!("{}\n", enqueued.id()))
}
