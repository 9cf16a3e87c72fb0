//! Passwords that change while the program runs.

use std::{
    fmt, fs,
    future::Future,
    io::{self, Read},
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::{FutureExt, future::BoxFuture};

use super::{Config, ConfigError, decode_text, redact, unexpanded};
use crate::{driver::DriverUrl, error::BoxError};

/// The maximum size of a password file, in KiB. Access tokens take a few KiB.
const LARGEST: u64 = 64;

/// What a new connection logs in with. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    user: Option<String>,
    password: String,
}

impl Login {
    /// Creates a login for the user of the URL.
    pub fn new(password: impl Into<String>) -> Self {
        Self {
            user: None,
            password: password.into(),
        }
    }

    /// Replaces the user of the URL too, for services that issue a new user with each password.
    #[must_use]
    pub fn with_user(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }

    /// Returns the user, if it is not that of the URL.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the password. Only for drivers that connect.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.password
    }
}

impl From<String> for Login {
    fn from(password: String) -> Self {
        Self::new(password)
    }
}

impl From<&str> for Login {
    fn from(password: &str) -> Self {
        Self::new(password)
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

/// Why there is no password at the moment. Drivers treat it as transient.
#[derive(Clone, Debug, thiserror::Error)]
#[error("failed to get the password from {origin}: {problem}")]
pub struct PasswordError {
    origin: String,
    problem: String,
}

/// A file or a callback that has the current password. A driver gets it from [`Config::password`],
/// and calls [`get`](Password::get) for each new connection.
#[derive(Clone)]
pub struct Password(Source);

type Callback = dyn Fn() -> BoxFuture<'static, Result<Login, BoxError>> + Send + Sync;

#[derive(Clone)]
enum Source {
    File { key: String, path: PathBuf },
    Callback(Arc<Callback>),
}

impl Password {
    /// Creates the password of the setting `key`, which names a file. Does not read it.
    ///
    /// # Errors
    /// If `path` is not a usable path.
    pub fn file(key: impl Into<String>, path: &Path) -> Result<Self, ConfigError> {
        let key = key.into();
        let path = path.to_owned();
        if path.as_os_str().is_empty() {
            let problem = "expected a file path, got an empty value";
            return Err(ConfigError::new(key, problem));
        }

        match unexpanded(&path) {
            Some(problem) => Err(ConfigError::new(key, problem)),
            None => Ok(Self(Source::File { key, path })),
        }
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self.0, Source::File { .. })
    }

    /// Reads the file or calls the callback. The caller limits the time.
    ///
    /// # Errors
    /// If the file is missing or empty, or if the callback fails or panics.
    pub async fn get(&self) -> Result<Login, PasswordError> {
        let login = match &self.0 {
            Source::File { path, .. } => {
                let path = path.clone();
                let read = tokio::task::spawn_blocking(move || read(&path)).await;
                let read = read.unwrap_or_else(|error| Err(error.into()));
                read.map_err(|error| error.to_string())
            }
            Source::Callback(callback) => {
                let call = AssertUnwindSafe(async { callback().await });
                match call.catch_unwind().await {
                    Ok(login) => login.map_err(|error| redact(&error.to_string()).into_owned()),
                    Err(_) => Err("it panicked".into()),
                }
            }
        };

        let checked = login.and_then(|login| match login.expose() {
            "" => Err("it is empty".into()),
            text if text.contains('\0') => Err("it contains a NUL character".into()),
            _ => Ok(login),
        });
        checked.map_err(|problem| PasswordError {
            origin: self.to_string(),
            problem,
        })
    }
}

fn read(path: &Path) -> io::Result<Login> {
    let mut bytes = Vec::new();
    let mut file = fs::File::open(path)?.take((LARGEST << 10) + 1);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return Err(io::Error::other(format!("expected at most {LARGEST} KiB")));
    }

    let text = decode_text(&bytes)?;
    // Spaces and quotes may be part of a password.
    let line = text.trim_end_matches(['\r', '\n']);
    if line.contains('\n') {
        return Err(io::Error::other(
            "expected one line, with only the password",
        ));
    }

    Ok(line.into())
}

/// Names the origin. The path is not shown, since it may be a password that was set by mistake.
impl fmt::Display for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Source::File { key, .. } => write!(f, "the file in `{key}`"),
            Source::Callback(_) => f.write_str("the callback"),
        }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The passwords of a configuration. Each belongs to one URL, so that it reaches no other server.
#[derive(Clone, Debug, Default)]
pub(super) struct Passwords {
    /// A later entry overrides an earlier one for the same URL.
    by_url: Vec<(DriverUrl, Password)>,
    /// The URLs that `driver` has had before. The table of a driver was written for the first URL
    /// of its kind.
    former: Vec<DriverUrl>,
}

impl Passwords {
    pub(super) fn add(&mut self, url: DriverUrl, password: Password) {
        self.by_url.push((url, password));
    }

    pub(super) fn of(&self, url: &DriverUrl) -> Option<&Password> {
        let found = self.by_url.iter().rfind(|(known, _)| known == url);
        found.map(|(_, password)| password)
    }

    pub(super) fn note_former(&mut self, url: DriverUrl) {
        if !self.former.contains(&url) {
            self.former.push(url);
        }
    }

    /// Returns whether `driver` has named another server of the same kind before this one.
    fn is_second_server(&self, url: &DriverUrl) -> bool {
        let own = url.scheme();
        // `redis` and `rediss` share a table, and so do `postgres` and `postgresql`.
        let is_alike = |other: String| own.starts_with(&other) || other.starts_with(&own);
        let mut former = self.former.iter();
        former.any(|other| other != url && is_alike(other.scheme()))
    }
}

impl Config {
    /// Gets the password for `driver` from a callback, for each new connection to Redis, PostgreSQL
    /// or MySQL. It replaces the password of the URL and `password_file`. Call this after
    /// [`with_driver`](Config::with_driver).
    ///
    /// The callback returns a `String` or a [`Login`]. Several connections may open at once, so it
    /// should cache a token that is costly to get.
    ///
    /// ```
    /// # use goqueue_core::{BoxError, Config};
    /// # async fn new_token() -> Result<String, BoxError> { Ok("token".into()) }
    /// let config = Config::default()
    ///     .with_driver("postgres://app@db.example/shop?sslmode=verify-full")
    ///     .with_password(|| async { new_token().await });
    /// ```
    #[must_use]
    pub fn with_password<F, T>(self, callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<T, BoxError>> + Send + 'static,
        T: Into<Login>,
    {
        let url = self.driver.clone();
        self.with_password_for(url, callback)
    }

    /// As [`with_password`](Config::with_password), for another URL that this configuration
    /// connects to: that of `state.url`, or of a sink for dead letters.
    #[must_use]
    pub fn with_password_for<F, T>(
        mut self,
        url: impl Into<DriverUrl>,
        callback: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<T, BoxError>> + Send + 'static,
        T: Into<Login>,
    {
        let callback: Box<Callback> = Box::new(move || {
            let login = callback();
            Box::pin(async move { login.await.map(Into::into) })
        });

        let password = Password(Source::Callback(Arc::from(callback)));
        self.passwords.add(url.into(), password);
        self
    }

    /// Returns the configuration with `NAME://` in place of a `driver` that is not set, as for a
    /// driver on the program's own pool. The password callback and the `password_file` of the
    /// driver's table then belong to that server, and reach no other.
    pub(crate) fn with_own_server(&self, driver_name: &str) -> Self {
        let mut config = self.clone();
        let unset = Self::default().driver;

        if config.driver == unset {
            config.driver = DriverUrl::new(format!("{driver_name}://"));
            for (url, _) in &mut config.passwords.by_url {
                if *url == unset {
                    *url = config.driver.clone();
                }
            }
        }

        config
    }

    /// Returns where a driver gets the password for `driver`. `None` means that the URL has it.
    /// `file` is the setting `password_file` of the driver's `table`.
    ///
    /// A callback comes first, then `state.password_file`, then `file`. If the configuration names
    /// two servers of one kind, `file` does not replace a password in the URL of the second.
    ///
    /// # Errors
    /// If `file` is not a usable path, or if a callback was set before the URL.
    pub fn password(
        &self,
        table: &str,
        file: Option<&Path>,
    ) -> Result<Option<Password>, ConfigError> {
        if let Some(password) = self.passwords.of(&self.driver) {
            return Ok(Some(password.clone()));
        }
        if self.passwords.of(&Config::default().driver).is_some() {
            let problem = "the password callback belongs to no server: call `with_password` after \
                           `with_driver`, or `with_password_for` with the URL";
            return Err(ConfigError::new("", problem));
        }

        let keeps_own = self.passwords.is_second_server(&self.driver) && has_password(&self.driver);
        file.filter(|_| !keeps_own)
            .map(|path| Password::file(format!("{table}.password_file"), path))
            .transpose()
    }
}

fn has_password(url: &DriverUrl) -> bool {
    let rest = url.expose().split_once("://").unwrap_or_default().1;
    let login = rest.rsplit_once('@').unwrap_or_default().0;
    login.contains(':') || url.options().contains_key("password")
}

#[cfg(test)]
mod tests;
