//! Casts: which are allowed where (PostgreSQL's `pg_cast`), and their conversions.
//!
//! The binder calls [`resolve_cast`] once and applies the [`Cast`] to each value. A literal of unknown type is parsed
//! by the input rules of the target type. A cast also enforces length and precision: an explicit cast to `varchar(3)`
//! truncates, and an assignment fails with 22001.

mod convert;

use std::sync::Arc;

pub use super::object_names::with_object_names;
use super::registry::declared_cast;
pub use super::registry::definition::{CastContext, CastEval};
use super::{Conversion, Volatility};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::to_text;
use crate::types::{Category, Extended, Type};
use crate::value::{Value, coerce_length};

/// A conversion that is allowed.
#[derive(Clone, Debug, PartialEq)]
pub struct Cast {
    /// The source type.
    pub from: Type,
    /// The target type.
    pub to: Type,
    explicit: bool,
    identity: bool,
    /// Dates become text in ISO style, whatever `DateStyle` says.
    iso_dates: bool,
}

impl Cast {
    /// Whether values go through unchanged, so that the cast may be left out.
    pub fn is_identity(&self) -> bool {
        self.identity
    }

    /// Whether it was written as `CAST` or `::`.
    pub fn is_explicit(&self) -> bool {
        self.explicit
    }

    /// The cast for an index or a generated column, whose value must be the same in every session: it writes dates
    /// in ISO style. PostgreSQL refuses such casts there, but existing tables have them.
    pub fn with_iso_dates(self) -> Cast {
        Cast { iso_dates: self.writes_dates(), ..self }
    }

    /// Whether it turns dates or timestamps without a zone into text.
    fn writes_dates(&self) -> bool {
        matches!(self.from.element().unwrap_or(&self.from), Type::Date | Type::Timestamp(_))
            && self.to.element().unwrap_or(&self.to).category() == Category::String
    }

    /// Whether the result depends on nothing but the value (not on settings, the catalog or the clock).
    pub fn is_immutable(&self) -> bool {
        let element = |ty: &Type| match ty {
            Type::Array(element) => (**element).clone(),
            other => other.clone(),
        };
        let (from, to) = (element(&self.from), element(&self.to));
        if self.identity || from.same_base(&to) || is_to_multirange(&from, &to) {
            return true;
        }
        if self.writes_dates() {
            return self.iso_dates;
        }
        if let Some((.., declaration)) = declared_cast(&from, &to) {
            return declaration.volatility() == Volatility::Immutable;
        }
        // The text of these types depends on settings.
        let styled = |ty: &Type| {
            let bound = ty.bound_type();
            let ty = bound.as_ref().unwrap_or(ty);
            matches!(ty, Type::Interval(_) | Type::Bytea | Type::Float4 | Type::Float8)
        };
        // The labels of an enum can be renamed, and the fields of a record or range may have any of these types.
        let depends = |ty: &Type| match ty.bound_type() {
            Some(bound) => matches!(bound.category(), Category::DateTime | Category::Timespan | Category::Array),
            None => {
                matches!(ty, Type::TimestampTz(_) | Type::Regclass | Type::User(_) | Type::Record(_))
                    || ty.is_named_oid()
            }
        };
        let text = |ty: &Type| {
            ty.category() == Category::String || matches!(ty, Type::Unknown | Type::Extended(Extended::Cstring, _))
        };
        let dates = |ty: &Type| matches!(ty.category(), Category::DateTime | Category::Timespan);
        // A literal is resolved to its label once, when the statement is planned.
        let is_label = from == Type::Unknown && to.enum_labels().is_some();
        is_label || !(depends(&from) || depends(&to) || (text(&from) && dates(&to)) || (styled(&from) && text(&to)))
    }

    /// Converts a value. NULL stays NULL.
    ///
    /// # Errors
    /// As in PostgreSQL: 22P02, 22003, 22001, 22007, 22008.
    pub fn apply(&self, context: &dyn EvalContext, value: Value) -> Result<Value, Error> {
        if self.identity || value.is_null() {
            return Ok(value);
        }
        let converted = if self.from.same_base(&self.to) {
            value
        } else if self.iso_dates {
            // The text of an array of dates is also a literal of the array of their texts.
            let text = Value::text(to_text(&value, &context.format().with_iso_dates()));
            convert::convert(context, text, &Type::Text, &self.to, self.explicit)?
        } else {
            convert::convert(context, value, &self.from, &self.to, self.explicit)?
        };
        coerce_length(converted, &self.to, self.explicit)
    }
}

impl Conversion for Cast {
    fn convert(&self, context: &dyn EvalContext, value: Value) -> Result<Value, Error> {
        self.apply(context, value)
    }

    fn to_iso_dates(&self) -> (Arc<dyn Conversion>, bool) {
        let cast = self.clone().with_iso_dates();
        let is_immutable = cast.is_immutable();
        (Arc::new(cast), is_immutable)
    }
}

/// Whether a user-defined range is cast to its multirange type. The built-in ranges have declared casts.
fn is_to_multirange(from: &Type, to: &Type) -> bool {
    matches!(to, Type::User(_)) && to.member_range().is_some_and(|range| range.same_base(from))
}

/// The weakest context in which PostgreSQL casts one base type to another; `None` if never.
fn allowed(from: &Type, to: &Type) -> Option<CastContext> {
    use CastContext::{Assignment, Explicit, Implicit};
    use Type::{
        Bool, Char, Date, Float4, Float8, Int16, Int32, Int64, InternalChar, Interval, Name, Numeric, Oid, Regclass,
        Regtype, Text, Time, Timestamp, TimestampTz, Unknown, Varchar,
    };
    if from.same_base(to) {
        return Some(Implicit);
    }
    if let Some((context, ..)) = declared_cast(from, to) {
        return Some(context);
    }
    match (from, to) {
        (Type::Void, Text | Varchar(_)) => Some(Assignment),
        (_, Unknown | Type::Void) | (Type::Void, _) => None,
        (Unknown, _) => Some(Implicit),
        (Type::Record(_), _) | (_, Type::Record(_)) if from.is_record() && to.is_record() => Some(Implicit),
        _ if is_to_multirange(from, to) => Some(Explicit),
        (Type::Array(a), Type::Array(b)) => allowed(a, b),

        (Int16, Int32 | Int64 | Float4 | Float8 | Numeric(_)) => Some(Implicit),
        (Int32, Int64 | Float4 | Float8 | Numeric(_)) => Some(Implicit),
        (Int64, Float4 | Float8 | Numeric(_)) => Some(Implicit),
        (Float4, Float8) | (Numeric(_), Float4 | Float8) => Some(Implicit),
        (Int32, Int16) | (Int64, Int16 | Int32) => Some(Assignment),
        (Float4, Int16 | Int32 | Int64 | Numeric(_)) => Some(Assignment),
        (Float8, Int16 | Int32 | Int64 | Float4 | Numeric(_)) => Some(Assignment),
        (Numeric(_), Int16 | Int32 | Int64) => Some(Assignment),
        (Int32, Bool) | (Bool, Int32) | (Int32, InternalChar) | (InternalChar, Int32) => Some(Explicit),

        (Int16 | Int32 | Int64, Oid | Regclass | Regtype) => Some(Implicit),
        (Oid, Regclass | Regtype) | (Regclass | Regtype, Oid) => Some(Implicit),
        (Oid | Regclass | Regtype, Int32 | Int64) => Some(Assignment),
        (Text | Varchar(_), Regclass) => Some(Implicit),

        (Text | Varchar(_) | Char(_), Text | Varchar(_) | Char(_)) => Some(Implicit),
        (Name, Text) | (Text | Varchar(_) | Char(_), Name) => Some(Implicit),
        (Name, Varchar(_) | Char(_)) => Some(Assignment),
        (InternalChar, Text) => Some(Implicit),
        (Text | Varchar(_) | Char(_), InternalChar) => Some(Assignment),

        (Date, Timestamp(_) | TimestampTz(_)) | (Timestamp(_), TimestampTz(_)) | (Time(_), Interval(_)) => {
            Some(Implicit)
        }
        (Timestamp(_), Date | Time(_)) | (TimestampTz(_), Date | Time(_) | Timestamp(_)) | (Interval(_), Time(_)) => {
            Some(Assignment)
        }

        (_, to) if to.category() == Category::String => Some(Assignment),
        (Type::Extended(Extended::Cstring, _), _) | (_, Type::Extended(Extended::Cstring, _)) => Some(Explicit),
        (from, _) if from.category() == Category::String => Some(Explicit),
        _ => None,
    }
}

/// The context of the cast that PostgreSQL's `pg_cast` lists for two types. The conversions through text that every
/// type has, and those of the elements of arrays, are not listed.
pub fn listed_context(from: &Type, to: &Type) -> Option<CastContext> {
    let context = allowed(from, to).filter(|_| !from.same_base(to) && from.element().and(to.element()).is_none())?;
    let is_through_text = match [from, to].map(|ty| ty.category() == Category::String) {
        [false, true] => context == CastContext::Assignment,
        [true, false] => context == CastContext::Explicit,
        _ => false,
    };
    (!is_through_text).then_some(context)
}

/// Whether the cast is allowed in an expression without being written.
pub fn is_implicit(from: &Type, to: &Type) -> bool {
    can_cast(from, to, CastContext::Implicit)
}

/// Whether a cast is allowed in a context.
pub fn can_cast(from: &Type, to: &Type, context: CastContext) -> bool {
    allowed(from, to).is_some_and(|weakest| weakest <= context)
}

/// The cast from one type to another.
///
/// # Errors
/// 42846 `cannot cast type a to b`. For an assignment, the binder reports 42804 with the column's name instead.
pub fn resolve_cast(from: &Type, to: &Type, context: CastContext) -> Result<Cast, Error> {
    if !can_cast(from, to, context) {
        return Err(Error::new(
            SqlState::CANNOT_COERCE,
            format!("cannot cast type {} to {}", from.plain_name(), to.plain_name()),
        ));
    }
    let identity = match (from, to) {
        (from, to) if from == to => true,
        // Values need no change if the target has no modifier, or is a `varchar` that is at least as long.
        (from, to) if from.same_base(to) => to.modifier() < 0 || wider(from, to),
        (Type::User(_), Type::Record(_)) => true,
        (Type::Varchar(_) | Type::Name, Type::Text) | (Type::Text, Type::Varchar(None)) => true,
        (Type::Oid | Type::Regclass | Type::Regtype, Type::Oid | Type::Regclass | Type::Regtype) => true,
        _ => false,
    };
    Ok(Cast {
        from: from.clone(),
        to: to.clone(),
        explicit: context == CastContext::Explicit,
        identity,
        iso_dates: false,
    })
}

fn wider(from: &Type, to: &Type) -> bool {
    matches!((from, to), (Type::Varchar(Some(a)), Type::Varchar(Some(b))) if a <= b)
}

/// Casts one value: [`resolve_cast`] and [`Cast::apply`] in one.
///
/// # Errors
/// As [`resolve_cast`] and [`Cast::apply`].
pub fn cast(
    context: &dyn EvalContext,
    value: Value,
    from: &Type,
    to: &Type,
    kind: CastContext,
) -> Result<Value, Error> {
    resolve_cast(from, to, kind)?.apply(context, value)
}

/// The type to which all branches of a CASE, COALESCE, VALUES list, UNION and the like are converted (PostgreSQL's
/// `select_common_type`). It is `text` if the list is empty or has only unknown literals.
///
/// # Errors
/// 42804 `{context} types integer and boolean cannot be matched`.
pub fn common_type(context: &str, types: &[Type]) -> Result<Type, Error> {
    let mut known = types.iter().filter(|ty| !matches!(ty, Type::Unknown));
    let Some(first) = known.next() else { return Ok(Type::Text) };
    // With a single base type, the modifier is kept only if all branches have it. Literals and parameters have none.
    if known.clone().all(|ty| ty.same_base(first)) {
        return Ok(if types.iter().all(|ty| ty == first) { first.clone() } else { first.base() });
    }
    let mut best = first.base();
    for ty in known {
        if ty.same_base(&best) {
            continue;
        }
        if ty.is_record() && best.is_record() && (matches!(ty, Type::Record(_)) || best == Type::RECORD) {
            best = Type::RECORD;
            continue;
        }
        if ty.category() != best.category() {
            return Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                format!("{context} types {} and {} cannot be matched", best.plain_name(), ty.plain_name()),
            ));
        }
        if !best.is_preferred() && is_implicit(&best, ty) && !is_implicit(ty, &best) {
            best = ty.base();
        }
    }
    for ty in types.iter().filter(|ty| !matches!(ty, Type::Unknown)) {
        if !ty.same_base(&best) && !is_implicit(ty, &best) {
            return Err(Error::new(
                SqlState::CANNOT_COERCE,
                format!("{context} could not convert type {} to {}", ty.plain_name(), best.plain_name()),
            ));
        }
    }
    Ok(best)
}
