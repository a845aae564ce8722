//! `#[actor(typescript)]` and `#[actor(openapi)]`: the statements that describe the types of an actor.
//!
//! Each is wrapped in a macro of the crate, which reports an error if the crate was built without the feature.

use proc_macro2::{Ident, TokenStream};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned as _;
use syn::{Attribute, Expr, ExprLit, GenericArgument, Lit, Meta, Path, PathArguments, Type};

use crate::method::{Method, Param, Role};
use crate::names::without_self;
use crate::returns::Returns;

pub(crate) fn typescript(actions: &[Method], events: &[Type], actor: &Type, krate: &Path) -> TokenStream {
    let actions = actions
        .iter()
        .filter(|method| !method.is_internal)
        .map(|method| action(method, ["Thrown", "Untyped"], actor, krate));
    let events = events
        .iter()
        .map(|event| quote_spanned!(event.span()=> __types.event::<#event>();));
    quote! {
        #krate::__private::typescript! {
            let __spec = __spec.typescript(|__types| {
                #(#actions)*
                #(#events)*
            });
        }
    }
}

pub(crate) fn openapi(actions: &[Method], hooks: &[Method], actor: &Type, krate: &Path) -> TokenStream {
    let actions = actions
        .iter()
        .filter(|method| !method.is_internal)
        .map(|method| action(method, ["Raised", "Undescribed"], actor, krate));
    let named = |name: &'static str| hooks.iter().filter(move |hook| hook.ident == name);
    // If both hooks take the input, the later call sets its type.
    let inputs = named("on_create").chain(named("create")).filter_map(|hook| {
        let (param, cfgs) = (hook.params.first()?, hook.cfgs());
        let ty = without_self(&param.ty, actor);
        let input = quote_spanned!(param.ty.span()=> .input::<#ty>());
        Some(quote!(#(#cfgs)* __types #input;))
    });
    let replaces = named("before_action_response").map(|hook| {
        let cfgs = hook.cfgs();
        quote!(#(#cfgs)* __types.replaces_results();)
    });
    quote! {
        #krate::__private::openapi! {
            let __spec = __spec.openapi(|__types| {
                #(#actions)*
                #(#inputs)*
                #(#replaces)*
            });
        }
    }
}

/// `errors` names the type that adds an error enum, and the trait that adds nothing for other errors.
fn action(method: &Method, errors: [&str; 2], actor: &Type, krate: &Path) -> TokenStream {
    let (Role::Action(name) | Role::Hook(name)) = &method.role;
    let cfgs = method.cfgs();
    let docs = method.attrs.iter().filter_map(doc);
    let arguments = method.params.iter().map(|param| argument(param, actor));
    let returns = Returns::of(&method.output, actor, krate);
    let (value, span) = (&returns.value, returns.span);
    let [thrown, untyped] = errors.map(|name| Ident::new(name, span));
    let throws = returns.error(krate).map(|error| {
        quote_spanned! {span=>
            #[allow(unused_imports, reason = "an error enum has a method of its own")]
            use #krate::__private::#untyped as _;
            let __signature = #krate::__private::#thrown::<#error>(::core::marker::PhantomData).add_to(__signature);
        }
    });
    let returns = quote_spanned!(span=> .returns::<#value>());
    quote! {
        #(#cfgs)*
        __types.action(#name, &[#(#docs),*], |__signature| {
            #throws
            __signature #(#arguments)* #returns
        });
    }
}

fn argument(param: &Param, actor: &Type) -> TokenStream {
    let text = param.ident.to_string();
    match each_of_rest(param) {
        Some(ty) => {
            let ty = without_self(ty, actor);
            quote_spanned!(param.ty.span()=> .rest::<#ty>(#text))
        }
        None => {
            let ty = without_self(&param.ty, actor);
            quote_spanned!(param.ty.span()=> .argument::<#ty>(#text))
        }
    }
}

/// The `T` of a `Rest<T>`.
fn each_of_rest(param: &Param) -> Option<&Type> {
    let Type::Path(path) = &param.ty else { return None };
    match &path.path.segments.last()?.arguments {
        PathArguments::AngleBracketed(list) if param.is_rest => list.args.iter().find_map(|one| match one {
            GenericArgument::Type(ty) => Some(ty),
            _ => None,
        }),
        _ => None,
    }
}

/// The text of one doc comment line.
fn doc(attr: &Attribute) -> Option<String> {
    match &attr.meta {
        Meta::NameValue(pair) if attr.path().is_ident("doc") => match &pair.value {
            Expr::Lit(ExprLit {
                lit: Lit::Str(text), ..
            }) => Some(text.value()),
            _ => None,
        },
        _ => None,
    }
}
