//! What a new connection logs in with.
//!
//! sqlx reads the password file and the certificates once for each set of options. So the URL is
//! parsed again for each connection.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use goqueue_core::{
    config::{Login, Password},
    driver::DriverUrl,
};
use tokio::{task::spawn_blocking, time::timeout};

use crate::DatabaseUrl;

/// The password and the certificates of a server, which may change while the program runs.
#[derive(Debug)]
pub struct Credentials {
    url: DriverUrl,
    password: Option<Password>,
    has_worked: AtomicBool,
}

impl Credentials {
    /// Creates the credentials of a URL. If `password` is given, it replaces the password in the
    /// URL.
    #[must_use]
    pub fn new(url: DriverUrl, password: Option<Password>) -> Self {
        Self {
            url,
            password,
            has_worked: AtomicBool::new(false),
        }
    }

    /// Returns the password file or callback, if there is one.
    #[must_use]
    pub fn password(&self) -> Option<&Password> {
        self.password.as_ref()
    }

    /// Parses the URL again, on a thread that may read files.
    ///
    /// # Errors
    /// The problem, such as a certificate that is missing at the moment.
    pub async fn options<T: Send + 'static>(
        &self,
        parse: fn(&DriverUrl) -> Result<T, String>,
    ) -> Result<T, String> {
        let url = self.url.clone();
        let parsed = spawn_blocking(move || parse(&url)).await;
        parsed.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Returns the current login of the file or the callback, if there is one.
    ///
    /// # Errors
    /// The problem, also if there is no login after `wait`.
    pub async fn login(&self, wait: Duration) -> Result<Option<Login>, String> {
        let Some(password) = &self.password else {
            return Ok(None);
        };

        match timeout(wait, password.get()).await {
            Ok(login) => login.map(Some).map_err(|error| error.to_string()),
            Err(_) => Err(format!(
                "timed out after {wait:?} getting the password from {password}"
            )),
        }
    }

    /// Notes that the server has accepted a login.
    pub fn note_success(&self) {
        self.has_worked.store(true, Relaxed);
    }

    /// Returns whether a rejected login may succeed later. When credentials are rotated, the server
    /// and the file never change at the same instant.
    #[must_use]
    pub fn may_be_renewed(&self) -> bool {
        let has_files = |url: DatabaseUrl| {
            let mut keys = url.options.iter().map(|option| option.key());
            url.password.is_empty()
                || keys.any(|key| matches!(&*key, "sslcert" | "sslrootcert" | "sslca"))
        };

        self.has_worked.load(Relaxed)
            && (self.password.is_some() || DatabaseUrl::parse(&self.url).map_or(true, has_files))
    }
}
