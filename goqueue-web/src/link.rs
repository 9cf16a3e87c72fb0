//! Query strings of links and forms. Links have no path, so they work wherever the dashboard is
//! mounted, and behind any proxy.
//!
//! For the same reason, a form posts to the page that it is on.

use crate::causes::CauseKey;

/// The parameters of a link or a form.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    pub(crate) fn parse(text: &[u8]) -> Self {
        let pairs = form_urlencoded::parse(text);
        Self(pairs.into_owned().collect())
    }

    /// Returns the value of a parameter, or `None` if it is missing or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    /// Like [`get`](Self::get), without the spaces around a value that a person has typed.
    pub(crate) fn typed(&self, name: &str) -> Option<&str> {
        self.get(name)
            .map(str::trim)
            .filter(|text| !text.is_empty())
    }

    /// Returns a tag or a key, which may begin or end with a space. A link has it as it is, but what a
    /// person has typed into a search form is trimmed.
    pub(crate) fn label(&self, name: &str) -> Option<&str> {
        let typed = self.typed(name)?;
        self.get(name)
            .filter(|_| !self.has("search"))
            .or(Some(typed))
    }

    /// Returns whether there is such a parameter, even if it is empty.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// Returns the cause that `name` and `error` describe, if there is one.
    pub(crate) fn cause(&self) -> Option<CauseKey> {
        let text = |name| self.get(name).unwrap_or_default().to_owned();
        self.has("error").then(|| CauseKey {
            name: text("name"),
            error: text("error"),
        })
    }

    /// Returns all values of a parameter.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let of_name = self.0.iter().filter(move |(key, _)| key == name);
        of_name.map(|(_, value)| value.as_str())
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.0.iter();
        pairs.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the link to the same page with other values of some parameters. `None` removes one.
    pub(crate) fn with(&self, changes: &[(&str, Option<&str>)]) -> String {
        let is_kept = |name: &str| changes.iter().all(|(changed, _)| *changed != name);
        let kept = self.0.iter().filter(|(name, _)| is_kept(name));
        let kept = kept.map(|(name, value)| (name.as_str(), value.as_str()));
        let new = changes
            .iter()
            .filter_map(|(name, value)| Some((*name, (*value)?)));

        link(&kept.chain(new).collect::<Vec<_>>())
    }
}

/// Returns a link with these parameters.
pub(crate) fn link(params: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::for_suffix(String::from("?"), 1);
    query.extend_pairs(params).finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_can_be_read_again() {
        let link = link(&[("queue", "a b"), ("error", "100% & \"more\"")]);
        let params = Params::parse(link.trim_start_matches('?').as_bytes());
        assert_eq!(params.get("queue"), Some("a b"));
        assert_eq!(params.get("error"), Some("100% & \"more\""));
        assert_eq!(params.get("missing"), None);

        let other = params.with(&[("error", None), ("after", Some("1"))]);
        assert_eq!(other, "?queue=a+b&after=1");
    }
}
