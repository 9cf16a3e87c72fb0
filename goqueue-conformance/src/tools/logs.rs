//! Collects the log lines of the process, so that cases can search them.

use std::{
    io::{self, Write},
    sync::Once,
};

use parking_lot::Mutex;
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    fmt::MakeWriter,
    prelude::*,
};

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

const LOUD: [&str; 6] = [
    "aws_config",
    "aws_runtime",
    "aws_sigv4",
    "aws_smithy_http_client",
    "aws_smithy_runtime",
    "hyper_util",
];

/// Starts collecting the log lines of this process.
///
/// # Panics
/// When the test binary has installed another subscriber.
pub(crate) fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // The debug logs of these client libraries would take most of the time.
        let targets = LOUD.map(|target| (target, LevelFilter::INFO));
        let filter = Targets::new()
            .with_default(LevelFilter::DEBUG)
            .with_targets(targets);

        let lines = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .with_writer(Collector);
        tracing_subscriber::registry()
            .with(lines.with_filter(filter))
            .init();
    });
}

/// Returns the collected log lines that contain `text`.
pub(crate) fn logged(text: &str) -> Vec<String> {
    LINES
        .lock()
        .iter()
        .filter(|line| line.contains(text))
        .cloned()
        .collect()
}

#[derive(Clone, Copy, Debug)]
struct Collector;

impl Write for Collector {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LINES
            .lock()
            .push(String::from_utf8_lossy(bytes).into_owned());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Collector {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        *self
    }
}
