//! The attribute `output`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, Expr, Generics, Ident, Path, Result, Type, parse::ParseStream, parse_quote};

use crate::attributes::Attributes;

pub(crate) fn parse_type(input: ParseStream<'_>) -> Result<Expr> {
    let problem = "expected a type without quotes: write it as `output = Receipt`";
    let output: Type = input
        .parse()
        .map_err(|error| Error::new(error.span(), problem))?;
    Ok(Expr::Verbatim(quote!(#output)))
}

/// Generates `HasOutput`, and the `Handler` that stores what the type's `OutputHandler` returns.
pub(crate) fn items(
    attributes: &Attributes,
    ident: &Ident,
    generics: &Generics,
    krate: &Path,
) -> Option<TokenStream> {
    let output = &attributes.output.as_ref()?.value;
    let (impl_generics, type_generics, where_clause) = generics.split_for_impl();

    // With the lifetime, a bound may be false, as it is in a program that only enqueues.
    let mut handled = generics.clone();
    let if_handled = handled.make_where_clause();
    let mut check = None;

    if attributes.is_registered() {
        // A leftover `impl Handler` then does not conflict with ours, so the first error is that of
        // the check, which has the cure.
        if_handled
            .predicates
            .push(parse_quote!(for<'any> Self: #krate::OutputHandler));
        check = Some(quote!(impl #ident where #ident: #krate::OutputHandler {}));
    } else {
        // No check is possible here. This name for `Self` makes the compiler report a leftover
        // `impl Handler` as a conflict, instead of asking for type annotations.
        let own = quote!(<::core::option::Option<Self> as ::core::iter::IntoIterator>::Item);
        if_handled
            .predicates
            .push(parse_quote!(for<'any> #own: #krate::OutputHandler));
    }

    Some(quote! {
        #[automatically_derived]
        impl #impl_generics #krate::HasOutput for #ident #type_generics #where_clause {
            type Output = #output;
        }
        #check
        #[automatically_derived]
        impl #impl_generics #krate::Handler for #ident #type_generics #if_handled {
            async fn handle(self, cx: #krate::JobContext) -> #krate::JobResult {
                #krate::state::run_with_output::<Self>(self, cx).await
            }
        }
    })
}
