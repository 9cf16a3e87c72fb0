use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_conformance::{
    Harness, MemoryDriver, NoServer, Store, Timing,
    wrap::{Around, Wrapped},
};
use goqueue_core::{
    Config, JobId,
    driver::{Driver, DriverUrl, StateStore},
};
use goqueue_sqs::SqsDriver;
use tokio::runtime::{Builder, Runtime};

/// An implementation of the service, and the variable with its URL.
#[derive(Clone, Copy)]
pub struct Service {
    pub name: &'static str,
    pub variable: &'static str,
}

/// A kind of queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Standard,
    Fifo,
}

impl Service {
    /// Returns a URL with a unique prefix.
    pub fn url(self, kind: Kind) -> String {
        let url = std::env::var(self.variable).unwrap_or_else(|_| {
            let variable = self.variable;
            panic!("{variable} is not set: `cargo xtask test` starts the service and sets it")
        });
        let (region, options) = url.split_once("/?").unwrap();
        // A prefix may have up to 40 characters.
        let unique = &JobId::new().to_string().replace('-', "")[8..];
        format!("{region}/t{unique}-?fifo={}&{options}", kind == Kind::Fifo)
    }
}

/// The driver on a shared service, with a prefix per case.
pub struct SqsHarness {
    name: String,
    service: Service,
    kind: Kind,
    state: Option<Arc<dyn Driver>>,
}

impl SqsHarness {
    pub fn new(service: Service, kind: Kind) -> Self {
        let suffix = if kind == Kind::Fifo { "-fifo" } else { "" };
        Self {
            name: format!("{}{suffix}", service.name),
            service,
            kind,
            state: None,
        }
    }

    /// Adds the state store of another backend, as `state.url` does.
    pub fn with_state(self) -> Self {
        Self {
            state: Some(Arc::new(MemoryDriver::new())),
            ..self
        }
    }
}

#[derive(Debug)]
struct WithState {
    jobs: Arc<dyn Driver>,
    state: Arc<dyn Driver>,
}

impl Around for WithState {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.jobs
    }

    fn state(&self) -> Option<&dyn StateStore> {
        self.state.state()
    }
}

#[async_trait]
impl Harness for SqsHarness {
    fn name(&self) -> &str {
        &self.name
    }

    fn runtime(&self) -> Runtime {
        Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap()
    }

    fn timing(&self) -> Timing {
        Timing {
            tolerance: Duration::from_secs(3),
            histories: 3,
            ..Timing::REAL
        }
    }

    async fn store(&self) -> Store {
        Store::new(self.service.url(self.kind))
    }

    async fn connect(&self, store: &Store) -> Arc<dyn Driver> {
        let text = "[sqs]\nresponse_timeout = \"30s\"";
        let config = Config::from_toml(text).unwrap().with_driver(store.as_str());
        let jobs = Arc::new(SqsDriver::connect(&config).await.unwrap());
        match self.state.clone() {
            Some(state) => Arc::new(Wrapped(WithState { jobs, state })),
            None => jobs,
        }
    }

    async fn restart_server(&self, _: &Store) -> Result<(), NoServer> {
        Err(NoServer)
    }

    fn secrets(&self) -> Vec<String> {
        let url = self.service.url(self.kind);
        let secret = |(key, value): (&str, &str)| {
            let is_secret = ["secret_access_key", "session_token"].contains(&key);
            is_secret.then(|| value.to_owned())
        };
        let secrets: Vec<_> = DriverUrl::new(url)
            .options()
            .into_iter()
            .filter_map(secret)
            .collect();
        assert_eq!(secrets.len(), 2, "the URL of the tests has both");
        secrets
    }
}
