//! The access path of a system table: the conditions of its filter that name objects through lookup columns.
//!
//! The path follows from the filter alone, so the optimizer and the executor both derive it here. All conditions stay
//! in the filter. A lookup only has to find every object that can have a matching row.

use super::estimate::elements;
use crate::cast::Cast;
use crate::catalog::Catalog;
use crate::functions::BinaryOp;
use crate::logical::conditions::is_row_independent;
use crate::logical::expression::{Expr, Scope};
use crate::name_pattern::NamePattern;
use crate::types::Type;
use crate::value::Value;
use crate::virtual_tables::{Key, Selection, VirtualTable};

/// The names that a pattern is assumed to match, if it is a parameter or has an open end.
const NAMES_OF_UNKNOWN_PATTERN: f64 = 4.0;
const NAMES_OF_PREFIX: f64 = 20.0;
/// The objects that one value is assumed to find, for choosing among the conditions of an AND.
const OBJECTS_OF_REFERENCE: f64 = 2.0;
const OBJECTS_OF_SCHEMA: f64 = 1e6;

/// A way to find the objects whose rows may satisfy a condition.
pub struct SystemLookup<'e>(Shape<'e>);

enum Shape<'e> {
    /// With the column's position in its table.
    Column(usize, Key, Values<'e>),
    /// AND: any one of these is enough. The most selective comes first.
    Either(Vec<SystemLookup<'e>>),
    /// OR: all are needed.
    Union(Vec<SystemLookup<'e>>),
}

enum Values<'e> {
    List(Vec<&'e Expr>),
    Array(&'e Expr),
    Pattern(&'e Expr, fn(&str) -> Option<NamePattern>),
}

/// Whether the value before a cast can be derived from the value after it.
fn is_transparent(cast: &Cast) -> bool {
    cast.is_identity()
        || matches!(
            (&cast.from, &cast.to),
            (Type::Oid | Type::Regclass | Type::Regtype, Type::Int32 | Type::Int64) | (Type::Name, Type::Varchar(None))
        )
}

impl<'e> SystemLookup<'e> {
    /// The lookup for a condition over the `wanted` columns of a table; `None` if the whole table has to be built.
    pub fn of(table: VirtualTable, wanted: &[usize], condition: &'e Expr) -> Option<SystemLookup<'e>> {
        let by = |mut operand: &Expr, values: Values<'e>| {
            while let Expr::Cast(cast) = operand {
                operand = is_transparent(&cast.0).then_some(&cast.1)?;
            }
            let Expr::Column(ordinal) = operand else { return None };
            let column = *wanted.get(*ordinal)?;
            let key = table.key(column)?;
            values.is_usable().then_some(SystemLookup(Shape::Column(column, key, values)))
        };
        let part = |part: &'e Expr| SystemLookup::of(table, wanted, part);
        match condition {
            Expr::And(parts) => {
                let mut lookups: Vec<_> = parts.iter().filter_map(part).collect();
                lookups.sort_by(|a, b| a.objects().total_cmp(&b.objects()));
                (!lookups.is_empty()).then_some(SystemLookup(Shape::Either(lookups)))
            }
            Expr::Or(parts) => Some(SystemLookup(Shape::Union(parts.iter().map(part).collect::<Option<_>>()?))),
            Expr::Binary(binary) => {
                let (function, left, right) = &**binary;
                match function.op {
                    BinaryOp::Equal => {
                        by(left, Values::List(vec![right])).or_else(|| by(right, Values::List(vec![left])))
                    }
                    BinaryOp::Like => by(left, Values::Pattern(right, NamePattern::of_like)),
                    BinaryOp::Match => by(left, Values::Pattern(right, NamePattern::of_regex)),
                    _ => None,
                }
            }
            Expr::In { operand, list, negated: false }
                if list.iter().all(|it| it.op.op == BinaryOp::Equal && it.cast.as_ref().is_none_or(is_transparent)) =>
            {
                by(operand, Values::List(list.iter().map(|comparison| &comparison.value).collect()))
            }
            Expr::Quantified(any) if !any.all && !any.negated && any.op.op == BinaryOp::Equal => {
                by(&any.operand, Values::Array(&any.array))
            }
            _ => None,
        }
    }

    fn objects(&self) -> f64 {
        self.total(&|_, key| match key {
            _ if key.is_schema() => OBJECTS_OF_SCHEMA,
            _ if key.is_reference() => OBJECTS_OF_REFERENCE,
            _ => 1.0,
        })
    }

    /// The sum of `each` over the values that are expected to be looked up. It gets their column and its key.
    pub(crate) fn total(&self, each: &dyn Fn(usize, Key) -> f64) -> f64 {
        match &self.0 {
            Shape::Column(column, key, values) => values.count() * each(*column, *key),
            Shape::Either(lookups) => lookups.first().map_or(0.0, |best| best.total(each)),
            Shape::Union(lookups) => lookups.iter().map(|lookup| lookup.total(each)).sum(),
        }
    }

    /// Whether it finds few objects by the values of an outer row. Otherwise repeating it is wasteful.
    pub(crate) fn is_selective_per_row(&self) -> bool {
        match &self.0 {
            Shape::Column(_, key, values) => {
                let mut found = false;
                for value in values.expressions() {
                    value.walk(&mut |part| found |= matches!(part, Expr::Argument(_)));
                }
                found && !key.is_schema()
            }
            Shape::Either(lookups) => lookups.iter().any(SystemLookup::is_selective_per_row),
            Shape::Union(lookups) => lookups.iter().all(SystemLookup::is_selective_per_row),
        }
    }

    /// The objects to build rows for; `None` for all. That is also the result if evaluating a value fails: the filter
    /// reports the error if a row reaches that condition.
    pub fn select(&self, catalog: &Catalog, scope: &Scope<'_>) -> Option<Selection> {
        let mut selection = Selection::default();
        match &self.0 {
            Shape::Either(lookups) => return lookups.iter().find_map(|lookup| lookup.select(catalog, scope)),
            Shape::Union(lookups) => {
                for lookup in lookups {
                    selection.add_all(lookup.select(catalog, scope)?);
                }
            }
            Shape::Column(_, key, values) => {
                for expr in values.expressions() {
                    let value = expr.value(scope, &[]).ok()?;
                    let list = match (values, &*value) {
                        (Values::Array(_), Value::Array(array)) => array.values(),
                        (_, value) => std::slice::from_ref(value),
                    };
                    for value in list.iter().filter(|value| !value.is_null()) {
                        match (values, value) {
                            (Values::Pattern(_, parse), _) => {
                                selection.add_names(catalog, *key, &parse(value.as_str()?)?);
                            }
                            (_, Value::Text(name)) => selection.add_names(catalog, *key, &NamePattern::exact(name)),
                            // A cast to `integer` keeps the bits of an OID.
                            _ => selection.add_oid(catalog, *key, value.as_i64()? as u32)?,
                        }
                    }
                }
            }
        }
        Some(selection)
    }
}

impl Values<'_> {
    fn expressions(&self) -> &[&Expr] {
        match self {
            Values::List(values) => values,
            Values::Array(value) | Values::Pattern(value, _) => std::slice::from_ref(value),
        }
    }

    fn is_usable(&self) -> bool {
        match self {
            Values::Pattern(Expr::Constant(pattern), parse) => pattern.as_str().and_then(parse).is_some(),
            _ => self.expressions().iter().all(|value| is_row_independent(value)),
        }
    }

    fn count(&self) -> f64 {
        match self {
            Values::List(values) => values.len() as f64,
            Values::Array(array) => elements(array),
            Values::Pattern(Expr::Constant(pattern), parse) => match pattern.as_str().and_then(parse) {
                Some(pattern) if !pattern.is_prefix() => 1.0,
                _ => NAMES_OF_PREFIX,
            },
            Values::Pattern(..) => NAMES_OF_UNKNOWN_PATTERN,
        }
    }
}
