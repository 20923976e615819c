//! The collation of an expression, and what it changes.
//!
//! A collation is known only while binding. As in PostgreSQL, a string takes it from its operands, and COLLATE beats a
//! column's. Wherever order matters, the binder compares sort keys instead of the strings. The optimizer and the
//! executors therefore know only byte order.

use std::sync::Arc;

use sqlparser::ast;

use super::records::field;
use crate::answer::Column;
use crate::bind::binder::{Binder, Typed};
use crate::bind::level::RelationColumn;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::functions::{FunctionSig, collation_key, require_icu_collation};
use crate::logical::expression::Expr;
use crate::parse::{collation_name, is_byte_order};
use crate::types::{Category, Type};
use crate::value::Value;

const COLLATION_MISMATCH: SqlState = SqlState::new("42P21");
/// The name of the collation of a result column whose operands disagree. Ordering by it is an error.
const INDETERMINATE: &str = "";

/// The collation of an expression. It is one pointer wide, since a statement may have millions of literals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collation(Option<Arc<Derived>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Derived {
    name: Arc<str>,
    is_icu: bool,
    is_explicit: bool,
    /// It comes from a field of a record operand, and passes only to results that are records.
    is_of_record: bool,
    /// Another operand's collation that is just as strong.
    conflict: Option<Arc<str>>,
}

impl Collation {
    /// That of a column with this ICU collation, or with none.
    pub(crate) fn of_column(name: Option<&Arc<str>>) -> Collation {
        let derived = |name: &Arc<str>| Derived {
            name: name.clone(),
            is_icu: true,
            is_explicit: false,
            is_of_record: false,
            conflict: None,
        };
        Collation(name.map(derived).map(Arc::new))
    }

    /// The collation that a result column passes on to a query around it.
    pub(crate) fn for_column(&self) -> Option<Arc<str>> {
        self.icu().map_or_else(|_| Some(INDETERMINATE.into()), |name| name.cloned())
    }

    /// The collation that a result of type `ty` takes from operands with this one.
    pub(crate) fn passed_to(self, ty: &Type) -> Collation {
        Collation(self.0.filter(|derived| ty.is_record() || (is_collatable(ty) && !derived.is_of_record)))
    }

    fn of_record_operand(&self) -> Collation {
        Collation(self.0.as_deref().map(|derived| Arc::new(Derived { is_of_record: true, ..derived.clone() })))
    }

    /// Byte order if `is_bytewise`, or else this collation.
    pub(crate) fn unless(self, is_bytewise: bool) -> Collation {
        if is_bytewise { Collation::default() } else { self }
    }

    /// The collation of an expression with both as operands.
    pub(crate) fn merge(&self, other: &Collation) -> Collation {
        let (Some(left), Some(right)) = (&self.0, &other.0) else {
            return Collation(self.0.clone().or_else(|| other.0.clone()));
        };
        if left.is_of_record != right.is_of_record {
            return if left.is_of_record { other.clone() } else { self.clone() };
        }
        if left.is_explicit != right.is_explicit {
            return if left.is_explicit { self.clone() } else { other.clone() };
        }
        let mut names = left.conflict.iter().chain([&right.name]).chain(&right.conflict);
        let conflict = names.find(|name| **name != left.name).cloned();
        Collation(Some(Arc::new(Derived { name: left.name.clone(), conflict, ..**left })))
    }

    /// The collation of an expression with these operands.
    pub(crate) fn of_all<'a>(operands: impl IntoIterator<Item = &'a Typed>) -> Collation {
        operands.into_iter().fold(Collation::default(), |merged, operand| merged.merge(&operand.collation))
    }

    /// The name of the ICU collation to use; `None` for byte order.
    ///
    /// # Errors
    /// 42P21 or 42P22 if the operands disagree.
    pub(crate) fn icu(&self) -> Result<Option<&Arc<str>>, Error> {
        let Some(derived) = &self.0 else { return Ok(None) };
        match &derived.conflict {
            None if &*derived.name != INDETERMINATE => Ok(derived.is_icu.then_some(&derived.name)),
            Some(other) if derived.is_explicit => {
                let message =
                    format!("collation mismatch between explicit collations \"{}\" and \"{other}\"", derived.name);
                Err(Error::new(COLLATION_MISMATCH, message))
            }
            _ => Err(Error::new(
                SqlState::INDETERMINATE_COLLATION,
                "could not determine which collation to use for string comparison",
            )
            .with_hint("Use the COLLATE clause to set the collation explicitly.")),
        }
    }
}

fn is_collatable(ty: &Type) -> bool {
    matches!(ty.element().unwrap_or(ty).category(), Category::String | Category::Unknown)
}

/// The ICU collation that `COLLATE name` gives a value of type `ty`; `None` for byte order.
///
/// # Errors
/// 42704 or 0A000 for the name, 42804 for the type.
pub fn icu_collation(name: Option<&str>, ty: &Type) -> Result<Option<Arc<str>>, Error> {
    let Some(name) = name.filter(|name| !is_byte_order(name)) else { return Ok(None) };
    require_icu_collation(name)?;
    if !is_collatable(ty) {
        let message = format!("collations are not supported by type {}", ty.plain_name());
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
    }
    Ok(Some(name.into()))
}

/// The collation that the catalog records for a column. Queries ignore `C` and `POSIX`, but a dump must keep them,
/// because another server's default may differ. They need descriptors.
///
/// # Errors
/// As [`icu_collation`].
pub fn recorded_collation(name: Option<&str>, ty: &Type, has_descriptors: bool) -> Result<Option<Arc<str>>, Error> {
    match name {
        Some(name @ ("C" | "POSIX")) if has_descriptors && is_collatable(ty) => Ok(Some(name.into())),
        _ => icu_collation(name, ty),
    }
}

/// The ICU collation of a column in the catalog; `None` for byte order.
pub(crate) fn of_stored_column(column: &crate::catalog::Column) -> Option<Arc<str>> {
    column.collation.clone().filter(|name| !is_byte_order(name))
}

/// The ICU collation of the table column that stores a result column.
///
/// # Errors
/// 42P22 if the operands of its expression disagree.
pub fn stored_collation(column: &Column) -> Result<Option<String>, Error> {
    match column.collation.as_deref().filter(|_| is_collatable(&column.ty)) {
        Some(INDETERMINATE) => {
            let (name, ty) = (&column.name, column.ty.plain_name());
            let message = format!("no collation was derived for column \"{name}\" with collatable type {ty}");
            Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
                .with_hint("Use the COLLATE clause to set the collation explicitly."))
        }
        name => Ok(name.map(str::to_owned)),
    }
}

impl From<&(String, Typed)> for RelationColumn {
    fn from((name, value): &(String, Typed)) -> RelationColumn {
        RelationColumn { collation: value.collation.for_column(), ..(name.clone(), value.ty.clone()).into() }
    }
}

/// Calls a function that takes a text and the name of a collation.
pub(crate) fn with_collation(function: FunctionSig, text: Expr, collation: &str) -> Typed {
    let arguments = vec![text, Expr::Constant(Value::text(collation))];
    Typed::new(Expr::Function(Box::new(function), arguments), Type::Text)
}

impl Binder<'_> {
    /// Binds one node of an expression, and gives it the collation of its operands unless it has its own.
    pub(crate) fn deriving_collation(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<Typed, Error>,
    ) -> Result<Typed, Error> {
        let siblings = std::mem::take(&mut self.operand_collation);
        let bound = bind(self);
        let operands = std::mem::replace(&mut self.operand_collation, siblings);
        let mut typed = bound?;
        if typed.collation.0.is_none() && operands.0.is_some() {
            typed.collation = operands.passed_to(&typed.ty);
        }
        if typed.collation.0.is_some() {
            let own = if typed.ty.is_record() { typed.collation.of_record_operand() } else { typed.collation.clone() };
            self.operand_collation = self.operand_collation.merge(&own);
        }
        Ok(typed)
    }

    /// A field of a record, with its collation. An anonymous record does not tell which of its fields have one.
    pub(crate) fn collated_field(&self, record: &Typed, index: usize) -> Typed {
        let name = match &record.ty {
            Type::User(user) => {
                let shape = self.catalog.type_by_oid(user.oid).and_then(|found| found.object.shape());
                shape.and_then(|shape| of_stored_column(shape.columns.get(index)?))
            }
            _ => record.collation.for_column().map(|_| INDETERMINATE.into()),
        };
        let value = field(record, index);
        Typed { collation: Collation::of_column(name.as_ref()).passed_to(&value.ty), ..value }
    }

    /// `operand COLLATE name`
    pub(crate) fn collate(&mut self, operand: &ast::Expr, name: &ast::ObjectName) -> Result<Typed, Error> {
        let name = collation_name(name)?;
        let operand = self.expression(operand)?;
        let is_icu = icu_collation(Some(&name), &operand.ty)?.is_some();
        if is_icu {
            self.require_level_to_store(3, "an ICU collation")?;
        }
        let derived = Derived { name: name.into(), is_icu, is_explicit: true, is_of_record: false, conflict: None };
        Ok(Typed { collation: Collation(is_collatable(&operand.ty).then(|| Arc::new(derived))), ..operand })
    }

    /// A value whose ordinary order is the order of `value` in a collation.
    pub(crate) fn sortable(&mut self, value: Typed, collation: &Collation) -> Result<Typed, Error> {
        let Some(name) = collation.icu()? else { return Ok(value) };
        if !value.ty.is_string() && value.ty != Type::Unknown {
            return Err(Error::unsupported(
                format_args!("ordering values of type {} by an ICU collation", value.ty.plain_name()),
                "Order by a text expression, or add COLLATE \"C\".",
            ));
        }
        let text = self.coerce(value, &Type::Text, CastContext::Implicit)?;
        Ok(with_collation(collation_key(), text, name))
    }
}
