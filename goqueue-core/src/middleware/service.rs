//! The service that a layer wraps: the inner layers and the handlers.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use tower::{Layer, Service};

use super::{
    JobRequest,
    layered::{Answer, Call, Layered},
};
use crate::{error::BoxError, job::JobError, registry::Registry};

/// The inner service of a layer. Cheap to clone; all clones share one service.
///
/// `call` works without `poll_ready`, since it waits for readiness itself. `poll_ready` returns
/// whether the service can take a job right now, for layers such as load shedding.
#[derive(Clone)]
pub struct JobService(Inner);

#[derive(Clone)]
enum Inner {
    Handlers(Arc<Registry>),
    Layered(Arc<Layered<JobRequest>>),
}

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
        Self(Inner::Layered(Layered::new(layer.layer(self))))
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
            Inner::Handlers(registry) => match request.context().refusal_if_expired(false) {
                Some(refusal) => Box::pin(std::future::ready(Err(refusal.into_boxed()))),
                None => registry.run(request.into_context()),
            },
            Inner::Layered(layered) => Layered::call(layered, request),
        }
    }
}

impl fmt::Debug for JobService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobService").finish_non_exhaustive()
    }
}
