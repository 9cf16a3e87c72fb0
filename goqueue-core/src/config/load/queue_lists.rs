//! Variables that replace a whole table of queues, such as `GOQUEUE_WORKER__QUEUES="video=3,mail"`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{ConfigError, bare, key_of};
use crate::job::QueueName;

/// The keys of these tables in `[worker]`, each with the default for a queue that is listed without
/// a number.
const TABLES: [(&str, Option<&str>); 2] = [("queues", Some("1")), ("queue_concurrency", None)];

/// A variable with a list of queues.
pub(super) struct QueueList {
    variable: String,
    table: &'static str,
    /// The numbers are still text, as in any variable.
    queues: Map<String, Value>,
}

impl QueueList {
    /// Returns the keys that it sets, each with the name of the variable.
    pub(super) fn keys(&self) -> impl Iterator<Item = (String, &String)> {
        let key = |queue: &String| (format!("worker.{}.{queue}", self.table), &self.variable);
        self.queues.keys().map(key)
    }

    pub(super) fn replace_in(&self, settings: &mut Value) {
        let worker = settings
            .as_object_mut()
            .map(|all| all.entry("worker").or_insert(json!({})));

        // A single value in place of the table is reported later.
        if let Some(Value::Object(worker)) = worker {
            worker.insert(self.table.into(), self.queues.clone().into());
        }
    }
}

/// Removes and returns the variables with lists.
pub(super) fn take_lists(
    variables: &mut BTreeMap<String, String>,
) -> Result<Vec<QueueList>, ConfigError> {
    let mut lists = Vec::new();
    for (table, default) in TABLES {
        let key = format!("worker.{table}");
        let Some((variable, text)) = variables
            .extract_if(.., |name, _| key_of(name) == key)
            .next()
        else {
            continue;
        };

        let fail = |problem: String| ConfigError {
            key: key.clone(),
            origin: Some(variable.clone()),
            problem,
        };

        let inside = format!("{key}.");
        if let Some(other) = variables
            .keys()
            .find(|name| key_of(name).starts_with(&inside))
        {
            return Err(fail(format!(
                "expected either this list or `{other}`, got both"
            )));
        }

        // The text is not quoted, since a URL with a password may have ended up in this variable.
        let expected = "expected a list of different queues, such as `video=2,mail=5`";
        let queues = parse(&text, default).ok_or_else(|| fail(expected.into()))?;
        lists.push(QueueList {
            variable,
            table,
            queues,
        });
    }

    Ok(lists)
}

/// Parses a list, which may have the braces of a table in the file.
fn parse(text: &str, default: Option<&str>) -> Option<Map<String, Value>> {
    let text = bare(text);
    let in_braces = text
        .strip_prefix('{')
        .and_then(|rest| rest.strip_suffix('}'));

    let mut queues = Map::new();
    for entry in in_braces.unwrap_or(text).trim().split_terminator(',') {
        // In `mail,3`, which is how Sidekiq writes it, the number is not meant as a queue.
        let default = default.filter(|_| entry.trim().parse::<u32>().is_err());
        let (name, number) = entry.split_once('=').or(Some(entry).zip(default))?;
        let name = QueueName::new(bare(name)).ok()?;
        if queues.insert(name.into(), bare(number).into()).is_some() {
            return None;
        }
    }

    (!queues.is_empty()).then_some(queues)
}

#[cfg(test)]
mod tests {
    use crate::config::load::tests::{from_environment, variables};

    #[test]
    fn a_list_replaces_the_queues_of_the_file_and_a_single_queue_is_added() {
        let file = std::env::temp_dir().join(format!("goqueue-{}.toml", crate::JobId::new()));
        std::fs::write(
            &file,
            "worker = { queues = { mail = 2 }, queue_concurrency = { mail = 4 } }",
        )
        .unwrap();

        let load = |name: &str, value| {
            let name = format!("GOQUEUE_WORKER__{name}");
            from_environment(variables(&[
                ("GOQUEUE_CONFIG", file.to_str().unwrap()),
                (&name, value),
            ]))
        };

        for (name, value, expected) in [
            ("QUEUES", "video", "video=1 mail=4"),
            (
                "QUEUES",
                "\"Video-HD.v2 = 3, mail,\"\r\n",
                "Video-HD.v2=3 mail=1 mail=4",
            ),
            ("QUEUES", "{ video = 3 }", "video=3 mail=4"),
            ("QUEUES__VIDEO", "1", "mail=2 video=1 mail=4"),
            ("QUEUE_CONCURRENCY", "video=2", "mail=2 video=2"),
            ("QUEUE_CONCURRENCY__MAIL", "9", "mail=2 mail=9"),
        ] {
            let config = load(name, value).unwrap();
            let weights = config
                .worker
                .queues
                .iter()
                .map(|(name, weight)| format!("{name}={weight}"));
            let slots = config
                .worker
                .queue_concurrency
                .iter()
                .map(|(name, jobs)| format!("{name}={jobs}"));

            assert_eq!(Vec::from_iter(weights.chain(slots)).join(" "), expected);
            assert_eq!(
                config.variable_of("worker.queues").is_some(),
                name.starts_with("QUEUES")
            );
        }

        for value in ["", "a b", "a,a", "a=0", "a=x", "a=1001", "a,,b", "a,3"] {
            let error = load("QUEUES", value).unwrap_err().to_string();
            assert!(error.contains("(GOQUEUE_WORKER__QUEUES)"), "{error}");
        }
        assert!(load("QUEUE_CONCURRENCY", "video").is_err());

        std::fs::remove_file(file).unwrap();
    }
}
