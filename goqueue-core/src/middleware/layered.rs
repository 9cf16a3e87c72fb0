//! Shares the service of a layer between all running jobs.

use std::{
    fmt,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::{Mutex, MutexGuard};
use tower::{Service, ServiceExt, util::BoxService};

use crate::{error::BoxError, job::JobError};

pub(super) type Answer = Result<(), BoxError>;
pub(super) type Call = BoxFuture<'static, Answer>;

/// A shared service that need not be `Clone`. The consumer of the log uses it too; not part of the
/// public API.
pub struct Layered<R> {
    service: Mutex<BoxService<R, (), BoxError>>,
    waiters: Arc<Waiters>,
    waker: Waker,
}

/// Tasks waiting for readiness. A service stores only one waker, and this one wakes all tasks.
#[derive(Default)]
struct Waiters(Mutex<Vec<Waker>>);

impl<R: Send + 'static> Layered<R> {
    /// Shares a service.
    pub fn new<S>(service: S) -> Arc<Self>
    where
        S: Service<R, Response = ()> + Send + 'static,
        S::Error: Into<JobError>,
        S::Future: Send + 'static,
    {
        let service = service.map_err(|error| error.into().into_boxed());
        let waiters = Arc::new(Waiters::default());

        Arc::new(Self {
            service: Mutex::new(BoxService::new(service)),
            waker: Waker::from(Arc::clone(&waiters)),
            waiters,
        })
    }

    /// Returns whether the service can take a request now.
    pub fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Answer> {
        let ask = || {
            self.lock()
                .poll_ready(&mut Context::from_waker(&self.waker))
        };

        match ask() {
            Poll::Ready(answer) => Poll::Ready(answer),
            Poll::Pending => {
                // Polled again after registering, so that no wake-up is missed.
                self.waiters.register(cx.waker());
                ask()
            }
        }
    }

    /// Calls the service as soon as it is ready.
    pub fn call(self: &Arc<Self>, request: R) -> Call {
        let mut request = Some(request);
        match self.poll_call(&mut request) {
            Poll::Ready(Ok(call)) => call,
            Poll::Ready(Err(error)) => std::future::ready(Err(error)).boxed(),
            Poll::Pending => {
                let layered = Arc::clone(self);
                async move {
                    let call = poll_fn(|cx| {
                        layered.waiters.register(cx.waker());
                        layered.poll_call(&mut request)
                    });
                    call.await?.await
                }
                .boxed()
            }
        }
    }

    /// Polls readiness and calls under one lock, so that no other job can take the slot in between.
    fn poll_call(&self, request: &mut Option<R>) -> Poll<Result<Call, BoxError>> {
        let mut service = self.lock();
        match service.poll_ready(&mut Context::from_waker(&self.waker)) {
            Poll::Ready(Ok(())) => match request.take() {
                Some(request) => Poll::Ready(Ok(service.call(request))),
                None => Poll::Ready(Err("request was already passed on".into())),
            },
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => Poll::Pending,
        }
    }

    /// A panic in a layer fails only its own job: this lock is not poisoned.
    fn lock(&self) -> MutexGuard<'_, BoxService<R, (), BoxError>> {
        self.service.lock()
    }
}

impl Waiters {
    fn register(&self, waker: &Waker) {
        let mut waiting = self.0.lock();
        if !waiting.iter().any(|known| known.will_wake(waker)) {
            waiting.push(waker.clone());
        }
    }
}

impl Wake for Waiters {
    fn wake(self: Arc<Self>) {
        let waiting = std::mem::take(&mut *self.0.lock());
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl<R> fmt::Debug for Layered<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Layered").finish_non_exhaustive()
    }
}
