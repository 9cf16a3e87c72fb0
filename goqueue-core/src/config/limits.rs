//! The tables `[limits.NAME]`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{
    ConfigError, bare,
    limit::{Limit, check_all},
};
use crate::job::rate::Rate;

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a table with `queues`, and `concurrency` or `rate`"
)]
pub(super) struct RawLimit {
    /// The queues whose jobs count towards this limit, as a list. In a variable, separate them with
    /// commas. Required.
    queues: Option<Queues>,
    /// How many jobs of the limit's queues may run at a time. Default: no limit.
    concurrency: Option<u32>,
    /// How often jobs of the limit's queues may start: `"90/10s"` allows 90 in any 10 seconds.
    /// Default: no limit.
    rate: Option<Rate>,
    /// How many units, such as tokens, handlers may take with `cx.spend`: `"60000/1m"` allows
    /// 60,000 in any minute. The window may be up to 31 days long. Needs `concurrency`. Default:
    /// none, and `cx.spend` fails.
    units: Option<Rate>,
    /// How many units the jobs of [each group](limits.md#a-budget-for-each-tenant) may take with
    /// `cx.spend`, as in `"1000000/30d"`. The window may be up to 31 days long. A limit with a budget
    /// has only `queues` beside it. Default: none.
    budget: Option<Rate>,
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
        units: raw.units,
        budget: raw.budget,
    };

    let limits = raw
        .into_iter()
        .map(|(name, raw)| (name, limit(raw)))
        .collect();
    check_all(&limits)?;
    Ok(limits)
}
