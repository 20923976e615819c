//! Binds SELECT and VALUES.
//!
//! A query over one source becomes the fixed stages of a [`BoundQuery`]. Any other becomes a tree of [`Node`]s.

use sqlparser::ast::{self, SetExpr};

use super::locking::{PassedLock, locks_by_itself};
use super::output::{Output, order_expressions};
use super::stages::Stages;
use crate::bind::binder::Binder;
use crate::bind::expressions::collation::Collation;
use crate::bind::level::Level;
use crate::bind::name_scope::Clause;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::functions::require_comparable;
use crate::logical::conditions::{conjunction, conjuncts};
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::logical::query::{BoundQuery, BoundScan, BoundSource, Grouping, SortKey, TableToLock};
use crate::logical::relational::{AggregateCall, Node, SetKind};
use crate::logical::volatile::refuse_cross_session_calls;
use crate::parse::syntax::DeepCopy;
use crate::parse::{SortOrder, refuse_clauses, sort_order};
use crate::response::Column;
use crate::storage::RowLock;
use crate::types::Type;

impl Binder<'_> {
    /// Binds a query at the current level.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn query(&mut self, query: &ast::Query) -> Result<BoundQuery, Error> {
        self.query_with_ctes(query, false, None)
    }

    /// Binds the outermost query of a statement, whose WITH clause may modify data.
    pub(crate) fn top_query(&mut self, query: &ast::Query) -> Result<BoundQuery, Error> {
        self.query_with_ctes(query, true, None)
    }

    /// Binds a subquery in FROM, or the query of a view, to which a locking clause may apply. Also returns the tables
    /// that are left to lock, whose rows follow the subquery's own columns without names.
    pub(crate) fn query_under_lock(
        &mut self,
        query: &ast::Query,
        lock: Option<RowLock>,
    ) -> Result<(BoundQuery, Option<Vec<TableToLock>>), Error> {
        let Some(lock) = lock.filter(|_| !matches!(*query.body, SetExpr::Values(_))) else {
            return Ok((self.query(query)?, None));
        };
        self.require_level_to_store(feature_level::SUBQUERY_LOCKS, "a locking clause for a subquery")?;
        let mut passed = PassedLock { lock, tables: Vec::new() };
        Ok((self.query_with_ctes(query, false, Some(&mut passed))?, Some(passed.tables)))
    }

    fn query_with_ctes(
        &mut self,
        query: &ast::Query,
        is_top_level: bool,
        passed: Option<&mut PassedLock>,
    ) -> Result<BoundQuery, Error> {
        refuse_clauses(query)?;
        let visible = self.visible_ctes.len();
        self.bind_ctes_of(query, is_top_level)?;
        let plan = self.query_body(query, passed).map(|plan| self.end_with(visible, plan));
        self.visible_ctes.truncate(visible);
        plan
    }

    fn query_body(&mut self, query: &ast::Query, passed: Option<&mut PassedLock>) -> Result<BoundQuery, Error> {
        match &*query.body {
            SetExpr::Select(select) => {
                let mut keyed = Vec::new();
                self.select(query, select, &mut keyed, passed).map(|plan| plan.with_values_of_keys(&keyed))
            }
            SetExpr::Query(inner) if query.order_by.is_none() && !locks_by_itself(query) => {
                self.query_with_ctes(inner, false, passed)
            }
            _ if passed.is_some() => Err(Error::unsupported(
                "a locking clause for a subquery that is not a plain SELECT",
                "Name the tables to lock with OF.",
            )),
            SetExpr::Values(values) => self.values(query, values),
            SetExpr::Query(inner) => {
                let plan = self.query(inner)?;
                self.over_subquery(query, plan)
            }
            SetExpr::Table(table) => {
                let parts = table.schema_name.iter().chain(&table.table_name).cloned();
                let parts = parts.map(ast::ObjectNamePart::Identifier).collect();
                let plan = self.whole_table(&ast::ObjectName(parts))?;
                self.over_subquery(query, plan)
            }
            SetExpr::SetOperation { .. } => {
                let plan = self.set_operation(&query.body)?;
                self.over_subquery(query, plan)
            }
            _ => Err(Error::internal("a refused query was planned")),
        }
    }

    /// An arm of a set operation.
    pub(crate) fn arm(&mut self, body: &SetExpr) -> Result<BoundQuery, Error> {
        self.untyped.clear();
        match body {
            SetExpr::SetOperation { .. } => self.recurse(|binder| binder.set_operation(body)),
            SetExpr::Query(inner) => self.query(inner),
            other => {
                let query = bare_query(other.deep_copy());
                refuse_clauses(&query)?;
                self.query_body(&query, None)
            }
        }
    }

    /// `keyed` gets the columns that the result has as sort keys.
    fn select(
        &mut self,
        query: &ast::Query,
        select: &ast::Select,
        keyed: &mut Vec<usize>,
        passed: Option<&mut PassedLock>,
    ) -> Result<BoundQuery, Error> {
        self.level = Level::new(None, Clause::From);
        let passed_lock = passed.as_ref().map(|passed| passed.lock);
        self.declare_locks(query, passed_lock);
        let (mut sources, mut tree) = self.bind_from(&select.from)?;
        if let Some(tree) = &mut tree {
            self.guard_join_conditions(tree);
        }
        self.level.is_always_empty = tree.as_ref().is_some_and(|tree| tree.is_always_empty(&sources));
        let filter = match &select.selection {
            Some(selection) => Some(self.bind_condition(selection, Clause::Where)?),
            None => None,
        };
        let mut filter = self.with_view_conditions(conjuncts(filter))?;

        // Output, then GROUP BY, HAVING and ORDER BY, which may refer to it.
        self.define_windows(&select.named_window)?;
        let mut output = Output::default();
        for item in &select.projection {
            self.in_scope(Clause::Output, |binder| binder.select_item(item, &mut output))?;
        }
        let visible = output.columns.len();
        let mut having = match &select.having {
            Some(having) => Some(self.bind_condition(having, Clause::Having)?),
            None => None,
        };
        let on = match &select.distinct {
            Some(ast::Distinct::On(exprs)) => {
                Some(self.in_scope(Clause::Output, |binder| binder.distinct_on(exprs, &mut output))?)
            }
            _ => None,
        };
        let order_by = self.in_scope(Clause::Output, |binder| binder.order_items(query, &mut output))?;
        if let Some(on) = &on {
            let mut left: Vec<usize> = on.clone();
            for (key, _) in &order_by {
                if left.is_empty() {
                    break;
                }
                if !on.contains(&key.ordinal) {
                    let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
                    return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
                }
                left.retain(|ordinal| *ordinal != key.ordinal);
            }
        }
        let distinct = matches!(select.distinct, Some(ast::Distinct::Distinct));
        if distinct && output.exprs.len() > visible {
            let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        if distinct {
            output.types.iter().try_for_each(|ty| require_comparable(ty, "an equality operator"))?;
        }
        let keys = self.group_keys(select, &output)?;
        let order_by = self.collated_keys(order_by, keys.as_ref(), &mut output)?;
        keyed.extend(output.keyed.iter().filter(|ordinal| **ordinal < visible));

        let (limit, offset) = self.limit(query)?;
        let has_correlated_limit = limit.iter().chain(&offset).any(Expr::has_outer_references);
        let ties = tie_keys(query, &order_by)?;
        let condensed = keys.is_some() || !self.level.aggregates.is_empty() || distinct || on.is_some();
        let locks = self.locks((query, passed_lock), &sources, tree.as_ref(), condensed)?;
        let passed = passed.filter(|_| !locks.is_empty() && !locks_by_itself(query));

        if locks.is_empty() {
            filter.iter_mut().for_each(|condition| self.any_to_semi_join(condition));
        } else if !ties.is_empty() {
            return Err(Error::unsupported("WITH TIES in a query that locks rows", "Use LIMIT."));
        } else if has_correlated_limit {
            let feature = "an outer column in the LIMIT or OFFSET of a query that locks rows";
            return Err(Error::unsupported(feature, "Lock the rows in the outer query."));
        }
        self.guard_lists(&mut filter);

        let mut windows = std::mem::take(&mut self.level.windows);
        let (grouping, [key_srf_calls, sets]) = self.grouping(keys, &mut having, &mut output, &mut windows)?;
        let grouped_relationally = grouping.as_ref().is_some_and(|grouping| {
            grouping.sets.is_some()
                || (matches!(&sources[..], [BoundSource::Cte(scan)] if scan.header.is_sorted)
                    && grouping.aggregates.iter().any(AggregateCall::inherits_order))
                || grouping.keys.iter().any(Expr::is_relational)
                || grouping.aggregates.iter().any(AggregateCall::is_relational)
        });
        // A scan that locks evaluates its sort keys before the locks, and its output afterwards.
        let shows_volatile_key = |key: &SortKey| key.ordinal < visible && output.exprs[key.ordinal].is_volatile();
        let relational = sources.len() > 1
            || (!locks.is_empty() && order_by.iter().any(shows_volatile_key))
            || self.level.uses_key()
            || passed.is_some()
            || (!locks.is_empty() && !matches!(&sources[..], [BoundSource::Table(it)] if !it.table.is_partitioned()))
            || matches!(sources.first(), Some(BoundSource::Relational(_)))
            || !windows.is_empty()
            || !sets.is_empty()
            || !key_srf_calls.is_empty()
            || on.is_some()
            || !ties.is_empty()
            || has_correlated_limit
            || grouped_relationally
            || filter.iter().chain(&having).chain(&output.exprs).any(Expr::is_relational);
        let locked = if relational { self.rows_to_lock(&locks, &sources, &mut output)? } else { Vec::new() };
        let recheck = (!locked.is_empty() && passed.is_none() && sets.is_empty())
            .then(|| self.recheck(&locked, &sources, tree.as_ref(), &filter, &mut output))
            .flatten();
        let lock = locks.first().map(|(_, lock)| *lock);
        let Output { exprs: output, mut types, columns, untyped, .. } = output;
        self.untyped = untyped;
        if self.level.is_always_empty && grouping.is_none() && lock.is_none() {
            return Ok(BoundQuery::without_rows(columns.into()));
        }
        if relational {
            if lock.is_some() {
                refuse_cross_session_calls(&output, "in the select list of this query with FOR UPDATE")?;
            }
            let mut stages = Stages {
                filter,
                grouping,
                windows,
                key_srf_calls,
                srf_calls: sets,
                having,
                output,
                types,
                on,
                distinct,
                order_by,
                limit,
                offset,
                ties,
            };
            if !locked.is_empty() {
                let (limit, offset, all) = (stages.limit.take(), stages.offset.take(), stages.output.len());
                let node = self.stages(sources, tree, stages, all)?;
                let Some(passed) = passed else {
                    return Ok(BoundQuery { limit, offset, ..BoundQuery::locked(node, locked, recheck, columns)? });
                };
                passed.tables = locked;
                let hidden = node.types().into_iter().skip(visible).map(|ty| Column::plain("", ty));
                return Ok(BoundQuery::of_node(node, columns.into_iter().chain(hidden).collect()));
            }
            let node = self.stages(sources, tree, stages, visible)?;
            return Ok(BoundQuery::of_node(node, columns.into()));
        }
        let hidden = types.split_off(visible);
        let used = self.level.used_columns_of(0);
        let mut source = sources.pop().unwrap_or(BoundSource::OneRow);
        match &mut source {
            BoundSource::Table(scan) => **scan = BoundScan { lock, ..scan.clone().with_columns(used) },
            BoundSource::Virtual(_, wanted) | BoundSource::Subquery(_, wanted) => *wanted = used,
            BoundSource::Cte(scan) => scan.read(used),
            _ => {}
        }
        for key in order_by.iter().filter(|_| lock.is_some() && limit.is_some()) {
            refuse_cross_session_calls(&output[key.ordinal..=key.ordinal], "in ORDER BY with FOR UPDATE and LIMIT")?;
        }
        Ok(BoundQuery {
            source,
            filter: conjunction(filter),
            grouping: grouping.map(|grouping| Grouping { having, ..grouping }),
            output,
            columns: columns.into(),
            hidden,
            distinct,
            order_by,
            limit,
            offset,
        })
    }

    fn limit(&mut self, query: &ast::Query) -> Result<(Option<Expr>, Option<Expr>), Error> {
        let (limit, offset) = match &query.limit_clause {
            Some(ast::LimitClause::LimitOffset { limit, offset, .. }) => {
                (limit.as_ref(), offset.as_ref().map(|offset| &offset.value))
            }
            Some(ast::LimitClause::OffsetCommaLimit { .. }) => {
                return Err(Error::syntax("LIMIT #,# syntax is not supported")
                    .with_hint("Use separate LIMIT and OFFSET clauses."));
            }
            None => (None, None),
        };
        let one = ast::Expr::value(ast::Value::Number("1".to_owned(), false));
        let fetch = query.fetch.as_ref().map(|fetch| fetch.quantity.as_ref().unwrap_or(&one));
        let mut count = |expr: Option<&ast::Expr>, clause: Clause| -> Result<Option<Expr>, Error> {
            let Some(expr) = expr else { return Ok(None) };
            let typed = self.in_scope(clause, |binder| binder.expression(expr))?;
            let bound =
                self.coerce(typed, &Type::Int64, CastContext::Assignment).map_err(|error| self.locate(error, expr))?;
            let mut uses_own_row = false;
            bound.walk(&mut |part| {
                uses_own_row |= matches!(
                    part,
                    Expr::Column(_) | Expr::Aggregate(_) | Expr::Window(_) | Expr::Element(_) | Expr::Grouping(_)
                );
            });
            if uses_own_row || !bound.columns().is_empty() {
                let error = Error::new(
                    SqlState::INVALID_COLUMN_REFERENCE,
                    format!("argument of {} must not contain variables", clause.name()),
                );
                return Err(self.locate(error, expr));
            }
            if bound.has_subquery() || (bound.must_await() && bound.has_outer_references()) {
                let feature = format!("a subquery or user-defined function of an outer row in {}", clause.name());
                return Err(self.locate(Error::unsupported(feature, "Compute it in the outer query."), expr));
            }
            Ok(Some(self.evaluated_first(bound)))
        };
        Ok((count(limit.or(fetch), Clause::Limit)?, count(offset, Clause::Offset)?))
    }

    fn values(&mut self, query: &ast::Query, values: &ast::Values) -> Result<BoundQuery, Error> {
        self.level = Level::new(None, Clause::Values);
        let (rows, columns) = self.value_rows(values)?;
        let types: Vec<Type> = columns.iter().map(|column| column.ty.clone()).collect();
        if rows.iter().flatten().any(Expr::is_relational) {
            let row = |row: Vec<Expr>| Node::Project {
                input: Box::new(Node::Rows(Box::new(BoundQuery::one_row()))),
                output: row.into_iter().zip(types.iter().cloned()).collect(),
            };
            let both = |left, right| Node::Set {
                kind: SetKind::Union,
                all: true,
                left: Box::new(left),
                right: Box::new(right),
            };
            let node = rows.into_iter().map(row).reduce(both).ok_or_else(|| Error::internal("VALUES without rows"))?;
            return self.over_subquery(query, BoundQuery::of_node(node, columns.into()));
        }
        self.over_subquery(query, BoundQuery::of_source(BoundSource::Values(rows.into()), columns.into()))
    }

    /// Adds the outer ORDER BY and LIMIT to a plan whose output has none of its own in use.
    fn over_subquery(&mut self, query: &ast::Query, inner: BoundQuery) -> Result<BoundQuery, Error> {
        if !query.locks.is_empty() {
            return Err(Error::unsupported("FOR UPDATE at this query level", "Put it into the inner SELECT."));
        }
        let columns = inner.columns.clone();
        let mut keys = Vec::new();
        for key in order_expressions(query)? {
            let SortOrder { descending, nulls_first, is_bytewise } = sort_order(&key.options)?;
            let own: Vec<Expr> = (0..columns.len()).map(Expr::Column).collect();
            let ordinal = self.output_reference(&key.expr, &columns, &own, "ORDER BY")?.ok_or_else(|| {
                let error =
                    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "invalid UNION/INTERSECT/EXCEPT ORDER BY clause");
                error
                    .with_detail("Only result column names can be used, not expressions or functions.")
                    .with_hint("Add the expression/function to every SELECT, or move the UNION into a FROM clause.")
            })?;
            require_comparable(&columns[ordinal].ty, "an ordering operator")?;
            let collation = Collation::of_column(columns[ordinal].collation.as_ref());
            keys.push((SortKey { ordinal, descending, nulls_first }, collation.byte_order_if(is_bytewise)));
        }
        let mut output = Output {
            exprs: (0..columns.len()).map(Expr::Column).collect(),
            types: columns.iter().map(|column| column.ty.clone()).collect(),
            ..Output::default()
        };
        let keys = self.collated_keys(keys, None, &mut output)?;
        let (limit, offset) = self.limit(query)?;
        let ties = tie_keys(query, &keys)?;
        if output.exprs.len() > columns.len() {
            let visible = (0..columns.len()).map(Expr::Column).zip(output.types.iter().cloned()).collect();
            let with_keys = output.exprs.into_iter().zip(output.types).collect();
            let mut node = Node::Project { input: Box::new(inner.into_node()), output: with_keys };
            node = Node::Sort { input: Box::new(node), keys };
            if limit.is_some() || offset.is_some() {
                node = Node::Limit { input: Box::new(node), limit, offset, ties };
            }
            return Ok(BoundQuery::of_node(Node::Project { input: Box::new(node), output: visible }, columns));
        }
        let has_correlated_limit = limit.iter().chain(&offset).any(Expr::has_outer_references);
        if !ties.is_empty() || has_correlated_limit || matches!(inner.source, BoundSource::Relational(_)) {
            let mut node = inner.into_node();
            if !keys.is_empty() {
                node = Node::Sort { input: Box::new(node), keys };
            }
            if limit.is_some() || offset.is_some() {
                node = Node::Limit { input: Box::new(node), limit, offset, ties };
            }
            return Ok(BoundQuery::of_node(node, columns));
        }
        let mut plan = if inner.limit.is_none()
            && inner.offset.is_none()
            && inner.order_by.is_empty()
            && inner.output.len() == columns.len()
        {
            inner
        } else {
            BoundQuery::of_source(BoundSource::Subquery(Box::new(inner), (0..columns.len()).collect()), columns.clone())
        };
        if !keys.is_empty() {
            plan.order_by = keys;
        }
        (plan.limit, plan.offset) = (limit, offset);
        Ok(plan)
    }
}

/// The ordinals of the sort keys if the query has WITH TIES.
fn tie_keys(query: &ast::Query, order_by: &[SortKey]) -> Result<Vec<usize>, Error> {
    if !query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties) {
        return Ok(Vec::new());
    }
    if order_by.is_empty() {
        return Err(Error::syntax("WITH TIES cannot be specified without ORDER BY clause"));
    }
    Ok(order_by.iter().map(|key| key.ordinal).collect())
}

/// A query without ORDER BY, LIMIT and the like.
pub(crate) fn bare_query(body: SetExpr) -> ast::Query {
    ast::Query {
        with: None,
        body: Box::new(body),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    }
}
