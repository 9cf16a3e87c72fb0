//! The attributes for groups and priorities.

use std::time::Duration;

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, LitInt, Path, Result};

use crate::{attributes::Setting, key::KeyExpression, options::Field, value::Value};

#[derive(Default)]
pub(crate) struct Routing {
    pub(crate) priority: Option<Setting<TokenStream>>,
    pub(crate) group: Option<Setting<KeyExpression>>,
    pub(crate) concurrency: Option<Setting<u32>>,
    pub(crate) rate: Option<Setting<String>>,
}

impl Routing {
    pub(crate) fn check(&self, has_ordering_key: bool) -> Result<()> {
        let concurrency = self.concurrency.as_ref().map(|setting| &setting.key);
        let limit = concurrency.or(self.rate.as_ref().map(|setting| &setting.key));

        match (&self.group, limit) {
            (None, Some(key)) => Err(Error::new(
                key.span(),
                format!("`{key}` requires a group: add `group = \"self.tenant\"`"),
            )),
            (Some(group), _) if has_ordering_key => Err(Error::new(
                group.key.span(),
                "expected either `group` or `ordering_key`, got both",
            )),
            _ => Ok(()),
        }
    }

    /// Returns the options that are the same for all jobs.
    pub(crate) fn options(&self, krate: &Path) -> [Field; 3] {
        let priority = |Setting { value, .. }: &Setting<_>| quote!(#krate::Priority::#value);
        let number = |Setting { value, .. }: &Setting<_>| quote!(#value);
        let text = |Setting { value, .. }: &Setting<_>| quote!(::core::convert::From::from(#value));

        [
            ("priority", self.priority.as_ref().map(priority)),
            ("group_concurrency", self.concurrency.as_ref().map(number)),
            ("group_rate", self.rate.as_ref().map(text)),
        ]
    }
}

impl Value {
    pub(crate) fn priority(&self) -> Result<TokenStream> {
        match self.text()?.value().as_str() {
            "high" => Ok(quote!(High)),
            "normal" => Ok(quote!(Normal)),
            "low" => Ok(quote!(Low)),
            _ => Err(self.expected("`high`, `normal` or `low`")),
        }
    }

    pub(crate) fn group_concurrency(&self) -> Result<u32> {
        let expr = &self.expr;
        match syn::parse2::<LitInt>(quote!(#expr)).and_then(|number| number.base10_parse()) {
            Ok(jobs @ 1..=1_000) => Ok(jobs),
            _ => Err(self.expected("1 to 1000")),
        }
    }

    /// Validates a rate, with the same message as `goqueue-core`.
    pub(crate) fn group_rate(&self) -> Result<String> {
        let text = self.text()?.value();
        let (starts, time) = text.split_once('/').unwrap_or_default();
        let time = time.trim();

        // `10/s` means `10/1s`.
        let one = if time.starts_with(char::is_alphabetic) {
            "1"
        } else {
            ""
        };

        let times = Duration::from_millis(1)..=Duration::from_secs(7 * 86_400);
        match (
            starts.trim().parse::<u32>(),
            humantime::parse_duration(&format!("{one}{time}")),
        ) {
            (Ok(1..), Ok(time)) if times.contains(&time) => Ok(text),
            _ => {
                Err(self.expected("at least 1 start in 1ms to 7 days, such as `10/s` or `90/10m`"))
            }
        }
    }

    fn expected(&self, allowed: &str) -> Error {
        let name = self.attribute;
        let expr = &self.expr;
        Error::new_spanned(
            expr,
            format!("`{name}`: expected {allowed}, got {}", quote!(#expr)),
        )
    }
}
