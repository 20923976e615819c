//! Binding of row constructors, whole-row references and field selection.

use std::borrow::Cow;

use sqlparser::ast::{self, AccessExpr, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::collation::Collation;
use super::domains::Declaration;
use super::user_types::row_type;
use crate::bind::binder::{Binder, TypedExpr, strip_parentheses};
use crate::bind::level::{Level, Relation, RelationColumn};
use crate::bind::mode::BindMode;
use crate::bind::outputs::Reference;
use crate::bind::state::RowLiterals;
use crate::cast::CastContext;
use crate::catalog::Catalog;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::functions::{ROW_CONSTRUCTOR, field_selector, is_function, row_constructor};
use crate::logical::expression::Expr;
use crate::parse::syntax::DeepCopy;
use crate::parse::{Marker, fold};
use crate::types::{Field, Type};
use crate::value::Value;

/// The most fields of a row constructor, as in PostgreSQL.
const MAX_FIELDS: usize = 1664;

/// The items of `(a, b)` or `ROW(a, b)`; `None` for any other expression.
pub(crate) fn row_items(expr: &ast::Expr) -> Option<Cow<'_, [ast::Expr]>> {
    let function = match strip_parentheses(expr) {
        ast::Expr::Tuple(items) => return Some(Cow::Borrowed(items)),
        ast::Expr::Function(function) => function,
        _ => return None,
    };
    let ([ast::ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) =
        (&function.name.0[..], &function.args)
    else {
        return None;
    };
    if name.quote_style.is_some() || !name.value.eq_ignore_ascii_case("row") {
        return None;
    }
    let item = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.deep_copy()),
        FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => {
            Some(ast::Expr::QualifiedWildcard(name.deep_copy(), ast::helpers::attached_token::AttachedToken::empty()))
        }
        _ => None,
    };
    list.args.iter().map(item).collect()
}

/// Whether an expression is `(record).*`.
pub(crate) fn is_all_fields(expr: &ast::Expr) -> bool {
    matches!(expr, ast::Expr::CompoundFieldAccess { access_chain, .. }
        if matches!(access_chain.last(), Some(AccessExpr::Dot(ast::Expr::Identifier(name))) if Marker::AllFields.is_name(name)))
}

/// The field with this index of a record whose fields are known.
pub(crate) fn field(record: &TypedExpr, index: usize) -> TypedExpr {
    let ty = record.ty.fields().expect("the caller found the field")[index].ty.clone();
    let expr = match &record.expr {
        Expr::Function(function, items) if function.name == ROW_CONSTRUCTOR => items[index].clone(),
        whole => {
            let arguments = vec![whole.clone(), Expr::Constant(Value::Int32(index as i32))];
            Expr::Function(Box::new(field_selector(record.ty.clone(), ty.clone())), arguments)
        }
    };
    TypedExpr::new(expr, ty)
}

pub(super) fn construct(ty: Type, items: Vec<Expr>) -> TypedExpr {
    TypedExpr::new(Expr::Function(Box::new(row_constructor(ty.clone())), items), ty)
}

impl Level {
    /// The relation's row as one value, which is NULL where an outer join found no row.
    /// Its fields have the names of the column aliases only if it is `for_fields`, or not the row of a table.
    fn whole_row(&mut self, relation: usize, catalog: &Catalog, for_fields: bool, position: Option<u32>) -> TypedExpr {
        let found = &self.relations[relation];
        // As in PostgreSQL, a whole row in stored text has the columns that its table has now.
        let (indexes, columns): (Vec<usize>, Vec<RelationColumn>) = match catalog.table_by_id(found.table) {
            Some(table) if found.is_pinned => Relation::of_table(table, None).columns.into_iter().enumerate().unzip(),
            _ => found.visible_columns().into_iter().map(|n| (n, found.shown_columns()[n].clone())).unzip(),
        };
        let mut items: Vec<Expr> = indexes.into_iter().map(|n| self.value(relation, n, position)).collect();
        let collations = columns.iter().filter_map(|column| column.collation.as_ref());
        let collation = Collation::of_column(collations.min_by_key(|name| crate::parse::is_byte_order(name)));
        if self.scalar_functions.contains(&relation) {
            return TypedExpr { collation, ..TypedExpr::new(items.swap_remove(0), columns[0].ty.clone()) };
        }
        let table = catalog.table_by_id(self.relations[relation].table);
        let fields: Vec<Field> = columns.into_iter().map(|column| Field::new(column.name, column.ty)).collect();
        // Column aliases, or a historical snapshot, may give the rows other fields than the table has.
        let numbers = self.relations[relation].shown_columns().iter().map(|column| column.number).filter(|it| *it > 0);
        let is_renamed = |table: &Table| {
            !for_fields
                && numbers.eq(table.columns.iter().map(|column| column.number()))
                && fields.iter().map(|field| &field.ty).eq(table.columns.iter().map(|column| &column.ty))
        };
        let renamed = table.is_some_and(|table| is_renamed(table));
        let ty = table.map(|table| row_type(table)).filter(|ty| renamed || ty.fields() == Some(&fields));
        let never_null = table.filter(|_| ty.is_some()).and_then(|table| table.columns.iter().position(|c| c.not_null));
        let row = TypedExpr { collation, ..construct(ty.unwrap_or_else(|| Type::record(fields)), items) };
        if !self.nullable.contains(&relation) {
            return row;
        }
        let not_null_column = match never_null {
            Some(column) => self.column_ordinal(relation, column, position),
            None => self.presence_ordinal(relation),
        };
        let is_present = Expr::IsNull { operand: Box::new(Expr::Column(not_null_column)), negated: true };
        let otherwise = Box::new(Expr::Constant(Value::Null));
        TypedExpr { expr: Expr::Case { branches: vec![(is_present, row.expr)], otherwise }, ..row }
    }

    /// The columns of a join with an alias as one value. As in PostgreSQL 15, an outer join leaves its fields NULL.
    fn joined_row(&mut self, join: usize, position: Option<u32>) -> TypedExpr {
        let (mut fields, mut items) = (Vec::new(), Vec::new());
        for star in self.joined_columns(join) {
            let TypedExpr { expr, ty, .. } = self.typed(star, position);
            fields.push(Field::new(self.star_name(star).to_owned(), ty));
            items.push(expr);
        }
        construct(Type::record(fields), items)
    }
}

impl Binder<'_> {
    /// The whole row of the innermost relation with this name; `None` if there is no such relation.
    pub(crate) fn whole_row(
        &mut self,
        schema: Option<&String>,
        alias: &str,
        position: Option<u32>,
    ) -> Option<TypedExpr> {
        let levels = std::iter::once(&mut self.level).chain(self.outer.iter_mut().rev());
        for (distance, level) in levels.enumerate() {
            let is_named = |n: &usize| {
                let relation = &level.relations[*n];
                relation.alias == alias && (schema.is_none() || relation.schema.as_ref() == schema)
            };
            let mut row = match (level.nameable(true).find(is_named), level.join_named(alias)) {
                (Some(relation), _) => level.whole_row(relation, self.catalog, self.mode.selects_fields, position),
                (None, Some(join)) if schema.is_none() => level.joined_row(join, position),
                _ => continue,
            };
            if distance > 0 {
                row.expr.increment_levels(0, distance);
                row.expr.columns_to_outer(distance);
            }
            return Some(row);
        }
        None
    }

    /// `relation.*` as one value.
    pub(crate) fn wildcard_row(&mut self, name: &ast::ObjectName) -> Result<TypedExpr, Error> {
        let wanted = self.table_name(name)?;
        let found = self.whole_row(wanted.schema.as_ref(), &wanted.name, wanted.position);
        let found = found.or_else(|| self.record_variable(name));
        found.ok_or_else(|| self.no_from_entry(&wanted.name).located(wanted.position))
    }

    /// The values of a row constructor, with `relation.*` and `(record).*` expanded.
    pub(crate) fn row_values(&mut self, items: &[ast::Expr]) -> Result<Vec<TypedExpr>, Error> {
        let mut values = Vec::with_capacity(items.len());
        for item in items {
            if matches!(item, ast::Expr::QualifiedWildcard(..)) || is_all_fields(item) {
                // The whole row of a function with a scalar result is that value.
                if let ast::Expr::QualifiedWildcard(relation, _) = item
                    && let row = self.wildcard_row(relation)?
                    && !row.ty.is_record()
                {
                    values.push(row);
                    continue;
                }
                values.extend(self.all_fields(item)?.into_iter().map(|(_, value)| value));
            } else {
                values.push(self.expression(item)?);
            }
        }
        Ok(values)
    }

    /// A row constructor as a value.
    pub(crate) fn row(&mut self, items: &[ast::Expr]) -> Result<TypedExpr, Error> {
        let (mut fields, mut values, mut literals) = (Vec::new(), Vec::new(), Vec::new());
        for (n, value) in (1..).zip(self.row_values(items)?) {
            if self.mode.records_literals && value.at.is_some() && (value.ty == Type::Unknown || value.ty.is_record()) {
                literals.push((values.len(), value.clone()));
            }
            let value = self.resolve_unknown(value)?;
            fields.push(Field::new(format!("f{n}"), value.ty));
            values.push(value.expr);
        }
        if values.len() > MAX_FIELDS {
            let message = format!("ROW expressions can have at most {MAX_FIELDS} entries");
            return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let at = literals.first().and_then(|(_, first)| first.at);
        let row = TypedExpr { at, ..construct(Type::record(fields), values) };
        self.row_literals.extend(at.map(|at| RowLiterals { at, ty: row.ty.clone(), literals }));
        Ok(row)
    }

    /// Records the values that the literals of a row constructor get when it is converted to `target`.
    pub(crate) fn read_row_literals(&mut self, row: &TypedExpr, target: &Type) -> Result<(), Error> {
        let found = self.row_literals.iter().rposition(|it| Some(it.at) == row.at && it.ty == row.ty);
        let (Some(index), Some(fields)) = (found, target.fields()) else { return Ok(()) };
        for (ordinal, literal) in self.row_literals.remove(index).literals {
            if let Some(field) = fields.get(ordinal) {
                self.coerce(literal, &field.ty, CastContext::Explicit)?;
            }
        }
        Ok(())
    }

    /// Applies [`Binder::as_prepared`] to the literals of a row constructor that is converted to `target`.
    pub(crate) fn fix_prepared_fields(&self, row: &mut Expr, target: &Type) {
        let (Expr::Function(function, items), Some(fields)) = (row, target.fields()) else { return };
        if self.literal_format.is_none() || function.name != ROW_CONSTRUCTOR {
            return;
        }
        for (item, field) in items.iter_mut().zip(fields) {
            match item {
                Expr::Constant(value) => *value = self.as_prepared(value, &field.ty).unwrap_or_else(|| value.clone()),
                nested => self.fix_prepared_fields(nested, &field.ty),
            }
        }
    }

    /// The names and values that `(record).*` or `relation.*` expands to.
    pub(crate) fn all_fields(&mut self, expr: &ast::Expr) -> Result<Vec<(String, TypedExpr)>, Error> {
        let record = self.record_for_fields(expr)?;
        record.ty.fields().ok_or_else(|| match record.ty.is_record() {
            true => Error::new(SqlState::WRONG_OBJECT_TYPE, "record type has not been registered"),
            false => {
                Error::new(SqlState::WRONG_OBJECT_TYPE, format!("type {} is not composite", record.ty.plain_name()))
            }
        })?;
        self.record_fields_of(&record.ty)?;
        Ok(self
            .nameable_fields(&record.ty)
            .into_iter()
            .map(|(name, n)| (name, self.collated_field(&record, n)))
            .collect())
    }

    /// Binds an expression whose fields are selected.
    fn record_for_fields(&mut self, expr: &ast::Expr) -> Result<TypedExpr, Error> {
        let selects_fields = matches!(
            strip_parentheses(expr),
            ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_) | ast::Expr::QualifiedWildcard(..)
        );
        self.in_mode(BindMode { selects_fields, ..self.mode.clone() }, |binder| binder.expression(expr))
    }

    /// An expression followed by field names and subscripts. A final `.*` leaves the record as it is.
    pub(crate) fn access_chain(&mut self, root: &ast::Expr, mut chain: &[AccessExpr]) -> Result<TypedExpr, Error> {
        // The parser leaves the qualifiers of a subscripted column in the chain.
        let mut value = match root {
            ast::Expr::Identifier(first) => {
                let mut parts = vec![first.clone()];
                while let [AccessExpr::Dot(ast::Expr::Identifier(part)), rest @ ..] = chain {
                    parts.push(part.clone());
                    chain = rest;
                }
                self.column(&parts)?
            }
            _ => self.record_for_fields(root)?,
        };
        for run in chain.chunk_by(|a, b| matches!((a, b), (AccessExpr::Subscript(_), AccessExpr::Subscript(_)))) {
            self.lengthen_chain(1)?;
            value = match run {
                [AccessExpr::Dot(ast::Expr::Identifier(name))] if Marker::AllFields.is_name(name) => value,
                [AccessExpr::Dot(ast::Expr::Identifier(name))] => {
                    self.record_reference(self.position_of(name), || Reference::Field(value.ty.oid(), fold(name)));
                    self.field_named(value, &fold(name))?
                }
                [AccessExpr::Dot(other)] => return Err(Error::syntax(format!("syntax error at or near \"{other}\""))),
                _ => {
                    let subscripts = run.iter().filter_map(|access| match access {
                        AccessExpr::Subscript(subscript) => Some(subscript),
                        AccessExpr::Dot(_) => None,
                    });
                    let collation = value.collation.clone();
                    let part = self.subscripts(value, &subscripts.collect::<Vec<_>>())?;
                    TypedExpr { collation: collation.for_result_type(&part.ty), ..part }
                }
            };
        }
        Ok(value)
    }

    /// `(value).name`: a field, or else the function `name(value)`.
    fn field_named(&mut self, value: TypedExpr, name: &str) -> Result<TypedExpr, Error> {
        self.record_fields_of(&value.ty)?;
        if let Some((_, index)) = self.nameable_fields(&value.ty).into_iter().find(|(field, _)| field == name) {
            let declared =
                self.catalog.field_domains(&value.ty).nth(index).filter(|_| matches!(value.ty, Type::User(_)));
            let declaration = declared.map_or(Declaration::Unknown, |(_, domain)| Declaration::of(domain));
            return Ok(TypedExpr { declaration, ..self.collated_field(&value, index) });
        }
        if self.catalog.has_routines()
            && let Some(call) = self.attribute_call(name, value.clone())?
        {
            return Ok(call);
        }
        let ty = value.ty.plain_name();
        let error = match &value.ty {
            Type::Record(_) => Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("could not identify column \"{name}\" in record data type"),
            ),
            other if other.is_record() => {
                Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" not found in data type {ty}"))
            }
            _ => Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("column notation .{name} applied to type {ty}, which is not a composite type"),
            ),
        };
        if is_function(name) { self.call(name, vec![value]).map_err(|_| error) } else { Err(error) }
    }
}
