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
}
