//! The table `[finished]`.

use std::{path::PathBuf, time::Duration};

use serde::Deserialize;

use super::{
    ConfigError, duration,
    password::{Password, Passwords},
};
use crate::driver::DriverUrl;

/// The default and the upper bound of `finished.max_payload`. The bound leaves room for encryption
/// within the 4 MiB that a MySQL server may allow for one statement.
const DEFAULT_PAYLOAD: usize = 256 * 1024;
const LARGEST_PAYLOAD: usize = 1024 * 1024;

/// Whether finished jobs are kept, and where.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct FinishedConfig {
    /// How long finished jobs are kept. `None` keeps none.
    pub keep: Option<Duration>,
    /// The maximum number of finished jobs to keep. Each earlier attempt of a job counts as well.
    pub max_jobs: Option<u64>,
    /// The largest payload that is kept whole, in bytes.
    pub max_payload: usize,
    /// The URL of another backend that keeps them. Needed for SQS.
    pub url: Option<DriverUrl>,
}

impl Default for FinishedConfig {
    fn default() -> Self {
        Self {
            keep: None,
            max_jobs: None,
            max_payload: DEFAULT_PAYLOAD,
            url: None,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawFinished {
    /// How long finished jobs are kept: at least 1 s. If unset, none are kept, which saves workers
    /// those backend calls. Default: off.
    #[serde(deserialize_with = "duration::option")]
    keep: Option<Duration>,
    /// How many finished jobs are kept; the oldest go first. Each attempt before a job's last one
    /// counts as another job. It needs `finished.keep`. Default: no limit.
    max_jobs: Option<u64>,
    /// The largest payload that is kept whole, so that its job [can run
    /// again](finished-jobs.md#running-a-job-again): 0 to 1048576 bytes. Of a larger one, at most the
    /// first 4 KiB are kept. Default: `262144`.
    max_payload: Option<usize>,
    /// A separate backend for finished jobs. SQS needs it. Default: none.
    url: Option<String>,
    /// A [file with the password](hosted-services.md#credentials-that-change) for `finished.url`.
    /// Default: none.
    password_file: Option<PathBuf>,
}

impl RawFinished {
    /// Validates the table, and adds its password to `passwords`.
    pub(super) fn read(self, passwords: &mut Passwords) -> Result<FinishedConfig, ConfigError> {
        let refuse = |key: &str, problem: &str| Err(ConfigError::new(key, problem));

        if let Some(keep) = self.keep.filter(|keep| *keep < Duration::from_secs(1)) {
            let problem = format!("expected at least 1s (omit it to keep none), got {keep:?}");
            return refuse("finished.keep", &problem);
        }
        match (self.max_jobs, self.keep) {
            (Some(0), _) => return refuse("finished.max_jobs", "expected at least 1, got 0"),
            (Some(_), None) => {
                return refuse("finished.max_jobs", "expected `finished.keep` beside it");
            }
            _ => {}
        }

        let max_payload = self.max_payload.unwrap_or(DEFAULT_PAYLOAD);
        if max_payload > LARGEST_PAYLOAD {
            let problem = format!("expected at most {LARGEST_PAYLOAD} bytes, got {max_payload}");
            return refuse("finished.max_payload", &problem);
        }

        let key = "finished.password_file";
        let url = self.url.map(DriverUrl::new);
        match (&url, &self.password_file) {
            (_, None) => {}
            (Some(url), Some(file)) => passwords.add(url.clone(), Password::file(key, file)?),
            (None, Some(_)) => return refuse(key, "expected `finished.url` beside it"),
        }

        Ok(FinishedConfig {
            keep: self.keep,
            max_jobs: self.max_jobs,
            max_payload,
            url,
        })
    }
}
