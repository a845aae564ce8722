//! `#[workflow]`: parses a marked function, and generates its entry in the table and its methods of the handle.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, FnArg, ImplItem, ImplItemFn, ItemImpl, LitInt, LitStr, Path, ReturnType, Type};

use crate::method::{Param, check_plain, is_named, param};
use crate::names::{camel_case, without_self};
use crate::returns::Returns;

/// Bytes of a workflow's name. It is a part of the key of each record.
const NAME_MAX: usize = 64;

/// A function with the mark `#[workflow]`.
pub(crate) struct Workflow {
    /// Its name on the wire.
    name: String,
    version: u32,
    pub(crate) ident: Ident,
    params: Vec<Param>,
    output: ReturnType,
    /// Its `cfg` and `doc` attributes.
    attrs: Vec<Attribute>,
}

/// Parses the workflows of the block, and removes their marks.
pub(crate) fn collect(block: &mut ItemImpl, fail: &mut impl FnMut(syn::Error)) -> Vec<Workflow> {
    let mut workflows = Vec::<Workflow>::new();
    for item in &mut block.items {
        let ImplItem::Fn(function) = item else { continue };
        let is_mark = |attr: &Attribute| attr.path().is_ident("workflow");
        let Some(position) = function.attrs.iter().position(is_mark) else {
            continue;
        };
        let mark = function.attrs.remove(position);
        match Workflow::parse(&mark, function) {
            Ok(new) => match workflows
                .iter()
                .find(|old| old.name == new.name && old.ident != new.ident)
            {
                Some(old) => fail(syn::Error::new(
                    new.ident.span(),
                    format!(
                        "two workflows have the name `{}` on the wire: `{}` and `{}`",
                        new.name, old.ident, new.ident
                    ),
                )),
                None => workflows.push(new),
            },
            Err(error) => fail(error),
        }
    }
    workflows
}

impl Workflow {
    fn parse(mark: &Attribute, function: &ImplItemFn) -> syn::Result<Self> {
        let sig = &function.sig;
        check_plain(sig)?;
        let takes_flow =
            matches!(sig.inputs.first(), Some(FnArg::Typed(first)) if is_named(&first.ty, "Flow"));
        if !takes_flow || sig.asyncness.is_none() {
            let message = "a workflow is `async fn name(w: Flow<Self>, ..) -> Result<T>`, without `self` and `Ctx`: \
                           it reaches its actor in `w.update` and `w.step`";
            return Err(syn::Error::new(sig.ident.span(), message));
        }
        let mut params = Vec::new();
        for input in sig.inputs.iter().skip(1) {
            let FnArg::Typed(typed) = input else { continue };
            if is_named(&typed.ty, "Rest") {
                return Err(syn::Error::new(
                    typed.span(),
                    "a workflow has no `Rest`: take a `Vec`",
                ));
            }
            params.push(param(typed, sig, false)?);
        }
        let (mut name, mut version) = (camel_case(&sig.ident), 1);
        if !matches!(mark.meta, syn::Meta::Path(_)) {
            mark.parse_nested_meta(|meta| {
                if meta.path.is_ident("name") {
                    name = meta.value()?.parse::<LitStr>()?.value();
                } else if meta.path.is_ident("version") {
                    version = meta.value()?.parse::<LitInt>()?.base10_parse()?;
                } else {
                    return Err(meta.error("unknown argument; `#[workflow]` knows: name, version"));
                }
                Ok(())
            })?;
        }
        if name.is_empty() || name.len() > NAME_MAX || name.contains(char::is_control) {
            let message =
                format!("the name of a workflow has 1 to {NAME_MAX} bytes and no control characters");
            return Err(syn::Error::new(mark.span(), message));
        }
        let is_kept = |attr: &&Attribute| attr.path().is_ident("cfg") || attr.path().is_ident("doc");
        Ok(Self {
            name,
            version,
            ident: sig.ident.clone(),
            params,
            output: sig.output.clone(),
            attrs: function.attrs.iter().filter(is_kept).cloned().collect(),
        })
    }

    fn cfgs(&self) -> Vec<&Attribute> {
        self.attrs
            .iter()
            .filter(|attr| attr.path().is_ident("cfg"))
            .collect()
    }

    /// The statement that adds the workflow to the table.
    pub(crate) fn entry(&self, actor: &Type, krate: &Path) -> TokenStream {
        let Self {
            name,
            version,
            ident,
            params,
            ..
        } = self;
        let takes = params.iter().map(|Param { ident, ty, .. }| {
            let (text, plain) = (ident.to_string(), without_self(ty, actor));
            quote_spanned!(ty.span()=> let #ident: #plain = __args.take(#text)?;)
        });
        let idents = params.iter().map(|param| &param.ident);
        let returns = Returns::of(&self.output, actor, krate);
        let value = returns.unwrap(
            quote_spanned!(ident.span()=> <#actor>::#ident(__flow, #(#idents),*).await),
            krate,
        );
        let reply = quote_spanned!(returns.span=> #krate::__private::reply(&__value));
        let cfgs = self.cfgs();
        quote! {
            #(#cfgs)*
            let __spec = __spec.workflow(#name, #version, |__flow, mut __args| {
                #(#takes)*
                ::core::result::Result::Ok(::std::boxed::Box::pin(async move {
                    let __value = #value;
                    #reply
                }))
            });
        }
    }

    fn methods(&self, actor: &Type, krate: &Path) -> TokenStream {
        let Self {
            name,
            ident,
            params,
            attrs,
            ..
        } = self;
        let value = Returns::of(&self.output, actor, krate).value;
        let idents: Vec<_> = params.iter().map(|param| &param.ident).collect();
        let types = params.iter().map(|param| without_self(&param.ty, actor));
        let pushes = params
            .iter()
            .map(|Param { ident, ty, .. }| quote_spanned!(ty.span()=> .push(&#ident)));
        let (count, cfgs, latest) = (params.len(), self.cfgs(), format_ident!("{}_run", ident));
        let doc = format!("The latest run of the workflow `{ident}`.");
        quote! {
            #(#attrs)*
            pub fn #ident(&self, #(#idents: #types),*) -> #krate::__private::FlowCall<#value> {
                let __args = #krate::__private::ArgsWriter::new(#count) #(#pushes)*;
                self.#latest().with_encoded(__args.finish())
            }

            #(#cfgs)*
            #[doc = #doc]
            pub fn #latest(&self) -> #krate::__private::FlowHandle<#value> {
                self.raw.workflow(#name)
            }
        }
    }
}

/// The methods of the handle: two for each workflow.
pub(crate) fn handle_methods(
    handle: &Ident,
    actor: &Type,
    workflows: &[Workflow],
    krate: &Path,
) -> Option<TokenStream> {
    let methods = workflows.iter().map(|workflow| workflow.methods(actor, krate));
    (!workflows.is_empty()).then(|| {
        quote! {
            #[allow(
                dead_code, unreachable_pub, private_interfaces, missing_docs, clippy::too_many_arguments,
                reason = "two methods per workflow, used or not"
            )]
            impl #handle {
                #(#methods)*
            }
        }
    })
}
