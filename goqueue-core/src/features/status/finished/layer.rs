//! The `tracing` layer that keeps what handlers log.
//!
//! An event belongs to the handler that its thread is polling. That needs no span, which a filter
//! could disable.

use std::{
    fmt::{self, Write},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id},
};
use tracing_subscriber::{Layer, layer::Context, registry::LookupSpan};

use super::{
    log::{Log, LogLine, POLLED, SharedLog},
    run::storable,
};
use crate::system::now_millis;

/// The longest text of a line, in bytes.
const MAX_LINE: usize = 4 * 1024;

/// A layer for `tracing_subscriber` that keeps what a handler logs with its
/// [finished job](crate::finished). Needs the Cargo feature `job-logs`.
///
/// It keeps the first and the last 8 KiB of each attempt. A task that a handler spawns is included
/// if it runs in a span that the handler has created. The log of a bulk handler belongs to no
/// single job, and is not kept.
///
/// ```
/// use goqueue_core::finished::JobLogs;
/// use tracing_subscriber::prelude::*;
///
/// tracing_subscriber::registry().with(JobLogs::new()).init();
/// ```
#[derive(Clone, Debug)]
pub struct JobLogs {
    level: Level,
}

impl JobLogs {
    /// Creates a layer that keeps events of the level `INFO` and above.
    #[must_use]
    pub fn new() -> Self {
        Self { level: Level::INFO }
    }

    /// Sets the lowest level that is kept. Filters of the subscriber apply as well.
    #[must_use]
    pub fn level(mut self, level: Level) -> Self {
        self.level = level;
        self
    }
}

impl Default for JobLogs {
    fn default() -> Self {
        Self::new()
    }
}

/// Marks a span that a handler has created. The span may outlive the job.
struct OfJob(Weak<Mutex<Log>>);

fn polled() -> Option<SharedLog> {
    POLLED.try_with(|logs| logs.borrow().last().cloned()).ok()?
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for JobLogs {
    fn on_new_span(&self, _: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if let Some(log) = polled()
            && let Some(span) = context.span(id)
        {
            span.extensions_mut().replace(OfJob(Arc::downgrade(&log)));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let level = *event.metadata().level();
        if level > self.level {
            return;
        }

        let of_span = || {
            let mut spans = context.event_scope(event)?;
            spans.find_map(|span| span.extensions().get::<OfJob>()?.0.upgrade())
        };
        let Some(log) = polled().or_else(of_span) else {
            return;
        };

        let mut text = Text::default();
        event.record(&mut text);
        if text.cut > 0 {
            text.kept.push('…');
        }

        let line = LogLine {
            at: now_millis(),
            level: level.as_str().into(),
            text: storable(&text.kept),
        };
        log.lock().add(line, text.cut);
    }
}

/// The beginning of a line. The rest is only counted.
#[derive(Default)]
struct Text {
    kept: String,
    cut: u64,
}

impl Write for Text {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let room = if self.cut > 0 {
            0
        } else {
            MAX_LINE - self.kept.len()
        };
        let end = text.floor_char_boundary(room);

        self.kept.push_str(&text[..end]);
        self.cut += (text.len() - end) as u64;
        Ok(())
    }
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let space = if self.kept.is_empty() { "" } else { " " };
        // Only a value's own `Debug` can fail.
        let _ = match field.name() {
            "message" => write!(self, "{space}{value:?}"),
            // The origin of a record of the `log` crate.
            name if name.starts_with("log.") => Ok(()),
            name => write!(self, "{space}{name}={value:?}"),
        };
    }
}
