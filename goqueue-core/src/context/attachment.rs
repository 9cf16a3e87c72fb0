//! The values that features hold for a job. They are dropped with it, and a job that uses no
//! feature has none.

use std::{any::Any, fmt, iter, pin::Pin, sync::OnceLock};

use futures_util::future::{BoxFuture, FutureExt, join_all};
use tokio::time::Instant;

use super::JobContext;
use crate::{codec::StoredValue, job::JobResult};

/// The future of a handler.
pub(crate) type HandlerFuture<'a> = Pin<&'a mut (dyn Future<Output = JobResult> + Send + 'a)>;

/// Polls a handler that has begun, with
/// [`RunningJob::poll_handler`](super::RunningJob::poll_handler).
pub(crate) trait Conductor: Sync {
    /// Returns the answer for the job, perhaps before the handler has one.
    fn conduct<'a>(
        &'a self,
        cx: &'a JobContext,
        handler: HandlerFuture<'a>,
    ) -> BoxFuture<'a, JobResult>;

    /// Returns whether it has dropped the handler, because the handler was only waiting.
    fn is_suspended(&self) -> bool;

    /// Returns whether an earlier run was suspended, so that the job's age is not its time in the
    /// queue.
    fn has_waited(&self) -> bool;
}

/// A value that a feature holds for one delivery of a job. Through these methods it follows the
/// run, so that neither the worker nor other features have to know its type.
pub(crate) trait Attachment: Any + fmt::Debug + Send + Sync {
    /// Called just before the middleware. If it returns false, the job is released instead.
    fn begin(&self) -> bool {
        true
    }

    /// Called when the job has passed the middleware, just before the handler. If it returns false,
    /// the job is released instead.
    fn start(&self) -> bool {
        true
    }

    /// Called before each poll of the handler, on its thread.
    fn enter(&self) {}

    /// Called after each such poll.
    fn leave(&self) {}

    /// Called after the first poll of a handler that has to wait, and perhaps after later ones.
    fn started(&self) {}

    /// Called when the handler has ended, or will not be called. May be called twice.
    fn end(&self) {}

    /// Returns the call that gives back what was taken for a handler that has not started. Awaited
    /// before the job is settled.
    fn refund(&self) -> Option<BoxFuture<'_, ()>> {
        None
    }

    /// Called before each call of a handler that can be called several times in one run.
    fn restart(&self) {}

    /// Returns this value if it polls the handler from now on, in place of the worker.
    fn as_conductor(&self) -> Option<&dyn Conductor> {
        None
    }

    /// Returns from when the timeout counts, if that is later than the start of the handler.
    fn timeout_start(&self) -> Option<Instant> {
        None
    }

    /// Returns whether a call of the handler that was put off must no longer begin.
    fn is_held(&self) -> bool {
        false
    }

    /// Returns whether this value passes the output of the job on to other jobs.
    fn passes_output(&self) -> bool {
        false
    }

    /// Takes the output to pass on.
    fn set_output(&self, _output: Option<&StoredValue>) {}
}

/// A list that only grows, so that its values can be borrowed without a lock.
#[derive(Debug, Default)]
pub(crate) struct Attachments(OnceLock<Box<Node>>);

#[derive(Debug)]
struct Node {
    value: Box<dyn Attachment>,
    rest: Attachments,
}

impl Node {
    fn new(value: Box<dyn Attachment>) -> Box<Self> {
        let rest = Attachments::default();
        Box::new(Self { value, rest })
    }
}

impl Attachments {
    pub(crate) fn add(&self, value: Box<dyn Attachment>) {
        let mut list = self;
        let mut node = Node::new(value);
        while let Err(refused) = list.0.set(node) {
            (list, node) = (&list.0.wait().rest, refused);
        }
    }

    pub(crate) fn get<T: Attachment>(&self) -> Option<&T> {
        self.iter().find_map(downcast)
    }

    /// Returns the value of this type, and adds the default if there is none. Concurrent callers
    /// get the same value.
    pub(crate) fn get_or_default<T: Attachment + Default>(&self) -> &T {
        let node = self.0.get_or_init(|| Node::new(Box::<T>::default()));
        downcast(&*node.value).unwrap_or_else(|| node.rest.get_or_default())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.get().is_none()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &dyn Attachment> {
        iter::successors(self.0.get(), |node| node.rest.0.get()).map(|node| &*node.value)
    }

    pub(crate) fn conductor(&self) -> Option<&dyn Conductor> {
        self.iter().find_map(Attachment::as_conductor)
    }

    /// Returns the refunds of all values as one call, if there are any.
    pub(crate) fn refunds(&self) -> Option<BoxFuture<'_, ()>> {
        let all = Vec::from_iter(self.iter().filter_map(Attachment::refund));
        (!all.is_empty()).then(|| join_all(all).map(drop).boxed())
    }

    /// Gives the output of the job to the values that pass it on.
    pub(crate) fn set_output(&self, output: Option<&StoredValue>) {
        let takers = self.iter().filter(|value| value.passes_output());
        takers.for_each(|value| value.set_output(output));
    }
}

fn downcast<T: Attachment>(value: &dyn Attachment) -> Option<&T> {
    (value as &dyn Any).downcast_ref()
}
