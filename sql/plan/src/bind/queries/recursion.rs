//! Checks WITH RECURSIVE on the syntax tree: which CTEs refer to which, and whether each self-reference is allowed.
//!
//! The rules are PostgreSQL's. They ensure that the recursive term reads the work table exactly once, and in a position
//! where iterating over the new rows alone gives the right result.

pub(crate) mod counts;

use sqlparser::ast::{self, JoinOperator, SetExpr, SetOperator, SetQuantifier, TableFactor};

use crate::bind::binder::Binder;
use crate::error::{Error, SqlState};
use crate::functions::{Procedure, overloads};
use crate::parse::fold;
use crate::parse::syntax::{Walk, WalkEvent};

/// The parts of a valid recursive CTE.
pub(crate) struct RecursiveUnion<'q> {
    /// The query around both terms that has a WITH clause.
    pub(crate) with_owner: Option<&'q ast::Query>,
    pub(crate) quantifier: SetQuantifier,
    pub(crate) first: &'q SetExpr,
    pub(crate) step: &'q SetExpr,
}

impl Binder<'_> {
    /// The indexes of the CTEs, each after those that it refers to.
    ///
    /// # Errors
    /// 0A000 for mutual recursion.
    pub(crate) fn cte_order(&self, with: &ast::With) -> Result<Vec<usize>, Error> {
        let ctes = &with.cte_tables;
        if !with.recursive || ctes.len() == 1 {
            return Ok((0..ctes.len()).collect());
        }
        let names: Vec<String> = ctes.iter().map(|cte| fold(&cte.alias.name)).collect();
        let dependencies = |(n, cte): (usize, &ast::Cte)| -> Result<Vec<usize>, Error> {
            crate::cancel::check_interrupt()?;
            let found = References::collect(|references| references.query(&cte.query, None));
            let indexes = found.iter().filter_map(|reference| names.iter().position(|name| *name == reference.name));
            Ok(indexes.filter(|other| *other != n).collect())
        };
        let dependencies: Vec<Vec<usize>> = ctes.iter().enumerate().map(dependencies).collect::<Result<_, _>>()?;
        let (mut order, mut is_placed) = (Vec::new(), vec![false; ctes.len()]);
        while let Some(first) = is_placed.iter().position(|is_placed| !is_placed) {
            crate::cancel::check_interrupt()?;
            let is_ready = |n: &usize| !is_placed[*n] && dependencies[*n].iter().all(|other| is_placed[*other]);
            let Some(next) = (first..ctes.len()).find(is_ready) else {
                let message = "mutual recursion between WITH items is not implemented";
                let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
                return Err(self.locate_at(error, self.position_of(&ctes[first].alias.name)));
            };
            is_placed[next] = true;
            order.push(next);
        }
        Ok(order)
    }

    /// Splits a CTE of WITH RECURSIVE into its terms; `None` if it does not refer to itself.
    ///
    /// # Errors
    /// 42P19 for an invalid self-reference, 0A000 for a clause that a recursive query cannot have.
    pub(crate) fn recursive_union<'q>(&self, cte: &'q ast::Cte) -> Result<Option<RecursiveUnion<'q>>, Error> {
        let name = fold(&cte.alias.name);
        let mut query = &*cte.query;
        if !refers_to(query, &name) {
            return Ok(None);
        }
        let invalid = |message: String, at| {
            self.locate_at(Error::new(SqlState::INVALID_RECURSION, message), self.position_of(at))
        };
        let mut with_owner = None;
        loop {
            refuse_clauses(query)?;
            if query.with.is_some() && with_owner.replace(query).is_some() {
                return Err(Error::syntax("multiple WITH clauses not allowed"));
            }
            let SetExpr::Query(inner) = &*query.body else { break };
            query = inner;
        }
        let SetExpr::SetOperation { op: SetOperator::Union, set_quantifier, left, right } = &*query.body else {
            let form = "non-recursive-term UNION [ALL] recursive-term";
            return Err(invalid(format!("recursive query \"{name}\" does not have the form {form}"), &cte.alias.name));
        };
        if has_locking_term(&query.body) {
            let message = "FOR UPDATE/SHARE is not allowed with UNION/INTERSECT/EXCEPT";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let found = References::collect(|references| {
            with_owner.iter().flat_map(|it| &it.with).for_each(|with| references.with(with, Some("a subquery")));
            references.body(left, None, Some("its non-recursive term"));
            references.body(right, None, None);
        });
        let found: Vec<&Reference> = found.iter().filter(|reference| reference.name == name).collect();
        for (n, reference) in found.iter().enumerate() {
            let how = match reference.within {
                Some(construct) => format!("within {construct}"),
                None if n > 0 => "more than once".to_owned(),
                None => continue,
            };
            let message = format!("recursive reference to query \"{name}\" must not appear {how}");
            return Err(invalid(message, &reference.written));
        }
        if let Some(aggregate) = found.iter().find_map(|reference| reference.aggregate.as_ref()) {
            let message = "aggregate functions are not allowed in a recursive query's recursive term";
            return Err(invalid(message.to_owned(), aggregate));
        }
        Ok(Some(RecursiveUnion { with_owner, quantifier: *set_quantifier, first: left, step: right }))
    }
}

/// Whether a query reads a relation of this unqualified name.
pub(crate) fn refers_to(query: &ast::Query, name: &str) -> bool {
    References::collect(|references| references.query(query, None)).iter().any(|found| found.name == name)
}

fn refuse_clauses(query: &ast::Query) -> Result<(), Error> {
    if query.order_by.is_some() || query.limit_clause.is_some() || query.fetch.is_some() {
        return Err(Error::unsupported("ORDER BY or LIMIT in a recursive query", "Put it outside."));
    }
    if !query.locks.is_empty() {
        let hint = "Join the result with the table, and lock the rows there.";
        return Err(Error::unsupported("FOR UPDATE or FOR SHARE in a recursive query", hint));
    }
    Ok(())
}

fn has_locking_term(body: &SetExpr) -> bool {
    match body {
        SetExpr::Query(query) => !query.locks.is_empty() || has_locking_term(&query.body),
        SetExpr::SetOperation { left, right, .. } => has_locking_term(left) || has_locking_term(right),
        _ => false,
    }
}

/// The enclosing construct that forbids a self-reference, as error messages name it.
type Within = Option<&'static str>;

/// An unqualified relation name that no inner WITH defines.
struct Reference {
    name: String,
    written: ast::Ident,
    within: Within,
    /// An aggregate of the SELECT in whose FROM clause the name is.
    aggregate: Option<ast::Ident>,
}

/// Collects the references of a query in the order of its text.
#[derive(Default)]
struct References {
    found: Vec<Reference>,
    /// The names of the inner CTEs in scope.
    shadowed: Vec<String>,
}

impl References {
    fn collect(walk: impl FnOnce(&mut References)) -> Vec<Reference> {
        let mut references = References::default();
        walk(&mut references);
        references.found
    }

    fn query(&mut self, query: &ast::Query, within: Within) {
        let outer = self.shadowed.len();
        query.with.iter().for_each(|with| self.with(with, within));
        self.query_after_with(query, within);
        self.shadowed.truncate(outer);
    }

    fn query_after_with(&mut self, query: &ast::Query, within: Within) {
        let aggregate = self.expressions(&query.order_by);
        self.body(&query.body, aggregate, within);
        self.expressions(&query.limit_clause);
        self.expressions(&query.fetch);
    }

    /// Walks the CTEs and leaves their names in scope.
    fn with(&mut self, with: &ast::With, within: Within) {
        if with.recursive {
            self.shadowed.extend(with.cte_tables.iter().map(|cte| fold(&cte.alias.name)));
        }
        for cte in &with.cte_tables {
            self.query(&cte.query, within);
            self.shadowed.push(fold(&cte.alias.name));
        }
    }

    /// `aggregate` is one in the ORDER BY clause that belongs to `body`.
    fn body(&mut self, body: &SetExpr, aggregate: Option<ast::Ident>, within: Within) {
        match body {
            SetExpr::Select(select) => {
                let aggregates = [
                    self.expressions(&select.distinct),
                    self.expressions(&select.projection),
                    self.expressions(&select.having),
                    self.expressions(&select.named_window),
                    aggregate,
                ];
                let aggregate = aggregates.into_iter().flatten().next();
                select.from.iter().for_each(|item| self.joins(item, aggregate.as_ref(), within));
                self.expressions(&select.selection);
                self.expressions(&select.group_by);
            }
            SetExpr::Query(query) => self.query(query, within),
            SetExpr::SetOperation { op, set_quantifier, left, right } => {
                let (left_within, right_within) = match (op, *set_quantifier == SetQuantifier::All) {
                    (SetOperator::Union, _) | (SetOperator::Intersect, false) => (within, within),
                    (SetOperator::Intersect, true) => (Some("INTERSECT"), Some("INTERSECT")),
                    (_, true) => (Some("EXCEPT"), Some("EXCEPT")),
                    (_, false) => (within, Some("EXCEPT")),
                };
                stacker::maybe_grow(256 << 10, 2 << 20, || self.body(left, None, left_within));
                self.body(right, None, right_within);
            }
            SetExpr::Table(table) => {
                if let (None, Some(name)) = (&table.schema_name, &table.table_name) {
                    self.relation(name, None, within);
                }
            }
            SetExpr::Update(ast::Statement::Update(update)) => self.update(update),
            SetExpr::Delete(ast::Statement::Delete(delete)) => self.delete(delete),
            other => {
                self.expressions(other);
            }
        }
    }

    fn joins(&mut self, item: &ast::TableWithJoins, aggregate: Option<&ast::Ident>, within: Within) {
        use JoinOperator::{FullOuter, Left, LeftOuter, Right, RightOuter};
        let side = |is_nullable: bool| within.or(is_nullable.then_some("an outer join"));
        // A right or full join makes everything before it nullable.
        let last_right =
            item.joins.iter().rposition(|join| matches!(join.join_operator, Right(_) | RightOuter(_) | FullOuter(_)));
        self.factor(&item.relation, aggregate, side(last_right.is_some()));
        for (n, join) in item.joins.iter().enumerate() {
            let is_nullable = matches!(join.join_operator, Left(_) | LeftOuter(_) | FullOuter(_))
                || last_right.is_some_and(|last| n < last);
            self.factor(&join.relation, aggregate, side(is_nullable));
            self.expressions(&join.join_operator);
        }
    }

    fn factor(&mut self, factor: &TableFactor, aggregate: Option<&ast::Ident>, within: Within) {
        match factor {
            TableFactor::Table { name, args: None, .. } => {
                if let [ast::ObjectNamePart::Identifier(name)] = &name.0[..] {
                    self.relation(name, aggregate, within);
                }
            }
            TableFactor::Derived { subquery, .. } => self.query(subquery, within),
            TableFactor::NestedJoin { table_with_joins, .. } => self.joins(table_with_joins, aggregate, within),
            other => {
                self.expressions(other);
            }
        }
    }

    fn relation(&mut self, written: &ast::Ident, aggregate: Option<&ast::Ident>, within: Within) {
        let name = fold(written);
        if !self.shadowed.contains(&name) {
            self.found.push(Reference { name, written: written.clone(), within, aggregate: aggregate.cloned() });
        }
    }

    /// Walks the subqueries of a clause, and returns the name of the first aggregate outside them.
    fn expressions(&mut self, clause: &dyn Walk) -> Option<ast::Ident> {
        let (mut open_queries, mut aggregate) = (0_usize, None);
        clause.walk(&mut |node| match node {
            WalkEvent::Query(query) => {
                if open_queries == 0 {
                    self.query(query, Some("a subquery"));
                }
                open_queries += 1;
            }
            WalkEvent::QueryEnd => open_queries -= 1,
            WalkEvent::Expr(ast::Expr::Function(call))
                if open_queries == 0 && aggregate.is_none() && call.over.is_none() =>
            {
                let name = call.name.0.last().and_then(|part| part.as_ident());
                let is_aggregate = |it: &Procedure| it.is_aggregate() && !it.yields_to_routines();
                aggregate = name.filter(|name| overloads(&fold(name)).iter().any(is_aggregate)).cloned();
            }
            _ => {}
        });
        aggregate
    }
}
