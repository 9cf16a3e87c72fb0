//! The state of the dashboard, the context of a request, and its reply.

use std::{
    collections::BTreeMap,
    sync::{Arc, Once},
    time::Duration,
};

use goqueue_core::{Config, Error, Queue, driver::Finding};
use maud::Markup;
use serde::Serialize;
use tokio::{
    sync::{Mutex, OnceCell},
    time::{Instant, timeout},
};

use crate::{
    access::Access,
    causes::{self, Causes},
    credential::Throttle,
    link::Params,
    pages,
    report::{
        self,
        human::now,
        job::Deployed,
        problems::{LogSource, Problems},
    },
    sampler::{self, Sample, Sampler},
    sent::Sent,
};

/// The state that all requests share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) queue: Queue,
    pub(crate) access: Access,
    pub(crate) throttle: Throttle,
    pub(crate) hides_payloads: bool,
    pub(crate) log: LogSource,
    pub(crate) sampler: Arc<Sampler>,
    pub(crate) sent: Sent,
    /// Starts the periodic samples with the first request.
    start: Once,
    causes: Cached<Causes>,
    findings: Cached<Vec<Finding>>,
    log_problems: Cached<Problems>,
}

/// A value, and when to read it again.
type Cached<T> = Mutex<Option<(Instant, Arc<T>)>>;

/// Returns the value unless it is time to read it again.
fn fresh<T>(last: &Option<(Instant, Arc<T>)>) -> Option<Arc<T>> {
    let (next, value) = last.as_ref()?;
    (Instant::now() < *next).then(|| Arc::clone(value))
}

/// How long a diagnosis is shown. On some backends it stores a test job.
const DIAGNOSIS: Duration = Duration::from_secs(60);
/// How long the problems of the log are shown at least.
const LOG_REST: Duration = Duration::from_secs(5);
/// The time for reading the causes of dead letters, or the problems of the log.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

impl Shared {
    pub(crate) fn new(queue: Queue, access: Access) -> Self {
        Self {
            sampler: Arc::new(Sampler::new(queue.clone())),
            queue,
            access,
            throttle: Throttle::default(),
            hides_payloads: false,
            log: LogSource::default(),
            sent: Sent::default(),
            start: Once::new(),
            causes: Mutex::default(),
            findings: Mutex::default(),
            log_problems: Mutex::default(),
        }
    }

    pub(crate) async fn sample(&self) -> Arc<Sample> {
        self.start.call_once(|| {
            tokio::spawn(sampler::sample_periodically(Arc::downgrade(&self.sampler)));
        });
        self.sampler.sample().await
    }

    /// Returns the causes of all dead letters. The result is cached for twenty times as long as the
    /// read took.
    pub(crate) async fn causes(&self, sample: &Sample) -> Arc<Causes> {
        let mut last = self.causes.lock().await;
        if let Some(causes) = fresh(&last) {
            return causes;
        }

        let started = Instant::now();
        let lines = sample.queue_lines();
        let read = async {
            match &sample.stats.error {
                Some(error) => Err(error.clone()),
                None => causes::read(&self.queue, &lines, now())
                    .await
                    .map_err(|error| error.to_string()),
            }
        };
        let read = timeout(READ_TIMEOUT, read).await;

        let causes =
            match read.unwrap_or_else(|_| Err(format!("no answer within {READ_TIMEOUT:?}"))) {
                Ok(causes) => causes,
                Err(error) => Causes {
                    error: Some(error),
                    ..last
                        .as_ref()
                        .map_or_else(Causes::default, |(_, last)| Causes::clone(last))
                },
            };

        let causes = Arc::new(causes);
        let rest = (started.elapsed() * 20).max(Duration::from_secs(2));
        *last = Some((Instant::now() + rest, Arc::clone(&causes)));
        causes
    }

    /// Returns the diagnosis of the backend, or `None` if the configuration does not have its URL.
    pub(crate) async fn findings(&self) -> Option<Arc<Vec<Finding>>> {
        if !self.is_configured() {
            return None;
        }

        let mut last = self.findings.lock().await;
        if let Some(findings) = fresh(&last) {
            return Some(findings);
        }

        let findings = Arc::new(report::findings(self.queue.config()).await);
        *last = Some((Instant::now() + DIAGNOSIS, Arc::clone(&findings)));
        Some(findings)
    }

    /// Returns whether the configuration names the backend.
    pub(crate) fn is_configured(&self) -> bool {
        let default = Config::default().driver;
        self.queue.config().driver != default
            || self.queue.capabilities().driver == default.scheme()
    }

    /// Returns whether there is a message log to show.
    pub(crate) fn has_log(&self) -> bool {
        // Another crate may have turned the feature on for the reports alone.
        cfg!(feature = "log") && self.log.exists(&self.queue)
    }

    /// Returns the problems of the log, if there is one. The result is cached for twenty times as
    /// long as the check took, and at least for [`LOG_REST`].
    pub(crate) async fn log_problems(&self, sample: &Sample) -> Arc<Problems> {
        if !self.has_log() || sample.stats.error.is_some() {
            return Arc::default();
        }

        let mut last = self.log_problems.lock().await;
        if let Some(found) = fresh(&last) {
            return found;
        }

        let started = Instant::now();
        let found = timeout(READ_TIMEOUT, self.log.problems(&self.queue)).await;
        let found = Arc::new(found.unwrap_or_else(|_| Problems {
            unchecked: vec![format!(
                "timed out reading the message log after {READ_TIMEOUT:?}"
            )],
            ..Problems::default()
        }));

        let rest = (started.elapsed() * 20).max(LOG_REST);
        *last = Some((Instant::now() + rest, Arc::clone(&found)));
        found
    }

    /// Drops the cached counts, causes and log problems after jobs were changed.
    pub(crate) async fn expire(&self) {
        self.sampler.expire();
        *self.causes.lock().await = None;
        *self.log_problems.lock().await = None;
    }
}

/// One request.
pub(crate) struct RequestContext<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) params: Params,
    /// Whether the visitor may change something.
    pub(crate) can_change: bool,
    pub(crate) wants_json: bool,
    pub(crate) sample: Arc<Sample>,
    pub(crate) now: u64,
    /// Set by [`read_deployed`](Self::read_deployed).
    pub(crate) deployed: OnceCell<Deployed>,
}

impl RequestContext<'_> {
    /// Reads `deployed`. Only replies that show the options of jobs need it, so other replies skip
    /// these backend calls.
    pub(crate) async fn read_deployed(&self) {
        self.deployed
            .get_or_init(|| Deployed::read(self.queue()))
            .await;
    }
}

/// The answer to a request.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Page(Markup),
    Json(Vec<u8>),
    /// Shows the page with this link.
    Goto(String),
}

impl Reply {
    pub(crate) fn json(value: &impl Serialize) -> Self {
        // Serialization fails only for maps with non-string keys.
        Self::Json(serde_json::to_vec(value).unwrap_or_default())
    }
}

impl RequestContext<'_> {
    pub(crate) fn queue(&self) -> &Queue {
        &self.shared.queue
    }

    /// Returns a page. `command` is the CLI command that prints the same data.
    pub(crate) fn page(&self, title: &str, command: &str, content: &Markup) -> Reply {
        Reply::Page(pages::layout(self, title, command, content))
    }

    /// Returns the number of dead letters of each queue that has some, by name.
    pub(crate) fn queues_with_dead_letters(&self) -> BTreeMap<&str, u64> {
        let queues = self.sample.stats.queues.iter();
        let dead = queues.map(|queue| (queue.line.queue.as_str(), queue.line.dead));
        dead.filter(|(_, dead)| *dead > 0).collect()
    }
}

/// Returns the error for a parameter that is missing or invalid.
pub(crate) fn invalid(what: &'static str, given: Option<&str>, allowed: &'static str) -> Error {
    Error::Invalid {
        what,
        given: given.unwrap_or_default().into(),
        allowed,
    }
}
