//! Variables for limits, queues and keys, whose names may have capitals, `-` and `.`, which
//! variables cannot have.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{ConfigError, key_of};

/// The tables whose keys are names that users choose.
const TABLES: [&str; 5] = [
    "limits",
    "forward",
    "worker.queues",
    "worker.queue_concurrency",
    "encryption.keys",
];

/// A variable for an entry that the file spells in another way.
pub(super) struct Respelt {
    pub(super) variable: String,
    /// The parts of its key, as in the file.
    pub(super) path: Vec<String>,
    value: String,
}

impl Respelt {
    pub(super) fn apply(&self, mut settings: &mut Value) {
        for part in &self.path {
            // A single value in place of a table is reported later.
            let Some(table) = settings.as_object_mut() else {
                return;
            };
            settings = table.entry(part).or_insert(Value::Null);
        }

        *settings = self.value.as_str().into();
    }
}

fn as_in_variable(name: &str) -> String {
    name.to_ascii_lowercase().replace(['-', '.'], "_")
}

/// Removes and returns the variables whose entry has another spelling in `file`.
pub(super) fn take_respelt(
    variables: &mut BTreeMap<String, String>,
    file: &Value,
) -> Result<Vec<Respelt>, ConfigError> {
    let mut taken = Vec::new();
    for table in TABLES {
        let entries = file.pointer(&format!("/{}", table.replace('.', "/")));
        let mut names: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for name in entries
            .and_then(Value::as_object)
            .into_iter()
            .flat_map(|all| all.keys())
        {
            names.entry(as_in_variable(name)).or_default().push(name);
        }

        for (variable, value) in &*variables {
            let key = key_of(variable);
            let Some(rest) = key
                .strip_prefix(table)
                .and_then(|rest| rest.strip_prefix('.'))
            else {
                continue;
            };
            let (given, field) = match rest.rsplit_once('.') {
                Some((name, field)) if !table.starts_with("worker.") => (name, Some(field)),
                _ => (rest, None),
            };

            let name = match names.get(&as_in_variable(given)).map(Vec::as_slice) {
                Some(all) if all.contains(&given) && !given.contains('.') => continue,
                Some([name]) => *name,
                Some([one, other, ..]) => {
                    return Err(ConfigError {
                        problem: format!(
                            "the variable may mean `{one}` or `{other}`: rename one of them"
                        ),
                        origin: Some(variable.clone()),
                        key,
                    });
                }
                _ => continue,
            };

            let path = table.split('.').chain([name]).chain(field);
            taken.push(Respelt {
                variable: variable.clone(),
                path: path.map(String::from).collect(),
                value: value.clone(),
            });
        }
    }

    for respelt in &taken {
        variables.remove(&respelt.variable);
    }
    Ok(taken)
}
