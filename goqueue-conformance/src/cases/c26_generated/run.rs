//! One run of a generated handler on goqueue.

use std::{collections::BTreeMap, future::pending, mem, time::Duration};

use futures_util::future::BoxFuture;
use goqueue_core::{
    JobContext, JobError,
    wait::{ChildEnd, ChildError},
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    handler::{Leaf, Outcome, Runtime, race},
    on_goqueue::{GAP, Generated, NEVER, SHORT, Stage},
    reference::TIMED_OUT,
};

/// The timeout of a step that is given up, on a virtual and on a real clock. The first is longer
/// than a waiting job stays on its worker before it is suspended.
const LIMITS: (Duration, Duration) = (Duration::from_secs(6), Duration::from_millis(200));

pub(super) struct Run<'a> {
    pub(super) stage: &'a Stage,
    pub(super) cx: &'a JobContext,
    pub(super) worker: usize,
    pub(super) is_reversed: bool,
    pub(super) order: Mutex<Order>,
}

/// Compares the order in which branches end with that of the reference.
#[derive(Default)]
pub(super) struct Order {
    /// For each node, the latest event that its ended branches needed in the reference.
    latest: BTreeMap<String, usize>,
    /// A branch that has ended after another branch that needed a later event.
    pub(super) overtaken: Option<String>,
}

/// Notes that the code of a step is dropped before its end.
struct Running<'a>(&'a Stage, &'a str);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.effects.lock().note_dropped(self.1);
    }
}

impl Run<'_> {
    async fn step(&self, path: &str, leaf: Leaf) -> Result<String, JobError> {
        let asked_at = self.stage.effects.lock().tick();
        let code = async || {
            let is_first = self.stage.effects.lock().note(path, self.worker, asked_at);
            self.stage.note(format!("began {path}"));

            let running = Running(self.stage, path);
            match leaf {
                Leaf::GivenUp => pending().await,
                Leaf::SlowStep { .. } => {
                    let began = Instant::now();
                    self.stage.until(&format!("released {path}")).await;
                    // A step that is repeated after its event must not overtake what the reference
                    // has done before that event.
                    if self.stage.has_clock() && began.elapsed() < GAP / 4 {
                        sleep_until(began + GAP / 4).await;
                    }
                }
                _ => {}
            }
            mem::forget(running);

            if is_first {
                leaf.outcome(path)
            } else {
                Ok("repeated".into())
            }
        };

        let result = self.cx.step(path, code).await;
        match result {
            Ok(_) => self.stage.effects.lock().note_value(path),
            Err(_) => self.stage.effects.lock().note_left(path),
        }
        result
    }

    /// Runs a step until it times out. On a real clock, the timer starts with the code of the step,
    /// so that it cannot expire before that code runs on a busy machine.
    async fn give_up(&self, path: &str) -> Result<String, JobError> {
        let limit = async {
            self.stage.until(&format!("began {path}")).await;
            sleep(LIMITS.1).await;
            None
        };

        let step = self.step(path, Leaf::GivenUp);
        let result = if self.stage.has_clock() {
            timeout(LIMITS.0, step).await.ok()
        } else {
            race(self, async { Some(step.await) }, limit).await.1
        };

        self.stage.effects.lock().note_left(path);
        result.unwrap_or_else(|| Ok(path.into()))
    }

    async fn signal(&self, path: &str) -> Result<Option<String>, JobError> {
        let key = self.stage.key(path);
        let time = self.stage.until_deadline(path);
        self.cx.wait_for(key, time).await
    }

    /// Lets a wait lose against a short sleep.
    async fn interrupt(&self, path: &str, wait: impl Future) -> Result<(), JobError> {
        let wait = async {
            wait.await;
            Err("the long wait has ended".into())
        };
        let nap = self.cx.sleep(format!("{path} nap"), SHORT);
        race(self, wait, nap).await.1
    }

    async fn await_leaf(&self, path: &str, leaf: Leaf) -> Result<String, JobError> {
        let Self { stage, cx, .. } = *self;
        if let Leaf::Sleep | Leaf::Signal = leaf {
            stage.note(format!("began {path}"));
        }

        let value = match leaf {
            Leaf::Step { .. } | Leaf::SlowStep { .. } => return self.step(path, leaf).await,
            Leaf::GivenUp => return self.give_up(path).await,
            Leaf::InTime => {
                let limit = if stage.has_clock() { LIMITS.0 } else { NEVER };
                return timeout(limit, self.step(path, leaf)).await?;
            }
            Leaf::Asked => {
                // `has_step` only fails on a worker that is being killed.
                let Ok(is_old) = cx.has_step(path).await else {
                    return pending().await;
                };
                let value = self.step(path, leaf).await?;
                Some(if is_old { "old".into() } else { value })
            }
            Leaf::Child { fails } => {
                let seed = stage.seed;
                let path = path.to_owned();
                return cx
                    .call(path.clone(), Generated::Child { seed, path, fails })
                    .await;
            }
            Leaf::Signal => self.signal(path).await?,
            Leaf::Reminded => {
                let reminder = async { cx.wait_for(stage.key(path), SHORT).await };
                if race(self, self.signal(path), reminder).await.0 == 0 {
                    return Ok("not reminded".into());
                }
                stage.note(format!("began {path}"));
                self.signal(path).await?
            }
            Leaf::Shortened => {
                let wait = async |time| cx.wait_for::<()>(stage.key(path), time).await;
                self.interrupt(path, wait(NEVER)).await?;
                let value = self.step(path, leaf).await?;
                wait(SHORT).await?;
                Some(value)
            }
            Leaf::Moved => {
                self.interrupt(path, cx.sleep(path, NEVER)).await?;
                cx.sleep(path, SHORT).await.map(|()| Some(path.into()))?
            }
            Leaf::Sleep => {
                cx.sleep(path, stage.until_deadline(path)).await?;
                Some(path.into())
            }
            Leaf::Nap => cx.sleep(path, SHORT).await.map(|()| Some(path.into()))?,
            Leaf::Plain => {
                sleep(SHORT).await;
                Some(path.into())
            }
        };

        Ok(value.unwrap_or_else(|| TIMED_OUT.into()))
    }
}

impl Runtime for Run<'_> {
    fn leaf(&self, path: String, leaf: Leaf) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            let outcome = self.await_leaf(&path, leaf).await;
            self.stage.note(format!("ended {path}"));

            outcome.map_err(|error| {
                match error.downcast_ref::<ChildError>().map(|child| &child.end) {
                    Some(ChildEnd::Dead { error, .. }) => error.clone(),
                    _ => error.to_string(),
                }
            })
        })
    }

    fn scope<'a>(&'a self, path: String, inner: BoxFuture<'a, Outcome>) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let value = self.cx.step(path, || inner).await;
            value.map_err(|error| error.to_string())
        })
    }

    fn branch_ends(&self, node: &str, branch: usize) {
        self.stage.note(format!("branch {node}{branch}"));
        let Some(&events) = self.stage.script.ends.get(&(node.into(), branch)) else {
            return;
        };

        let mut order = self.order.lock();
        let latest = order.latest.entry(node.into()).or_default();
        *latest = events.max(*latest);

        // An error after which nothing was stored has no place in the order. Its step runs again,
        // and may end after later results.
        let path = format!("{node}{branch}/");
        if events < *latest && !self.stage.effects.lock().has_lost_end_in(&path) {
            order.overtaken = Some(format!("branch {node}{branch} was overtaken"));
        }
    }

    fn is_reversed(&self) -> bool {
        self.is_reversed
    }
}
