//! The handler of a consumer and its layers, as a tower service.

use std::{
    any::type_name,
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use goqueue_core::{
    JobError, codec::undecodable_payload, error::BoxError, middleware::Layered,
    registry::HandlerResult,
};
use tower::Service;

use super::{FromMessage, MessageContext};

type Call = BoxFuture<'static, Result<(), BoxError>>;

/// The inner service of a consumer's layer. Cheap to clone; all clones share one service.
///
/// `call` works without `poll_ready`, since it waits for readiness itself.
#[derive(Clone)]
pub struct MessageService(Inner);

#[derive(Clone)]
enum Inner {
    Handler(Arc<dyn Fn(MessageContext) -> Call + Send + Sync>),
    Layered(Arc<Layered<MessageContext>>),
}

impl MessageService {
    pub(super) fn handler<T: FromMessage, F>(
        handler: impl FnOnce(T, MessageContext) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output: HandlerResult> + Send,
    {
        Self(Inner::Handler(Arc::new(move |cx| {
            let handler = handler.clone();
            // Deserializes inside the future, since layers hold a lock while they create it.
            Box::pin(async move {
                let call = match T::from_message(cx.message()) {
                    Ok(value) => handler(value, cx),
                    Err(error) => {
                        let error = undecodable_payload(type_name::<T>(), &*error, false);
                        return Err(error.into_boxed());
                    }
                };

                call.await.into_job_result().map_err(JobError::into_boxed)
            })
        })))
    }

    pub(super) fn layered(service: Arc<Layered<MessageContext>>) -> Self {
        Self(Inner::Layered(service))
    }
}

impl Service<MessageContext> for MessageService {
    type Response = ();
    type Error = BoxError;
    type Future = Call;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match &self.0 {
            Inner::Handler(_) => Poll::Ready(Ok(())),
            Inner::Layered(layered) => layered.poll_ready(cx),
        }
    }

    fn call(&mut self, request: MessageContext) -> Call {
        match &self.0 {
            Inner::Handler(handler) => handler(request),
            Inner::Layered(layered) => Layered::call(layered, request),
        }
    }
}

impl fmt::Debug for MessageService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MessageService").finish_non_exhaustive()
    }
}
