//! Checks that the queues exist and keep what goqueue stores in them.

use std::collections::{BTreeSet, HashMap};

use aws_sdk_sqs::{Client, types::QueueAttributeName as Attribute};
use futures_util::{StreamExt, stream};
use goqueue_core::{QueueName, driver::Finding};

use super::{connection::without_secrets, permissions::Refused};
use crate::{
    config::Settings,
    error::{Fault, Meaning},
    limits::{MAX_MESSAGE, RETENTION},
    names::{Kind, Names},
    permission::{ATTRIBUTES, LIST, URL},
    queues::{attributes_of_new, redrive_policy, url_of},
};

const QUEUES: &str = "queues";
const KINDS: [Kind; 2] = [Kind::Jobs, Kind::DeadLetters];
/// The most concurrent calls.
pub(super) const AT_ONCE: usize = 8;
/// The most names in one text.
const NAMED: usize = 5;

/// What the configuration requires.
pub(super) struct Wanted<'a> {
    pub(super) settings: &'a Settings,
    pub(super) region: &'a str,
    /// The queues that the configuration names.
    pub(super) served: Vec<QueueName>,
    pub(super) max_attempts: u64,
    pub(super) has_dead_letters: bool,
}

/// The result of looking for queues.
pub(super) struct Survey {
    /// For each queue of goqueue, the SQS queue for jobs and the SQS queue for dead letters.
    pub(super) pairs: Vec<[Found; 2]>,
    /// Queues with the prefix that are of the other kind, standard or FIFO.
    other_kind: Vec<String>,
    pub(super) refused: Refused,
}

/// A queue on SQS, if it exists.
pub(super) struct Found {
    on_sqs: String,
    pub(super) url: Option<String>,
    attributes: HashMap<Attribute, String>,
    /// The error if it is unknown whether the queue exists, or which attributes it has.
    fault: Option<Fault>,
}

impl Found {
    fn is_missing(&self) -> bool {
        self.url.is_none() && self.fault.is_none()
    }

    fn number(&self, name: &Attribute) -> Option<u64> {
        self.attributes.get(name)?.parse().ok()
    }
}

impl Survey {
    /// Looks for the queues of the configuration and for other queues of goqueue. Without a prefix,
    /// a queue may belong to another program, unless it has a matching dead-letter queue.
    pub(super) async fn of(client: &Client, wanted: &Wanted<'_>) -> Self {
        let names = &wanted.settings.names;
        let has_prefix = !names.prefix.is_empty();

        let mut refused = Refused::default();
        let mut call = client.list_queues().max_results(1_000);
        if has_prefix {
            call = call.queue_name_prefix(&names.prefix);
        }
        let urls = match call.send().await {
            Ok(listed) => listed.queue_urls.unwrap_or_default(),
            Err(error) => {
                refused.note(LIST, &Fault::of(QUEUES, &error));
                Vec::new()
            }
        };

        let listed: BTreeSet<_> = urls
            .iter()
            .filter_map(|url| url.rsplit('/').next())
            .collect();

        let on_sqs = |queue: &QueueName| {
            let [jobs, dead] = KINDS.map(|kind| names.on_sqs(queue, kind).ok());
            Some([jobs?, dead?])
        };
        let is_ours = |queue: &QueueName| {
            let is_listed = |on_sqs: &String| listed.contains(&**on_sqs);
            has_prefix || on_sqs(queue).is_some_and(|both| both.iter().all(is_listed))
        };
        let existing = listed
            .iter()
            .filter_map(|on_sqs| names.queue_of(on_sqs))
            .filter(is_ours);

        let mut queues: BTreeSet<_> = wanted.served.iter().cloned().chain(existing).collect();
        if queues.is_empty() && !refused.has(LIST) {
            queues.extend(QueueName::new("default"));
        }

        let pairs =
            queues
                .iter()
                .filter_map(on_sqs)
                .map(|[jobs, dead]| async move {
                    [found(client, jobs).await, found(client, dead).await]
                });
        let pairs: Vec<_> = stream::iter(pairs).buffered(AT_ONCE).collect().await;

        for fault in pairs
            .iter()
            .flatten()
            .filter_map(|found| found.fault.as_ref())
        {
            refused.note(fault.operation, fault);
        }

        let other = Names {
            is_fifo: !names.is_fifo,
            ..names.clone()
        };
        let is_other = |on_sqs: &&&str| has_prefix && other.queue_of(on_sqs).is_some();
        Self {
            other_kind: listed
                .iter()
                .filter(is_other)
                .map(ToString::to_string)
                .collect(),
            pairs,
            refused,
        }
    }
}

async fn found(client: &Client, on_sqs: String) -> Found {
    let mut found = Found {
        on_sqs,
        url: None,
        attributes: HashMap::new(),
        fault: None,
    };

    match url_of(client, &found.on_sqs, URL).await {
        Ok(url) => {
            let call = client.get_queue_attributes().queue_url(&url);
            match call.attribute_names(Attribute::All).send().await {
                Ok(answer) => found.attributes = answer.attributes.unwrap_or_default(),
                Err(error) => found.fault = Some(Fault::of(ATTRIBUTES, &error)),
            }
            found.url = Some(url);
        }
        Err(fault) if fault.meaning == Meaning::NoQueue => {}
        Err(fault) => found.fault = Some(fault),
    }

    found
}

pub(super) fn check(survey: &Survey, wanted: &Wanted<'_>) -> Vec<Finding> {
    let names = &wanted.settings.names;
    let mut findings = Vec::new();

    for queue in &wanted.served {
        if let Err(error) = names.on_sqs(queue, Kind::Jobs) {
            let fix = "rename the queue in `worker.queues`";
            findings.push(Finding::problem(QUEUES, error.to_string(), fix));
        }
    }

    for pair in &survey.pairs {
        findings.extend(missing(pair, wanted));
        for (found, kind) in pair.iter().zip(KINDS) {
            findings.extend(attributes(found, kind, wanted));
        }
    }

    if !survey.other_kind.is_empty() {
        let is_fifo = names.is_fifo;
        let other = if names.is_fifo { "standard" } else { "FIFO" };
        let others = named(survey.other_kind.iter().map(String::as_str));
        let found = format!("`sqs.fifo` is {is_fifo}, so {other} queues are not used: {others}");
        let fix = format!(
            "set `sqs.fifo = {}` to use them, or give them another prefix",
            !is_fifo
        );
        findings.push(Finding::warning("fifo", found, fix));
    }

    if survey.refused.has(URL) || (survey.refused.has(LIST) && survey.pairs.is_empty()) {
        let fix = "allow the refused actions, and run the check again";
        findings.push(Finding::unknown(QUEUES, "not all queues can be seen", fix));
    }

    if findings.is_empty() {
        let existing = survey
            .pairs
            .iter()
            .flatten()
            .filter(|found| found.url.is_some());
        let existing = named(existing.map(|found| found.on_sqs.as_str()));
        let found = if existing.is_empty() {
            "none yet; they are created when first used".into()
        } else {
            format!("{existing} in {}", wanted.region)
        };
        findings.push(Finding::good(QUEUES, found));
    }

    findings
}

fn missing([jobs, dead]: &[Found; 2], wanted: &Wanted<'_>) -> Vec<Finding> {
    let Wanted {
        settings, region, ..
    } = wanted;
    let mut findings = Vec::new();
    if settings.table.create_queues {
        return findings;
    }

    let mut add = |found: &Found, kind, consequence: &str| {
        let attributes = attributes_of_new(settings, kind).into_iter();
        let attributes: Vec<_> = attributes
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let create = [
            ("queue-name", &*found.on_sqs),
            ("attributes", &attributes.join(",")),
        ];
        let create = wanted.aws("create-queue", &create);

        let found = format!("`{}` is missing in {region}{consequence}", found.on_sqs);
        let fix = format!("`{create}`, or set `sqs.create_queues = true`");
        findings.push(Finding::problem(QUEUES, found, fix));
    };

    let is_served = wanted.served.iter().any(|queue| {
        let on_sqs = settings.names.on_sqs(queue, Kind::Jobs);
        on_sqs.is_ok_and(|on_sqs| on_sqs == jobs.on_sqs)
    });
    // Workers on another driver may store only their dead letters here.
    if is_served || !jobs.is_missing() || dead.is_missing() {
        if jobs.is_missing() {
            add(jobs, Kind::Jobs, "");
        }
        if dead.is_missing() && wanted.has_dead_letters {
            add(
                dead,
                Kind::DeadLetters,
                ": failed jobs cannot be dead-lettered and are retried forever",
            );
        }
    }

    findings
}

/// Checks the attributes of a queue. `ContentBasedDeduplication` and the visibility timeout do not
/// matter, since the driver sets them for each message.
fn attributes(queue: &Found, kind: Kind, wanted: &Wanted<'_>) -> Vec<Finding> {
    let name = &queue.on_sqs;
    let settings = wanted.settings;
    let mut findings = Vec::new();

    // A missing permission is a finding of its own.
    let is_known = |fault: &&Fault| fault.meaning == Meaning::Denied;
    if let Some(fault) = queue.fault.as_ref().filter(|fault| !is_known(fault)) {
        let fix = "fix the reported error and run the check again";
        findings.push(Finding::unknown(
            QUEUES,
            format!("`{name}`: {}", fault.text()),
            fix,
        ));
    }

    let Some(url) = &queue.url else {
        return findings;
    };

    let set = |attributes: &str| {
        let options = [("queue-url", &**url), ("attributes", attributes)];
        format!("`{}`", wanted.aws("set-queue-attributes", &options))
    };
    let is_dead = kind == Kind::DeadLetters;

    let longest = if is_dead {
        settings.dead_retention
    } else {
        *RETENTION.end()
    }
    .as_secs();
    let retention = queue.number(&Attribute::MessageRetentionPeriod);
    if let Some(retention) = retention.filter(|retention| *retention < longest) {
        let what = if is_dead {
            "dead letters"
        } else {
            "waiting jobs"
        };
        let found = format!(
            "`{name}` deletes {what} after {}, expected {}",
            days(retention),
            days(longest)
        );
        let fix = set(&format!("MessageRetentionPeriod={longest}"));
        findings.push(Finding::warning("retention", found, fix));
    }

    let max_message = queue.number(&Attribute::MaximumMessageSize);
    if let Some(bytes) = max_message.filter(|bytes| *bytes < MAX_MESSAGE as u64) {
        let consequence = if is_dead {
            "larger jobs cannot be dead-lettered and are retried forever"
        } else {
            "larger jobs are rejected"
        };
        let found = format!("`{name}` accepts up to {bytes} bytes: {consequence}");
        let fix = set(&format!("MaximumMessageSize={MAX_MESSAGE}"));
        findings.push(Finding::warning("message size", found, fix));
    }

    let policy = queue.attributes.get(&Attribute::RedrivePolicy);
    if let Some((receives, target)) = policy.and_then(|policy| redrive_policy(policy)) {
        let attempts = wanted.max_attempts;
        let fix = set(r#"{"RedrivePolicy":""}"#);
        if is_dead {
            let found = format!(
                "SQS moves dead letters of `{name}` to `{target}` after {receives} receives, and \
                 each listing is a receive"
            );
            findings.push(Finding::warning("redrive policy", found, fix));
        } else if receives <= attempts {
            let found = format!(
                "SQS moves jobs of `{name}` to `{target}` after {receives} receives; \
                 `retry.max_attempts` is {attempts}"
            );
            let fix = format!("{fix}, or raise `maxReceiveCount` well above {attempts}");
            findings.push(Finding::problem("redrive policy", found, fix));
        }
    }

    if settings.names.is_fifo && !is_dead {
        let scope = queue.attributes.get(&Attribute::DeduplicationScope);
        if scope.is_some_and(|scope| scope == "messageGroup") {
            let found = format!(
                "`{name}` deduplicates only within a message group: unique keys do not apply \
                 across ordering keys, nor to jobs without one"
            );
            let fix = set("DeduplicationScope=queue,FifoThroughputLimit=perQueue");
            let fix =
                format!("{fix}; this disables high throughput, so skip it without unique keys");
            findings.push(Finding::warning("fifo", found, fix));
        }

        let delay = queue.number(&Attribute::DelaySeconds);
        if let Some(delay) = delay.filter(|delay| *delay > 0) {
            let found = format!("`{name}` delays every job by {delay}s");
            findings.push(Finding::warning("fifo", found, set("DelaySeconds=0")));
        }
    }

    findings
}

impl Wanted<'_> {
    /// Returns a command of the AWS CLI for the configured endpoint.
    fn aws(&self, command: &str, options: &[(&str, &str)]) -> String {
        let table = &self.settings.table;
        let endpoint = table.endpoint.as_deref().map(without_secrets);
        let place = [
            ("region", Some(self.region)),
            ("endpoint-url", endpoint.as_deref()),
            ("profile", table.profile.as_deref()),
        ];
        let place = place
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)));

        let mut text = format!("aws sqs {command}");
        for (name, value) in place.chain(options.iter().copied()) {
            // Quoting fails only for a NUL, which no argument of a command can contain.
            let value = shlex::try_quote(value).unwrap_or_default();
            text += &format!(" --{name} {value}");
        }
        text
    }
}

/// Formats seconds, as days if possible.
fn days(seconds: u64) -> String {
    match seconds / 86_400 {
        days if days > 0 && seconds.is_multiple_of(86_400) => format!("{days}d"),
        _ => format!("{seconds}s"),
    }
}

/// Formats the first names, and the number of the others.
fn named<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut all: Vec<_> = names.map(|name| format!("`{name}`")).collect();
    let more = all.len().saturating_sub(NAMED);
    all.truncate(NAMED);
    let names = all.join(", ");
    if more > 0 {
        format!("{names} and {more} more")
    } else {
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_has_the_endpoint_and_is_safe_to_paste() {
        let text = "driver = \"sqs://r/shop-\"\n[sqs]\nprofile = \"it's $HOME\"\n\
                    endpoint = \"http://127.0.0.1:4566/?token=x\"";
        let settings = Settings::of(&goqueue_core::Config::from_toml(text).unwrap()).unwrap();
        let wanted = Wanted {
            settings: &settings,
            region: "eu-west-1",
            served: Vec::new(),
            max_attempts: 5,
            has_dead_letters: true,
        };

        assert_eq!(
            wanted.aws("create-queue", &[("queue-name", "shop-a")]),
            r#"aws sqs create-queue --region eu-west-1 --endpoint-url http://127.0.0.1:4566 --profile "it's "'$HOME' --queue-name shop-a"#
        );
    }

    #[test]
    fn long_lists_of_names_are_shortened() {
        let names = ["a", "b", "c", "d", "e", "f", "g"];
        assert_eq!(named(names[..1].iter().copied()), "`a`");
        assert_eq!(
            named(names.into_iter()),
            "`a`, `b`, `c`, `d`, `e` and 2 more"
        );
    }
}
