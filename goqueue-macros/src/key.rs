//! Expressions for keys.

use proc_macro2::{Group, Span, TokenStream, TokenTree};
use quote::{quote, quote_spanned};
use syn::{Error, Expr, ExprReference, LitStr, Path, Result, Token};

use crate::value::Value;

/// A Rust expression in quotes, with `self` as the job.
pub(crate) struct KeyExpression {
    source: LitStr,
    expr: Expr,
}

impl KeyExpression {
    pub(crate) fn read(value: &Value) -> Result<Self> {
        let source = value.text()?.clone();
        match parse_expression(&source) {
            Ok(expr) => Ok(Self { source, expr }),
            Err(problem) => {
                let message = format!(
                    "`{}` is not a Rust expression ({problem}): write it as `{}`",
                    source.value(),
                    value.example,
                );
                Err(Error::new(source.span(), message))
            }
        }
    }

    /// Generates the key as a `String`.
    pub(crate) fn evaluated(&self, krate: &Path) -> TokenStream {
        let span = self.source.span();
        // Borrowed, so that the expression does not move a field out of the job.
        let text = |expr: &Expr| {
            let key = ExprReference {
                attrs: Vec::new(),
                and_token: Token![&](span),
                mutability: None,
                expr: Box::new(expr.clone()),
            };
            quote_spanned!(span=> ::std::string::ToString::to_string(#key))
        };

        let Expr::Tuple(tuple) = &self.expr else {
            return text(&self.expr);
        };
        let parts = tuple.elems.iter().map(text);
        quote!(#krate::__private::key_of_tuple(&[#(#parts),*]))
    }
}

/// Parses the expression in a string, such that its `self` is that of the generated method.
///
/// If the string was passed to a `macro_rules!` that has the derive, hygiene would otherwise treat
/// the two as different variables.
pub(crate) fn parse_expression(source: &LitStr) -> Result<Expr> {
    syn::parse2(with_own_self(source.parse()?))
}

fn with_own_self(tokens: TokenStream) -> TokenStream {
    let change = |mut token: TokenTree| {
        let mut span = token.span();

        if let TokenTree::Group(group) = &token {
            token = Group::new(group.delimiter(), with_own_self(group.stream())).into();
        } else if token.to_string() == "self" || token.to_string().contains("{self") {
            span = span.resolved_at(Span::call_site());
        }

        token.set_span(span);
        token
    };
    tokens.into_iter().map(change).collect()
}
