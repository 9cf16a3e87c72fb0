//! The search text and the cause of a list of jobs.

use crate::{causes::CauseKey, dashboard::RequestContext, report::json::Content};

/// What a job has to meet to be listed.
pub(crate) struct Filter<'a> {
    pub(crate) search: Option<&'a str>,
    pub(crate) cause: Option<CauseKey>,
}

impl<'a> Filter<'a> {
    pub(crate) fn new(cx: &'a RequestContext<'_>) -> Self {
        Self {
            search: cx
                .params
                .get("search")
                .map(str::trim)
                .filter(|text| !text.is_empty()),
            cause: cx.params.cause(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.search.is_none() && self.cause.is_none()
    }

    pub(crate) fn has_cause(&self, body: &[u8], error: &str) -> bool {
        let cause = self.cause.as_ref();
        cause.is_none_or(|cause| CauseKey::new(body, error) == *cause)
    }

    /// Searches what is shown and not what is stored, which would confirm guesses of hidden values.
    pub(crate) fn has_text(&self, id: &str, error: &str, content: &Content) -> bool {
        let Some(search) = self.search else {
            return true;
        };
        if let Some((path, value)) = search
            .strip_prefix("payload.")
            .and_then(|condition| condition.split_once('='))
        {
            let payload = content.payload.as_ref();
            let payload = payload.and_then(|payload| serde_json::from_str(payload.get()).ok());
            let payload: serde_json::Value = payload.unwrap_or_default();
            let found = payload.pointer(&format!("/{}", path.trim().replace('.', "/")));
            let found = found.map(|found| match found {
                serde_json::Value::String(text) => text.clone(),
                other => other.to_string(),
            });
            return found.as_deref() == Some(value.trim());
        }
        let search = search.to_lowercase();
        let name = content.name.as_deref().unwrap_or_default();
        let payload = content.payload.as_ref().map(|payload| payload.get());
        let others = [
            payload,
            content.unique_key.as_deref(),
            content.ordering_key.as_deref(),
        ];
        [id, error, name]
            .into_iter()
            .chain(others.into_iter().flatten())
            .chain(content.tags.iter().map(String::as_str))
            .any(|text| text.to_lowercase().contains(&search))
    }

    /// Returns whether a job that [has the text](Self::has_text) is meant by a change of all matches. A part of a tag, a key or an id is not
    /// enough, also where an error or a payload quotes one: `customer:7` must leave `customer:71` alone.
    pub(crate) fn selects(&self, id: &str, error: &str, content: &Content) -> bool {
        let Some(search) = self.search else {
            return true;
        };
        let keys = [&content.unique_key, &content.ordering_key];
        let mut wholes = content.tags.iter().chain(keys.into_iter().flatten());
        let (name, lower) = (
            content.name.as_deref().unwrap_or_default(),
            search.to_lowercase(),
        );
        let payload = content.payload.as_ref().map_or("", |payload| payload.get());
        (search.starts_with("payload.") && search.contains('='))
            || wholes.any(|whole| whole == search)
            || id == lower
            || name.to_lowercase().contains(&lower)
            || [error, payload]
                .iter()
                .any(|text| has_words(&text.to_lowercase(), &lower))
    }
}

/// Returns whether a text has these words, and not only as a part of longer ones such as `customer:7-b`.
fn has_words(text: &str, words: &str) -> bool {
    fn goes_on(mut beyond: impl Iterator<Item = char>) -> bool {
        let next = beyond
            .next()
            .filter(|next| next.is_alphanumeric() || "-_:./@#".contains(*next));
        next.is_some_and(|next| {
            next.is_alphanumeric() || beyond.next().is_some_and(char::is_alphanumeric)
        })
    }
    text.match_indices(words).any(|(at, _)| {
        !goes_on(text[..at].chars().rev()) && !goes_on(text[at + words.len()..].chars())
    })
}
