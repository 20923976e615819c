//! The collation of an expression, and what it changes.
//!
//! A collation is known only while binding. As in PostgreSQL, a string takes it from its operands, COLLATE beats a
//! column's, and a string without one follows the database's default. Wherever order matters, the binder compares sort
//! keys instead of the strings, so the executor knows only byte order.

use std::sync::Arc;

use sqlparser::ast;

use super::records::field;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::level::RelationColumn;
pub use crate::bind::typed_expr::Collation;
use crate::bind::typed_expr::{BYTE_ORDER, DEFAULT, DerivedCollation, INDETERMINATE, is_collatable};
use crate::catalog::{Address, Catalog, Object};
use crate::collation::require_icu_collation;
use crate::context::EvalContext;
use crate::corrections::Correction;
use crate::databases::Ctype;
use crate::error::{Error, SqlState};
use crate::functions::{
    FunctionSig, ascii_case_mapping, collated_case_mapping, collation_key, has_collated_strings, value_of_collation_key,
};
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::parse::{
    UNICODE_BYTE_ORDER, ascii_collation, collation_name, is_ascii_collation, is_byte_order, shown_collation,
};
use crate::response::Column;
use crate::types::Type;
use crate::value::Value;

fn not_collatable(ty: &Type) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, format!("collations are not supported by type {}", ty.plain_name()))
}

/// The ICU collation that `COLLATE name` gives a value of type `ty`; `None` for byte order.
///
/// # Errors
/// 42704 or 0A000 for the name, 42804 for the type.
pub fn icu_collation(name: Option<&str>, ty: &Type) -> Result<Option<Arc<str>>, Error> {
    let Some(name) = name.filter(|name| !is_byte_order(name)) else { return Ok(None) };
    require_icu_collation(name)?;
    if !is_collatable(ty) {
        return Err(not_collatable(ty));
    }
    Ok(Some(name.into()))
}

/// The collation that the catalog records for a column. Byte order needs descriptors.
///
/// # Errors
/// As [`icu_collation`].
pub fn recorded_collation(name: Option<&str>, ty: &Type, allows_descriptors: bool) -> Result<Option<Arc<str>>, Error> {
    match name {
        Some(name @ ("C" | "POSIX")) if allows_descriptors && is_collatable(ty) => Ok(Some(name.into())),
        Some(name) if name != DEFAULT && is_byte_order(name) && allows_descriptors && is_collatable(ty) => {
            Ok(Some(BYTE_ORDER.into()))
        }
        _ => icu_collation(name, ty),
    }
}

/// Gives a [recorded](recorded_collation) byte order the case rules of the name that was `written`.
///
/// A database in which an earlier release has recorded "C" or "POSIX" keeps their earlier meaning for new columns too,
/// because a parent and its children must map the case alike.
pub fn with_case_rules(recorded: Arc<str>, written: &str, catalog: &Catalog) -> Arc<str> {
    let mut columns = catalog.objects().filter_map(Object::shape).flat_map(|shape| &shape.columns);
    if !is_byte_order(&recorded) || columns.any(|column| matches!(column.collation.as_deref(), Some("C" | "POSIX"))) {
        return recorded;
    }
    ascii_collation(written).and_then(|_| ascii_collation(&recorded)).as_deref().unwrap_or(UNICODE_BYTE_ORDER).into()
}

/// The collation of the table column that stores a result column; `None` for the default.
///
/// # Errors
/// 42P22 if the operands of its expression disagree.
pub fn stored_collation(column: &Column, context: &dyn EvalContext) -> Result<Option<String>, Error> {
    match column.collation.as_deref().filter(|_| is_collatable(&column.ty)) {
        Some(INDETERMINATE) => {
            let (name, ty) = (&column.name, column.ty.plain_name());
            let message = format!("no collation was derived for column \"{name}\" with collatable type {ty}");
            Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
                .with_hint("Use the COLLATE clause to set the collation explicitly."))
        }
        Some(name) if is_byte_order(name) => {
            let has_case_rules = is_ascii_collation(name) && context.grid_semantics().includes(Correction::Collations);
            let has_effect = has_case_rules || context.default_collation().is_some();
            Ok((has_effect && has_collated_strings(&column.ty)).then(|| shown_collation(name).to_owned()))
        }
        name => Ok(name.map(str::to_owned)),
    }
}

impl From<&(String, TypedExpr)> for RelationColumn {
    fn from((name, value): &(String, TypedExpr)) -> RelationColumn {
        RelationColumn { collation: value.collation.for_column(), ..(name.clone(), value.ty.clone()).into() }
    }
}

/// Calls a function that takes a text and the name of a collation.
pub(crate) fn with_collation(function: FunctionSig, text: Expr, collation: &str) -> TypedExpr {
    let arguments = vec![text, Expr::Constant(Value::text(collation))];
    TypedExpr::new(Expr::Function(Box::new(function), arguments), Type::Text)
}

impl Binder<'_> {
    /// Binds one node of an expression, and gives it the collation of its operands unless it has its own.
    pub(crate) fn deriving_collation(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<TypedExpr, Error>,
    ) -> Result<TypedExpr, Error> {
        let siblings = std::mem::take(&mut self.operand_collation);
        let bound = bind(self);
        let operands = std::mem::replace(&mut self.operand_collation, siblings);
        let mut typed = bound?;
        if typed.collation.0.is_none() && operands.0.is_some() {
            typed.collation = operands.for_result_type(&typed.ty);
        }
        // As in PostgreSQL, VALUE has the collation of the base type.
        if self.mode.binds_domain_check {
            typed.collation.0.take_if(|derived| !derived.is_explicit);
        }
        if typed.collation.0.is_none() {
            typed.collation = self.collation_of_type(&typed);
        }
        if typed.collation.0.is_some() {
            let own = if typed.ty.is_record() { typed.collation.of_record_operand() } else { typed.collation.clone() };
            self.operand_collation = self.operand_collation.merge(&own);
        }
        Ok(typed)
    }

    /// The collation with which the type of a value overrides the default: that of a domain, or byte order for `name`.
    fn collation_of_type(&self, value: &TypedExpr) -> Collation {
        let of_domain = |id| self.catalog.domain_chain(id).find_map(|it| it.domain_value()?.collation.as_ref());
        match value.declaration.domain().and_then(of_domain) {
            Some(name) if is_ascii_collation(name) => Collation::of_column(Some(name)),
            name => Collation::default().byte_order_if(
                (name.is_some() || matches!(value.ty, Type::Name)) && self.context.default_collation().is_some(),
            ),
        }
    }

    /// The internal name of the collation in a `COLLATE` clause.
    pub(crate) fn written_collation(&mut self, name: &str) -> Arc<str> {
        let ascii = ascii_collation(name).filter(|_| self.is_corrected(Correction::Collations));
        ascii.as_deref().unwrap_or(name).into()
    }

    /// The call that maps the case of `text` in a collation instead of the function `name`. `None` if that function
    /// maps no case, or gives the same results.
    pub(super) fn case_mapping(&mut self, name: &str, text: &Expr, collation: &Collation) -> Option<TypedExpr> {
        let ascii = ascii_case_mapping(name)?;
        let (function, collation) = match collation.for_column() {
            Some(own) if !is_byte_order(&own) => (collated_case_mapping(name)?, own),
            Some(_) if self.context.ctype() == Ctype::Ascii => return None,
            Some(own) => {
                if collation.is_written_ascii() {
                    self.dependencies.correction = Some(Correction::Collations);
                }
                (is_ascii_collation(&own).then_some(ascii)?, BYTE_ORDER.into())
            }
            None => {
                let default = self.context.default_collation().filter(|_| self.context.has_icu_provider())?;
                let function = collated_case_mapping(name)?;
                self.dependencies.correction = Some(Correction::Collations);
                (self.is_corrected(Correction::Collations).then_some(function)?, default)
            }
        };
        Some(with_collation(function, text.clone(), &collation))
    }

    /// The collation that a routine's string variables take from these arguments; `None` for the default.
    pub(super) fn collation_of_call(&mut self, arguments: &[&TypedExpr]) -> Option<Arc<str>> {
        // The body may pass a field on to another routine.
        if arguments.iter().any(|value| self.has_collated_attribute(&value.ty)) {
            self.dependencies.correction = Some(Correction::Collations);
        }
        let collation = Collation::of_all(arguments.iter().copied().filter(|value| is_collatable(&value.ty)));
        // As in PostgreSQL, arguments that disagree leave the default.
        let name = collation.for_column().filter(|name| &**name != INDETERMINATE)?;
        // No expression of an earlier release has a column with such a name.
        if is_ascii_collation(&name) {
            return Some(name);
        }
        if is_byte_order(&name) && !collation.is_written_ascii() && self.context.default_collation().is_none() {
            return None;
        }
        self.dependencies.correction = Some(Correction::Collations);
        self.is_corrected(Correction::Collations).then_some(name)
    }

    /// The collation of an attribute of a composite type, unless that is the default.
    pub(crate) fn attribute_collation(&self, ty: &Type, index: usize) -> Option<Arc<str>> {
        let Type::User(user) = ty else { return None };
        self.catalog.type_by_oid(user.oid)?.object.shape()?.columns.get(index)?.collation.clone()
    }

    /// Whether a composite type has an attribute with a collation of its own, at any depth.
    fn has_collated_attribute(&self, ty: &Type) -> bool {
        let ty = ty.element().unwrap_or(ty);
        let mut fields = ty.fields().filter(|_| matches!(ty, Type::User(_))).unwrap_or_default().iter().enumerate();
        fields.any(|(index, field)| {
            self.attribute_collation(ty, index).is_some() || self.has_collated_attribute(&field.ty)
        })
    }

    /// A field of a record, with its collation. An anonymous record does not record which of its fields have one.
    pub(crate) fn collated_field(&self, record: &TypedExpr, index: usize) -> TypedExpr {
        let name = match &record.ty {
            Type::User(_) => self.attribute_collation(&record.ty, index),
            _ => record.collation.unless_byte_order().map(|_| INDETERMINATE.into()),
        };
        let value = field(record, index);
        TypedExpr { collation: Collation::of_column(name.as_ref()).for_result_type(&value.ty), ..value }
    }

    /// `operand COLLATE name`
    pub(crate) fn collate(&mut self, operand: &ast::Expr, name: &ast::ObjectName) -> Result<TypedExpr, Error> {
        let (written, name) = (name, collation_name(name)?);
        if written.0.last().and_then(|part| part.as_ident()).is_some_and(|part| crate::parse::fold(part) != name) {
            self.require_level_to_store(feature_level::COLLATION_ALIASES, format_args!("the collation {written}"))?;
        }
        if let Some(defined) = self.catalog.collation(&name) {
            self.dependencies.named_objects.push(Address::whole(defined.id));
        }
        let name = self.catalog.internal_collation(&name)?;
        let operand = self.expression(operand)?;
        let is_icu = icu_collation(Some(&name), &operand.ty)?.is_some();
        if is_icu {
            self.require_level_to_store(feature_level::ICU_COLLATIONS, "an ICU collation")?;
        }
        let name = self.written_collation(&name);
        let derived = DerivedCollation { name, is_icu, is_explicit: true, is_of_record: false, conflict: None };
        Ok(TypedExpr { collation: Collation(is_collatable(&operand.ty).then(|| Arc::new(derived))), ..operand })
    }

    /// The ICU collation that orders values of type `ty` with this collation; `None` for byte order.
    ///
    /// # Errors
    /// 42P21 or 42P22 if operands disagree; 0A000 for a record whose fields may have different collations.
    pub(crate) fn order_of(&self, collation: &Collation, ty: &Type) -> Result<Option<Arc<str>>, Error> {
        let (own, is_record) = (collation.icu()?, ty.element().unwrap_or(ty).is_record());
        let default = || self.context.default_collation().filter(|_| has_collated_strings(ty));
        match collation.0.as_deref().filter(|derived| &*derived.name != DEFAULT) {
            None if !is_record || !self.has_collated_attribute(ty) => Ok(default()),
            _ if is_record && own.is_some() => Err(Error::unsupported(
                format_args!("ordering values of type {} by an ICU collation", ty.plain_name()),
                "Order by a text expression, or add COLLATE \"C\".",
            )),
            _ if is_record && default().is_some() => Err(Error::unsupported(
                "ordering records that mix the default collation with another",
                "Order by their fields.",
            )),
            _ => Ok(own.filter(|_| is_collatable(ty)).cloned()),
        }
    }

    /// The ICU collation that orders the key of an index or a partition, whose definition may have COLLATE.
    ///
    /// # Errors
    /// 42804 for COLLATE on a type without collations; 42P22 if the operands of the key disagree.
    pub fn order_of_key(&self, key: &TypedExpr, written: Option<&str>) -> Result<Option<Arc<str>>, Error> {
        match written {
            Some(_) if !is_collatable(&key.ty) => Err(not_collatable(&key.ty)),
            Some(DEFAULT) => self.order_of(&Collation::default(), &key.ty),
            Some(name) => icu_collation(Some(name), &key.ty),
            None if key.ty.is_record() => Ok(None),
            None => self.order_of(&key.collation, &key.ty),
        }
    }

    /// A value whose ordinary order is the order of `value` in a collation.
    pub(crate) fn bind_sort_key(&mut self, value: TypedExpr, collation: &Collation) -> Result<TypedExpr, Error> {
        let Some(name) = self.order_of(collation, &value.ty)? else { return Ok(value) };
        let TypedExpr { expr, ty, .. } = self.resolve_unknown(value)?;
        let ty = key_type(&ty);
        Ok(TypedExpr::new(key_of(expr, &ty, &name), ty))
    }
}

/// The type of the sort keys of values of type `ty`. They are longer than any limit of that type allows.
fn key_type(ty: &Type) -> Type {
    match ty {
        Type::Varchar(_) | Type::Name => Type::Text,
        ty if ty.element().unwrap_or(ty).is_record() => ty.clone(),
        ty => ty.base(),
    }
}

/// The sort key of a value of type `ty` in the named collation.
pub(crate) fn key_of(value: Expr, ty: &Type, collation: &str) -> Expr {
    with_collation(collation_key(&key_type(ty)), value, collation).expr
}

/// The value of type `ty` that a sort key was computed from.
pub(crate) fn value_of_key(key: Expr, ty: &Type) -> Expr {
    Expr::Function(Box::new(value_of_collation_key(ty)), vec![key])
}
