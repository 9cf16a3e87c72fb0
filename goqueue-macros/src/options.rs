//! The generated methods that return `JobOptions`.

use std::time::Duration;

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;
use syn::Path;

use crate::{
    attributes::{Attributes, Setting},
    expand::duration,
    key::KeyExpression,
};

/// A field of `JobOptions`, with its value if an attribute sets it.
pub(crate) type Field = (&'static str, Option<TokenStream>);

/// Generates `options`, `declared_options` and `options_of_payload`.
pub(crate) fn methods(attributes: &Attributes, krate: &Path) -> TokenStream {
    // Hygienic, so that key expressions cannot access the variable.
    let options = Ident::new("options", Span::mixed_site());
    let default = quote!(<#krate::JobOptions as ::core::default::Default>::default());
    let set = |(field, value): Field| {
        let field = Ident::new(field, Span::call_site());
        value.map(|value| quote!(#options.#field = ::core::option::Option::Some(#value);))
    };

    let of_runs = of_runs(attributes, krate).map(set);
    let times = [
        ("unique_for", time(attributes.unique_for.as_ref())),
        ("tracked_for", time(attributes.tracked.as_ref())),
    ]
    .map(set);
    let routing = attributes.routing.options(krate).map(set);
    let until_started = (attributes.unique_until_started.as_ref())
        .map(|Setting { value, .. }| quote!(#options.unique_until_started = #value;));
    let constants = quote!(#(#of_runs)* #(#times)* #(#routing)* #until_started);

    let keys = keys(attributes, krate);
    let placeholder = quote!(::core::convert::From::from("key"));
    let placeholders =
        (keys.clone()).map(|(field, key)| set((field, key.map(|_| placeholder.clone()))));
    let keys = keys.map(set);
    let tags = attributes.tags.iter().map(|tag| tag.evaluated());

    quote! {
        fn options(&self) -> #krate::JobOptions {
            let mut #options = #default;
            #constants
            #(#keys)*
            #(#options.tags.push(#tags);)*
            #options
        }

        fn declared_options() -> ::core::option::Option<#krate::JobOptions> {
            let mut #options = #default;
            #constants
            #(#placeholders)*
            ::core::option::Option::Some(#options)
        }

        fn options_of_payload(_: &str) -> #krate::JobOptions {
            let mut #options = #default;
            #(#of_runs)*
            #options
        }
    }
}

fn time(setting: Option<&Setting<Duration>>) -> Option<TokenStream> {
    setting.map(|setting| duration(setting.value))
}

/// Returns the options that a worker takes from its own definition of the job type.
fn of_runs(attributes: &Attributes, krate: &Path) -> [Field; 3] {
    let number = |Setting { value, .. }: &Setting<u32>| quote!(#value);

    [
        ("max_attempts", attributes.max_attempts.as_ref().map(number)),
        ("timeout", time(attributes.timeout.as_ref())),
        ("retry", attributes.retry.policy(krate)),
    ]
}

/// Returns the options that depend on the job.
fn keys(attributes: &Attributes, krate: &Path) -> [Field; 3] {
    let evaluated = |setting: &Setting<KeyExpression>| setting.value.evaluated(krate);

    let by_value = attributes.unique_by.as_ref().map(|setting| {
        let key = evaluated(setting);
        quote!(#krate::__private::key_of_type(#krate::Job::name_of_variant(self), &#key))
    });
    let by_payload = attributes
        .is_unique()
        .then(|| quote!(#krate::__private::key_of_payload(self)));
    let shared = attributes.unique_key.as_ref().map(evaluated);

    [
        ("unique_key", by_value.or(by_payload).or(shared)),
        (
            "ordering_key",
            attributes.ordering_key.as_ref().map(evaluated),
        ),
        ("group", attributes.routing.group.as_ref().map(evaluated)),
    ]
}
