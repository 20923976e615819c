//! Applies the casts that CREATE CAST has made.
//!
//! Functions and operators try the implicit ones only if nothing fits without them. A new cast therefore never changes
//! the overload that a stored text calls.

use std::sync::Arc;

use crate::bind::binder::{Binder, TypedExpr};
use crate::cast::{CastContext, can_cast, resolve_cast};
use crate::catalog::{Address, SupportingFunction, UserCast};
use crate::error::{Error, SqlState};
use crate::functions::BinaryOp;
use crate::logical::expression::Expr;
use crate::parse::ddl::CastScope;
use crate::types::{Extended, Type};
use crate::value::Value;

/// The most combinations of implicit casts that are tried for one call.
const COMBINATIONS_MAX: usize = 256;

/// Whether a built-in function or operator takes `wanted` as such. PostgreSQL does not cast for polymorphic parameters.
pub(super) fn is_exact_parameter(parameter: &Type, wanted: &Type) -> bool {
    parameter.same_base(wanted) && !matches!(wanted, Type::User(_) | Type::Array(_)) && wanted.bound_type().is_none()
}

impl<'a> Binder<'a> {
    /// The user-defined cast that converts between two types in this context.
    pub(crate) fn user_cast(&self, from: &Type, to: &Type, context: CastContext) -> Option<&'a Arc<UserCast>> {
        let catalog = Some(self.catalog).filter(|catalog| catalog.has_casts())?;
        let cast = catalog.cast(from.oid(), to.oid())?;
        let applies = match cast.definition.scope {
            // The built-in conversion goes through text too.
            _ if can_cast(from, to, context) => cast.definition.function.is_some(),
            CastScope::Implicit => true,
            CastScope::Assignment => context >= CastContext::Assignment,
            CastScope::Explicit => context == CastContext::Explicit,
        };
        applies.then_some(cast)
    }

    /// Fails with 42725 where an implicit cast to text would make PostgreSQL order a value and a literal as strings.
    /// Stored text is older than the cast, and keeps the order of the value's type.
    pub(super) fn refuse_order_as_text(&self, op: BinaryOp, left: &Type, right: &Type) -> Result<(), Error> {
        let ((ty @ Type::User(_), Type::Unknown) | (Type::Unknown, ty @ Type::User(_))) = (left, right) else {
            return Ok(());
        };
        let is_order = matches!(op, BinaryOp::Less | BinaryOp::LessEqual | BinaryOp::Greater | BinaryOp::GreaterEqual);
        let is_stored = self.mode.binds_stored_text || self.mode.pinned.is_some();
        if !is_order || is_stored || self.user_cast(ty, &Type::Text, CastContext::Implicit).is_none() {
            return Ok(());
        }
        let message = format!("operator is not unique: {} {} {}", left.plain_name(), op.symbol(), right.plain_name());
        Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, message)
            .with_hint(format!("Type {ty} has an implicit cast to text. Cast the literal to {ty} or to text.")))
    }

    /// Whether a built-in or a user-defined cast converts a value for storing.
    pub(crate) fn can_assign(&self, from: &Type, to: &Type) -> bool {
        can_cast(from, to, CastContext::Assignment) || self.user_cast(from, to, CastContext::Assignment).is_some()
    }

    pub(crate) fn apply_user_cast(
        &mut self,
        cast: &UserCast,
        value: TypedExpr,
        target: &Type,
        context: CastContext,
    ) -> Result<Expr, Error> {
        self.depend_on_rows([cast.id]);
        self.dependencies.named_objects.push(Address::whole(cast.id));
        let converted = match cast.definition.function.and_then(|id| self.catalog.routine(id)) {
            Some(routine) => {
                let modifier = TypedExpr::new(Expr::Constant(Value::Int32(target.modifier())), Type::Int32);
                let is_explicit = TypedExpr::new(Expr::boolean(context == CastContext::Explicit), Type::Bool);
                let arguments = [value, modifier, is_explicit].into_iter().take(routine.inputs().count());
                self.call_supporting(&SupportingFunction { oid: routine.id, built_in: None }, arguments.collect())?
            }
            None => {
                let (text, base) = (Extended::Cstring.ty(), target.base());
                let written =
                    Expr::Cast(Box::new((resolve_cast(&value.ty, &text, CastContext::Explicit)?, value.expr)));
                TypedExpr::new(
                    Expr::Cast(Box::new((resolve_cast(&text, &base, CastContext::Explicit)?, written))),
                    base,
                )
            }
        };
        let fit = resolve_cast(&converted.ty, target, context.max(CastContext::Assignment))?;
        Ok(if fit.is_identity() { converted.expr } else { Expr::Cast(Box::new((fit, converted.expr))) })
    }

    /// The types to which implicit casts must convert the arguments of a call that has no overload otherwise. `fits`
    /// gets the types, and for each whether it is the result of a cast. `None` unless one combination has the fewest
    /// casts.
    pub(super) fn implicit_targets(
        &self,
        given: &[Type],
        fits: &dyn Fn(&[Type], &[bool]) -> bool,
    ) -> Option<Vec<Type>> {
        let catalog = Some(self.catalog).filter(|catalog| catalog.has_casts())?;
        let mut combinations = vec![(given.to_vec(), vec![false; given.len()])];
        for (at, ty) in given.iter().enumerate() {
            let implicit = catalog.casts_from(ty.oid()).filter(|cast| cast.definition.scope == CastScope::Implicit);
            let earlier = combinations.len();
            for (target, domain) in implicit.filter_map(|cast| cast.definition.target.resolved(catalog)) {
                for index in (0..earlier).filter(|_| domain.is_none()) {
                    let (mut types, mut is_cast) = combinations[index].clone();
                    (types[at], is_cast[at]) = (target.clone(), true);
                    combinations.push((types, is_cast));
                }
            }
            if combinations.len() > COMBINATIONS_MAX {
                return None;
            }
        }
        let casts = |is_cast: &[bool]| is_cast.iter().filter(|it| **it).count();
        combinations.retain(|(types, is_cast)| casts(is_cast) > 0 && fits(types, is_cast));
        let fewest = combinations.iter().map(|(_, is_cast)| casts(is_cast)).min()?;
        combinations.retain(|(_, is_cast)| casts(is_cast) == fewest);
        combinations.pop().filter(|_| combinations.is_empty()).map(|(types, _)| types)
    }

    /// Converts a value to its type among the [`Binder::implicit_targets`].
    pub(super) fn implicitly_cast(&mut self, value: TypedExpr, ty: &Type) -> Result<TypedExpr, Error> {
        if value.ty == *ty {
            return Ok(value);
        }
        Ok(TypedExpr::new(self.coerce(value, ty, CastContext::Implicit)?, ty.clone()))
    }

    /// As [`Binder::implicitly_cast`], for all arguments of a call.
    pub(super) fn all_implicitly_cast(
        &mut self,
        values: Vec<TypedExpr>,
        types: &[Type],
    ) -> Result<Vec<TypedExpr>, Error> {
        values.into_iter().zip(types).map(|(value, ty)| self.implicitly_cast(value, ty)).collect()
    }
}
