//! The tables `[forward.NAME]`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    time::Duration,
};

use goqueue_core::{
    Error, Queue, QueueName, Result, Worker, WorkerBuilder,
    config::{ConfigError, decode_text, deserialize_duration_opt, unexpanded},
    job::DEFAULT_QUEUE,
};
use goqueue_web::credential::is_placeholder;
use serde::Deserialize;

use super::{Endpoint, Forwarder, endpoint::Invalid, signature::Secret};
use crate::settings::{secret_lines, wrapped};

/// The largest file with secrets or certificates, in bytes.
const LARGEST: u64 = 1 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `jobs` and `url`")]
struct Table {
    /// The name of the jobs to forward, or a prefix followed by `*`. If several tables match, those
    /// that list the job's queue come first. If several still remain, the one with the longest
    /// pattern wins. Required.
    jobs: String,
    /// The `http` or `https` URL to which the jobs are posted. Required.
    url: String,
    /// The queues to serve, as a list. `worker.queues` gives their weights. Default: the queue
    /// `default`.
    queues: Option<Queues>,
    /// A file with a signing key of at least 24 bytes in base64, with or without `whsec_`. An
    /// endpoint on another machine needs this, an `Authorization` header, or `unsigned`. Default:
    /// requests are not signed.
    secret: Option<PathBuf>,
    /// Allows requests to another machine that prove nothing about their sender. Default: false.
    #[serde(default)]
    unsigned: bool,
    /// A PEM file with the only certificate authorities to trust. Default: the system's roots.
    ca_file: Option<PathBuf>,
    /// How long an endpoint that has answered 202 may take to send its next report of progress, or
    /// the result. Default: an hour.
    #[serde(default, deserialize_with = "deserialize_duration_opt")]
    callback_timeout: Option<Duration>,
    /// How many unfinished jobs the endpoint may have from all workers, including those answered
    /// with 202: 1 to 10,000. Default: no bound.
    max_accepted: Option<u32>,
    /// A table of headers for each request. Default: none.
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// A table of headers whose values are secret. It maps each header's name to the file that
    /// contains its value. Default: none.
    #[serde(default)]
    header_files: BTreeMap<String, PathBuf>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = r#"expected a list of queues, such as ["ocr"]"#)]
enum Queues {
    List(Vec<String>),
    /// Separated by commas, as in a variable.
    Text(String),
}

/// Returns a builder for the worker that the tables `[forward.NAME]` of the queue's configuration
/// describe, or `None` if there is no such table.
///
/// The worker runs only forwarded jobs. It serves the queues of those tables, with the weights in
/// `worker.queues`. Callbacks go to `public_url`, as with [`Endpoint::public_url`].
///
/// # Errors
/// [`Error::Config`] for an invalid setting, or a file that cannot be read.
pub fn worker(queue: &Queue, public_url: &str) -> Result<Option<WorkerBuilder>> {
    let config = queue.config();
    let tables: BTreeMap<String, Table> = config.driver_table("forward")?;
    if tables.is_empty() {
        return Ok(None);
    }

    let mut builder = Worker::builder(queue).only_registered();
    let mut queues = BTreeSet::new();
    for (name, table) in tables {
        let located = |invalid: Invalid| {
            let key = match invalid.setting {
                "public_url" => "serve.public_url".into(),
                "ca" => format!("forward.{name}.ca_file"),
                setting => format!("forward.{name}.{setting}"),
            };
            let problem = format!("expected {}, got {}", invalid.allowed, invalid.given);
            config.located(ConfigError::new(key, problem).into())
        };

        let own = table.queues().map_err(located)?;
        queues.extend(own.clone());

        let endpoint = table.endpoint(public_url);
        let target = endpoint.and_then(|endpoint| endpoint.into_target(&name, own));
        let target = target.map_err(located)?;
        builder = builder.register_raw(table.jobs, Forwarder(Ok(target)));
    }

    for name in queues {
        let weight = config.worker.queues.get(&name).copied();
        builder = builder.queue(name, weight.unwrap_or(1));
    }

    Ok(Some(builder))
}

impl Table {
    fn queues(&self) -> Result<Vec<QueueName>, Invalid> {
        let names = match &self.queues {
            None => vec![DEFAULT_QUEUE],
            Some(Queues::List(names)) => names.iter().map(String::as_str).collect(),
            Some(Queues::Text(text)) => text.split(',').map(str::trim).collect(),
        };
        if names.is_empty() {
            return Err(Invalid::new("queues", "at least one queue", "none"));
        }

        let parse = |name: &str| {
            QueueName::new(name).map_err(|error| {
                let allowed = match error {
                    Error::Invalid { allowed, .. } => allowed,
                    _ => "a queue name",
                };
                Invalid::new("queues", allowed, format!("`{name}`"))
            })
        };
        names.into_iter().map(parse).collect()
    }

    fn endpoint(&self, public_url: &str) -> Result<Endpoint, Invalid> {
        let mut endpoint = Endpoint::new(&self.url).public_url(public_url);
        if let Some(file) = &self.secret {
            let text = read("secret", file)?;
            let keys = keys_in(&text);
            if keys.is_empty() {
                let given = "an empty file, or only comments";
                return Err(Invalid::new("secret", "a key in base64", given));
            }
            endpoint = keys.into_iter().fold(endpoint, Endpoint::secret);
        }

        if self.unsigned {
            endpoint = endpoint.unsigned();
        }
        if let Some(file) = &self.ca_file {
            endpoint = endpoint.ca(read("ca", file)?);
        }
        if let Some(timeout) = self.callback_timeout {
            endpoint = endpoint.callback_timeout(timeout);
        }
        if let Some(jobs) = self.max_accepted {
            endpoint = endpoint.max_accepted(jobs);
        }

        for (name, value) in &self.headers {
            endpoint = endpoint.header(name, value);
        }
        for (name, file) in &self.header_files {
            let text = read("header_files", file)?;
            let value = match Vec::from_iter(secret_lines(&text))[..] {
                [value] if !is_placeholder(value) => value,
                _ => {
                    let allowed = "a file with one value";
                    let given = format!("none or several for `{name}`");
                    return Err(Invalid::new("header_files", allowed, given));
                }
            };
            endpoint = endpoint.header(name, value);
        }

        Ok(endpoint)
    }
}

/// Returns the keys of a file.
///
/// Several lines may be one wrapped key. If they form a valid key when joined, that key is
/// returned. The lines are then only returned as separate keys too if each of them is a valid key.
fn keys_in(text: &str) -> Vec<String> {
    let lines = Vec::from_iter(secret_lines(text).flat_map(str::split_whitespace));
    let mut keys = Vec::new();
    for parts in wrapped(&lines) {
        let is_key = |text: &str| Secret::parse(text).is_ok();
        let whole = Some(parts.concat()).filter(|whole| parts.len() > 1 && is_key(whole));
        if whole.is_none() || parts.iter().all(|part| is_key(part)) {
            keys.extend(parts.iter().map(|part| (*part).to_owned()));
        }
        keys.extend(whole);
    }

    keys
}

/// The error does not quote the path, since it may be the secret itself.
fn read(setting: &'static str, path: &Path) -> Result<String, Invalid> {
    let invalid = |why: &dyn std::fmt::Display| {
        Invalid::new(
            setting,
            "the path of a text file",
            format!("one that cannot be read: {why}"),
        )
    };
    if unexpanded(path).is_some() {
        return Err(invalid(&"`~` and variables are not expanded"));
    }

    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(LARGEST + 1).read_to_end(&mut bytes));
    match read.map_err(|error| invalid(&error))? as u64 {
        ..=LARGEST => decode_text(&bytes).map_err(|error| invalid(&error)),
        _ => Err(invalid(&"larger than 1 MiB")),
    }
}
