//! The controls that decide which calls fail, are delayed or lose their replies.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Controls the faults of the connection between a handle and its backend.
#[async_trait]
pub trait Faults: Send + Sync {
    /// Cuts the connection until it is restored. Calls fail, and pending calls lose their replies.
    async fn cut(&self);

    /// Restores the connection after a cut.
    async fn restore(&self);

    /// Lets the next `calls` calls fail before they reach the backend.
    async fn fail_next(&self, calls: usize);

    /// Lets the next `calls` calls reach the backend, and loses their replies.
    async fn lose_replies(&self, calls: usize);
}

/// A method of [`Driver`](goqueue_core::driver::Driver).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// `ping`
    Ping,
    /// `push`
    Push,
    /// `claim`, and waiting in a long poll
    Claim,
    /// `extend`
    Extend,
    /// `settle`
    Settle,
    /// `maintain`
    Maintain,
    /// `read`, `due` and `list` of the state store. Like `StateWrite`, these calls only fail if a
    /// fault names their `Op` or the connection is cut.
    State,
    /// `write` of the state store
    StateWrite,
}

impl Op {
    /// Returns the name of the method.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ping => "ping",
            Self::Push => "push",
            Self::Claim => "claim",
            Self::Extend => "extend",
            Self::Settle => "settle",
            Self::Maintain => "maintain",
            Self::State => "read state",
            Self::StateWrite => "write state",
        }
    }
}

/// Controls a [`FaultyDriver`](super::FaultyDriver). In addition to [`Faults`] it can select one
/// kind of call. Cheap to clone.
#[derive(Clone)]
pub struct FaultControl(Arc<Inner>);

struct Inner {
    is_cut: watch::Sender<bool>,
    plan: Mutex<Plan>,
}

#[derive(Debug, Default)]
struct Plan {
    fail_any: usize,
    lose_any: usize,
    until_cut: usize,
    fail: HashMap<Op, usize>,
    lose: HashMap<Op, usize>,
    slow: HashMap<Op, Duration>,
    calls: HashMap<Op, usize>,
}

/// What happens to one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Pass,
    Fail,
    LoseReply,
}

impl FaultControl {
    pub(super) fn new() -> Self {
        Self(Arc::new(Inner {
            is_cut: watch::Sender::new(false),
            plan: Mutex::default(),
        }))
    }

    /// Lets the next `calls` calls of this kind fail before they reach the backend.
    pub fn fail(&self, op: Op, calls: usize) {
        self.0.plan.lock().fail.insert(op, calls);
    }

    /// Lets the next `calls` calls of this kind reach the backend, and loses their replies.
    pub fn lose(&self, op: Op, calls: usize) {
        self.0.plan.lock().lose.insert(op, calls);
    }

    /// Lets `calls` more calls of any kind reach the backend, and cuts the connection before the
    /// reply to the last one.
    pub fn cut_after(&self, calls: usize) {
        self.0.plan.lock().until_cut = calls;
    }

    /// Delays every call of this kind. With [`Duration::MAX`] the calls never return.
    pub fn slow(&self, op: Op, by: Duration) {
        self.0.plan.lock().slow.insert(op, by);
    }

    pub(super) fn slowness(&self, op: Op) -> Duration {
        self.0
            .plan
            .lock()
            .slow
            .get(&op)
            .copied()
            .unwrap_or_default()
    }

    /// Returns the number of calls of this kind so far.
    #[must_use]
    pub fn calls(&self, op: Op) -> usize {
        self.0
            .plan
            .lock()
            .calls
            .get(&op)
            .copied()
            .unwrap_or_default()
    }

    /// Returns the fate of the next call and removes it from the plan.
    pub(super) fn fate(&self, op: Op) -> Fate {
        *self.0.plan.lock().calls.entry(op).or_default() += 1;
        if self.is_cut() {
            return Fate::Fail;
        }

        let mut plan = self.0.plan.lock();
        let plan = &mut *plan;
        if used(Some(&mut plan.until_cut)) && plan.until_cut == 0 {
            self.0.is_cut.send_replace(true);
            return Fate::LoseReply;
        }

        // Workers read the state every second, which must not use up the faults meant for other
        // calls.
        let is_any = !matches!(op, Op::State | Op::StateWrite);
        if used(plan.fail.get_mut(&op)) || is_any && used(Some(&mut plan.fail_any)) {
            Fate::Fail
        } else if used(plan.lose.get_mut(&op)) || is_any && used(Some(&mut plan.lose_any)) {
            Fate::LoseReply
        } else {
            Fate::Pass
        }
    }

    pub(crate) fn is_cut(&self) -> bool {
        *self.0.is_cut.borrow()
    }

    pub(crate) async fn until_cut(&self) {
        let mut is_cut = self.0.is_cut.subscribe();
        // The sender lives as long as `self`.
        let _ = is_cut.wait_for(|is_cut| *is_cut).await;
    }
}

/// Decrements `left`, or returns false if it is zero or missing.
fn used(left: Option<&mut usize>) -> bool {
    match left {
        Some(left) if *left > 0 => {
            *left -= 1;
            true
        }
        _ => false,
    }
}

#[async_trait]
impl Faults for FaultControl {
    async fn cut(&self) {
        self.0.is_cut.send_replace(true);
    }

    async fn restore(&self) {
        self.0.is_cut.send_replace(false);
    }

    async fn fail_next(&self, calls: usize) {
        self.0.plan.lock().fail_any = calls;
    }

    async fn lose_replies(&self, calls: usize) {
        self.0.plan.lock().lose_any = calls;
    }
}

impl fmt::Debug for FaultControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultControl")
            .field("is_cut", &self.is_cut())
            .field("plan", &*self.0.plan.lock())
            .finish()
    }
}
