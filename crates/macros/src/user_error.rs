//! `#[derive(UserError)]`.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Data, DeriveInput, LitStr, Member, Path, Type};

use crate::names::snake_case;

/// One variant of the enum.
struct Variant<'a> {
    code: String,
    /// Matches the variant and binds its fields. It is also the expression that builds it from them.
    pattern: TokenStream,
    /// The name on the wire, the binding and the type of each field.
    fields: Vec<(String, Ident, &'a Type)>,
    /// The format of its message. `None` if it only passes on the error in its field.
    message: Option<LitStr>,
}

impl<'a> Variant<'a> {
    fn of(variant: &'a syn::Variant) -> syn::Result<Self> {
        let (ident, code) = (&variant.ident, snake_case(&variant.ident));
        let is_from = |field: &syn::Field| field.attrs.iter().any(|attr| attr.path().is_ident("from"));
        let passes_on = variant.fields.iter().any(is_from);
        if passes_on && variant.fields.len() > 1 {
            return Err(syn::Error::new(
                ident.span(),
                "a variant with `#[from]` has no other field",
            ));
        }
        let mut message = match variant.attrs.iter().find(|attr| attr.path().is_ident("error")) {
            Some(attr) if !passes_on => attr.parse_args().map_err(|_| {
                let why = "the message is one text, which may name fields: `#[error(\"the highest bid is {highest}\")]`";
                syn::Error::new(attr.meta.span(), why)
            })?,
            _ => LitStr::new(&code.replace('_', " "), ident.span()),
        };
        let members: Vec<Member> = variant.fields.members().collect();
        let mut fields = Vec::new();
        for (member, field) in members.iter().zip(&variant.fields) {
            let (name, binding) = match member {
                Member::Named(name) => (name.to_string().trim_start_matches("r#").to_owned(), name.clone()),
                Member::Unnamed(syn::Index { index, .. }) => {
                    message = LitStr::new(&with_named_position(&message.value(), *index), message.span());
                    (
                        index.to_string(),
                        format_ident!("_{index}", span = message.span()),
                    )
                }
            };
            fields.push((name, binding, &field.ty));
        }
        let bindings = fields.iter().map(|(_, binding, _)| binding);
        Ok(Self {
            code,
            pattern: quote!(#ident { #(#members: #bindings),* }),
            fields,
            message: (!passes_on).then_some(message),
        })
    }
}

/// `{0}` becomes `{_0}`, which a format can capture.
fn with_named_position(format: &str, index: u32) -> String {
    let named = |part: &str| {
        part.replace(&format!("{{{index}}}"), &format!("{{_{index}}}"))
            .replace(&format!("{{{index}:"), &format!("{{_{index}:"))
    };
    Vec::from_iter(format.split("{{").map(named)).join("{{")
}

pub(crate) fn derive(item: &DeriveInput) -> syn::Result<TokenStream> {
    let (Data::Enum(data), true) = (&item.data, item.generics.params.is_empty()) else {
        let why = "a `UserError` is an enum without generic parameters: each variant is a code";
        return Err(syn::Error::new(item.ident.span(), why));
    };
    let (ident, krate) = (&item.ident, crate_of(item)?);
    let private = quote!(#krate::__private);
    let variants = data
        .variants
        .iter()
        .map(Variant::of)
        .collect::<syn::Result<Vec<_>>>()?;
    let (mut shown, mut sent, mut read, mut wrapped) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for Variant {
        code,
        pattern,
        fields,
        message,
    } in &variants
    {
        let Some(message) = message else {
            let (_, inner, ty) = &fields[0];
            shown.push(quote!(#ident::#pattern => ::core::fmt::Display::fmt(#inner, __f),));
            sent.push(quote!(#ident::#pattern => #private::IntoActionError::into_action_error(#inner),));
            wrapped.push(quote! {
                impl ::core::convert::From<#ty> for #ident {
                    fn from(#inner: #ty) -> Self { #ident::#pattern }
                }
            });
            continue;
        };
        let with = fields
            .iter()
            .map(|(name, binding, ty)| quote_spanned!(ty.span()=> .with(#name, #binding)));
        let takes = fields.iter().map(|(name, binding, ty)| {
            quote_spanned!(ty.span()=> let #binding: #ty = #private::error_field(__error, #name)?;)
        });
        shown.push(quote!(#ident::#pattern => ::core::write!(__f, #message),));
        sent.push(quote!(#ident::#pattern => #private::Error::user(#code, __message) #(#with)*,));
        read.push(quote!(#code => { #(#takes)* ::core::option::Option::Some(#ident::#pattern) }));
    }
    let descriptions = [TYPESCRIPT, OPENAPI].map(|names| description(ident, &variants, names, &private));
    Ok(quote! {
        #[allow(unused_variables, non_shorthand_field_patterns, clippy::all, clippy::pedantic, reason = "generated code")]
        const _: () = {
            impl ::core::fmt::Display for #ident {
                fn fmt(&self, __f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    match self { #(#shown)* }
                }
            }

            impl #private::UserError for #ident {
                fn from_error(__error: &#private::Error) -> ::core::option::Option<Self> {
                    match __error.code() { #(#read)* _ => ::core::option::Option::None }
                }
            }

            impl ::core::convert::From<#ident> for #private::Error {
                fn from(__error: #ident) -> Self {
                    let __message = ::std::string::ToString::to_string(&__error);
                    match __error { #(#sent)* }
                }
            }

            impl ::core::convert::From<#ident> for #private::BoxError {
                fn from(__error: #ident) -> Self {
                    ::std::boxed::Box::new(#private::Error::from(__error))
                }
            }

            #(#wrapped)*
            #(#descriptions)*
        };
    })
}

/// The items of `__private` that one kind of description uses, in the order in which [`description`] names them.
type Items = [&'static str; 6];

const TYPESCRIPT: Items = [
    "if_typescript",
    "ErrorInTypeScript",
    "InTypeScript",
    "spelt",
    "Types",
    "ErrorVariants",
];
const OPENAPI: Items = [
    "if_openapi",
    "ErrorInOpenApi",
    "InOpenApi",
    "schema",
    "SchemaGenerator",
    "ErrorSchemas",
];

/// Only an actor with `typescript` or `openapi` needs a description of the fields. `for<'a>` delays the check of the bounds until then.
fn description(ident: &Ident, variants: &[Variant<'_>], items: Items, private: &TokenStream) -> TokenStream {
    let [if_feature, of_error, of_field, describe, known, output] = items.map(|name| format_ident!("{name}"));
    let own = || variants.iter().filter(|variant| variant.message.is_some());
    let types = own().flat_map(|variant| &variant.fields).map(|(_, _, ty)| ty);
    let described = own().map(|Variant { code, fields, .. }| {
        let fields = fields
            .iter()
            .map(|(name, _, ty)| quote!((#name, <#ty as #private::#of_field>::#describe(__types))));
        quote!((#code, ::std::vec![#(#fields),*]))
    });
    let name = ident.to_string();
    quote! {
        #private::#if_feature! {
            impl #private::#of_error for #ident where #(for<'__a> #types: #private::#of_field,)* {
                const NAME: &'static str = #name;

                fn variants(__types: &mut #private::#known) -> #private::#output {
                    ::std::vec![#(#described),*]
                }
            }
        }
    }
}

fn crate_of(item: &DeriveInput) -> syn::Result<Path> {
    let mut krate: Path = syn::parse_quote!(::clinch);
    for attr in item
        .attrs
        .iter()
        .filter(|attr| attr.path().is_ident("user_error"))
    {
        attr.parse_nested_meta(|meta| {
            if !meta.path.is_ident("crate") {
                return Err(meta.error("unknown argument; `#[user_error]` knows: crate"));
            }
            krate = meta.value()?.parse::<LitStr>()?.parse()?;
            Ok(())
        })?;
    }
    Ok(krate)
}
