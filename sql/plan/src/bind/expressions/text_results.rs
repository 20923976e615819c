//! Keeps SQL valid that relies on the result type `text`, which some functions had in earlier releases.
//!
//! A statement or stored expression is bound with today's types first. If that fails and it calls such a function, it
//! is bound again with `text`. Valid SQL therefore never changes its meaning. A view or policy records its choice,
//! because the types of its columns are stored.

use std::cell::Cell;

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use crate::bind::binder::{Binder, TypedExpr, strip_parentheses};
use crate::cast::CastContext;
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};
use crate::functions::address_as_text;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::types::Type;

/// A set of the functions, as bits.
type Functions = u8;

/// `json_build_object`
const JSON: Functions = 1;
/// `inet_client_addr` and `inet_server_addr`
const ADDRESSES: Functions = 2;

#[derive(Clone, Copy)]
struct Attempt {
    as_text: Functions,
    called: Functions,
}

thread_local! {
    // Not part of the binder, which a failed attempt does not return.
    static ATTEMPT: Cell<Attempt> = const { Cell::new(Attempt { as_text: 0, called: 0 }) };
}

/// Runs `bind`, and again with `text` results if that may help. If all attempts fail, the error is that of the first.
pub(crate) fn or_with_text_results<T>(mut bind: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    struct Restore(Attempt);
    impl Drop for Restore {
        fn drop(&mut self) {
            ATTEMPT.set(self.0);
        }
    }
    let is_invalid = |error: &Error| matches!(error.code.class(), "22" | "42");
    let _restore = Restore(ATTEMPT.replace(Attempt { as_text: 0, called: 0 }));
    let first = match bind() {
        Err(error) if is_invalid(&error) => error,
        result => return result,
    };
    for as_text in [ADDRESSES, JSON, ADDRESSES | JSON] {
        let called = ATTEMPT.get().called;
        if called & as_text == as_text {
            ATTEMPT.set(Attempt { as_text, called });
            match bind() {
                Err(error) if is_invalid(&error) => {}
                result => return result,
            }
        }
    }
    Err(first)
}

/// Records a call, and returns whether this attempt gives it the type `text`.
fn record_call(function: Functions) -> bool {
    let Attempt { as_text, called } = ATTEMPT.get();
    ATTEMPT.set(Attempt { as_text, called: called | function });
    as_text & function != 0
}

/// Makes an argument `json` again if it is an object that was built as text, so that it is not nested as a string.
fn restore_object(argument: &mut Expr, ty: &mut Type, written: &FunctionArg) {
    if let Expr::Cast(cast) = argument
        && let FunctionArg::Unnamed(FunctionArgExpr::Expr(written)) = written
        && matches!(strip_parentheses(written), ast::Expr::Function(_))
        && matches!(&cast.1, Expr::Function(function, _) if function.name == "json_build_object")
    {
        (*argument, *ty) = (cast.1.clone(), Type::JSON);
    }
}

impl Binder<'_> {
    /// A bound call with the result type that it has in this attempt.
    pub(crate) fn with_attempted_result(
        &mut self,
        mut call: TypedExpr,
        written: &ast::Function,
    ) -> Result<TypedExpr, Error> {
        // The statements of a routine choose anew, like those of a client.
        let is_in_routine = self.mode.variables.is_some();
        let pinned = self.mode.pinned.as_ref().filter(|_| !self.mode.binds_stored_text && !is_in_routine);
        // No release that returned text from `json_build_object` had views or policies.
        let is_in_view = pinned.is_some() || (self.mode.records_names && !is_in_routine);
        match &mut call.expr {
            Expr::Function(function, _) if matches!(&function.name[..], "inet_client_addr" | "inet_server_addr") => {
                let is_too_new = self.context.grid_semantics() < Semantics::of_level(function.feature_level);
                if pinned.map_or_else(|| is_too_new || record_call(ADDRESSES), |names| !names.has_inet_addresses) {
                    (**function, call.ty) = (address_as_text(&function.name), Type::Text);
                } else if self.mode.records_names {
                    self.recorded.names.has_inet_addresses = true;
                }
            }
            _ if is_in_view => {}
            Expr::Function(function, arguments) if function.name == "json_build_object" && record_call(JSON) => {
                self.require_level_to_store(feature_level::JSON_OBJECT_AS_TEXT, "json_build_object as text")?;
                if let FunctionArguments::List(list) = &written.args {
                    let values = arguments.iter_mut().zip(&mut function.arguments).zip(&list.args).skip(1).step_by(2);
                    values.for_each(|((value, ty), written)| restore_object(value, ty, written));
                }
                return Ok(TypedExpr::new(self.coerce(call, &Type::Text, CastContext::Assignment)?, Type::Text));
            }
            // Nor did it have other JSON functions, which would take the objects for strings.
            _ if ATTEMPT.get().as_text & JSON != 0 && matches!(call.ty, Type::JSON | Type::JSONB) => {
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, "json_build_object is used as both text and json"));
            }
            _ => {}
        }
        Ok(call)
    }
}
