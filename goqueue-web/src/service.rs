//! The dashboard as a `tower` service: it checks access, routes each request and builds the
//! response.

use std::{
    convert::Infallible,
    fmt,
    future::Future,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use goqueue_core::{BoxError, Error, Queue};
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body::Body;
use http_body_util::{BodyExt, Full, Limited};
use tokio::time::timeout;
use tower::Service;
use tracing::Instrument;

use crate::{
    access::{Access, Right, is_own_form, user},
    change,
    credential::THROTTLED,
    dashboard::{Reply, RequestContext, Shared},
    link::Params,
    local, pages,
    report::human::now,
};

/// The largest form in bytes.
const LARGEST_FORM: usize = 1024 * 1024;
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
const ACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// The files of the pages, with their types. Links to them contain [`FILES_HASH`], so browsers can
/// cache them.
const FILES: [(&str, &str, &str); 2] = [
    (
        "style",
        "text/css; charset=utf-8",
        include_str!("assets/style.css"),
    ),
    (
        "script",
        "text/javascript; charset=utf-8",
        include_str!("assets/script.js"),
    ),
];

/// A hash of the files. Unlike the version of the crate, it changes with every edit of a file.
pub(crate) static FILES_HASH: LazyLock<String> = LazyLock::new(|| {
    format!(
        "{:x}",
        BuildHasherDefault::<DefaultHasher>::new().hash_one(FILES)
    )
});

/// The dashboard of a queue's backend, as a [`tower::Service`]. Ignores the path of requests, so it
/// can be nested anywhere. Cheap to clone.
///
/// With `Accept: application/json`, returns the objects that `goqueue … --json` prints.
///
/// The first request starts a task that reads the job counts every 15 seconds. It ends with the
/// last clone.
///
/// ```
/// # use goqueue_web::{Access, Dashboard};
/// # async fn example(queue: goqueue_core::Queue, password: String) -> Result<(), goqueue_core::BoxError> {
/// let dashboard = Dashboard::new(&queue, Access::password(password));
/// let app: axum::Router = axum::Router::new().nest_service("/jobs", dashboard);
/// # Ok(()) }
/// ```
///
/// # What a page reads
///
/// | page | reads |
/// | --- | --- |
/// | Queues | the counts at most every 1.5 seconds, however many people watch. Except right after an action, reading takes at most 5 % of the time |
/// | Queues, for its problems | what Failures reads, when the page is loaded and then every 30 seconds. If jobs wait, also the reports of the workers and up to 250 running jobs of a queue. The topics and groups of the log at most every 5 seconds |
/// | Failures | as often, up to 2,000 dead letters of each queue, newest jobs first, and its next 2,000 scheduled jobs |
/// | Search, Retries, a queue | up to 5,000 jobs or 8 MiB, or until it has 50 rows. It has a link for each list with more. An id is looked up directly |
/// | Search, for finished jobs | all of them for an exact id, tag or name, and the latest 500 for any other text |
/// | Search, for batches and workflows | the newest 2,000 of each |
/// | Batches, Workflows | 5,000 for a filter, and goes on by itself until it has a match. "Older than" skips the newer ones without reading them |
/// | a batch | why its first 20 dead and 20 pending jobs are not done. To find its dead jobs, it goes through the dead letters of all queues |
/// | a workflow | up to 200 jobs, and draws up to 100 with 400 dependencies. `goqueue workflow show` prints all |
/// | Log | one row for each partition key and group, and all dead letters of the 50 topics that it shows. It lists them newest first, 20 on a page |
///
/// A change of all matches goes in steps of 1,000 jobs, and can be stopped. It leaves alone jobs
/// that are enqueued after the button was pressed, or die after the page was loaded. "Run all now"
/// takes only the first 10,000.
///
/// # Secrets
///
/// Values whose names look secret are hidden in payloads, headers and errors, also in URLs, pairs
/// and JSON inside strings. They are hidden in JSON replies too, and match no search. Quantities
/// such as `max_tokens` are shown.
///
/// # JSON
///
/// Some pages differ from their commands. Failures returns its causes. Search and Retries have
/// `jobs`, `dead_letters`, `checked`, `complete`, and in `lists` how far each list was read. Search
/// adds `finished`, `batches`, `workflows` and `waiters`. A dead letter adds `errors` and `steps`.
/// Schedules has all schedules, or pages if `prefix` or `after` is given.
#[derive(Clone)]
pub struct Dashboard(Arc<Shared>);

impl Dashboard {
    /// Creates a dashboard. `access` decides who may see and change what.
    #[must_use]
    pub fn new(queue: &Queue, access: Access) -> Self {
        Self(Arc::new(Shared::new(queue.clone(), access)))
    }

    /// Hides all payloads, outputs, progress texts and values of steps and signals, also in JSON
    /// and from searches. Names, keys, headers and errors stay visible, except for the body of an
    /// endpoint's reply in an error.
    #[must_use]
    pub fn hide_payloads(self) -> Self {
        self.changed(|shared| {
            shared.hides_payloads = true;
            shared.queue = shared.queue.hiding_replies();
        })
    }

    /// Shows this message log on the page Log. Without this call, the page shows the log in the
    /// queue's database, if the queue was connected to MySQL by a URL. Needs the Cargo feature
    /// `log`.
    #[cfg(feature = "log")]
    #[must_use]
    pub fn with_log(self, log: &goqueue_log::Log) -> Self {
        self.changed(|shared| shared.log = crate::report::problems::LogSource::given(log))
    }

    fn changed(&self, change: impl FnOnce(&mut Shared)) -> Self {
        let mut shared = Shared::new(self.0.queue.clone(), self.0.access.clone());
        shared.hides_payloads = self.0.hides_payloads;
        shared.log = self.0.log.clone();
        change(&mut shared);
        Self(Arc::new(shared))
    }
}

impl fmt::Debug for Dashboard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Dashboard").field(&self.0.queue).finish()
    }
}

impl<B> Service<Request<B>> for Dashboard
where
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<BoxError>,
{
    type Response = Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let shared = Arc::clone(&self.0);
        let is_action = request.method() == Method::POST;
        let work = async move {
            let (parts, body) = request.into_parts();
            let limit = if is_action {
                ACTION_TIMEOUT
            } else {
                PAGE_TIMEOUT
            };

            let answer = timeout(limit, answer(&shared, &parts, body)).await;
            let mut response = answer.unwrap_or_else(|_| {
                let text = format!("no answer from the backend within {limit:?}");
                failure(StatusCode::GATEWAY_TIMEOUT, &text)
            });

            secure(&mut response);
            response
        };

        Box::pin(async move {
            if !is_action {
                return Ok(work.await);
            }
            // A second click makes the browser drop the first request. Its action has to end all the
            // same, so that the second request finds its reply.
            match tokio::spawn(work.in_current_span()).await {
                Ok(response) => Ok(response),
                Err(error) => Ok(failure(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    &error.to_string(),
                )),
            }
        })
    }
}

async fn answer<B>(shared: &Shared, parts: &Parts, body: B) -> Response<Full<Bytes>>
where
    B: Body + Send,
    B::Data: Send,
    B::Error: Into<BoxError>,
{
    let right = shared.access.right_for(parts);
    if right != Right::Denied && shared.throttle.refuses(parts, right != Right::Login) {
        return failure(StatusCode::TOO_MANY_REQUESTS, THROTTLED);
    }

    match right {
        Right::Login => {
            let text =
                "expected a password, or the `?token=…` that the program printed when it started";
            let mut response = failure(StatusCode::UNAUTHORIZED, text);
            let ask = HeaderValue::from_static("Basic realm=\"goqueue\", charset=\"UTF-8\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, ask);
            return response;
        }
        Right::Denied => return failure(StatusCode::FORBIDDEN, shared.access.denial),
        Right::Read | Right::Change => {}
    }

    if let Some((cookie, link)) = local::exchange(parts).filter(|_| parts.method == Method::GET) {
        let mut response = redirect(&link);
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        return response;
    }

    let params = Params::parse(parts.uri.query().unwrap_or_default().as_bytes());
    if let Some(name) = params.get("file") {
        return file(name);
    }

    let form = match parts.method {
        Method::GET | Method::HEAD => None,
        Method::POST if right != Right::Change => {
            return failure(StatusCode::FORBIDDEN, "this dashboard is read-only");
        }
        Method::POST if !is_own_form(parts) => {
            let text = "this form was not sent by the dashboard; behind a proxy, pass on the header `Host`";
            return failure(StatusCode::FORBIDDEN, text);
        }
        Method::POST => match Limited::new(body, LARGEST_FORM).collect().await {
            Ok(body) => Some(Params::parse(&body.to_bytes())),
            Err(error) => {
                let text = format!("failed to read the form, which may have up to 1 MiB: {error}");
                return failure(StatusCode::PAYLOAD_TOO_LARGE, &text);
            }
        },
        _ => return failure(StatusCode::METHOD_NOT_ALLOWED, "expected GET or POST"),
    };

    let accept = parts.headers.get(header::ACCEPT);
    let accept = accept.and_then(|accept| accept.to_str().ok());
    let cx = RequestContext {
        shared,
        can_change: right == Right::Change,
        wants_json: accept.is_some_and(|accept| accept.contains("application/json")),
        sample: shared.sample().await,
        now: now(),
        deployed: Default::default(),
        params,
    };

    let reply = match &form {
        None => pages::show(&cx).await,
        Some(form) => {
            let by = user(&parts.headers);
            let action = Box::pin(change::run(&cx, form, by.as_deref()));
            shared.sent.once(&cx, form, action).await
        }
    };
    match reply {
        Ok(Reply::Page(page)) => text(StatusCode::OK, HTML, page.into_string()),
        Ok(Reply::Json(json)) => text(StatusCode::OK, JSON, json),
        Ok(Reply::Goto(link)) => redirect(&link),
        Err(error) => failed(&cx, &error),
    }
}

const HTML: &str = "text/html; charset=utf-8";
const JSON: &str = "application/json";

fn text(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static(kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

fn redirect(link: &str) -> Response<Full<Bytes>> {
    let mut response = text(StatusCode::SEE_OTHER, HTML, "");
    if let Ok(link) = HeaderValue::from_str(link) {
        response.headers_mut().insert(header::LOCATION, link);
    }
    response
}

fn file(name: &str) -> Response<Full<Bytes>> {
    let found = FILES.iter().find(|(known, _, _)| *known == name);
    let Some((_, kind, content)) = found else {
        return failure(StatusCode::NOT_FOUND, "no such file");
    };

    let mut response = text(StatusCode::OK, kind, *content);
    let keep = HeaderValue::from_static("private, max-age=86400");
    response.headers_mut().insert(header::CACHE_CONTROL, keep);
    response
}

/// A failure without a page around it.
fn failure(status: StatusCode, message: &str) -> Response<Full<Bytes>> {
    let kind = "text/plain; charset=utf-8";
    text(status, kind, format!("goqueue: {message}\n"))
}

fn failed(cx: &RequestContext<'_>, error: &Error) -> Response<Full<Bytes>> {
    let status = match error {
        Error::Invalid { .. } | Error::InvalidSetting { .. } => StatusCode::BAD_REQUEST,
        Error::UnknownBatch { .. } => StatusCode::NOT_FOUND,
        Error::CancelledBatch(_) | Error::Expired(_) => StatusCode::CONFLICT,
        Error::Unsupported { .. } => StatusCode::NOT_IMPLEMENTED,
        error if error.is_transient() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };

    if cx.wants_json {
        let body = serde_json::json!({ "error": error.to_string() });
        return text(status, JSON, body.to_string());
    }
    text(status, HTML, pages::error(cx, error).into_string())
}

/// Forbids browsers to run, embed, guess or keep anything that the dashboard does not intend.
fn secure(response: &mut Response<Full<Bytes>>) {
    let headers = response.headers_mut();
    for (name, value) in [
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; \
             form-action 'self'; base-uri 'none'; frame-ancestors 'self'",
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, browsers hide the origin of forms too.
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }

    let keep = headers.entry(header::CACHE_CONTROL);
    keep.or_insert(HeaderValue::from_static("no-store"));
}
