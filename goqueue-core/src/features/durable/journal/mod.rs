//! Runs the steps and waits of a handler, and makes each later run of the job repeat what the
//! earlier runs have seen.
//!
//! A job that waits does not stay in memory. Its run ends, and a later run calls the handler again
//! from the start. That run gets the stored results at once. So the journal has to keep their
//! order, or a `select!` would get another winner:
//!
//! ```text
//! select! {
//!     _ = cx.wait_for("paid", DAY) => cx.step("ship", ship).await,
//!     _ = cx.wait_for("withdrawn", DAY) => cx.step("refund", refund).await,
//! }
//! ```
//!
//! 1. The first run polls both waits. They are stored, and neither has a result. The run ends, and
//!    the job is snoozed.
//! 2. `withdrawn` is sent, and then `paid`. The first signal makes the job due.
//! 3. The second run finds both results. The handler only gets the earlier one, and drops the other
//!    wait. That order is stored before `refund` begins, and every later run follows it.
//!
//! # Terms
//!
//! The parts of a handler:
//!
//! - A *leaf* is a step or a wait. It is *open* from its first poll until it returns or is dropped.
//! - A *call* is a wait for a child job. Steps and calls are *effects*, since they change something
//!   outside the job. A dropped call is a *loser* until its child is cancelled.
//! - A leaf is *inside* if the handler's own future polls it. A leaf in a layer, a bulk handler or
//!   a spawned task is *outside*. That is unrelated to a step's *inner* leaves, which its code
//!   begins, and for which it is the *outer* step.
//! - A *set* is a combinator that gives each of its futures a waker of its own, such as
//!   `FuturesUnordered`. It only polls the futures that were woken.
//! - An *other await* is anything but a leaf that the handler awaits, such as a timer of tokio. The
//!   parameter `others` counts them, as the clones of the handler's waker that are kept after a
//!   poll. A set counts as one, whatever is in it.
//! - *Rivals* are leaves that are open at the same time. In the names of waits, the word only means
//!   waits for the same key. *Twins* are such waits that begin in one poll with the same timeout.
//!
//! What is stored:
//!
//! - A wait has up to three records: its *start*, its *ending* (the result), and a *waiter*, by
//!   which a sender or a child finds the job. The value of a step is an ending too.
//! - A leaf is *known* once the run has read or written its records. The *index* lists the names of
//!   a job's records.
//! - The *history* is the stored list of the events of earlier runs, which a later run repeats. A
//!   run *leaves* the history, or *diverges*, if its handler does not come to the next event.
//! - The *log* is the history in memory, together with the events of this run. Its *revision* rises
//!   with each change.
//! - A leaf is *given up* if the history says that the handler has dropped it. The drop of a
//!   running step is only *recent* while nothing has followed from it. A later run then *holds the
//!   step back* for a while, and lets it run if the handler does not drop it again.
//! - A *stray* is a leaf that only this run has dropped. It is *starved* if it is a step that has
//!   spent most of its time waiting for the run to repeat other drops.
//!
//! The order of results:
//!
//! - A leaf has its *turn* when it may run its code or return its result.
//! - To *probe* a leaf is to wake it without a turn, to see whether the handler still polls it. A
//!   running step is *stalled* if the handler does not.
//! - A result is *overdue* if its leaf was not polled in its turn, as in a stream whose loop is
//!   busy with its body.
//! - A result is *missed* if it came while the job was not running. A run gets such results in
//!   their order, in a *catch-up*. A *follower* is a step that runs because of one.
//! - A *pause* is an event of the history at which a later run gives its other awaits time to end.
//!
//! The end of a run:
//!
//! - A *suspension* ends a run with a snooze that the journal has chosen, mostly because the
//!   handler only waits.
//! - A job *lingers* while it stays in memory although it seems only to wait. That time does not
//!   count towards its timeout, and the job may free its slot meanwhile.
//! - An error is *held* while the handler keeps it beside a wait, as a `join!` does. A *step retry*
//!   is the next try of that step. It has its own delay, and spends no attempt of the job.
//! - After a *halt*, no further leaf gets a turn, and the job is snoozed or fails.
//!
//! # The rule
//!
//! - A handler does what it would do if it had never been stopped, if every effect is a step, and
//!   so is every await whose result or timing decides what the handler does next. Waits count as
//!   steps.
//! - Before each step, the journal stores what the handler has seen so far: results, their order,
//!   caught errors, and the steps that it has given up. A step may run again if its worker is lost
//!   before its result is stored.
//! - Any other await is allowed. It starts again in each run, and may then win or lose a race
//!   differently.
//! - Once its failure is stored, a step or a child runs again only through a retry, never through a
//!   crash (`death.rs`). A retry does not reverse the steps that followed the failure.
//!
//! So these are limits, and the journal infers nothing further to lift them: an await outside of
//! steps that decides an order; a plain step whose caught error is followed by a kill and by no
//! other step; a step that the application's own shutdown drops.
//!
//! # Invariants
//!
//! These keep the rule. Debug builds assert all but the sixth where a leaf gets or takes its turn
//! (`rules.rs`).
//!
//! 1. A leaf has one result. The result is written only if none is stored, and the handler gets it
//!    only after that write.
//! 2. The handler gets one result at a time. It gets them in the order of the history, and after
//!    that in the order of their times.
//! 3. Before a step or a call begins, the history is stored with all that the handler has seen so
//!    far: the order of results, the errors that it has caught, the leaves that it has dropped, and
//!    the answers of `has_step`. A handler that awaits one leaf at a time and does none of that has
//!    no history. A history also has pauses for other awaits (`log/pauses.rs`). The drop of a
//!    running step is stored at once (`log/recent.rs`).
//! 4. While a run repeats the history, no step or call begins and no wait is stored. The exception
//!    is a step with leaves inside.
//! 5. A run may leave the order of the history, since a deploy may have added or removed steps. But
//!    a leaf that the history shows as given up gets no turn. If the handler needs that leaf, drops
//!    one whose result it had got, or drops a step that had to wait for the history for most of its
//!    time, the job fails (`stop.rs`).
//! 6. A wait has one deadline, unless the handler drops it and begins it again with another time.
//!    Its name does not depend on the order in which a `select!` polls its branches (`naming.rs`).
//!    Where it would, the job fails (`twins.rs`).
//! 7. A run that has to end while its job goes on begins no step. What its handler drops because of
//!    that is not recorded.
//!
//! The [`State`] of a run has three main parts: the open leaves (`leaves.rs`), what the history
//! says (`log/`), and when the run was last active (`activity.rs`). Three actors share it:
//!
//! - The future of a leaf (`leaf.rs`) never calls the backend. It waits for its turn, to run the
//!   code of a step or to return a result.
//! - The *conductor* (`conduct.rs`) polls the handler. Whenever the handler is pending, the
//!   conductor gives the turn to one leaf (`turns.rs`). If no leaf can have a turn and the handler
//!   only waits, the conductor ends the run (`idle.rs`).
//! - A task calls the backend (`work.rs`), together with the tasks of other jobs. So a future that
//!   is not polled holds no connection, and a value is stored even if its future is dropped.
//!
//! A leaf that is outside needs no turn, and invariants 2 to 5 do not apply to it.
//!
//! # Changing a rule
//!
//! Most special rules show the handler that needs them, in short: `step(a)` is a step named `a`,
//! `wait(a)` waits for the signal `a`, `call(a)` calls a child, and `{ x; y }` awaits one after the
//! other. `sleep` and `timeout` are those of tokio, and `cx.sleep` is the wait.
//!
//! A name after "Test:" is a test that fails without the rule. It is in `tests/runtime/waits/`
//! unless the comment names another place. Also run the cases `c26_generated` of the conformance
//! suite, which compare random handlers with a reference that is never stopped:
//!
//! ```sh
//! cargo test -p goqueue-core --test runtime waits::
//! cargo test -p goqueue-memory c26
//! ```
//!
//! # Files
//!
//! | part | files |
//! | --- | --- |
//! | what a handler calls | `api.rs`, `attempts.rs`, `restart.rs`, `leaf.rs` |
//! | the state | `state.rs`, `leaves.rs`, `phase.rs`, `activity.rs`, `log/` |
//! | the names of waits | `naming.rs`, `twins.rs`, `repeats.rs` |
//! | the conductor | `conduct.rs`, `turns.rs`, `catch_up.rs`, `others.rs`, `idle.rs`, `stop.rs`, `rules.rs` |
//! | the task | `work.rs`, `load.rs`, `ahead.rs`, `waits.rs`, `checks.rs`, `calls.rs` |
//! | the end of a run | `hooks.rs`, `tidy.rs`, `death.rs`, `summary.rs` |

mod activity;
mod ahead;
mod api;
mod attempts;
mod calls;
mod catch_up;
mod checks;
mod conduct;
mod death;
mod hooks;
mod idle;
mod leaf;
mod leaves;
mod load;
mod log;
mod naming;
mod others;
mod phase;
mod repeats;
mod restart;
mod rules;
mod state;
mod stop;
mod summary;
mod tidy;
mod turns;
mod twins;
mod waits;
mod work;

use std::{sync::Arc, task::Waker};

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::Notify, time::Instant};

pub use self::attempts::StepBuilder;
pub(crate) use self::{
    attempts::{end_pauses, is_pausing},
    hooks::Journals,
    leaf::current_step,
    summary::steps_of,
};
use self::{conduct::Wakes, state::State};
use crate::{
    context::{Attachment, Conductor, HandlerFuture, JobContext, RunningJob},
    job::JobResult,
};

#[derive(Debug, Default)]
struct Journal {
    state: Mutex<State>,
    /// Wakes the conductor.
    wakes: Arc<Wakes>,
    /// Wakes the task.
    has_work: Notify,
    /// Wakes the callers that wait until the task has nothing to do.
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

    /// Lets the handler use each step name once more.
    fn restart(&self) {
        let mut state = self.lock();
        state.leaves.free_all();
        state.received = repeats::Received::default();
    }

    fn as_conductor(&self) -> Option<&dyn Conductor> {
        Some(self)
    }

    fn timeout_start(&self) -> Option<Instant> {
        self.lock().activity.timeout_start()
    }
}

impl RunningJob {
    /// Returns whether the handler only repeats what an earlier run has done, so that what it
    /// reports is out of date. `None` until the job's steps are read.
    pub(crate) fn is_replaying(&self) -> Option<bool> {
        let state = self.attachments.get::<Journal>()?.lock();
        state.records.is_loaded.then(|| state.is_replaying())
    }

    /// Returns whether the next run will begin by repeating this one.
    pub(crate) fn will_replay(&self) -> bool {
        let Some(journal) = self.attachments.get::<Journal>() else {
            return false;
        };
        let state = journal.lock();
        state.restart.is_none() && (state.records.is_loaded || state.suspension.is_some())
    }
}

impl Conductor for Journal {
    fn is_suspended(&self) -> bool {
        self.lock().suspension.is_some()
    }

    fn has_waited(&self) -> bool {
        let state = self.lock();
        state.is_restarted || state.known.values().any(|known| known.is_resumed)
    }

    fn conduct<'a>(
        &'a self,
        cx: &'a JobContext,
        handler: HandlerFuture<'a>,
    ) -> BoxFuture<'a, JobResult> {
        Box::pin(conduct::run(self, cx, handler))
    }
}
