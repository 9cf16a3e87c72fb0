//! Parsing of `#[job(…)]`.

use std::time::Duration;

use proc_macro2::{Span, TokenStream};
use syn::{
    Attribute, Error, Expr, Ident, LitStr, Path, Result, Token,
    ext::IdentExt as _,
    parse::{Parse, ParseStream},
    punctuated::Punctuated,
};

use crate::{
    bulk::Bulk, key::KeyExpression, name::Name, output, retry::Retry, routing::Routing, tag::Tag,
    value::Value,
};

/// All attributes, each with an example.
const ALLOWED: [(&str, &str); 30] = [
    ("name", r#"name = "mail.welcome""#),
    ("aliases", r#"aliases = ["mail.hello"]"#),
    ("queue", r#"queue = "mail""#),
    ("max_attempts", "max_attempts = 5"),
    ("timeout", r#"timeout = "30s""#),
    ("backoff", r#"backoff = "exponential""#),
    ("initial_delay", r#"initial_delay = "2s""#),
    ("multiplier", "multiplier = 2.0"),
    ("max_delay", r#"max_delay = "10m""#),
    ("jitter", "jitter = 0.1"),
    ("unique", "unique"),
    ("unique_by", r#"unique_by = "self.user_id""#),
    ("unique_key", r#"unique_key = "self.user_id""#),
    ("unique_for", r#"unique_for = "1h""#),
    (
        "unique_until_started",
        r#"unique_by = "self.id", unique_until_started"#,
    ),
    ("ordering_key", r#"ordering_key = "self.account""#),
    ("priority", r#"priority = "high""#),
    ("group", r#"group = "self.tenant""#),
    ("group_concurrency", "group_concurrency = 5"),
    ("group_rate", r#"group_rate = "10/s""#),
    ("tag", r#"tag = "order:{self.order}""#),
    ("cron", r#"cron = "0 3 * * *""#),
    ("timezone", r#"timezone = "Europe/Berlin""#),
    ("output", "output = Receipt"),
    ("on_dead", "on_dead = OpenTicket"),
    ("tracked", r#"tracked = "1h""#),
    ("bulk", "bulk = 500"),
    ("bulk_wait", r#"bulk_wait = "200ms""#),
    ("register", "register = false"),
    ("crate", r#"crate = "my_crate::goqueue""#),
];

/// The options of a job type.
#[derive(Default)]
pub(crate) struct Attributes {
    pub(crate) name: Option<Setting<Name>>,
    pub(crate) aliases: Option<Setting<Vec<String>>>,
    pub(crate) queue: Option<Setting<TokenStream>>,
    pub(crate) max_attempts: Option<Setting<u32>>,
    pub(crate) timeout: Option<Setting<Duration>>,
    pub(crate) retry: Retry,
    pub(crate) routing: Routing,
    unique: Option<Setting<bool>>,
    pub(crate) unique_by: Option<Setting<KeyExpression>>,
    pub(crate) unique_key: Option<Setting<KeyExpression>>,
    pub(crate) unique_for: Option<Setting<Duration>>,
    pub(crate) unique_until_started: Option<Setting<bool>>,
    pub(crate) ordering_key: Option<Setting<KeyExpression>>,
    pub(crate) tags: Vec<Tag>,
    pub(crate) cron: Option<Setting<LitStr>>,
    pub(crate) timezone: Option<Setting<LitStr>>,
    /// A type, as verbatim tokens.
    pub(crate) output: Option<Setting<Expr>>,
    /// A type, as verbatim tokens.
    pub(crate) on_dead: Option<Setting<Expr>>,
    pub(crate) tracked: Option<Setting<Duration>>,
    pub(crate) bulk: Bulk,
    pub(crate) register: Option<Setting<bool>>,
    krate: Option<Setting<Path>>,
    /// Messages with the span of the value that they are about.
    pub(crate) warnings: Vec<LitStr>,
}

/// A value with its key, for errors that point at the key.
pub(crate) struct Setting<T> {
    pub(crate) key: Ident,
    pub(crate) value: T,
}

impl Attributes {
    /// Parses all attributes and reports all errors at once.
    pub(crate) fn read(attributes: &[Attribute]) -> Result<Self> {
        let mut all = Self::default();
        let mut problems = Problems::default();

        for attribute in attributes
            .iter()
            .filter(|attribute| attribute.path().is_ident("job"))
        {
            match attribute.parse_args_with(Punctuated::<Entry, Token![,]>::parse_terminated) {
                Ok(entries) => entries
                    .into_iter()
                    .for_each(|entry| problems.note(all.set(entry))),
                Err(problem) => problems.note(Err(problem)),
            }
        }

        problems.note(all.check());
        problems.into_result()?;
        Ok(all)
    }

    /// Returns the path of the facade crate.
    pub(crate) fn krate(&self) -> Path {
        match &self.krate {
            Some(setting) => setting.value.clone(),
            None => syn::parse_quote!(::goqueue),
        }
    }

    /// Returns whether jobs are unique by their whole payload.
    pub(crate) fn is_unique(&self) -> bool {
        self.unique.as_ref().is_some_and(|setting| setting.value)
    }

    pub(crate) fn is_registered(&self) -> bool {
        self.register.as_ref().is_none_or(|setting| setting.value)
    }

    fn set(&mut self, Entry { key, value }: Entry) -> Result<()> {
        match key.to_string().as_str() {
            "name" => put(&mut self.name, key, Name::read(&value)),
            "aliases" => put(&mut self.aliases, key, value.job_names()),
            "queue" => put(&mut self.queue, key, value.queue()),
            "max_attempts" => put(&mut self.max_attempts, key, value.attempts()),
            "timeout" => put(&mut self.timeout, key, value.timeout()),
            "backoff" => put(&mut self.retry.backoff, key, value.backoff()),
            "initial_delay" => put(&mut self.retry.initial_delay, key, value.duration()),
            "multiplier" => put(&mut self.retry.multiplier, key, value.number(1.0, None)),
            "max_delay" => put(&mut self.retry.max_delay, key, value.duration()),
            "jitter" => put(&mut self.retry.jitter, key, value.number(0.0, Some(1.0))),
            "unique" => put(&mut self.unique, key, value.flag()),
            "unique_by" => put(&mut self.unique_by, key, KeyExpression::read(&value)),
            "unique_key" => put(&mut self.unique_key, key, KeyExpression::read(&value)),
            "unique_for" => put(&mut self.unique_for, key, value.positive_duration()),
            "unique_until_started" => put(&mut self.unique_until_started, key, value.flag()),
            "ordering_key" => put(&mut self.ordering_key, key, KeyExpression::read(&value)),
            "priority" => put(&mut self.routing.priority, key, value.priority()),
            "group" => put(&mut self.routing.group, key, KeyExpression::read(&value)),
            "group_concurrency" => put(
                &mut self.routing.concurrency,
                key,
                value.group_concurrency(),
            ),
            "group_rate" => put(&mut self.routing.rate, key, value.group_rate()),
            "tag" if self.tags.len() == 8 => Err(Error::new(key.span(), "expected at most 8 tags")),
            "tag" => Tag::read(&value).map(|tag| self.tags.push(tag)),
            "cron" => put(&mut self.cron, key, value.text().cloned()),
            "timezone" => put(&mut self.timezone, key, value.text().cloned()),
            "output" => put(&mut self.output, key, Ok(value.expr)),
            "on_dead" => put(&mut self.on_dead, key, Ok(value.expr)),
            "tracked" => put(&mut self.tracked, key, value.positive_duration()),
            "bulk" => put(&mut self.bulk.most, key, value.bulk_size()),
            "bulk_wait" => put(&mut self.bulk.wait, key, value.duration()),
            "register" => put(&mut self.register, key, value.flag()),
            "crate" => put(&mut self.krate, key, value.path()),
            _ => Err(unknown(&key)),
        }
    }

    fn check(&self) -> Result<()> {
        self.retry.check()?;
        self.bulk.check()?;
        self.routing.check(self.ordering_key.is_some())?;

        if let (Some(Setting { key, .. }), Some(_)) = (&self.output, &self.bulk.most) {
            let problem = "expected either `output` or `bulk`, got both";
            return Err(Error::new(key.span(), problem));
        }
        if let (Some(Setting { key, .. }), None) = (&self.timezone, &self.cron) {
            let problem = "`timezone` requires a schedule: add `cron = \"0 3 * * *\"`";
            return Err(Error::new(key.span(), problem));
        }

        if let (Some(Setting { key, .. }), Some(_)) = (&self.unique_key, &self.unique_by) {
            let problem = "expected either `unique_by` or `unique_key`, got both";
            return Err(Error::new(key.span(), problem));
        }
        let unique = self.unique_by.as_ref().or(self.unique_key.as_ref());
        if let (Some(Setting { key, .. }), true) = (unique, self.is_unique()) {
            let problem = format!("expected either `unique` or `{key}`, got both");
            return Err(Error::new(key.span(), problem));
        }

        let hold = self.unique_for.as_ref().map(|setting| &setting.key);
        let until_started = self
            .unique_until_started
            .as_ref()
            .filter(|setting| setting.value);
        let until_started = until_started.map(|setting| &setting.key);
        if let (Some(key), None, false) = (hold.or(until_started), unique, self.is_unique()) {
            let problem =
                format!("`{key}` requires a unique key: add `unique_by = \"self.user_id\"`");
            return Err(Error::new(key.span(), problem));
        }

        let group = self.routing.group.as_ref().map(|setting| &setting.key);
        if let (Some(key), Some(other)) = (until_started, hold.or(group)) {
            let problem = format!("expected either `{key}` or `{other}`, got both");
            return Err(Error::new(key.span(), problem));
        }

        Ok(())
    }
}

fn put<T>(place: &mut Option<Setting<T>>, key: Ident, value: Result<T>) -> Result<()> {
    if place.is_some() {
        return Err(Error::new(
            key.span(),
            format!("duplicate attribute `{key}`"),
        ));
    }

    *place = Some(Setting { key, value: value? });
    Ok(())
}

/// One `key = value`.
struct Entry {
    key: Ident,
    value: Value,
}

impl Parse for Entry {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        // `crate` is a keyword.
        let key = input
            .call(Ident::parse_any)
            .map_err(|error| Error::new(error.span(), format!("expected one of {}", allowed())))?;
        let known = ALLOWED.iter().find(|(known, _)| key == known);
        let (attribute, example) = known.ok_or_else(|| unknown(&key))?;

        let has_value = input.parse::<Option<Token![=]>>()?.is_some();
        let expr = if has_value && (key == "output" || key == "on_dead") {
            output::parse_type(input, example)?
        } else if has_value {
            input.parse::<Expr>()?
        } else if key == "unique" || key == "unique_until_started" {
            syn::parse_quote!(true)
        } else {
            let problem = format!("`{key}` needs a value: write it as `{example}`");
            return Err(Error::new(key.span(), problem));
        };

        Ok(Self {
            key,
            value: Value {
                expr,
                attribute,
                example,
            },
        })
    }
}

fn unknown(key: &Ident) -> Error {
    Error::new(
        key.span(),
        format!("unknown attribute `{key}`: expected one of {}", allowed()),
    )
}

fn allowed() -> String {
    ALLOWED.map(|(known, _)| format!("`{known}`")).join(", ")
}

/// Collected errors, so that all of them are reported at once.
#[derive(Default)]
pub(crate) struct Problems(Option<Error>);

impl Problems {
    pub(crate) fn note(&mut self, result: Result<()>) {
        match (&mut self.0, result) {
            (_, Ok(())) => {}
            (Some(known), Err(new)) => known.combine(new),
            (none, Err(new)) => *none = Some(new),
        }
    }

    pub(crate) fn add(&mut self, span: Span, problem: &str) {
        self.note(Err(Error::new(span, problem)));
    }

    pub(crate) fn into_result(self) -> Result<()> {
        self.0.map_or(Ok(()), Err)
    }
}
