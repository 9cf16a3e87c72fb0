//! The attribute `output`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, Expr, Generics, Ident, Path, Result, Type, parse::ParseStream, parse_quote};

use crate::attributes::Attributes;

pub(crate) fn parse_type(input: ParseStream<'_>, example: &str) -> Result<Expr> {
    let problem = format!("expected a type without quotes: write it as `{example}`");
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

    // This comes first, so that its error is the first one for a missing or leftover handler.
    let check = attributes
        .is_registered()
        .then(|| quote!(impl #ident where #ident: #krate::OutputHandler {}));

    // Without the check, a leftover `impl Handler` would make the compiler ask for type
    // annotations. With this other name for `Self`, it reports the conflict. Generic types cannot
    // use that name.
    let own = if check.is_none() && generics.params.is_empty() {
        quote!(<::core::option::Option<Self> as ::core::iter::IntoIterator>::Item)
    } else {
        quote!(Self)
    };

    // `for<'any>` makes the compiler accept a bound that does not hold, as in a program that only
    // enqueues.
    let mut handled = generics.clone();
    let if_handled = handled.make_where_clause();
    if_handled
        .predicates
        .push(parse_quote!(for<'any> #own: #krate::OutputHandler));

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
