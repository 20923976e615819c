//! Applies the setting `quorate.regex_syntax` while a statement is bound.
//!
//! The syntax becomes a prefix of the pattern, so evaluation, index matching and pushdown need no session. Stored
//! definitions ignore the setting: they mean the same to every session.

use crate::bind::binder::Binder;
use crate::bind::name_scope::Clause;
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::{BinaryOp, regex_is_unchanged, rust_regex};
use crate::logical::corrections::regex::is_regex_operator;
use crate::logical::expression::Expr;
use crate::types::Type;
use crate::value::Value;

/// Whether the session selects Rust's syntax.
pub(crate) fn is_rust(context: &dyn EvalContext) -> bool {
    context.setting("quorate.regex_syntax").is_some_and(|syntax| syntax == "rust")
}

impl Binder<'_> {
    /// Whether the text is stored in the catalog, or is about to be.
    pub(crate) fn binds_definition(&self) -> bool {
        self.mode.binds_stored_text
            || self.mode.records_literals
            || self.mode.pinned.is_some()
            || self.mode.variables.is_some()
            || self.mode.fills_materialized_view
            || self.level.scope.clause == Clause::Default
    }

    /// Gives the session's syntax to the right operand of `op`, if that is a pattern or an array of patterns.
    pub(crate) fn set_operand_syntax(&mut self, op: BinaryOp, operand: &mut Expr, ty: &Type) -> Result<(), Error> {
        let is_similar_to = matches!(operand, Expr::Function(function, _) if function.name == "similar_to_escape");
        let flags = if matches!(op, BinaryOp::Match | BinaryOp::NotMatch) { "" } else { "i" };
        if is_regex_operator(op) && !is_similar_to {
            self.set_regex_syntax(operand, ty, Expr::Constant(Value::text(flags)), "regexp_like")
        } else {
            Ok(())
        }
    }

    /// Gives the session's syntax to the pattern of a function. The plan then relies on the setting.
    pub(crate) fn set_regex_syntax(
        &mut self,
        pattern: &mut Expr,
        ty: &Type,
        flags: Expr,
        function: &str,
    ) -> Result<(), Error> {
        if self.binds_definition() || !*self.dependencies.names.has_rust_regex.insert(is_rust(self.context)) {
            return Ok(());
        }
        // Without a prefix, the pattern still matches the definitions of indexes.
        if let (Expr::Constant(text), Expr::Constant(flags)) = (&*pattern, &flags)
            && matches!((flags.as_str(), function), (Some(""), _) | (Some("g"), "regexp_replace"))
            && *ty == Type::Text
            && text.as_str().is_some_and(|text| regex_is_unchanged(text, function != "regexp_like"))
        {
            return Ok(());
        }
        let function = rust_regex(ty.clone());
        let arguments = [std::mem::replace(pattern, Expr::Constant(Value::Null)), flags];
        *pattern = match &arguments {
            [Expr::Constant(text), Expr::Constant(flags)] => {
                Expr::Constant(function.call(self.context, &[text.clone(), flags.clone()])?)
            }
            _ => Expr::Function(Box::new(function), arguments.into()),
        };
        Ok(())
    }
}
