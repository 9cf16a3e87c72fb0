//! The configuration with which a driver was connected, and the further backends that it names.

use std::sync::Arc;

use super::{Driver, DriverUrl};
use crate::{config::Config, error::Result};

/// All that a queue needs besides its driver.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    pub(crate) config: Config,
    /// The backend of `state.url`.
    pub(crate) state: Option<Arc<dyn Driver>>,
    /// The configuration of `finished.url`, unless that is the backend of the jobs.
    pub(crate) finished_config: Option<Config>,
    /// The backend of `finished.url`, unless it could not be reached.
    pub(crate) finished: Option<Arc<dyn Driver>>,
}

impl Setup {
    /// Connects to `state.url` and `finished.url`. If `finished.url` cannot be reached, the queue
    /// connects on first use, so that an outage of that backend does not keep programs from
    /// starting.
    pub(crate) async fn connect(driver: &dyn Driver, config: &Config) -> Result<Self> {
        let mut setup = Self {
            config: config.clone(),
            ..Self::default()
        };

        // A further backend must not get the password of a pool's server.
        let own = config.with_own_server(driver.capabilities().driver);
        let config_of = |url: &DriverUrl| own.clone().with_driver(url.clone());
        if own.driver != config.driver {
            // Neither must a sink that connects with the configuration of the queue.
            setup.config = config_of(&config.driver);
        }

        if let Some(url) = &config.state {
            setup.state = Some(url.connect(&config_of(url)).await?);
        }

        let finished = config.finished.url.as_ref();
        if let Some(url) = finished.filter(|url| **url != own.driver) {
            let config = setup.finished_config.insert(config_of(url));
            match url.connect(config).await {
                Err(error) if error.is_transient() => {
                    tracing::warn!(%error, "failed to connect to `finished.url`; going on without it for now");
                }
                connected => setup.finished = Some(connected?),
            }
        }

        Ok(setup)
    }

    /// Stores the set-up in the driver, for the queues that are created from it.
    pub(crate) fn keep_in(self, driver: &dyn Driver) -> Arc<Self> {
        if let Some(state) = &self.state {
            driver.share_state_through(Arc::clone(state));
        }

        let setup = Arc::new(self);
        *driver.dispatcher().setup.lock() = Some(Arc::clone(&setup));
        setup
    }

    /// Returns the set-up that is stored in a driver, or the default one.
    pub(crate) fn of(driver: &dyn Driver) -> Arc<Self> {
        driver.dispatcher().setup.lock().clone().unwrap_or_default()
    }
}
