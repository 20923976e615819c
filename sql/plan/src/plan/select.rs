//! Plans of queries over one table, a function, VALUES, a subquery, or nothing.
//!
//! The stages are always the same: source → filter → grouping → output → DISTINCT → ORDER BY → LIMIT; those that a query does not
//! have cost nothing. ORDER BY keys that are no output columns follow the visible ones in the output and are cut off at the end.

use std::sync::Arc;

use sqlparser::ast::{self, SetExpr};

use super::access::{Access, conjuncts};
use super::binder::Binder;
use super::collation::Collation;
use super::estimate::Estimates;
use super::expression::Expr;
use super::level::{AggregateCall, Level};
use super::locking::LockedRows;
use super::name_scope::Clause;
use super::operator::Operator;
use super::output::{Output, order_expressions};
use super::relational::{Node, SetKind};
use super::series::SeriesPlan;
use super::stages::Stages;
use super::volatile::refuse_acting;
use crate::answer::Column;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::functions::require_comparable;
use crate::parse::syntax::DeepCopy;
use crate::parse::{SortOrder, fold, refuse_clauses, sort_order};
use crate::types::Type;
use crate::value::Value;
use crate::virtual_tables::VirtualTable;

/// A query.
#[derive(Clone, Debug)]
pub struct SelectPlan {
    /// Where rows come from.
    pub source: Source,
    /// WHERE, as far as the source does not see to it.
    pub filter: Option<Expr>,
    /// GROUP BY and aggregates.
    pub grouping: Option<Grouping>,
    /// The visible columns, then hidden sort keys.
    pub output: Vec<Expr>,
    /// The visible columns.
    pub columns: Arc<[Column]>,
    /// The types of the hidden sort keys.
    pub hidden: Vec<Type>,
    /// Equal rows are given once.
    pub distinct: bool,
    /// What is left to sort; empty if the source gives the order.
    pub order_by: Vec<SortKey>,
    /// LIMIT.
    pub limit: Option<Expr>,
    /// OFFSET.
    pub offset: Option<Expr>,
    /// Set by the optimizer.
    pub estimates: Estimates,
}

/// Where rows come from.
#[derive(Clone, Debug)]
pub enum Source {
    /// One row without columns.
    OneRow,
    /// VALUES.
    Values(Arc<Vec<Vec<Expr>>>),
    /// generate_series().
    Series(Box<SeriesPlan>),
    /// unnest(array), with the type of the elements.
    Unnest(Box<Expr>, Type),
    /// A stored table.
    Table(Box<Access>),
    /// Rows that were worked out before the first row, from the slot with this number.
    Kept(usize),
    /// A materialized CTE.
    Cte(super::cte::CteScan),
    /// A table of the system, with the columns wanted.
    Virtual(VirtualTable, Vec<usize>),
    /// A subquery, with the columns wanted.
    Subquery(Box<SelectPlan>, Vec<usize>),
    /// The rows of a query over several relations with FOR UPDATE.
    Locked(Box<LockedRows>),
    /// Several relations, or what else is more than the stages can do. The other parts of the plan do nothing then.
    /// The optimizer replaces it.
    Relational(Box<Node>),
    /// A physical operator.
    Operator(Box<Operator>),
}

/// GROUP BY and aggregates. The rows after it hold the keys, then the aggregates' results.
#[derive(Clone, Debug)]
pub struct Grouping {
    /// GROUP BY.
    pub keys: Vec<Expr>,
    /// The keys' types.
    pub types: Vec<Type>,
    /// GROUPING SETS: the places of each set's keys.
    pub sets: Option<Vec<Vec<usize>>>,
    /// The aggregates.
    pub aggregates: Vec<AggregateCall>,
    /// Calls of GROUPING, each with the places of its keys.
    pub groupings: Vec<Vec<usize>>,
    /// HAVING, over the grouped rows.
    pub having: Option<Expr>,
}

/// One key of ORDER BY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortKey {
    /// The place in the output.
    pub place: usize,
    /// DESC.
    pub descending: bool,
    /// NULLS FIRST.
    pub nulls_first: bool,
}

impl SortKey {
    /// ASC NULLS LAST.
    pub fn ascending(place: usize) -> SortKey {
        SortKey { place, descending: false, nulls_first: false }
    }
}

impl SelectPlan {
    /// The query of an uncorrelated EXISTS, without the select list and the order where those decide nothing.
    pub(super) fn for_existence(mut self) -> SelectPlan {
        // PostgreSQL evaluates the select list of some grouped, limited and other complex queries.
        let is_plain = self.grouping.is_none() && self.limit.is_none() && !matches!(self.source, Source::Relational(_));
        if self.offset.is_some() || self.locks_rows() || (!is_plain && self.is_volatile()) {
            return self;
        }
        let columns = [Column::plain("?column?", Type::Bool)].into();
        if let Source::Relational(node) = &mut self.source {
            let Node::Project { output, .. } = &mut **node else { return self };
            *output = vec![(Expr::boolean(true), Type::Bool)];
            return SelectPlan::of_node(node.take(), columns);
        }
        let (output, hidden, order_by) = (vec![Expr::boolean(true)], Vec::new(), Vec::new());
        SelectPlan { output, columns, hidden, distinct: false, order_by, ..self }
    }

    /// A query that gives no rows, whatever its expressions are: they need not be worked out, nor be of a kind that can be.
    fn without_rows(columns: Arc<[Column]>) -> SelectPlan {
        SelectPlan {
            source: Source::Values(Arc::default()),
            filter: None,
            grouping: None,
            output: columns.iter().map(|_| Expr::Constant(Value::Null)).collect(),
            columns,
            distinct: false,
            order_by: Vec::new(),
            hidden: Vec::new(),
            limit: None,
            offset: None,
            estimates: Estimates::default(),
        }
    }

    /// Whether rows come out as the source gives them: no sorting, grouping or DISTINCT, which hold rows back.
    pub fn streams(&self) -> bool {
        self.grouping.is_none() && !self.distinct && self.order_by.is_empty()
    }
}

impl Binder<'_> {
    /// Plans a query at the present level.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn query(&mut self, query: &ast::Query) -> Result<SelectPlan, Error> {
        refuse_clauses(query)?;
        let visible = self.with.len();
        self.bind_ctes_of(query)?;
        let plan = self.query_body(query).map(|plan| self.end_with(visible, plan));
        self.with.truncate(visible);
        plan
    }

    fn query_body(&mut self, query: &ast::Query) -> Result<SelectPlan, Error> {
        match &*query.body {
            SetExpr::Select(select) => self.select(query, select),
            SetExpr::Values(values) => self.values(query, values),
            SetExpr::Query(inner) => {
                if query.order_by.is_none()
                    && query.limit_clause.is_none()
                    && query.fetch.is_none()
                    && query.locks.is_empty()
                {
                    return self.query(inner);
                }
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
    pub(super) fn arm(&mut self, body: &SetExpr) -> Result<SelectPlan, Error> {
        self.untyped.clear();
        match body {
            SetExpr::SetOperation { .. } => self.deeper(|binder| binder.set_operation(body)),
            SetExpr::Query(inner) => self.query(inner),
            other => {
                let query = bare_query(other.deep_copy());
                refuse_clauses(&query)?;
                self.query_body(&query)
            }
        }
    }

    fn select(&mut self, query: &ast::Query, select: &ast::Select) -> Result<SelectPlan, Error> {
        self.level = Level::new(None, Clause::From);
        for clause in &query.locks {
            match crate::parse::split_lock_clause(clause).1 {
                Some(names) => self.level.locked.extend(names.iter().map(|name| name.as_ident().map(fold))),
                None => self.level.locked.push(None),
            }
        }
        let (mut sources, mut tree) = self.bind_from(&select.from)?;
        if let Some(tree) = &mut tree {
            self.guard_join_conditions(tree);
        }
        self.level.void = tree.as_ref().is_some_and(|tree| tree.is_void(&sources));
        let filter = match &select.selection {
            Some(selection) => Some(self.bind_condition(selection, Clause::Where)?),
            None => None,
        };
        let mut filter = self.with_view_conditions(conjuncts(filter))?;

        // Output, then GROUP BY, HAVING and ORDER BY, which may refer to it.
        self.define_windows(&select.named_window)?;
        let mut output = Output::default();
        for item in &select.projection {
            self.within(Clause::Output, |binder| binder.select_item(item, &mut output))?;
        }
        let visible = output.columns.len();
        let mut having = match &select.having {
            Some(having) => Some(self.bind_condition(having, Clause::Having)?),
            None => None,
        };
        let on = match &select.distinct {
            Some(ast::Distinct::On(exprs)) => {
                Some(self.within(Clause::Output, |binder| binder.distinct_on(exprs, &mut output))?)
            }
            _ => None,
        };
        let order_by = self.within(Clause::Output, |binder| binder.order_items(query, &mut output))?;
        if let Some(on) = &on {
            let mut left: Vec<usize> = on.clone();
            for (key, _) in &order_by {
                if left.is_empty() {
                    break;
                }
                if !on.contains(&key.place) {
                    let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
                    return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
                }
                left.retain(|place| *place != key.place);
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
        let order_by = self.collated_keys(order_by, &mut output)?;
        let keys = self.group_keys(select, &output)?;
        let (limit, offset) = self.limit(query)?;
        let ties = tie_keys(query, &order_by)?;
        let condensed = keys.is_some() || !self.level.aggregates.is_empty() || distinct || on.is_some();
        let locks = self.locks(query, &sources, tree.as_ref(), condensed)?;

        if locks.is_empty() {
            filter.iter_mut().for_each(|condition| self.as_join(condition));
        } else if !ties.is_empty() {
            return Err(Error::unsupported("WITH TIES in a query that locks rows", "Use LIMIT."));
        }

        let mut windows = std::mem::take(&mut self.level.windows);
        let mut sets = std::mem::take(&mut self.level.sets);
        let grouping = self.grouping(keys, &mut having, &mut output, &mut windows, &mut sets)?;
        let grouped_relationally = grouping.as_ref().is_some_and(|grouping| {
            grouping.sets.is_some()
                || (matches!(&sources[..], [Source::Cte(scan)] if scan.header.is_sorted)
                    && grouping.aggregates.iter().any(AggregateCall::inherits_order))
                || grouping.keys.iter().any(Expr::is_relational)
                || grouping.aggregates.iter().any(AggregateCall::is_relational)
        });
        let relational = sources.len() > 1
            || self.level.uses_key()
            || (!locks.is_empty() && matches!(&sources[..], [Source::Table(it)] if it.table.is_partitioned()))
            || matches!(sources.first(), Some(Source::Relational(_)))
            || !windows.is_empty()
            || !sets.is_empty()
            || on.is_some()
            || !ties.is_empty()
            || grouped_relationally
            || filter.iter().chain(&having).chain(&output.exprs).any(Expr::is_relational);
        let locked = if relational { self.rows_to_lock(&locks, &sources, &mut output)? } else { Vec::new() };
        let lock = locks.first().map(|(_, lock)| *lock);
        let Output { exprs: output, mut types, columns, untyped } = output;
        self.untyped = untyped;
        if self.level.void && grouping.is_none() && lock.is_none() {
            return Ok(SelectPlan::without_rows(columns.into()));
        }
        if lock.is_some() {
            refuse_acting(&filter, "in the WHERE clause of a query with FOR UPDATE")?;
        }
        if relational {
            if lock.is_some() {
                refuse_acting(&output, "in a query over several relations with FOR UPDATE")?;
            }
            let mut stages = Stages {
                filter,
                grouping,
                windows,
                sets,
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
                return Ok(SelectPlan { limit, offset, ..SelectPlan::locked(node, locked, columns)? });
            }
            let node = self.stages(sources, tree, stages, visible)?;
            return Ok(SelectPlan::of_node(node, columns.into()));
        }
        let hidden = types.split_off(visible);
        let used = self.level.used_of(0);
        let mut source = sources.pop().unwrap_or(Source::OneRow);
        match &mut source {
            Source::Table(access) => **access = Access { lock, ..access.clone().wanting(used) },
            Source::Virtual(_, wanted) | Source::Subquery(_, wanted) => *wanted = used,
            Source::Cte(scan) => scan.read(used),
            _ => {}
        }
        if lock.is_some() && limit.is_some() && !order_by.is_empty() {
            refuse_acting(&output, "in a query with FOR UPDATE, ORDER BY and LIMIT")?;
        }
        Ok(SelectPlan {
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
            estimates: Estimates::default(),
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
            let typed = self.within(clause, |binder| binder.expression(expr))?;
            let bound =
                self.coerce(typed, &Type::Int64, CastContext::Assignment).map_err(|error| self.locate(error, expr))?;
            if bound.uses_columns() {
                let error = Error::new(
                    SqlState::INVALID_COLUMN_REFERENCE,
                    format!("argument of {} must not contain variables", clause.name()),
                );
                return Err(self.locate(error, expr));
            }
            Ok(Some(self.evaluated_first(bound)))
        };
        Ok((count(limit.or(fetch), Clause::Limit)?, count(offset, Clause::Offset)?))
    }

    fn values(&mut self, query: &ast::Query, values: &ast::Values) -> Result<SelectPlan, Error> {
        self.level = Level::new(None, Clause::Values);
        let (rows, columns) = self.value_rows(values)?;
        let types: Vec<Type> = columns.iter().map(|column| column.ty.clone()).collect();
        if rows.iter().flatten().any(Expr::is_relational) {
            let row = |row: Vec<Expr>| Node::Project {
                input: Box::new(Node::Rows(Box::new(super::joins::rows(Source::OneRow, Vec::new(), Vec::new())))),
                output: row.into_iter().zip(types.iter().cloned()).collect(),
            };
            let both = |left, right| Node::Set {
                kind: SetKind::Union,
                all: true,
                left: Box::new(left),
                right: Box::new(right),
            };
            let node = rows.into_iter().map(row).reduce(both).ok_or_else(|| Error::internal("VALUES without rows"))?;
            return self.over_subquery(query, SelectPlan::of_node(node, columns.into()));
        }
        let plan = SelectPlan {
            source: Source::Values(rows.into()),
            filter: None,
            grouping: None,
            output: (0..columns.len()).map(Expr::Column).collect(),
            columns: columns.into(),
            distinct: false,
            order_by: Vec::new(),
            hidden: Vec::new(),
            limit: None,
            offset: None,
            estimates: Estimates::default(),
        };
        self.over_subquery(query, plan)
    }

    /// Adds the outer ORDER BY and LIMIT to a plan whose output has none of its own in use.
    fn over_subquery(&mut self, query: &ast::Query, inner: SelectPlan) -> Result<SelectPlan, Error> {
        if !query.locks.is_empty() {
            return Err(Error::unsupported("FOR UPDATE at this query level", "Put it into the inner SELECT."));
        }
        let columns = inner.columns.clone();
        let mut keys = Vec::new();
        for key in order_expressions(query)? {
            let SortOrder { descending, nulls_first, is_bytewise } = sort_order(&key.options)?;
            let own: Vec<Expr> = (0..columns.len()).map(Expr::Column).collect();
            let place = self.output_reference(&key.expr, &columns, &own, "ORDER BY")?.ok_or_else(|| {
                let error =
                    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "invalid UNION/INTERSECT/EXCEPT ORDER BY clause");
                error
                    .with_detail("Only result column names can be used, not expressions or functions.")
                    .with_hint("Add the expression/function to every SELECT, or move the UNION into a FROM clause.")
            })?;
            require_comparable(&columns[place].ty, "an ordering operator")?;
            let collation = Collation::of_column(columns[place].collation.as_ref());
            keys.push((SortKey { place, descending, nulls_first }, collation.unless(is_bytewise)));
        }
        let mut output = Output {
            exprs: (0..columns.len()).map(Expr::Column).collect(),
            types: columns.iter().map(|column| column.ty.clone()).collect(),
            ..Output::default()
        };
        let keys = self.collated_keys(keys, &mut output)?;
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
            return Ok(SelectPlan::of_node(Node::Project { input: Box::new(node), output: visible }, columns));
        }
        if !ties.is_empty() || matches!(inner.source, Source::Relational(_)) {
            let mut node = inner.into_node();
            if !keys.is_empty() {
                node = Node::Sort { input: Box::new(node), keys };
            }
            if limit.is_some() || offset.is_some() {
                node = Node::Limit { input: Box::new(node), limit, offset, ties };
            }
            return Ok(SelectPlan::of_node(node, columns));
        }
        let mut plan = if inner.limit.is_none()
            && inner.offset.is_none()
            && inner.order_by.is_empty()
            && inner.output.len() == columns.len()
        {
            inner
        } else {
            let wanted: Vec<usize> = (0..columns.len()).collect();
            SelectPlan {
                output: wanted.iter().copied().map(Expr::Column).collect(),
                source: Source::Subquery(Box::new(inner), wanted),
                filter: None,
                grouping: None,
                columns: columns.clone(),
                distinct: false,
                order_by: Vec::new(),
                hidden: Vec::new(),
                limit: None,
                offset: None,
                estimates: Estimates::default(),
            }
        };
        if !keys.is_empty() {
            plan.order_by = keys;
        }
        (plan.limit, plan.offset) = (limit, offset);
        Ok(plan)
    }
}

/// The places of the sort keys if the query has WITH TIES.
fn tie_keys(query: &ast::Query, order_by: &[SortKey]) -> Result<Vec<usize>, Error> {
    if !query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties) {
        return Ok(Vec::new());
    }
    if order_by.is_empty() {
        return Err(Error::syntax("WITH TIES cannot be specified without ORDER BY clause"));
    }
    Ok(order_by.iter().map(|key| key.place).collect())
}

/// A query without ORDER BY, LIMIT and the like.
pub(super) fn bare_query(body: SetExpr) -> ast::Query {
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

/// AND of what is left.
pub(super) fn conjunction(mut parts: Vec<Expr>) -> Option<Expr> {
    match parts.len() {
        0 => None,
        1 => parts.pop(),
        _ => Some(Expr::And(parts)),
    }
}

/// Whether two expressions are the same, to the last constant.
pub(super) fn same(a: &Expr, b: &Expr) -> bool {
    // Only used while planning; the debug form names everything that matters.
    match (a, b) {
        (Expr::Column(a), Expr::Column(b)) => a == b,
        _ => std::mem::discriminant(a) == std::mem::discriminant(b) && format!("{a:?}") == format!("{b:?}"),
    }
}

/// NULL, typed by whoever takes it.
pub(super) fn null() -> Expr {
    Expr::Constant(Value::Null)
}
