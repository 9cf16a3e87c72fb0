//! Loads the configuration from a file and environment variables.

mod names;
mod queue_lists;

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    fmt::Write,
    fs,
    io::{self, Read},
    path::Path,
};

use config::{Environment, File, FileFormat};
use serde::de::DeserializeOwned;
use serde_json::{Number, Value};
use serde_path_to_error::Segment;

use super::{
    Config, ConfigError, DEFAULT_FILE, DriverTables, FILE_VARIABLE, bare, decode_text,
    limits::RawLimit, parse_flag, raw::RawConfig, secrets::is_secret, settings::Sources,
    unexpanded,
};
use crate::{driver::tables as driver_tables, error::Result};
use names::take_respelt;
use queue_lists::{QueueList, take_lists};

pub(super) const PREFIX: &str = "GOQUEUE_";
/// Variables that are not settings: those of the tests and of the dashboard.
const OTHERS: [&str; 2] = ["GOQUEUE_TEST_", "GOQUEUE_WEB_"];
/// The tables of the runtime. Each registered driver has one of its own.
const TABLES: &[&str] = &[
    "worker",
    "worker.queues",
    "worker.queue_concurrency",
    "retry",
    "dead_letter",
    "state",
    "finished",
    "limits",
    "encryption",
    "encryption.keys",
];
/// The tables of `goqueue serve`. Other programs accept them unread, so that all can share one
/// file.
const SERVICE_TABLES: [&str; 2] = ["serve", "forward"];
/// The maximum nesting of a variable. No setting is nested as deeply, and the `config` crate
/// recurses once per level.
const DEEPEST: usize = 16;
/// The maximum size of the file, in MiB.
const LARGEST: u64 = 4;

/// Looks up where a key was set.
type Origin<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) fn from_environment(
    variables: impl Iterator<Item = (OsString, OsString)>,
    file: Option<&Path>,
) -> Result<Config> {
    let mut named = None;
    let mut settings = BTreeMap::new();
    for (name, value) in variables {
        let Some(name) = name.to_str().filter(|name| name.starts_with(PREFIX)) else {
            continue;
        };
        if name.matches("__").count() > DEEPEST {
            let problem = format!("expected at most {DEEPEST} `__` separators in a variable name");
            return Err(ConfigError::new("", problem).into());
        }

        // A trailing line end comes from a `.env` file with CRLF, or from a secret that was stored
        // with one.
        let value = match value.to_str() {
            Some(text) if is_service_link(name, text) => continue,
            Some(text) => text.trim_end_matches(['\r', '\n']).into(),
            None => value,
        };

        if name == FILE_VARIABLE {
            named = Some(value);
        } else if !OTHERS.iter().any(|prefix| name.starts_with(prefix)) {
            let value = value.into_string().map_err(|_| ConfigError {
                key: key_of(name),
                origin: Some(name.into()),
                problem: "value is not valid UTF-8".into(),
            })?;
            settings.insert(name.to_owned(), value);
        }
    }

    let lists = take_lists(&mut settings)?;
    // Rejects a variable for a whole table before the merge, where it could lose against a variable
    // for a key inside that table.
    for (name, value) in &settings {
        check_table(&key_of(name), &value.as_str().into(), &|_| {
            Some(name.clone())
        })?;
    }

    let file = match (file, named) {
        (Some(path), _) => Some(path.to_owned()),
        (None, Some(path)) if path.is_empty() => {
            return Err(ConfigError {
                key: String::new(),
                origin: Some(FILE_VARIABLE.into()),
                problem: "expected a file path, got an empty value".into(),
            }
            .into());
        }
        (None, Some(path)) => Some(path.into()),
        (None, None) => Some(Path::new(DEFAULT_FILE).to_owned()).filter(|path| path.exists()),
    };

    let mut layers = config::Config::builder();
    if let Some(path) = &file {
        layers = layers.add_source(file_source(path)?);
    }

    let of_file = |_: &str| file.as_ref().map(|path| path.display().to_string());
    let respelt = take_respelt(&mut settings, &merge(layers.clone(), &of_file)?)?;
    let keys = settings.keys().rev().map(|name| (key_of(name), name));
    let keys = keys.chain(
        respelt
            .iter()
            .map(|one| (one.path.join("."), &one.variable)),
    );
    let variables = BTreeMap::from_iter(lists.iter().flat_map(QueueList::keys).chain(keys));

    layers = layers.add_source(
        Environment::with_prefix("GOQUEUE")
            .prefix_separator("_")
            .separator("__")
            .source(Some(settings.clone().into_iter().collect())),
    );

    let origin = |key: &str| match variables.get(key) {
        Some(name) => Some((*name).clone()),
        None => of_file(key),
    };

    let mut value = merge(layers, &origin)?;
    for list in &lists {
        list.replace_in(&mut value);
    }
    for variable in &respelt {
        variable.apply(&mut value);
    }

    finish(value, &origin)
}

pub(super) fn from_file(path: &Path) -> Result<Config> {
    let layers = config::Config::builder().add_source(file_source(path)?);
    let origin = |_: &str| Some(path.display().to_string());
    finish(merge(layers, &origin)?, &origin)
}

pub(super) fn from_toml(text: &str) -> Result<Config> {
    let layers = config::Config::builder().add_source(File::from_str(text, FileFormat::Toml));
    finish(merge(layers, &|_| None)?, &|_| None)
}

/// Returns whether Kubernetes sets this variable for a service such as `goqueue` or
/// `goqueue-redis`.
fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<_> = name.split('_').collect();
    let is_address = |words: &[&str]| matches!(words, ["SERVICE", "HOST" | "PORT"]);
    let is_port = |words: &[&str]| matches!(words, ["PORT", _, "TCP" | "UDP" | "SCTP"]);
    // `GOQUEUE_REDIS_PORT=6379` is a mistaken setting.
    let is_link = matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _)));

    !name.contains("__")
        && (name == "GOQUEUE_PORT"
            || (name.ends_with("_PORT") && is_link)
            || words.windows(2).any(is_address)
            || words.windows(3).any(is_port))
}

/// Converts `GOQUEUE_WORKER__LEASE` to `worker.lease`.
fn key_of(variable: &str) -> String {
    variable[PREFIX.len()..]
        .to_ascii_lowercase()
        .replace("__", ".")
}

/// Reads the file here, since the `config` crate does not report why a file cannot be read.
fn file_source(path: &Path) -> Result<File<config::FileSourceString, FileFormat>, ConfigError> {
    let fail = |problem: String| ConfigError {
        key: String::new(),
        origin: Some(path.display().to_string()),
        problem,
    };

    let text = read_text(path).map_err(|error| {
        let base = match env::current_dir() {
            Ok(directory) if path.is_relative() => {
                format!(" (relative to {})", directory.display())
            }
            _ => String::new(),
        };
        fail(format!("failed to read file{base}: {error}"))
    })?;

    Ok(File::from_str(&text, FileFormat::Toml))
}

fn read_text(path: &Path) -> io::Result<String> {
    if let Some(problem) = unexpanded(path) {
        return Err(io::Error::other(problem));
    }

    let mut bytes = Vec::new();
    let mut file = fs::File::open(path)?.take((LARGEST << 20) + 1);
    file.read_to_end(&mut bytes)?;

    if file.limit() == 0 {
        return Err(io::Error::other(format!("expected at most {LARGEST} MiB")));
    }

    decode_text(&bytes)
}

/// Returns the settings of all sources as one value.
fn merge(
    layers: config::ConfigBuilder<config::builder::DefaultState>,
    origin: Origin<'_>,
) -> Result<Value, ConfigError> {
    let broken = |error: config::ConfigError| ConfigError {
        key: String::new(),
        origin: origin(""),
        problem: without_source(&error.to_string()),
    };

    layers
        .build()
        .and_then(|c| c.try_deserialize())
        .map_err(broken)
}

fn finish(mut value: Value, origin: Origin<'_>) -> Result<Config> {
    for table in tables() {
        if let Some(given) = value.pointer(&format!("/{}", table.replace('.', "/"))) {
            check_table(table, given, origin)?;
        }
    }

    let mut sources = Sources::default();
    sources.add_all(&value, origin);
    let drivers = take_driver_tables(&mut value, origin)?;

    // Reads the limits one by one first, since each variable with a number makes `read` start over.
    let limits = value.get_mut("limits").and_then(Value::as_object_mut);
    for (name, limit) in limits.into_iter().flatten() {
        read::<RawLimit>(limit, &format!("limits.{name}"), origin)?;
    }

    let raw: RawConfig = read(&mut value, "", origin)?;
    let config = Config::try_from(raw).map_err(|mut error| {
        error.origin = origin(&error.key);
        error
    })?;

    Ok(Config {
        tables: drivers,
        sources,
        ..config
    })
}

/// Returns the keys of all tables.
fn tables() -> impl Iterator<Item = &'static str> {
    TABLES.iter().copied().chain(foreign_tables())
}

/// Returns the keys of the tables that other crates read.
fn foreign_tables() -> impl Iterator<Item = &'static str> {
    SERVICE_TABLES.into_iter().chain(driver_tables())
}

/// Moves the tables of other crates out of `value`. A driver deserializes its own when it connects.
fn take_driver_tables(value: &mut Value, origin: Origin<'_>) -> Result<DriverTables, ConfigError> {
    let mut taken = BTreeMap::new();
    let Some(settings) = value.as_object_mut() else {
        return Ok(DriverTables(taken));
    };

    for name in foreign_tables() {
        if let Some(table) = settings.remove(name) {
            taken.insert(name.into(), table);
        }
    }

    let is_unknown =
        |(key, value): &(&String, &Value)| value.is_object() && !TABLES.contains(&key.as_str());
    if let Some((key, _)) = settings.iter().find(is_unknown) {
        let expected: Vec<_> = tables().map(|table| format!("`{table}`")).collect();
        let problem = format!("unknown table, expected one of {}", expected.join(", "));
        return Err(ConfigError {
            key: key.clone(),
            origin: origin(key),
            problem,
        });
    }

    Ok(DriverTables(taken))
}

/// Removes the source line that the TOML parser quotes, since it may contain a password. Quoted
/// lines begin with an optional line number and a `|`.
fn without_source(message: &str) -> String {
    let is_quote = |line: &&str| {
        let rest = line
            .trim_start()
            .trim_start_matches(|c: char| c.is_ascii_digit());
        rest.trim_start().starts_with('|')
    };

    let lines: Vec<_> = message
        .lines()
        .filter(|line| !is_quote(line))
        .map(str::trim)
        .collect();
    lines.join(": ")
}

/// Rejects a single value in place of a table, most often the backend's URL.
fn check_table(key: &str, given: &Value, origin: Origin<'_>) -> Result<(), ConfigError> {
    if given.is_object() || !tables().any(|table| table == key) {
        return Ok(());
    }

    let given = match given {
        Value::String(text) if text.contains("://") => {
            "a URL; set the backend's URL in `driver` (variable `GOQUEUE_DRIVER`)"
        }
        Value::Array(_) => "a list",
        _ => "a single value",
    };
    Err(ConfigError {
        key: key.into(),
        origin: origin(key),
        problem: format!("expected a table, such as `{{ name = 1 }}`, got {given}"),
    })
}

/// Deserializes `value` as a `T` whose keys are under `prefix`. Changes variables to the types of
/// their settings.
pub(super) fn read<T: DeserializeOwned>(
    value: &mut Value,
    prefix: &str,
    origin: Origin<'_>,
) -> Result<T, ConfigError> {
    loop {
        let error = match serde_path_to_error::deserialize(value.clone()) {
            Ok(read) => return Ok(read),
            Err(error) => error,
        };

        let path = error.path().to_string();
        let key = match (prefix, path.as_str()) {
            ("", path) => path.to_owned(),
            (prefix, ".") => prefix.to_owned(),
            (prefix, path) => format!("{prefix}.{path}"),
        };

        // Variables are text. Only the target type tells whether `2024` is a number or a string.
        let is_variable = || origin(&key).is_some_and(|origin| origin.starts_with(PREFIX));
        if let Some(text) = at(value, error.path()).filter(|_| is_variable())
            && let Some(meant) = text.as_str().and_then(|text| reread(text, error.inner()))
        {
            *text = meant;
            continue;
        }

        let mut said = in_words(error.inner().to_string());
        if let Some(meant) = meant(&path).filter(|_| prefix.is_empty()) {
            let _ = write!(said, "; did you mean {meant}?");
        }
        // The message about an unknown field lists field names and contains no value.
        let problem = if is_secret(&key) && !said.starts_with("unknown field `") {
            "invalid value (not shown, since it may be a secret)".into()
        } else {
            said
        };

        return Err(ConfigError {
            origin: origin(&key),
            key,
            problem,
        });
    }
}

fn at<'a>(value: &'a mut Value, path: &serde_path_to_error::Path) -> Option<&'a mut Value> {
    path.iter().try_fold(value, |value, segment| match segment {
        Segment::Map { key } => value.get_mut(key),
        _ => None,
    })
}

/// Reinterprets the text of a variable that has failed to deserialize: without quotes, as a flag,
/// in lower case, or as a number.
fn reread(text: &str, error: &serde_json::Error) -> Option<Value> {
    let error = error.to_string();
    let lower = text.to_ascii_lowercase();

    if bare(text) != text {
        Some(bare(text).into())
    } else if error.ends_with("expected a boolean") {
        parse_flag(text).map(Value::from)
    } else if error.starts_with("unknown variant") && lower != text {
        Some(lower.into())
    } else {
        number_or_boolean(text)
    }
}

fn number_or_boolean(text: &str) -> Option<Value> {
    let whole = || text.parse::<i64>().ok().map(Value::from);
    let number = || Number::from_f64(text.parse().ok()?).map(Value::from);
    let boolean = text.to_ascii_lowercase().parse::<bool>().ok();
    boolean.map(Value::from).or_else(whole).or_else(number)
}

/// Suggests `worker.lease` for `worker_lease`, with its variable, which needs two `_`.
fn meant(key: &str) -> Option<String> {
    let in_table = |table| Some((table, key.strip_prefix(table)?.strip_prefix('_')?));
    let (table, key): (&str, &str) = tables().find_map(in_table)?;
    let variable = format!("{PREFIX}{table}__{key}").to_ascii_uppercase();
    Some(format!("`{table}.{key}` (variable `{variable}`)"))
}

/// Descriptions of Rust types for users who do not write Rust.
const TYPES: [(&str, &str); 7] = [
    ("expected a map", "expected a table, such as `{ name = 1 }`"),
    ("expected u8", "expected an integer from 0 to 255"),
    ("expected u16", "expected an integer from 0 to 65535"),
    ("expected u32", "expected an integer from 0 to 4294967295"),
    ("expected u64", "expected a non-negative integer"),
    ("expected usize", "expected a non-negative integer"),
    ("expected f64", "expected a number"),
];

fn in_words(message: String) -> String {
    // Values pass through JSON, where `inf` and `nan` become null. TOML itself has no null.
    if message == "invalid type: null, expected f64" {
        return "invalid value: inf or nan, expected a finite number".into();
    }

    let replaced = TYPES
        .iter()
        .find_map(|(of_rust, words)| Some(message.strip_suffix(of_rust)?.to_owned() + words));
    replaced.unwrap_or(message)
}

#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod mistakes;
#[cfg(test)]
mod spellings;
#[cfg(test)]
mod tests;
