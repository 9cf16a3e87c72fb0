//! The attribute `tag`: a text with expressions in braces.

use proc_macro2::TokenStream;
use quote::quote_spanned;
use syn::{Error, Expr, LitStr, Result};

use crate::{key::parse_expression, value::Value};

pub(crate) struct Tag {
    /// A format string with `{}` for each expression.
    format: LitStr,
    expressions: Vec<Expr>,
}

impl Tag {
    pub(crate) fn read(value: &Value) -> Result<Self> {
        let source = value.text()?;
        let mut text = source.value();
        let span = source.span();
        let invalid = |problem: &str| {
            Error::new(
                span,
                format!("`tag`: {problem}: write it as `{}`", value.example),
            )
        };

        // Accept a whole expression, as for keys. Read as plain text, it would give all jobs the
        // same tag.
        if text.starts_with("self.") || text.starts_with("format!") {
            let expressions =
                vec![parse_expression(source).map_err(|_| invalid("expected a Rust expression"))?];
            let format = LitStr::new("{}", span);
            return Ok(Self {
                format,
                expressions,
            });
        }

        let mut format = String::new();
        let mut expressions = Vec::new();
        while let Some((before, rest)) = text.split_once('{') {
            let (inner, after) = rest
                .split_once('}')
                .ok_or_else(|| invalid("expected `}`"))?;
            let expression = parse_expression(&LitStr::new(inner, span));
            expressions
                .push(expression.map_err(|_| invalid("expected a Rust expression in the braces"))?);

            format += &(before.replace('}', "}}") + "{}");
            text = after.into();
        }
        format += &text.replace('}', "}}");

        if format.is_empty()
            || format.contains(char::is_control)
            || (expressions.is_empty() && text.len() > 128)
        {
            return Err(invalid(
                "expected 1 to 128 bytes without control characters",
            ));
        }

        let format = LitStr::new(&format, span);
        Ok(Self {
            format,
            expressions,
        })
    }

    /// Generates the tag as a `String`.
    pub(crate) fn evaluated(&self) -> TokenStream {
        let Self {
            format,
            expressions,
        } = self;
        quote_spanned! {format.span()=>
            ::std::fmt::format(::core::format_args!(#format #(, #expressions)*))
        }
    }
}
