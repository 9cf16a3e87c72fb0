//! Runs one case, and turns its panic into a failure message.

use std::{
    any::Any,
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Once,
    time::Duration,
};

use futures_util::FutureExt;
use tokio::runtime::Runtime;

use super::Case;
use crate::{
    clause::Clause,
    harness::{Harness, real_time_runtime},
};

/// Runs one case on a backend.
///
/// # Panics
/// When the case fails, or when there is no such case.
pub fn run(harness: &dyn Harness, clause: Clause, name: &str) {
    let Some(case) = Case::named(clause, name) else {
        panic!("{clause} has no case `{name}`")
    };
    if let Err(broken) = attempt(harness, case) {
        panic!("{broken}");
    }
}

/// Runs one case on a backend and returns its failure instead of panicking.
///
/// # Errors
/// The violated clause, what was expected and what happened.
pub fn verdict(harness: &dyn Harness, case: &Case) -> Result<(), String> {
    quietly(|| attempt(harness, case))
}

fn attempt(harness: &dyn Harness, case: &Case) -> Result<(), String> {
    crate::tools::install_logs();
    let runtime = if case.is_real_time {
        real_time_runtime()
    } else {
        harness.runtime()
    };

    let outcome = run_to_the_end(runtime, (case.run)(harness), harness.clean_up());
    outcome.map_err(|panic| {
        let clause = case.clause;
        let name = case.name;
        let harness = harness.name();
        format!("{harness} violates {clause}, case `{name}`\n{panic}")
    })
}

/// Runs a case, cleans up, and returns the message if it panicked.
pub(crate) fn run_to_the_end(
    runtime: Runtime,
    case: impl Future<Output = ()>,
    clean_up: impl Future<Output = ()>,
) -> Result<(), String> {
    let outcome = runtime.block_on(async {
        let outcome = AssertUnwindSafe(case).catch_unwind().await;
        clean_up.await;
        outcome
    });

    // A handler may still block its thread.
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome.map_err(|panic| text_of(&*panic).to_owned())
}

fn text_of(panic: &(dyn Any + Send)) -> &str {
    if let Some(text) = panic.downcast_ref::<&'static str>() {
        text
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text
    } else {
        "panic without a message"
    }
}

/// Returns whether panics of this thread are silenced.
pub(crate) fn is_quiet() -> bool {
    IS_QUIET.get()
}

/// Silences panics of this thread from now on.
pub(crate) fn be_quiet() {
    IS_QUIET.set(true);
}

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Silences panics of this thread while `body` runs, because they are an expected result.
pub(crate) fn quietly<T>(body: impl FnOnce() -> T) -> T {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let loud = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !IS_QUIET.get() {
                loud(panic);
            }
        }));
    });

    IS_QUIET.set(true);
    let outcome = catch_unwind(AssertUnwindSafe(body));
    IS_QUIET.set(false);
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
