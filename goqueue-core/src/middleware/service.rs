use std::{
    fmt,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::{Mutex, MutexGuard};
use tower::{Layer, Service, ServiceExt, util::BoxService};

use super::JobRequest;
use crate::{error::BoxError, job::JobError, registry::Registry};

type Answer = Result<(), BoxError>;
type Call = BoxFuture<'static, Answer>;

/// The inner service of a layer. Cheap to clone; all clones share one service.
///
/// `call` works without `poll_ready`, since it waits for readiness itself. `poll_ready` returns
/// whether the service can take a job right now, for layers such as load shedding.
#[derive(Clone)]
pub struct JobService(Inner);

// A worker catches panics of layers and handlers, and keeps using the service.
impl std::panic::UnwindSafe for JobService {}
impl std::panic::RefUnwindSafe for JobService {}

#[derive(Clone)]
enum Inner {
    Handlers(Arc<Registry>),
    Layered(Arc<Layered>),
}

/// A shared service that need not be `Clone`.
struct Layered {
    service: Mutex<BoxService<JobRequest, (), BoxError>>,
    waiters: Arc<Waiters>,
    waker: Waker,
}

/// Tasks waiting for readiness. A service stores only one waker, and this one wakes all tasks.
#[derive(Default)]
struct Waiters(Mutex<Vec<Waker>>);

impl JobService {
    /// Creates the innermost service, which calls the handlers.
    pub(crate) fn handlers(registry: Arc<Registry>) -> Self {
        Self(Inner::Handlers(registry))
    }

    /// Wraps this service in a layer.
    pub(crate) fn wrapped_in<L>(self, layer: &L) -> Self
    where
        L: Layer<JobService>,
        L::Service: Service<JobRequest, Response = ()> + Send + 'static,
        <L::Service as Service<JobRequest>>::Error: Into<JobError>,
        <L::Service as Service<JobRequest>>::Future: Send + 'static,
    {
        let service = layer.layer(self).map_err(|error| error.into().into_boxed());
        let waiters = Arc::new(Waiters::default());
        Self(Inner::Layered(Arc::new(Layered {
            service: Mutex::new(BoxService::new(service)),
            waker: Waker::from(Arc::clone(&waiters)),
            waiters,
        })))
    }
}

impl Service<JobRequest> for JobService {
    type Response = ();
    type Error = BoxError;
    type Future = Call;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        match &self.0 {
            Inner::Handlers(_) => Poll::Ready(Ok(())),
            Inner::Layered(layered) => layered.poll_ready(cx),
        }
    }

    fn call(&mut self, request: JobRequest) -> Call {
        match &self.0 {
            Inner::Handlers(registry) => registry.run(request.into_context()),
            Inner::Layered(layered) => Layered::call(layered, request),
        }
    }
}

impl Layered {
    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Answer> {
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

    fn call(self: &Arc<Self>, request: JobRequest) -> Call {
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
    fn poll_call(&self, request: &mut Option<JobRequest>) -> Poll<Result<Call, BoxError>> {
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
    fn lock(&self) -> MutexGuard<'_, BoxService<JobRequest, (), BoxError>> {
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

impl fmt::Debug for JobService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobService").finish_non_exhaustive()
    }
}
