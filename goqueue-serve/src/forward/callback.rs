//! Receives the progress and the results of jobs whose endpoint has answered 202.

use std::{
    convert::Infallible,
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    Router,
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use goqueue_core::{
    BoxError, JobId, Queue,
    remote::{Answer, Ticket},
};
use http::{Method, Request, StatusCode, header};
use tower::Service;

use super::{
    outcome::{Callback, LARGEST, Outcome},
    token::Tokens,
};
use crate::{body, problem::Problem};

/// What comes between the public URL and the token.
pub(crate) const PATH: &str = "/v1/callbacks/";

/// The tower service behind the `callback` of forwarded jobs: `POST /v1/callbacks/{token}`.
///
/// The body is `{"output": …}`, `{}`, `{"error": "…"}` or `{"error": "…", "permanent": true}`.
/// Until then, `{"progress": {…}}` shows that the work goes on. The answer is 202 once that is
/// stored, 410 if the job is cancelled or its request has a result or has timed out, and 404 for a
/// token that no worker has issued. The token is all the authorization that a caller needs. Any
/// process of the same backend accepts it.
///
/// ```
/// # fn example(queue: &goqueue_core::Queue) {
/// let app = axum::Router::new().merge(goqueue_serve::Callbacks::new(queue));
/// # }
/// ```
#[derive(Clone)]
pub struct Callbacks {
    queue: Queue,
    tokens: Arc<Tokens>,
}

impl Callbacks {
    /// Creates the service. Give its address to
    /// [`Endpoint::public_url`](super::Endpoint::public_url).
    #[must_use]
    pub fn new(queue: &Queue) -> Self {
        Self {
            queue: queue.clone(),
            tokens: Arc::default(),
        }
    }

    async fn answer(self, request: Request<Body>) -> Result<Response, Problem> {
        let (head, content) = request.into_parts();
        if head.method != Method::POST {
            let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, "expected POST");
            return Ok(([(header::ALLOW, "POST")], problem).into_response());
        }

        let token = head.uri.path().rsplit('/').next().unwrap_or_default();
        let query = head.uri.query().unwrap_or_default();
        let verified = self.tokens.verify(&self.queue, token, query).await?;
        let (request, ticket) = verified.ok_or_else(|| Problem::not_found("no such callback"))?;

        let needs_output = ticket.as_ref().is_none_or(Ticket::needs_output);
        let callback = Callback::parse(&body::read_start(content, LARGEST).await?, needs_output);
        let (answer, problem) = match (callback, &ticket) {
            (Ok(Callback::Progress(progress)), Some(ticket)) => {
                let answer = ticket.beat(&self.queue, progress).await?;
                if answer == Answer::Cancelled {
                    ticket.leave(&self.queue).await;
                }
                (answer, None)
            }
            (Ok(Callback::Progress(_)), None) => {
                let detail =
                    "expected the whole URL of the callback, with its query, for `progress`";
                return Err(Problem::bad_request(detail));
            }
            (Ok(Callback::Result(outcome, problem)), ticket) => {
                (self.end(request, ticket.as_ref(), &outcome).await?, problem)
            }
            (Err(problem), ticket) => {
                if let Some(ticket) = ticket {
                    ticket.refuse(&self.queue, problem.detail().into()).await?;
                }
                return Err(problem);
            }
        };

        let detail = match (answer, problem) {
            (Answer::Stored, None) => return Ok(StatusCode::ACCEPTED.into_response()),
            (Answer::Stored, Some(problem)) => return Err(problem),
            (Answer::Late, _) => "this attempt already has a result, or has timed out",
            (Answer::Cancelled, _) => "the job was cancelled, or has ended in another way",
        };
        Err(Problem::new(StatusCode::GONE, detail))
    }

    async fn end(
        &self,
        request: JobId,
        ticket: Option<&Ticket>,
        outcome: &Outcome,
    ) -> Result<Answer, Problem> {
        let Some(ticket) = ticket else {
            let is_first = Ticket::send(&self.queue, request, outcome).await?;
            return Ok(if is_first {
                Answer::Stored
            } else {
                Answer::Late
            });
        };

        let answer = ticket
            .end(&self.queue, outcome, outcome.may_retry())
            .await?;
        ticket.leave(&self.queue).await;
        Ok(answer)
    }
}

impl<B> Service<Request<B>> for Callbacks
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let answer = self.clone().answer(request.map(Body::new));
        Box::pin(async move { Ok(answer.await.into_response()) })
    }
}

impl From<Callbacks> for Router {
    fn from(callbacks: Callbacks) -> Self {
        Self::new().route_service(&format!("{PATH}{{token}}"), callbacks)
    }
}

impl fmt::Debug for Callbacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callbacks").finish_non_exhaustive()
    }
}
