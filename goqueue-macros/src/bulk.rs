//! The attributes `bulk` and `bulk_wait`.

use std::time::Duration;

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, Generics, Ident, Path, Result, parse_quote};

use crate::{attributes::Setting, expand::duration};

const DEFAULT_WAIT: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Bulk {
    pub(crate) most: Option<Setting<usize>>,
    pub(crate) wait: Option<Setting<Duration>>,
}

impl Bulk {
    pub(crate) fn check(&self) -> Result<()> {
        match (&self.wait, &self.most) {
            (Some(Setting { key, .. }), None) => Err(Error::new(
                key.span(),
                "`bulk_wait` requires a size: add `bulk = 500`",
            )),
            _ => Ok(()),
        }
    }

    /// Generates the `Handler` that passes jobs to the type's `BulkHandler`.
    pub(crate) fn handler(
        &self,
        ident: &Ident,
        generics: &Generics,
        krate: &Path,
        is_registered: bool,
    ) -> Option<TokenStream> {
        let most = self.most.as_ref()?.value;
        let wait = duration(self.wait.as_ref().map_or(DEFAULT_WAIT, |wait| wait.value));

        let mut generics = generics.clone();
        if !is_registered {
            // `for<'any>` makes the compiler accept a bound that does not hold, as in a program
            // that only enqueues.
            let bound = parse_quote!(for<'any> Self: #krate::BulkHandler);
            generics.make_where_clause().predicates.push(bound);
        }

        let (impl_generics, type_generics, where_clause) = generics.split_for_impl();
        Some(quote! {
            #[automatically_derived]
            impl #impl_generics #krate::Handler for #ident #type_generics #where_clause {
                async fn handle(self, cx: #krate::JobContext) -> #krate::JobResult {
                    let _ = { self };
                    #krate::bulk::handle::<Self>(cx, #most, #wait).await
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_values_are_named() {
        for (attribute, expected) in [
            (quote!(bulk = 0), "1 to 10000"),
            (quote!(bulk = 10_001), "1 to 10000"),
            (quote!(bulk = 2.5), "bulk = 500"),
            (quote!(bulk_wait = "1s"), "requires a size"),
        ] {
            let error = crate::expand::job(&parse_quote!(
                #[job(#attribute)]
                struct Event;
            ))
            .unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
