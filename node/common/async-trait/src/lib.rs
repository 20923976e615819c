//! `#[async_trait]` for our own traits: `async fn` in traits that are used as `dyn`.
//!
//! The `async-trait` crate gives every method `where` clauses on its lifetimes. rustc does not cache what it proves
//! under such clauses, so for each method it proves again that every type reachable from `self` is `Send`. With types
//! as large as a session, that dominates the build. This attribute adds a bound only if the result borrows:
//!
//! ```text
//! async fn get(&mut self, key: &[u8]) -> Row
//! fn get<'call>(&'call mut self, key: &'call [u8]) -> Pin<Box<dyn Future<Output = Row> + Send + 'call>>
//! ```
//!
//! As with a plain `async fn`, the future owns all arguments, and nothing runs before its first poll. A trait with
//! provided methods must have `Send` and `Sync` as supertraits. Other crates' traits need the original attribute.

use proc_macro::TokenStream;
use proc_macro2::Span;
use quote::{ToTokens as _, format_ident, quote};
use syn::visit_mut::VisitMut;
use syn::{Block, FnArg, ImplItem, Item, Lifetime, Pat, ReturnType, Signature, TraitItem, Type};
use syn::{parse_macro_input, parse_quote};

/// Makes the `async fn`s of a trait, or of its implementation, return boxed futures that are `Send`.
#[proc_macro_attribute]
pub fn async_trait(_: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = parse_macro_input!(item as Item);
    match &mut item {
        Item::Trait(definition) => {
            for member in &mut definition.items {
                if let TraitItem::Fn(method) = member {
                    box_method(&mut method.sig, method.default.as_mut());
                }
            }
        }
        Item::Impl(implementation) => {
            for member in &mut implementation.items {
                if let ImplItem::Fn(method) = member {
                    box_method(&mut method.sig, Some(&mut method.block));
                }
            }
        }
        other => return syn::Error::new_spanned(other, "expected a trait or an impl").into_compile_error().into(),
    }
    item.into_token_stream().into()
}

fn box_method(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    let mut output: Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    if let Some(body) = body {
        box_body(signature, &output, body);
    }

    // A result that borrows from `self` outlives the call, and must not keep the other arguments borrowed.
    let mut of_self = Borrows::named(parse_quote!('this));
    of_self.visit_type_mut(&mut output);
    if of_self.found
        && let Some(FnArg::Receiver(receiver)) = signature.inputs.first_mut()
    {
        of_self.visit_receiver_mut(receiver);
        signature.generics.params.insert(0, parse_quote!('this: 'call));
    }
    let mut of_call = Borrows::named(parse_quote!('call));
    signature.inputs.iter_mut().for_each(|argument| of_call.visit_fn_arg_mut(argument));
    let lifetime = if of_call.found || of_self.found {
        signature.generics.params.insert(0, parse_quote!('call));
        quote!('call)
    } else {
        quote!('static)
    };
    signature.output = parse_quote! {
        -> ::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> + Send + #lifetime>>
    };
}

/// Wraps the body in a boxed `async` block, and moves every argument into it, also those that the body does not use.
fn box_body(signature: &mut Signature, output: &Type, body: &mut Block) {
    let mut bindings = Vec::new();
    for (position, argument) in signature.inputs.iter_mut().enumerate() {
        bindings.push(match argument {
            FnArg::Receiver(receiver) => {
                let receiver = receiver.self_token;
                quote!(let _ = &#receiver;)
            }
            FnArg::Typed(argument) => {
                let name = match &*argument.pat {
                    Pat::Ident(binding) => binding.ident.clone(),
                    _ => format_ident!("argument{position}", span = Span::mixed_site()),
                };
                let pattern = std::mem::replace(&mut *argument.pat, parse_quote!(#name));
                quote!(let _ = &#name; let #pattern = #name;)
            }
        });
    }
    let statements = &body.stmts;
    // The unreachable `return` fixes the block's type first, so that `?` and coercions in the body work as in a `fn`.
    *body = parse_quote!({
        ::std::boxed::Box::pin(async move {
            if let Some(output) = None::<#output> {
                return output;
            }
            #(#bindings)*
            #(#statements)*
        })
    });
}

/// Names the outermost elided lifetimes. Those behind a reference outlive it anyway, and must stay free because they
/// may be invariant.
struct Borrows {
    lifetime: Lifetime,
    found: bool,
}

impl Borrows {
    fn named(lifetime: Lifetime) -> Self {
        Self { lifetime, found: false }
    }

    fn name(&mut self, lifetime: &mut Option<Lifetime>) {
        self.visit_lifetime_mut(lifetime.get_or_insert_with(|| parse_quote!('_)));
    }
}

impl VisitMut for Borrows {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            lifetime.clone_from(&self.lifetime);
            self.found = true;
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        match &mut receiver.kind {
            syn::ReceiverKind::Reference(_, lifetime, _) => self.name(lifetime),
            syn::ReceiverKind::Typed(_, ty) => self.visit_type_mut(ty),
            _ => {}
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        self.name(&mut reference.lifetime);
    }

    // The lifetimes in `Fn(&T)` and `fn(&T)` belong to those functions.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}

    fn visit_type_fn_ptr_mut(&mut self, _: &mut syn::TypeFnPtr) {}
}
