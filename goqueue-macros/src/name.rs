//! The attributes `name` and `queue`, which may be constants. A name may also have constants, or
//! the variant, in braces.

use heck::ToSnakeCase as _;
use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{
    Data, DeriveInput, Error, Expr, LitStr, Path, Result, ext::IdentExt as _, spanned::Spanned as _,
};

use crate::value::{self, Value};

const VARIANT: &str = "{variant}";

pub(crate) struct Name {
    /// Texts and constants.
    parts: Vec<TokenStream>,
    /// Whether the macro knows the whole name, which is then the same for all instances of a
    /// generic type.
    is_text: bool,
    /// What stands before the name of the variant, if the name ends with that.
    separator: Option<char>,
    span: Span,
}

impl Name {
    pub(crate) fn read(value: &Value) -> Result<Self> {
        let span = value.expr.span();
        if let Some(constant) = value.constant() {
            return Ok(Self {
                parts: vec![constant],
                is_text: false,
                separator: None,
                span,
            });
        }

        let whole = value.text()?.value();
        let invalid = |problem: &str| Error::new(span, problem);

        let mut text = whole.as_str();
        let mut separator = None;
        if whole.contains(VARIANT) {
            let start = whole
                .strip_suffix(VARIANT)
                .and_then(|start| start.strip_suffix(['.', '_', '-', ':', '/']));
            text = start.ok_or_else(|| invalid("expected `{variant}` at the end, after a separator: write it as `name = \"account.{variant}\"`"))?;
            separator = whole[text.len()..].chars().next();
        }

        let mut parts = Vec::new();
        // The name with `_` in place of each constant, so that its literal parts can be validated.
        let mut sample = String::new();
        while let Some((before, rest)) = text.split_once('{') {
            let constant = rest.split_once('}').and_then(|(inner, after)| {
                Some((LitStr::new(inner, span).parse::<Expr>().ok()?, after))
            });
            let (constant, after) = constant.ok_or_else(|| {
                invalid(
                    "expected a constant in the braces: write it as `name = \"traced.{T::NAME}\"`",
                )
            })?;

            parts.extend([quote!(#before), quote!(#constant)]);
            sample += &format!("{before}_");
            text = after;
        }

        value::job_name(&(sample + text)).map_err(|problem| invalid(&problem))?;
        let is_text = parts.is_empty();
        parts.push(quote!(#text));

        Ok(Self {
            parts,
            is_text,
            separator,
            span,
        })
    }

    /// Returns the default: the name of the type.
    pub(crate) fn of_type(input: &DeriveInput) -> Result<Self> {
        let name = input.ident.unraw().to_string().to_snake_case();
        let span = input.ident.span();
        value::job_name(&name).map_err(|problem| {
            Error::new(
                span,
                format!("{problem}; set a name with `#[job(name = \"…\")]`"),
            )
        })?;

        Ok(Self {
            parts: vec![quote!(#name)],
            is_text: true,
            separator: None,
            span,
        })
    }

    /// Returns a warning if all instances of a generic type get this name.
    pub(crate) fn warning(&self, input: &DeriveInput) -> Option<LitStr> {
        let warning = "all instances of this generic job have one name, so the handler of one may run the jobs of another; \
                       name each, as in `name = \"traced.{T::NAME}\"`, or give the name as a constant to share it";
        (self.is_text && !input.generics.params.is_empty()).then(|| LitStr::new(warning, self.span))
    }

    /// Generates `NAME`, and the names of the variants.
    pub(crate) fn items(&self, input: &DeriveInput, krate: &Path) -> Result<TokenStream> {
        let joined = |parts: &[TokenStream]| match parts {
            [name] => name.clone(),
            _ => quote!(#krate::__private::JoinedName::of(&[#(#parts),*]).as_str()),
        };
        let name = joined(&self.parts);
        let name = quote!(const NAME: &'static str = #name;);

        let Some(separator) = self.separator else {
            return Ok(name);
        };
        let Data::Enum(data) = &input.data else {
            return Err(Error::new(
                self.span,
                "`{variant}` needs an enum: remove it from the name of a struct",
            ));
        };

        let mut names = Vec::new();
        let mut arms = Vec::new();
        for (at, variant) in data
            .variants
            .iter()
            .map(|variant| &variant.ident)
            .enumerate()
        {
            let end = format!("{separator}{}", variant.unraw().to_string().to_snake_case());
            value::job_name(&end).map_err(|problem| Error::new(variant.span(), problem))?;
            names.push(joined(&[&self.parts[..], &[quote!(#end)]].concat()));
            arms.push(
                quote!(Self::#variant { .. } => <Self as #krate::Job>::NAMES_OF_VARIANTS[#at]),
            );
        }

        Ok(quote! {
            #name
            const NAMES_OF_VARIANTS: &'static [&'static str] = &[#(#names),*];

            fn name_of_variant(&self) -> &'static str {
                match *self { #(#arms),* }
            }
        })
    }
}

impl Value {
    pub(crate) fn queue(&self) -> Result<TokenStream> {
        match self.constant() {
            Some(constant) => Ok(constant),
            None => self.queue_name().map(|name| quote!(#name)),
        }
    }
}
