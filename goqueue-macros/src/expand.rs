//! The generated code.

use std::time::Duration;

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{
    Attribute, Data, DeriveInput, Error, Fields, GenericParam, Path, Result, parse_quote,
    spanned::Spanned as _,
};

use crate::{
    attributes::{Attributes, Problems, Setting},
    name::Name,
    options, output,
};

/// Generates `impl Job`, and the registration unless it is disabled.
pub(crate) fn job(input: &DeriveInput) -> Result<TokenStream> {
    let mut problems = check_shape(input);
    let mut attributes = match Attributes::read(&input.attrs) {
        Ok(attributes) => {
            problems.note(check_generics(input, &attributes));
            attributes
        }
        Err(error) => {
            problems.note(Err(error));
            Attributes::default()
        }
    };
    problems.into_result()?;

    let krate = attributes.krate();
    let name = attributes
        .name
        .take()
        .map_or_else(|| Name::of_type(input), |name| Ok(name.value))?;
    attributes.warnings.extend(name.warning(input));
    let names = name.items(input, &krate)?;

    let is_generic = (!input.generics.params.is_empty()).then(|| {
        quote!(
            const IS_GENERIC: bool = true;
        )
    });
    let queue = attributes
        .queue
        .as_ref()
        .map(|Setting { value, .. }| quote!(const QUEUE: &'static str = #value;));
    let aliases = attributes.aliases.as_ref().map(
        |Setting { value, .. }| quote!(const ALIASES: &'static [&'static str] = &[#(#value),*];),
    );

    let options = options::methods(&attributes, &krate);
    let shares_keys = attributes.unique_key.is_some().then(|| {
        quote!(
            const DERIVES_UNIQUE_KEY: bool = true;
        )
    });
    let has_output = attributes.output.is_some().then(|| {
        quote!(
            const DERIVES_OUTPUT: bool = true;
        )
    });

    let on_dead = attributes.on_dead.as_ref().map(|Setting { value, .. }| {
        quote! {
            fn on_dead() -> ::core::option::Option<#krate::job::FollowUp> {
                ::core::option::Option::Some(#krate::job::FollowUp::of::<#value>())
            }
        }
    });

    let ident = &input.ident;
    let generics = generics(input, &krate);
    let (impl_generics, type_generics, where_clause) = generics.split_for_impl();

    let schedule = schedule(&attributes, &krate);
    let bulk = attributes
        .bulk
        .handler(ident, &generics, &krate, attributes.is_registered());
    let output = output::items(&attributes, ident, &generics, &krate);
    let registration = attributes.is_registered().then(|| {
        quote! {
            #krate::__private::inventory::submit! {
                #krate::__private::Registration::of::<#ident>()
            }
        }
    });

    // On stable Rust, a macro can only warn by using something deprecated.
    let warnings = attributes.warnings.iter().map(|warning| {
        quote_spanned! {warning.span()=>
            const _: () = {
                #[deprecated(note = #warning)]
                const M: () = ();
                M
            };
        }
    });

    Ok(quote! {
        #(#warnings)*
        #[automatically_derived]
        impl #impl_generics #krate::Job for #ident #type_generics #where_clause {
            #names
            #is_generic
            #aliases
            #queue
            #shares_keys
            #has_output
            #schedule
            #on_dead
            #options
        }
        #bulk
        #output
        #registration
    })
}

/// Generates `Job::schedule`.
fn schedule(attributes: &Attributes, krate: &Path) -> Option<TokenStream> {
    let cron = &attributes.cron.as_ref()?.value;
    let zone = attributes.timezone.as_ref().map(|zone| {
        let zone = &zone.value;
        quote!(.timezone(#zone))
    });

    // Points at the expression if the type has no default value.
    let declared = quote_spanned!(cron.span()=> #krate::schedule::Declared::of::<Self>);
    Some(quote! {
        fn schedule() -> ::core::option::Option<#krate::schedule::Declared> {
            ::core::option::Option::Some(#declared(#krate::schedule::Schedule::cron(#cron) #zone))
        }
    })
}

pub(crate) fn duration(duration: Duration) -> TokenStream {
    let seconds = duration.as_secs();
    let nanos = duration.subsec_nanos();
    quote!(::core::time::Duration::new(#seconds, #nanos))
}

/// Adds the bounds of `Job` to a generic type, to be checked for each instance.
fn generics(input: &DeriveInput, krate: &Path) -> syn::Generics {
    let mut generics = input.generics.clone();
    if !generics.params.is_empty() {
        generics.make_where_clause().predicates.push(parse_quote! {
            Self: #krate::__private::Serialize
                + #krate::__private::DeserializeOwned
                + ::core::marker::Send
                + 'static
        });
    }
    generics
}

fn check_generics(input: &DeriveInput, attributes: &Attributes) -> Result<()> {
    for param in &input.generics.params {
        if let GenericParam::Lifetime(lifetime) = param {
            let problem = "a job cannot have a lifetime parameter: it must own its data, since it is \
                           deserialized from the queue";
            return Err(Error::new_spanned(lifetime, problem));
        }
    }

    match input.generics.params.first() {
        Some(param) if attributes.is_registered() => Err(Error::new_spanned(
            param,
            "a generic job cannot be registered automatically: add `#[job(register = false)]` and \
             register each instance with `Worker::builder(..).register::<T>()`",
        )),
        _ => Ok(()),
    }
}

/// Rejects unions, and attributes on fields and variants, which would be ignored.
fn check_shape(input: &DeriveInput) -> Problems {
    let mut problems = Problems::default();
    match &input.data {
        Data::Struct(data) => check_fields(&data.fields, &mut problems),
        Data::Enum(data) => {
            for variant in &data.variants {
                refuse(&variant.attrs, &mut problems);
                check_fields(&variant.fields, &mut problems);
            }
        }
        Data::Union(data) => {
            let problem = "expected a struct or an enum, got a union";
            problems.add(data.union_token.span, problem);
        }
    }

    problems
}

fn check_fields(fields: &Fields, problems: &mut Problems) {
    fields
        .iter()
        .for_each(|field| refuse(&field.attrs, problems));
}

fn refuse(attributes: &[Attribute], problems: &mut Problems) {
    for attribute in attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("job"))
    {
        let problem = "`#[job(…)]` belongs on the type, not on a field or variant";
        problems.add(attribute.path().span(), problem);
    }
}
