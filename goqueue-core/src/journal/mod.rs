//! The steps and waits of one run of a job. Together they are its *leaves*.
//!
//! The rule is that a handler does what it would do if it had never been stopped. Three parts share one [`State`] for that:
//!
//! - The future of a leaf (`leaf.rs`) makes no call. It waits for its turn, to run the code of a step or to return a result.
//! - The *conductor* (`conduct.rs`) polls the handler. Whenever that is pending, it gives the turn to one leaf (`turns.rs`): first in
//!   the order of the earlier runs (`log.rs`), and then in the order in which the results came about. If no leaf can have a turn
//!   and the handler only waits, the conductor ends the run (`idle.rs`).
//! - A task makes the calls (`work.rs`), together with the tasks of other jobs. So a future that is not polled holds no
//!   connection, and a value is stored even if its future is dropped.
//!
//! A leaf in a layer, a bulk handler or a spawned task is out of the conductor's reach, and needs no turn.

mod activity;
mod api;
mod calls;
mod conduct;
mod hooks;
mod idle;
mod leaf;
mod leaves;
mod load;
mod log;
mod phase;
mod state;
mod summary;
mod tidy;
mod turns;
mod waits;
mod work;

use std::{sync::Arc, task::Waker};

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::Notify, time::Instant};

use self::{conduct::Wakes, state::State};
pub(crate) use self::{hooks::Journals, summary::steps_of};
use crate::{
    context::{Attachment, Conductor, HandlerFuture, JobContext},
    job::JobResult,
};

#[derive(Debug, Default)]
struct Journal {
    state: Mutex<State>,
    /// Wakes the conductor.
    wakes: Arc<Wakes>,
    /// Wakes the task.
    has_work: Notify,
    /// Wakes those that wait until the task has nothing to do.
    is_idle: Notify,
}

impl Journal {
    fn of(cx: &JobContext) -> &Self {
        cx.running().attachments.get_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Lets the conductor, and the leaves that it cannot reach, see a change of the state.
    fn changed(&self) {
        let outside = self.lock().leaves.wakers_outside();
        outside.into_iter().for_each(Waker::wake);
        self.wakes.wake_conductor();
    }
}

impl Attachment for Journal {
    fn end(&self) {
        if !std::mem::replace(&mut self.lock().has_ended, true) {
            self.lock().end_turns();
            self.changed();
            self.has_work.notify_one();
        }
    }

    /// Allows each name once more.
    fn restart(&self) {
        self.lock().leaves.free_all();
    }

    fn as_conductor(&self) -> Option<&dyn Conductor> {
        Some(self)
    }

    fn is_suspended(&self) -> bool {
        self.lock().suspension.is_some()
    }

    fn timeout_start(&self) -> Option<Instant> {
        self.lock().activity.timeout_start()
    }

    fn has_waited(&self) -> bool {
        self.lock().known.values().any(|known| known.is_resumed)
    }
}

impl Conductor for Journal {
    fn conduct<'a>(
        &'a self,
        cx: &'a JobContext,
        handler: HandlerFuture<'a>,
    ) -> BoxFuture<'a, JobResult> {
        Box::pin(conduct::run(self, cx, handler))
    }
}
