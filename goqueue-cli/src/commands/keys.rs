//! `goqueue encryption off`, and what `goqueue doctor` says about encryption keys.

use std::time::Duration;

use goqueue::{
    Queue,
    driver::Finding,
    key_usage::{KeyUsage, Uses},
};

use crate::{
    backend::Backend,
    failure::Result,
    output::{self, human::counted},
};

const CHECK: &str = "encryption";
/// The longest time for reading what is stored.
const TIME: Duration = Duration::from_secs(30);

pub(super) async fn turn_off(backend: &Backend) -> Result {
    backend.queue().stop_requiring_encryption().await?;
    output::text("programs without keys may enqueue again, until a program encrypts\n")
}

/// Reports the use of each encryption key. The check reads all jobs, so it is skipped without
/// `[encryption]`.
pub(super) async fn diagnose(queue: &Queue) -> Vec<Finding> {
    let mut names = Vec::new();
    let mut write = String::new();
    for setting in queue.config().settings() {
        if let Some(name) = setting.key.strip_prefix("encryption.keys.") {
            names.push(name.to_owned());
        } else if setting.key == "encryption.write" {
            write = setting.value;
        }
    }

    let read = async {
        if !names.is_empty() {
            return Ok(findings(&names, &write, &queue.key_usage(TIME).await?));
        }

        let is_refused = write.is_empty() && queue.requires_encryption().await?;
        Ok(Vec::from_iter(is_refused.then(|| {
            Finding::warning(
                CHECK,
                "programs encrypt on this backend, so one with these settings cannot enqueue",
                "give it their `[encryption]`; if they have stopped encrypting, run `goqueue encryption off`",
            )
        })))
    };
    read.await.unwrap_or_else(|error: goqueue::Error| {
        vec![Finding::unknown(CHECK, error.to_string(), "run this again")]
    })
}

fn findings(names: &[String], write: &str, usage: &KeyUsage) -> Vec<Finding> {
    let mut findings = Vec::new();
    for name in names {
        let mut labels = usage.labels.iter();
        let own = labels.find(|(label, uses)| uses.is_known && key_of(label) == Some(name));
        let role = if name == write {
            "encrypts new values"
        } else {
            "only decrypts"
        };
        let used = match own {
            Some((_, uses)) => format!("is in use: {}", listed(uses)),
            None if usage.is_complete => "is not in use".into(),
            None => "was not found".into(),
        };
        findings.push(Finding::good(
            CHECK,
            format!("key `{name}` {role}, and {used}"),
        ));
    }

    for (label, uses) in usage.labels.iter().filter(|(_, uses)| !uses.is_known) {
        let (what, fix) = match key_of(label) {
            Some(name) if names.iter().any(|own| own == name) => (
                format!("another key with the name `{name}`"),
                "give all programs the same file for this key",
            ),
            Some(name) => (
                format!("the missing key `{name}`"),
                "add it to `encryption.keys`: workers without it leave these jobs waiting",
            ),
            None => (
                format!("the codec `{label}`"),
                "check that workers have it: without it, they leave these jobs waiting",
            ),
        };
        findings.push(Finding::warning(
            CHECK,
            format!("{what} is in use: {}", listed(uses)),
            fix,
        ));
    }

    if usage.plain > 0 && names.iter().any(|name| name == write) {
        let found = format!("not encrypted: {}", counted(usage.plain, "job"));
        let fix = "if they are new, check their producers: `encryption.write`, older releases, and plain SQL";
        findings.push(Finding::warning(CHECK, found, fix));
    }

    if !usage.is_complete {
        let why = format!(
            "not everything was read: the backend cannot list it, or not within {TIME:?}, or a record is from a newer release"
        );
        let fix =
            "keep a former key for as long as jobs, dead letters and their values may be kept";
        findings.push(Finding::unknown(CHECK, why, fix));
    }

    findings
}

/// Returns the name in a label of the form `key.NAME.CHECK`.
fn key_of(label: &str) -> Option<&str> {
    Some(label.strip_prefix("key.")?.rsplit_once('.')?.0)
}

fn listed(uses: &Uses) -> String {
    let all = [
        (uses.jobs, "job"),
        (uses.dead_letters, "dead letter"),
        (uses.values, "other value"),
    ];
    let used = all.into_iter().filter(|(number, _)| *number > 0);
    Vec::from_iter(used.map(|(number, what)| counted(number, what))).join(", ")
}
