//! A bound expression with what only the binder knows about it: its type, collation and domain.

use std::sync::Arc;

use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::parse::{UNICODE_BYTE_ORDER, is_ascii_collation, is_byte_order, shown_collation};
use crate::types::{Category, Type};

/// An expression with its type.
#[derive(Clone, Debug)]
pub struct TypedExpr {
    /// The expression.
    pub expr: Expr,
    /// Its type; `Unknown` for literals and parameters whose type the context has to give.
    pub ty: Type,
    /// The position of a literal in the text, for errors in parsing it.
    pub at: Option<u32>,
    /// The collation of a string.
    pub collation: Collation,
    /// Whether it is of a domain.
    pub declaration: Declaration,
}

impl TypedExpr {
    /// An expression of a known type.
    pub fn new(expr: Expr, ty: Type) -> TypedExpr {
        TypedExpr { expr, ty, at: None, collation: Collation::default(), declaration: Declaration::Unknown }
    }
}

/// Whether PostgreSQL would give an expression a domain as its type. Here, its type is always the base type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declaration {
    /// Not known. Only casts, parameters, columns, fields of composite types and choices among those keep track.
    Unknown,
    /// The expression's type is not a domain.
    Plain,
    /// The id of its domain.
    Domain(u32),
}

impl Declaration {
    pub(crate) fn of(domain: Option<u32>) -> Declaration {
        domain.map_or(Declaration::Plain, Declaration::Domain)
    }

    /// That of a value which is one of these: their domain if all have the same.
    pub(crate) fn of_all(values: &[TypedExpr]) -> Declaration {
        let first = values.first().and_then(|value| value.declaration.domain()).map(Declaration::Domain);
        first.filter(|first| values.iter().all(|value| value.declaration == *first)).unwrap_or(Declaration::Unknown)
    }

    pub(crate) fn domain(self) -> Option<u32> {
        if let Declaration::Domain(id) = self { Some(id) } else { None }
    }
}

const COLLATION_MISMATCH: SqlState = SqlState::new("42P21");

/// The name of the collation of a result column whose operands disagree. Ordering by it is an error.
pub(super) const INDETERMINATE: &str = "";

pub(super) const BYTE_ORDER: &str = "C";

pub(super) const DEFAULT: &str = "default";

/// The collation of an expression. It is one pointer wide, since a statement may have millions of literals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collation(pub(super) Option<Arc<DerivedCollation>>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DerivedCollation {
    pub(super) name: Arc<str>,
    pub(super) is_icu: bool,
    pub(super) is_explicit: bool,
    /// Whether the collation comes from a field of a record operand, and passes only to results that are records.
    pub(super) is_of_record: bool,
    /// Another operand's collation that is just as strong.
    pub(super) conflict: Option<Arc<str>>,
}

impl Collation {
    /// That of a column with this collation, or with none.
    pub(crate) fn of_column(name: Option<&Arc<str>>) -> Collation {
        let derived = |name: &Arc<str>| DerivedCollation {
            name: name.clone(),
            is_icu: !is_byte_order(name),
            is_explicit: false,
            is_of_record: false,
            conflict: None,
        };
        Collation(name.map(derived).map(Arc::new))
    }

    /// The collation that a result column passes on to a query around it.
    pub(crate) fn for_column(&self) -> Option<Arc<str>> {
        match self.icu() {
            Ok(None) => match self.0.as_ref().map(|derived| &derived.name) {
                Some(name) if is_ascii_collation(name) || &**name == UNICODE_BYTE_ORDER => Some(name.clone()),
                name => name.filter(|name| &***name != DEFAULT).map(|_| BYTE_ORDER.into()),
            },
            Ok(name) => name.cloned(),
            Err(_) => Some(INDETERMINATE.into()),
        }
    }

    /// As [`Collation::for_column`], but `None` for byte order.
    pub(crate) fn unless_byte_order(&self) -> Option<Arc<str>> {
        self.for_column().filter(|name| !is_byte_order(name))
    }

    /// Whether it is a `COLLATE` clause that has the meaning of `Correction::Collations`, or would have it.
    pub(super) fn is_written_ascii(&self) -> bool {
        let is_ascii = |name| crate::parse::ascii_collation(shown_collation(name)).is_some();
        self.0.as_ref().is_some_and(|derived| derived.is_explicit && is_ascii(&derived.name))
    }

    /// The collation that a result of type `ty` takes from operands with this one.
    pub(crate) fn for_result_type(self, ty: &Type) -> Collation {
        Collation(self.0.filter(|derived| ty.is_record() || (is_collatable(ty) && !derived.is_of_record)))
    }

    pub(super) fn of_record_operand(&self) -> Collation {
        Collation(self.0.as_deref().map(|derived| Arc::new(DerivedCollation { is_of_record: true, ..derived.clone() })))
    }

    /// Byte order if `is_bytewise`, or else this collation.
    pub(crate) fn byte_order_if(self, is_bytewise: bool) -> Collation {
        if is_bytewise { Collation::of_column(Some(&BYTE_ORDER.into())) } else { self }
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
        // Released versions let a column's ICU collation win over "C", where PostgreSQL fails.
        if !(left.is_explicit || (left.is_icu && right.is_icu)) {
            return if left.is_icu { self.clone() } else { other.clone() };
        }
        let mut names = left.conflict.iter().chain([&right.name]).chain(&right.conflict);
        let conflict = names.find(|name| **name != left.name).cloned();
        Collation(Some(Arc::new(DerivedCollation { name: left.name.clone(), conflict, ..**left })))
    }

    /// The collation of an expression with these operands.
    pub(crate) fn of_all<'a>(operands: impl IntoIterator<Item = &'a TypedExpr>) -> Collation {
        operands.into_iter().fold(Collation::default(), |merged, operand| merged.merge(&operand.collation))
    }

    /// The name of its own ICU collation.
    ///
    /// # Errors
    /// 42P21 or 42P22 if the operands disagree.
    pub(super) fn icu(&self) -> Result<Option<&Arc<str>>, Error> {
        let Some(derived) = &self.0 else { return Ok(None) };
        match &derived.conflict {
            None if &*derived.name != INDETERMINATE => Ok(derived.is_icu.then_some(&derived.name)),
            Some(other) if derived.is_explicit => {
                let (name, other) = (shown_collation(&derived.name), shown_collation(other));
                let message = format!("collation mismatch between explicit collations \"{name}\" and \"{other}\"");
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

pub(super) fn is_collatable(ty: &Type) -> bool {
    matches!(ty.element().unwrap_or(ty).category(), Category::String | Category::Unknown)
}
