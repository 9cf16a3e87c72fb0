//! Parsing and validation of attribute values.

use std::{fmt::Display, time::Duration};

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, Expr, ExprLit, ExprUnary, Lit, LitStr, Path, Result, UnOp};

/// The value of an attribute, with an example.
pub(crate) struct Value {
    pub(crate) expr: Expr,
    pub(crate) attribute: &'static str,
    pub(crate) example: &'static str,
}

/// The values of `backoff`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backoff {
    Exponential,
    Constant,
}

impl Value {
    pub(crate) fn text(&self) -> Result<&LitStr> {
        match self.literal() {
            Some((false, Lit::Str(text))) => Ok(text),
            _ => Err(self.wrong_kind()),
        }
    }

    /// Returns the value if it names a constant, or is a macro such as `concat!`.
    pub(crate) fn constant(&self) -> Option<TokenStream> {
        let expr = ungrouped(&self.expr);
        // A word in lower case is more likely a text without its quotes.
        let is_word = !quote!(#expr).to_string().contains(char::is_uppercase);
        match expr {
            Expr::Path(path) if is_word && path.path.get_ident().is_some() => None,
            Expr::Path(_) | Expr::Macro(_) => Some(quote!(#expr)),
            _ => None,
        }
    }

    pub(crate) fn flag(&self) -> Result<bool> {
        match self.literal() {
            Some((false, Lit::Bool(flag))) => Ok(flag.value),
            _ => Err(self.wrong_kind()),
        }
    }

    pub(crate) fn job_name(&self) -> Result<String> {
        let name = self.text()?.value();
        job_name(&name).map_err(|problem| self.error(problem))?;
        Ok(name)
    }

    pub(crate) fn job_names(&self) -> Result<Vec<String>> {
        let Expr::Array(names) = ungrouped(&self.expr) else {
            return Err(self.wrong_kind());
        };

        let name = |expr: &Expr| {
            let value = Self {
                expr: expr.clone(),
                ..*self
            };
            value.job_name()
        };
        names.elems.iter().map(name).collect()
    }

    pub(crate) fn queue_name(&self) -> Result<String> {
        let name = self.text()?.value();
        queue_name(&name).map_err(|problem| self.error(problem))?;
        Ok(name)
    }

    pub(crate) fn attempts(&self) -> Result<u32> {
        let (negative, Lit::Int(number)) = self.literal().ok_or_else(|| self.wrong_kind())? else {
            return Err(self.wrong_kind());
        };

        match number.base10_parse::<u32>() {
            Ok(attempts @ 1..) if !negative => Ok(attempts),
            _ => {
                let sign = if negative { "-" } else { "" };
                let digits = number.base10_digits();
                let allowed = format!("1 to {} (the first run counts)", u32::MAX);
                Err(self.out_of_range(format!("{sign}{digits}"), &allowed))
            }
        }
    }

    pub(crate) fn bulk_size(&self) -> Result<usize> {
        match self.literal() {
            Some((negative, Lit::Int(number))) => match number.base10_parse::<usize>() {
                Ok(size @ 1..=10_000) if !negative => Ok(size),
                _ => {
                    let sign = if negative { "-" } else { "" };
                    Err(self.out_of_range(format!("{sign}{number}"), "1 to 10000"))
                }
            },
            _ => Err(self.wrong_kind()),
        }
    }

    /// Parses a number of at least `least` and at most `most`.
    pub(crate) fn number(&self, least: f64, most: Option<f64>) -> Result<f64> {
        let (negative, literal) = self.literal().ok_or_else(|| self.wrong_kind())?;
        let number: f64 = match literal {
            Lit::Float(number) => number.base10_parse()?,
            Lit::Int(number) => number.base10_parse()?,
            _ => return Err(self.wrong_kind()),
        };
        let number = if negative { -number } else { number };

        if number.is_finite() && number >= least && most.is_none_or(|most| number <= most) {
            return Ok(number);
        }

        let allowed = match most {
            Some(most) => format!("{least:?} to {most:?}"),
            None => format!("at least {least:?}"),
        };
        Err(self.out_of_range(number, &allowed))
    }

    /// Parses a duration in whole milliseconds, since fractions cannot be stored.
    pub(crate) fn duration(&self) -> Result<Duration> {
        let text = self.text()?.value();

        // The same rules as in the configuration.
        let lower = text.to_ascii_lowercase();
        if text
            .split(|c: char| !c.is_alphabetic())
            .any(|unit| unit == "M")
        {
            return Err(self.error(format!(
                "`M` in `{text}` is ambiguous; write `{lower}` for minutes, or spell out `months`"
            )));
        }

        let duration = humantime::parse_duration(&lower.replace("milliseconds", "ms"));
        let duration = duration.map_err(|_| {
            self.error(format!(
                "invalid duration `{text}`: expected a duration with its unit, such as \"500ms\", \
                 \"30s\", \"5m\" or \"1h 30m\""
            ))
        })?;

        if duration.subsec_nanos().is_multiple_of(1_000_000) {
            return Ok(duration);
        }
        Err(self.error(format!(
            "invalid duration `{text}`: expected whole milliseconds"
        )))
    }

    pub(crate) fn positive_duration(&self) -> Result<Duration> {
        let duration = self.duration()?;
        if duration > Duration::ZERO {
            return Ok(duration);
        }
        Err(self.out_of_range("zero", "at least 1ms (omit it for none)"))
    }

    /// Like [`positive_duration`](Self::positive_duration), but `"none"` stands for no limit.
    pub(crate) fn timeout(&self) -> Result<Duration> {
        if self.text()?.value() == "none" {
            return Ok(Duration::MAX);
        }

        match self.duration()? {
            Duration::ZERO => {
                Err(self.out_of_range("zero", "at least 1ms, or \"none\" for no limit"))
            }
            timeout => Ok(timeout),
        }
    }

    pub(crate) fn backoff(&self) -> Result<Backoff> {
        match self.text()?.value().as_str() {
            "exponential" => Ok(Backoff::Exponential),
            "constant" => Ok(Backoff::Constant),
            other => Err(self.error(format!(
                "unknown backoff `{other}`: expected `exponential` or `constant`"
            ))),
        }
    }

    pub(crate) fn path(&self) -> Result<Path> {
        // A string cannot contain `$crate`.
        if let Expr::Path(path) = ungrouped(&self.expr) {
            return Ok(path.path.clone());
        }

        let text = self.text()?;
        text.parse_with(Path::parse_mod_style).map_err(|_| {
            self.error(format!(
                "`{}` is not a path: write it as `{}`",
                text.value(),
                self.example
            ))
        })
    }

    fn out_of_range(&self, given: impl Display, allowed: &str) -> Error {
        self.error(format!(
            "`{}`: expected {allowed}, got {given}",
            self.attribute
        ))
    }

    fn error(&self, problem: impl Display) -> Error {
        Error::new_spanned(&self.expr, problem)
    }

    /// Returns the literal and whether it is negative. Literals from a `macro_rules!` fragment are
    /// wrapped in a group.
    fn literal(&self) -> Option<(bool, &Lit)> {
        match ungrouped(&self.expr) {
            Expr::Lit(ExprLit { lit, .. }) => Some((false, lit)),
            Expr::Unary(ExprUnary {
                op: UnOp::Neg(_),
                expr,
                ..
            }) => match ungrouped(expr) {
                Expr::Lit(ExprLit { lit, .. }) => Some((true, lit)),
                _ => None,
            },
            _ => None,
        }
    }

    fn wrong_kind(&self) -> Error {
        self.error(format!(
            "wrong kind of value: write it as `{}`",
            self.example
        ))
    }
}

fn ungrouped(mut expr: &Expr) -> &Expr {
    while let Expr::Group(group) = expr {
        expr = &group.expr;
    }
    expr
}

/// Validates a job name, with the same message as `goqueue-core`.
pub(crate) fn job_name(name: &str) -> std::result::Result<(), String> {
    if is_name(name, 128, b"_-.:/") {
        return Ok(());
    }
    Err(format!(
        "invalid job name `{name}`: expected 1 to 128 ASCII letters, digits, `_`, `-`, `.`, `:` or `/`"
    ))
}

fn queue_name(name: &str) -> std::result::Result<(), String> {
    if is_name(name, 64, b"_-.") {
        return Ok(());
    }
    Err(format!(
        "invalid queue name `{name}`: expected 1 to 64 ASCII letters, digits, `_`, `-` or `.`"
    ))
}

fn is_name(name: &str, longest: usize, others: &[u8]) -> bool {
    (1..=longest).contains(&name.len())
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || others.contains(&b))
}
