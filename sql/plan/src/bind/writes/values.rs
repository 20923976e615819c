//! Binding of lists that can have millions of entries: VALUES, and the items of IN and ARRAY.
//!
//! Lists are read through [`long_list`], one chunk of syntax at a time. A bound list takes memory only for the values
//! that the statement gives.

use std::sync::Arc;

use sqlparser::ast::{self, InsertOverriding};

use super::assignment::target::AssignmentTarget;
use super::changes::is_default;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::collation::Collation;
use crate::cast::{CastContext, common_type};
use crate::catalog::Table;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::statement::{ColumnSource, InsertRows};
use crate::parse::long_list;
use crate::parse::privileges::Privileges;
use crate::response::Column;
use crate::types::Type;
use crate::value::{Array, Value};

pub(crate) fn too_many_values() -> Error {
    Error::syntax("INSERT has more expressions than target columns")
}

pub(crate) fn too_few_values() -> Error {
    Error::syntax("INSERT has more target columns than expressions")
}

fn uneven_rows() -> Error {
    Error::syntax("VALUES lists must all be the same length")
}

fn width_of(values: &ast::Values) -> usize {
    values.rows.first().map_or(0, |row| row.content.len())
}

/// Appends to a list that may fill most of the session's memory, where doubling its capacity would not fit.
fn push<T>(list: &mut Vec<T>, item: T) -> Result<(), Error> {
    if list.len() == list.capacity() && size_of_val(&list[..]) > quorate_budget::SMALL {
        let more = list.len() / 4;
        quorate_budget::admit(more * size_of::<T>())?;
        list.reserve_exact(more);
    }
    list.push(item);
    Ok(())
}

/// The array of `elements` as one constant, or the elements back if one of them is not constant.
pub(crate) fn constant_array(element: &Type, elements: Vec<Expr>) -> Result<Expr, Vec<Expr>> {
    let constant = |expr: &Expr| if let Expr::Constant(value) = expr { Some(value.clone()) } else { None };
    match elements.iter().map(constant).collect() {
        Some(values) => Ok(Expr::Constant(Value::Array(Arc::new(Array::new(element.clone(), values))))),
        None => Err(elements),
    }
}

impl Binder<'_> {
    /// Binds the VALUES list of an INSERT into `targets`. `explicit`: the statement names those targets.
    pub(crate) fn insert_rows(
        &mut self,
        list: &ast::Values,
        table: &Arc<Table>,
        targets: &[AssignmentTarget],
        explicit: bool,
        overriding: Option<InsertOverriding>,
    ) -> Result<InsertRows, Error> {
        let width = width_of(list);
        let Some(given) = targets.get(..width) else {
            return Err(self.locate(too_many_values(), &list.rows[0].content[targets.len()]));
        };
        // Without a column list, the remaining columns get their defaults.
        if explicit && width < targets.len() {
            return Err(too_few_values());
        }
        // Several targets may be parts of one column.
        let mut columns: Vec<usize> = Vec::with_capacity(width);
        let mut ordinals = Vec::with_capacity(width);
        for target in given {
            let earlier = columns.iter().position(|column| *column == target.column);
            ordinals.push(earlier.unwrap_or(columns.len()));
            columns.extend(earlier.is_none().then_some(target.column));
        }
        self.require_column_privilege(table, Privileges::INSERT, &columns);
        let defaults = InsertRows::of_defaults(self.defaults(table, &columns)?);
        let mut rows = InsertRows { width: columns.len(), count: 0, ..defaults };
        for (ordinal, column) in columns.iter().enumerate() {
            rows.columns[*column] = ColumnSource::Given(ordinal);
        }
        rows.values.reserve(rows.width);
        for row in long_list::rows(list) {
            let row = row?;
            if row.len() != width {
                return Err(uneven_rows());
            }
            let start = rows.values.len();
            for _ in &columns {
                push(&mut rows.values, Expr::Constant(Value::Null))?;
            }
            for ((value, target), ordinal) in row.iter().zip(given).zip(&ordinals) {
                let value = if is_default(value) {
                    self.target_default(table, target)?
                } else {
                    let value = self.assigned(value, target)?;
                    self.insert_value(value, table, target.column, overriding)?
                };
                target.store(table, &mut rows.values[start + ordinal], value);
            }
            rows.count += 1;
        }
        Ok(rows)
    }

    /// Binds the VALUES list of a query, and converts each column to its common type.
    pub(crate) fn value_rows(&mut self, list: &ast::Values) -> Result<(Vec<Vec<Expr>>, Vec<Column>), Error> {
        let width = width_of(list);
        let mut bound: Vec<Vec<TypedExpr>> = Vec::new();
        for row in long_list::rows(list) {
            let row = row?;
            if row.len() != width {
                return Err(uneven_rows());
            }
            let mut values = Vec::with_capacity(width);
            for value in row.iter() {
                values.push(self.expression(value)?);
            }
            push(&mut bound, values)?;
        }
        let mut columns = Vec::with_capacity(width);
        for n in 0..width {
            let ty = common_type("VALUES", &distinct_runs(bound.iter().map(|row| &row[n].ty)))?;
            let collation = Collation::of_all(bound.iter().map(|row| &row[n])).for_column();
            let mut domains = bound.iter().map(|row| row[n].declaration.domain());
            let domain = domains.next().flatten().filter(|first| domains.all(|other| other == Some(*first)));
            columns.push(Column { collation, domain, ..Column::plain(format!("column{}", n + 1), ty) });
        }
        let convert = |row: Vec<TypedExpr>| {
            let mut converted = Vec::with_capacity(width);
            for (value, column) in row.into_iter().zip(&columns) {
                converted.push(self.coerce(value, &column.ty, CastContext::Implicit)?);
            }
            Ok(converted)
        };
        Ok((bound.into_iter().map(convert).collect::<Result<_, Error>>()?, columns))
    }

    /// Binds the items of an IN or ARRAY list.
    pub(crate) fn list_items(&mut self, list: &[ast::Expr]) -> Result<Vec<TypedExpr>, Error> {
        let mut bound = Vec::with_capacity(list.len());
        for item in long_list::items(list) {
            push(&mut bound, self.expression(&*item?)?)?;
        }
        Ok(bound)
    }
}

/// The types without immediate repetitions, which cannot change their common type.
pub(crate) fn distinct_runs<'a>(types: impl Iterator<Item = &'a Type>) -> Vec<Type> {
    let mut runs: Vec<Type> = Vec::new();
    for ty in types {
        if runs.last() != Some(ty) {
            runs.push(ty.clone());
        }
    }
    runs
}
