//! The select list: its columns, their names, and the hidden columns that sort keys need.

use sqlparser::ast::{self, SelectItem};

use super::grouping::Keys;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::collation::{Collation, value_of_key};
use crate::bind::expressions::records::is_all_fields;
use crate::bind::level::{Level, Star};
use crate::bind::mode::BindMode;
use crate::bind::state::UntypedColumns;
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};
use crate::functions::require_comparable;
use crate::logical::conditions::same;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::logical::query::BoundQuery;
use crate::logical::query::SortKey;
use crate::logical::relational::Node;
use crate::parse::{SortOrder, column_name, fold, sort_order};
use crate::response::Column;
use crate::types::Type;

/// The select list while it is being bound: the visible columns, then hidden sort keys.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) exprs: Vec<Expr>,
    pub(crate) types: Vec<Type>,
    /// Of the visible ones.
    pub(crate) columns: Vec<Column>,
    /// The columns that have no type of their own. They become text unless a set operation gives them another type.
    pub(crate) untyped: UntypedColumns,
    /// The columns that hold sort keys in place of their values.
    pub(crate) keyed: Vec<usize>,
}

impl BoundQuery {
    /// The same query with the sort keys in these columns turned back into values.
    pub(super) fn with_values_of_keys(self, keyed: &[usize]) -> BoundQuery {
        if keyed.is_empty() {
            return self;
        }
        let columns = self.columns.clone();
        let value = |(ordinal, Column { ty, .. }): (usize, &Column)| match keyed.contains(&ordinal) {
            true => (value_of_key(Expr::Column(ordinal), ty), ty.clone()),
            false => (Expr::Column(ordinal), ty.clone()),
        };
        let output = columns.iter().enumerate().map(value).collect();
        BoundQuery::of_node(Node::Project { input: Box::new(self.into_node()), output }, columns)
    }
}

impl Output {
    fn push(&mut self, expr: Expr, ty: Type, column: Column) {
        self.exprs.push(expr);
        self.types.push(ty);
        self.columns.push(column);
    }

    /// The ordinal of an expression, which is added as a hidden column if necessary.
    pub(crate) fn find_or_add(&mut self, typed: TypedExpr) -> usize {
        let known = self.exprs.iter().position(|other| same(other, &typed.expr));
        known.unwrap_or_else(|| {
            self.exprs.push(typed.expr);
            self.types.push(typed.ty);
            self.exprs.len() - 1
        })
    }
}

impl Binder<'_> {
    /// Binds a key of ORDER BY or DISTINCT ON so that it equals the same expression in the select list.
    fn key_expression(&mut self, expr: &ast::Expr) -> Result<TypedExpr, Error> {
        // Every gateway must be able to bind a stored query.
        let is_in_sort_key = !self.binds_new_expression()
            || self.context.grid_semantics() >= Semantics::of_level(feature_level::REPEATED_CALLS);
        let typed = self.in_mode(BindMode { is_in_sort_key, ..self.mode.clone() }, |binder| binder.expression(expr))?;
        self.resolve_unknown(typed)
    }

    /// The ordinals of DISTINCT ON's columns in the output. Missing ones are appended as hidden columns.
    pub(crate) fn distinct_on(&mut self, exprs: &[ast::Expr], output: &mut Output) -> Result<Vec<usize>, Error> {
        let mut ordinals = Vec::with_capacity(exprs.len());
        for expr in exprs {
            let ordinal = match self.output_reference(expr, &output.columns, &output.exprs, "DISTINCT ON")? {
                Some(ordinal) => ordinal,
                None => {
                    let typed = self.key_expression(expr)?;
                    output.find_or_add(typed)
                }
            };
            require_comparable(&output.types[ordinal], "an equality operator")?;
            ordinals.push(ordinal);
        }
        Ok(ordinals)
    }

    pub(crate) fn select_item(&mut self, item: &SelectItem, output: &mut Output) -> Result<(), Error> {
        match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } if is_all_fields(expr) => {
                for (name, value) in self.all_fields(expr)? {
                    let (collation, domain) = (value.collation.for_column(), value.declaration.domain());
                    let column = Column { collation, domain, ..Column::plain(name, value.ty.clone()) };
                    output.push(value.expr, value.ty, column);
                }
                Ok(())
            }
            SelectItem::UnnamedExpr(expr) => self.output_column(expr, None, output),
            SelectItem::ExprWithAlias { expr, alias } => self.output_column(expr, Some(fold(alias)), output),
            SelectItem::Wildcard(options) => {
                refuse_wildcard_options(options)?;
                if self.level.relations.is_empty() {
                    return Err(Error::syntax("SELECT * with no tables specified is not valid"));
                }
                for star in self.level.star.clone() {
                    output_star(&mut self.level, star, output);
                }
                Ok(())
            }
            SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(name), options) => {
                refuse_wildcard_options(options)?;
                if let Some(columns) = self.level.columns_of_join(name) {
                    columns.into_iter().for_each(|star| output_star(&mut self.level, star, output));
                    return Ok(());
                }
                if let Some(fields) = self.variable_fields(name)? {
                    return fields.iter().try_for_each(|field| self.output_column(field, None, output));
                }
                let (depth, relation) = self.level_of_wildcard(name)?;
                let (distance, first) = (self.outer.len() - depth, output.exprs.len());
                let level = self.outer.get_mut(depth).unwrap_or(&mut self.level);
                for column in level.relations[relation].visible_columns() {
                    output_star(level, Star::Column { relation, column }, output);
                }
                if distance == 0 {
                    return Ok(());
                }
                for expr in &mut output.exprs[first..] {
                    expr.increment_levels(0, distance);
                    expr.columns_to_outer(distance);
                }
                self.require_open_level_to_store(5, format_args!("{name}.* in a subquery"))
            }
            other => Err(Error::unsupported(format_args!("the output {other}"), "")),
        }
    }

    fn output_column(&mut self, expr: &ast::Expr, alias: Option<String>, output: &mut Output) -> Result<(), Error> {
        let typed = self.expression(expr)?;
        self.record_untyped(&typed, output.columns.len(), &mut output.untyped);
        let domain = typed.declaration.domain();
        let TypedExpr { expr: bound, ty, collation, .. } = self.resolve_unknown(typed)?;
        let mut column =
            Column::plain(alias.or_else(|| column_name(expr)).unwrap_or_else(|| "?column?".to_owned()), ty.clone());
        (column.collation, column.domain) = (collation.for_column(), domain);
        if let Expr::Column(ordinal) = &bound {
            (column.table_oid, column.column_no) = self.level.origin(*ordinal);
        }
        output.push(bound, ty, column);
        Ok(())
    }

    /// The keys of ORDER BY with their collations, which [`Binder::collated_keys`] applies.
    pub(crate) fn order_items(
        &mut self,
        query: &ast::Query,
        output: &mut Output,
    ) -> Result<Vec<(SortKey, Collation)>, Error> {
        let mut items = Vec::new();
        for key in order_expressions(query)? {
            let SortOrder { descending, nulls_first, is_bytewise } = sort_order(&key.options)?;
            let (ordinal, collation) =
                match self.output_reference(&key.expr, &output.columns, &output.exprs, "ORDER BY")? {
                    Some(ordinal) => (ordinal, Collation::of_column(output.columns[ordinal].collation.as_ref())),
                    None => {
                        let typed = self.key_expression(&key.expr)?;
                        let collation = typed.collation.clone();
                        (output.find_or_add(typed), collation)
                    }
                };
            require_comparable(&output.types[ordinal], "an ordering operator")
                .map_err(|error| self.locate(error, &key.expr))?;
            items.push((SortKey { ordinal, descending, nulls_first }, collation.byte_order_if(is_bytewise)));
        }
        Ok(items)
    }

    /// Makes each key that has an ICU collation refer to a hidden column with its sort key. A volatile expression must
    /// run once, so its sort key replaces it.
    pub(crate) fn collated_keys(
        &mut self,
        items: Vec<(SortKey, Collation)>,
        groups: Option<&Keys>,
        output: &mut Output,
    ) -> Result<Vec<SortKey>, Error> {
        let mut keys = Vec::with_capacity(items.len());
        for (mut key, collation) in items {
            if !output.keyed.contains(&key.ordinal) && self.order_of(&collation, &output.types[key.ordinal])?.is_some()
            {
                let value = TypedExpr::new(output.exprs[key.ordinal].clone(), output.types[key.ordinal].clone());
                let is_grouped = groups.is_some_and(|groups| groups.find(&value.expr).is_some());
                let is_volatile = !is_grouped && (value.expr.is_volatile() || value.expr.must_await());
                let sortable = self.bind_sort_key(value, &collation)?;
                if is_volatile {
                    (output.exprs[key.ordinal], output.types[key.ordinal]) = (sortable.expr, sortable.ty);
                    output.keyed.push(key.ordinal);
                } else {
                    key.ordinal = output.find_or_add(sortable);
                }
            }
            keys.push(key);
        }
        Ok(keys)
    }

    /// The output column that a bare name or number refers to.
    ///
    /// # Errors
    /// 42702 for a name that different columns have, 42P10 for a number that none has.
    pub(crate) fn output_reference(
        &self,
        expr: &ast::Expr,
        columns: &[Column],
        exprs: &[Expr],
        clause: &str,
    ) -> Result<Option<usize>, Error> {
        match expr {
            ast::Expr::Identifier(ident) => {
                let name = fold(ident);
                let mut matching = (0..columns.len()).filter(|n| columns[*n].name == name);
                let Some(first) = matching.next() else { return Ok(None) };
                if matching.any(|other| !same(&exprs[first], &exprs[other])) {
                    let error = Error::new(SqlState::AMBIGUOUS_COLUMN, format!("{clause} \"{name}\" is ambiguous"));
                    return Err(self.locate(error, expr));
                }
                Ok(Some(first))
            }
            ast::Expr::Value(value) => match &value.value {
                ast::Value::Number(text, _) => match text.parse::<usize>() {
                    Ok(number) if (1..=columns.len()).contains(&number) => Ok(Some(number - 1)),
                    Ok(number) => {
                        let error = Error::new(
                            SqlState::INVALID_COLUMN_REFERENCE,
                            format!("{clause} position {number} is not in select list"),
                        );
                        Err(self.locate(error, expr))
                    }
                    Err(_) => Err(self.locate(Error::syntax(format!("non-integer constant in {clause}")), expr)),
                },
                _ => Ok(None),
            },
            _ => Ok(None),
        }
    }
}

pub(crate) fn order_expressions(query: &ast::Query) -> Result<&[ast::OrderByExpr], Error> {
    match query.order_by.as_ref().map(|order| &order.kind) {
        None => Ok(&[]),
        Some(ast::OrderByKind::Expressions(keys)) => Ok(keys),
        Some(ast::OrderByKind::All(_)) => Err(Error::syntax("syntax error at or near \"ALL\"")),
    }
}

fn refuse_wildcard_options(options: &ast::WildcardAdditionalOptions) -> Result<(), Error> {
    let extended = options.opt_ilike.is_some()
        || options.opt_exclude.is_some()
        || options.opt_except.is_some()
        || options.opt_replace.is_some()
        || options.opt_rename.is_some()
        || options.opt_alias.is_some();
    if extended {
        Err(Error::unsupported("a modifier after * in the select list", "Name the columns."))
    } else {
        Ok(())
    }
}

/// Adds a column of `*` to the select list.
fn output_star(level: &mut Level, mut star: Star, output: &mut Output) {
    if level.is_unexpanded(star) {
        return;
    }
    let (name, TypedExpr { expr, ty, collation, declaration, .. }) =
        (level.star_name(star).to_owned(), level.typed(star, None));
    let mut result =
        Column { collation: collation.for_column(), domain: declaration.domain(), ..Column::plain(name, ty.clone()) };
    while let Star::Joined { join, column } = star {
        star = level.join_aliases[join].columns[column].1;
    }
    if let Star::Column { relation, column } = star {
        let relation = &level.relations[relation];
        let origin = &relation.shown_columns()[column];
        (result.table_oid, result.column_no) = (if origin.number > 0 { relation.table } else { 0 }, origin.number);
        result.collation.clone_from(&origin.collation);
    }
    output.push(expr, ty, result);
}
