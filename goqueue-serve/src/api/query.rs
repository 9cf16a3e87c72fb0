//! Refuses parameters that look like a filter or an option which the route does not have. Ignoring
//! one would widen a list or a change.

use http::Uri;
use url::form_urlencoded;

use crate::problem::Problem;

/// The parameters of all routes, and the words that callers may mistake for parameters.
const LIKELY: &str = "after cursor delay_ms dry_run error filter group id job keep keep_ms key limit name newer_than next offset \
                      older_than outcome page page_size payload per_page prefix priority queue search since state status tag until";

/// Returns whether two names differ by little more than case, punctuation, a plural or a typo.
fn is_near(given: &str, known: &str) -> bool {
    let plain = |name: &str| {
        name.to_ascii_lowercase()
            .replace(|one: char| !one.is_ascii_alphabetic(), "")
    };
    let given = plain(given);
    let known = plain(known);

    let slips = usize::from(known.len() > 2) + usize::from(known.len() > 6);
    given.len().abs_diff(known.len()) <= slips && strsim::osa_distance(&given, &known) <= slips
}

/// Refuses an unknown parameter that resembles one of `own` or `LIKELY`. Ignores other parameters,
/// such as those that a browser or a gateway adds.
pub(super) fn check(uri: &Uri, own: &[String]) -> Result<(), Problem> {
    let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    for (name, _) in pairs.filter(|(name, _)| !own.iter().any(|own| own == name)) {
        let expected = match own.iter().find(|own| is_near(&name, own)) {
            Some(own) => format!("`{own}`"),
            None if !LIKELY.split_whitespace().any(|known| is_near(&name, known)) => continue,
            None if own.is_empty() => "none".into(),
            None => format!("one of `{}`", own.join("`, `")),
        };
        return Err(Problem::bad_request(format!(
            "unknown parameter `{name}`: expected {expected}"
        )));
    }

    Ok(())
}

/// Escapes the slashes inside a key or a name again. Proxies often decode `%2F`.
pub(super) fn with_escaped_key(uri: &Uri) -> Option<Uri> {
    let (kind, rest) = uri.path().strip_prefix("/v1/")?.split_once('/')?;
    let has_action = ["/run", "/backfill", "/pause", "/resume"]
        .iter()
        .any(|end| rest.ends_with(end));
    let end = match kind {
        "schedules" if has_action => rest.rfind('/')?,
        "signals" | "messages" | "schedules" if !rest.ends_with('/') => rest.len(),
        _ => return None,
    };
    let (key, action) = rest.split_at(end);
    if !key.contains('/') {
        return None;
    }

    let key = key.replace('/', "%2F");
    let query = uri.query().unwrap_or_default();
    format!("/v1/{kind}/{key}{action}?{query}").parse().ok()
}
