//! Tasks that serve all users of a driver.
//!
//! A task only runs while its runtime does. Tests and some web servers share a driver among several
//! runtimes, any of which may end or stand still. The task then moves to a background runtime,
//! which lasts as long as the process.

use std::{
    future::pending,
    io,
    sync::{LazyLock, mpsc},
    thread,
};

use tokio::runtime::{self, Handle};
use tokio_util::task::AbortOnDropHandle;

/// The background runtime. `None` if it could not be started; tasks then stay on their present
/// runtime.
static BACKGROUND: LazyLock<Option<Handle>> = LazyLock::new(|| {
    let (sender, started) = mpsc::channel();
    let run = move || -> io::Result<()> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let _ = sender.send(runtime.handle().clone());
        runtime.block_on(pending())
    };

    let thread = thread::Builder::new().name("goqueue-io".into()).spawn(run);
    thread.ok().and_then(|_| started.recv().ok())
});

/// A task that is started when it is first needed, and aborted when this is dropped.
#[derive(Default)]
pub(crate) struct Task(Option<(runtime::Id, AbortOnDropHandle<()>)>);

impl Task {
    /// Starts or replaces the task, unless it runs on the caller's runtime or on the background
    /// one.
    pub(crate) fn ensure<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        start: impl FnOnce() -> F,
    ) {
        let current = Handle::current();
        let next = match self.0.as_ref().filter(|(_, task)| !task.is_finished()) {
            None => &current,
            Some((home, _)) if *home == current.id() => return,
            Some((home, _)) => match &*BACKGROUND {
                Some(background) if background.id() != *home => background,
                _ => return,
            },
        };

        self.0 = Some((next.id(), AbortOnDropHandle::new(next.spawn(start()))));
    }

    pub(crate) fn stop(&mut self) {
        self.0 = None;
    }
}
