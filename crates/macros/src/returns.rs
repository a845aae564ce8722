//! Return types: a value, or a `Result`.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{GenericArgument, PathArguments, ReturnType, Type};

use crate::names::without_self;

/// A return type, as callers see it.
pub(crate) struct Returns {
    /// The type as written, with `Self` replaced.
    written: TokenStream,
    /// The success type.
    pub(crate) value: TokenStream,
    fallible: bool,
    /// Its position in the source.
    pub(crate) span: Span,
}

impl Returns {
    pub(crate) fn of(output: &ReturnType, actor: &Type, krate: &syn::Path) -> Self {
        let ReturnType::Type(_, ty) = output else {
            let span = Span::call_site();
            return Self {
                written: quote!(()),
                value: quote!(()),
                fallible: false,
                span,
            };
        };
        let written = without_self(ty, actor);
        let span = ty.span();
        let last = match &**ty {
            Type::Path(path) => path.path.segments.last(),
            _ => None,
        };
        let Some(segment) = last.filter(|s| s.ident == "Result" || s.ident == "ActionResult") else {
            return Self {
                value: written.clone(),
                written,
                fallible: false,
                span,
            };
        };
        // In every alias named `Result` the first parameter is the success type. The compiler checks this in the code
        // of `unwrap`.
        let first = match &segment.arguments {
            PathArguments::AngleBracketed(arguments) => {
                arguments.args.iter().find_map(|argument| match argument {
                    GenericArgument::Type(ty) => Some(without_self(ty, actor)),
                    _ => None,
                })
            }
            _ => None,
        };
        let value = first.unwrap_or_else(|| quote!(<#written as #krate::__private::Fallible>::Value));
        Self {
            written,
            value,
            fallible: true,
            span,
        }
    }

    /// The error type, if this is a `Result`.
    pub(crate) fn error(&self, krate: &syn::Path) -> Option<TokenStream> {
        let written = &self.written;
        self.fallible
            .then(|| quote!(<#written as #krate::__private::Fallible>::Error))
    }

    /// An expression that yields the success value. On an error it returns from the enclosing function.
    pub(crate) fn unwrap(&self, call: impl ToTokens, krate: &syn::Path) -> TokenStream {
        let Self {
            written,
            value,
            fallible,
            span,
        } = self;
        if *fallible {
            quote_spanned! {*span=> {
                let __value: #value = #krate::__private::Fallible::into_value(#call)?;
                __value
            }}
        } else {
            quote_spanned! {*span=> {
                // Does not compile for a `Result` under another name, whose error would be sent as a value.
                let _ = <#written as #krate::__private::CallYourResultTypeResult<_>>::checked;
                #call
            }}
        }
    }
}
