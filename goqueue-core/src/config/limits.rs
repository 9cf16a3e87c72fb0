//! The tables `[limits.NAME]`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{
    ConfigError, bare,
    limit::{Limit, check_all},
    rate::Rate,
};

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a table with `queues`, and `concurrency` or `rate`"
)]
pub(super) struct RawLimit {
    queues: Option<Queues>,
    concurrency: Option<u32>,
    rate: Option<Rate>,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = r#"expected a list of queues, such as ["cards", "refunds"]"#
)]
enum Queues {
    List(Vec<String>),
    /// Separated by commas, as in a variable.
    Text(String),
}

pub(super) fn read(
    raw: BTreeMap<String, RawLimit>,
) -> Result<BTreeMap<String, Limit>, ConfigError> {
    let limit = |raw: RawLimit| Limit {
        queues: match raw.queues {
            None => Vec::new(),
            Some(Queues::List(names)) => names,
            Some(Queues::Text(text)) => bare(&text)
                .split(',')
                .map(|name| name.trim().into())
                .collect(),
        },
        concurrency: raw.concurrency,
        rate: raw.rate,
    };
    let limits = raw
        .into_iter()
        .map(|(name, raw)| (name, limit(raw)))
        .collect();
    check_all(&limits)?;
    Ok(limits)
}
