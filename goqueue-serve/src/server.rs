//! All services behind one address, with the worker that forwards jobs.

use std::{fmt, net::SocketAddr};

use axum::Router;
use goqueue_core::{Queue, Result, Worker, WorkerBuilder, config::ConfigError};
use goqueue_middleware::{MetricsHook, default_stack};
use goqueue_web::{Dashboard, local::SECRET};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::{
    Api, Callbacks, Probes, files, forward,
    listen::serve_at_most,
    settings::{Settings, local_url},
    tokens::Guard,
};

/// What `goqueue serve` runs: the API, forwarding, the probes and the dashboard, as `[serve]` and
/// `[forward.*]` configure them.
///
/// ```no_run
/// # use goqueue_core::{Config, Queue, shutdown_signal};
/// # async fn example() -> goqueue_core::Result<()> {
/// let queue = Queue::connect(&Config::load()?).await?;
/// let server = goqueue_serve::Server::bind(&queue, None).await?;
/// server.run_until(shutdown_signal()).await
/// # }
/// ```
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    link: Option<String>,
    routes: Router,
    api: Api,
    probes: Probes,
    worker: Option<Worker>,
    most_connections: usize,
}

/// Leaves out the link, which has the token.
impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server").field(&self.address).finish()
    }
}

impl Server {
    /// Checks the queue's settings for a server and reads their files, without listening or calling
    /// the backend.
    ///
    /// # Errors
    /// [`Error::Config`](goqueue_core::Error::Config) with the first invalid setting.
    pub fn check(queue: &Queue) -> Result<()> {
        let settings = Settings::read(queue.config(), None)?;
        let public_url = settings
            .public_url
            .unwrap_or_else(|| local_url(settings.listen));
        let worker = forward::worker(queue, &public_url)?;
        worker.map(WorkerBuilder::build).transpose().map(drop)
    }

    /// Listens on `listen`, or else on `serve.listen` of the queue's configuration. Installs the
    /// `metrics` recorder of the process.
    ///
    /// # Errors
    /// [`Error::Config`](goqueue_core::Error::Config) for an invalid setting or an address that
    /// cannot be used, or the error of building the worker.
    pub async fn bind(queue: &Queue, listen: Option<SocketAddr>) -> Result<Self> {
        let settings = Settings::read(queue.config(), listen)?;
        let refused = |error| {
            let problem = format!("failed to listen on {}: {error}", settings.listen);
            ConfigError::new("serve.listen", problem)
        };
        let listener = TcpListener::bind(settings.listen).await.map_err(refused)?;
        let address = listener.local_addr().map_err(refused)?;

        let mut probes = Probes::new(queue).install_recorder();
        let queue = &queue.with_hook(MetricsHook::new());
        let public_url = settings.public_url.unwrap_or_else(|| local_url(address));
        let worker = forward::worker(queue, &public_url)?;
        let worker = worker
            .map(|worker| default_stack(worker).build())
            .transpose()?;
        if let Some(worker) = &worker {
            probes = probes.worker(worker.handle());
        }

        // A request to an endpoint may leave an idle connection beside it.
        let requests = worker
            .as_ref()
            .map_or(0, |worker| worker.handle().concurrency() * 2);
        let most_connections = files::connections(requests);
        let api = Api::guarded(queue, settings.guard.clone())
            .max_body(settings.max_body)
            .max_streams(settings.max_streams.min(files::streams(most_connections)));
        let dashboard = Dashboard::new(queue, settings.guard.for_dashboard());

        let link = matches!(settings.guard, Guard::Local(_))
            .then(|| SECRET.link(&format!("{}/", local_url(address))));
        let probes = probes.guarded(settings.guard);

        let routes = Router::from(Callbacks::new(queue))
            .route_service("/", dashboard)
            .merge(probes.clone())
            .fallback_service(api.clone());

        Ok(Self {
            listener,
            address,
            link,
            routes,
            api,
            probes,
            worker,
            most_connections,
        })
    }

    /// Returns the address, with the port that was chosen for port 0.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `signal` completes. Then `/ready` fails, and running jobs get their grace
    /// period, during which requests are still answered. After that, streams end and open requests
    /// get five seconds.
    ///
    /// Without `serve.tokens` or `GOQUEUE_WEB_PASSWORD`, first prints a random token to standard
    /// error, as [`Api::local`] does.
    ///
    /// # Errors
    /// The unrecoverable error of the worker.
    pub async fn run_until(
        self,
        signal: impl goqueue_core::worker::StopSignal + Send,
    ) -> Result<()> {
        let signal = async {
            signal.await;
        };
        if let Some(link) = &self.link {
            SECRET.announce(|token| {
                format!("the dashboard is at {link}\ngoqueue: to call the API, send the header `Authorization: Bearer {token}`")
            });
        }

        let probes = self.probes;
        let ended = CancellationToken::new();
        let signal = async {
            signal.await;
            probes.begin_shutdown();
        };

        let work = async {
            let result = match self.worker {
                Some(worker) => worker.run_until(signal).await.map(drop),
                None => {
                    signal.await;
                    Ok(())
                }
            };

            self.api.close_streams();
            ended.cancel();
            result
        };

        let served = serve_at_most(
            self.most_connections,
            self.listener,
            self.routes,
            ended.cancelled(),
        );
        tokio::join!(work, served).0
    }
}
