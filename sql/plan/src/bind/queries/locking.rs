//! FOR UPDATE and FOR SHARE: which relations of a query are locked, and how.
//!
//! A query over one table locks as it reads. Any other query appends the whole rows of the tables to be locked to its
//! own columns. They are locked in the query's order, above it and below LIMIT.
//!
//! A clause that applies to a subquery or a view is passed down to its tables. The subquery returns their rows in
//! hidden columns, and the query with the clause locks those that remain. Only a subquery with a LIMIT, an OFFSET or a
//! locking clause of its own locks rows itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use sqlparser::ast;

use super::joins::FromTree;
use super::output::Output;
use crate::bind::binder::Binder;
use crate::bind::expressions::system_columns::{row_key, row_xmin};
use crate::bind::level::{Relation, RelationColumn};
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::logical::query::{BoundLocks, BoundQuery, BoundSource, Recheck, TableToLock};
use crate::logical::relational::{JoinKind, Node};
use crate::parse::privileges::Privileges;
use crate::parse::{fold, split_lock_clause};
use crate::response::Column;
use crate::storage::{IfLocked, LockStrength, RowLock};
use crate::types::Type;

fn not_supported(message: String) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

/// The mode of a locking clause, and the names after its OF, if it has any.
pub(crate) fn strength_and_names(clause: &ast::LockClause) -> (LockStrength, Option<&[ast::ObjectNamePart]>) {
    let (is_weaker, names) = split_lock_clause(clause);
    let strength = match (clause.lock_type, is_weaker) {
        (ast::LockType::Share, true) => LockStrength::KeyShare,
        (ast::LockType::Share, false) => LockStrength::Share,
        (ast::LockType::Update, true) => LockStrength::NoKeyUpdate,
        (ast::LockType::Update, false) => LockStrength::Update,
    };
    (strength, names)
}

/// The lock that a subquery gets from the query around it.
pub(crate) struct PassedLock {
    pub lock: RowLock,
    /// The tables that the subquery has left to that query. Their ordinals refer to the subquery's columns.
    pub tables: Vec<TableToLock>,
}

fn combined(lock: RowLock, other: RowLock) -> RowLock {
    RowLock { strength: lock.strength.max(other.strength), if_locked: lock.if_locked.max(other.if_locked), ..lock }
}

/// Whether an expression can be evaluated again from a row alone.
fn is_repeatable(expr: &Expr) -> bool {
    let mut has_subquery = expr.is_relational();
    expr.walk(&mut |part| has_subquery |= matches!(part, Expr::InitPlan(_)));
    !(has_subquery || expr.is_volatile() || expr.must_await())
}

/// The locks of a query, each with the names after its OF.
fn clauses(query: &ast::Query, passed: Option<RowLock>) -> Vec<(RowLock, Option<&[ast::ObjectNamePart]>)> {
    let own = query.locks.iter().map(|clause| {
        let (strength, names) = strength_and_names(clause);
        let if_locked = match clause.nonblock {
            None => IfLocked::Wait,
            Some(ast::NonBlock::SkipLocked) => IfLocked::Skip,
            Some(ast::NonBlock::Nowait) => IfLocked::Fail,
        };
        (RowLock { if_locked, is_explicit: true, ..RowLock::of_rows(strength) }, names)
    });
    let ordered = |(lock, names): (RowLock, _)| (RowLock { in_order: query.order_by.is_some(), ..lock }, names);
    own.chain(passed.map(|lock| (lock, None))).map(ordered).collect()
}

/// Whether the rows of a subquery depend on which of them it can lock.
pub(super) fn locks_by_itself(query: &ast::Query) -> bool {
    query.limit_clause.is_some() || query.fetch.is_some() || !query.locks.is_empty()
}

/// The columns of a subquery without the hidden ones that have the rows of `tables`.
pub(crate) fn own_columns<'q>(query: &'q BoundQuery, tables: Option<&[TableToLock]>) -> &'q [Column] {
    let hidden = query.columns.iter().rev().take_while(|column| column.name.is_empty());
    &query.columns[..query.columns.len() - if tables.is_none_or(<[_]>::is_empty) { 0 } else { hidden.count() }]
}

impl Relation {
    /// Adds the hidden columns with which `source` passes on the rows to lock.
    pub(super) fn add_rows_to_lock(&mut self, source: &BoundSource) {
        let types = match source {
            _ if self.tables_to_lock.as_ref().is_none_or(Vec::is_empty) => return,
            BoundSource::Relational(node) => node.types(),
            BoundSource::Subquery(query, _) => query.columns.iter().map(|column| column.ty.clone()).collect(),
            _ => return,
        };
        let hidden = types.into_iter().skip(self.columns.len());
        self.columns.extend(hidden.map(|ty| RelationColumn::from((String::new(), ty))));
    }
}

impl Binder<'_> {
    /// Makes the locking clauses of a query known to its FROM.
    pub(super) fn declare_locks(&mut self, query: &ast::Query, passed: Option<RowLock>) {
        for (lock, names) in clauses(query, passed) {
            match names {
                Some(names) => self.level.locked.extend(names.iter().map(|name| (name.as_ident().map(fold), lock))),
                None => self.level.locked.push((None, lock)),
            }
        }
    }

    /// The lock for the item of FROM that is being bound, which has this name.
    pub(super) fn lock_of_item(&self, name: &str) -> Option<RowLock> {
        let locked = self.outer.last()?.locked.iter();
        locked.filter(|(of, _)| of.as_ref().is_none_or(|of| of == name)).map(|(_, lock)| *lock).reduce(combined)
    }

    /// The relations that a query locks, by their indexes in FROM. `condensed`: its rows do not correspond to stored
    /// ones.
    pub(crate) fn locks(
        &mut self,
        (query, passed): (&ast::Query, Option<RowLock>),
        sources: &[BoundSource],
        tree: Option<&FromTree>,
        condensed: bool,
    ) -> Result<Vec<(usize, RowLock)>, Error> {
        let mut locks: Vec<(usize, RowLock)> = Vec::new();
        for (lock, names) in clauses(query, passed) {
            let words = lock.strength.clause();
            if condensed {
                return Err(not_supported(format!(
                    "{words} is not allowed with GROUP BY, aggregate functions or DISTINCT"
                )));
            }
            if !self.level.windows.is_empty() {
                return Err(not_supported(format!("{words} is not allowed with window functions")));
            }
            for relation in self.relations_of(names, words)? {
                let passed_tables = self.level.relations[relation].tables_to_lock.as_ref().map(Vec::len);
                match &sources[relation] {
                    BoundSource::Table(access) => {
                        self.require_column_privilege(&access.table, Privileges::UPDATE, &[]);
                        self.dependencies.locked_tables.push(access.table.id);
                    }
                    BoundSource::Virtual(..) => {
                        return Err(not_supported(format!("{words} cannot be applied to a system table")));
                    }
                    _ if passed_tables == Some(0) => continue,
                    _ if passed_tables.is_some() => {}
                    _ if names.is_some() => {
                        return Err(not_supported(format!("{words} cannot be applied to a function or a WITH query")));
                    }
                    _ => continue,
                }
                if tree.is_some_and(|tree| tree.is_nullable(relation)) {
                    return Err(not_supported(format!(
                        "{words} cannot be applied to the nullable side of an outer join"
                    )));
                }
                match locks.iter_mut().find(|(known, _)| *known == relation) {
                    Some((_, known)) => *known = combined(*known, lock),
                    None => locks.push((relation, lock)),
                }
            }
        }
        self.effects.locks |= !locks.is_empty();
        Ok(locks)
    }

    /// The parser has joined the names after OF into one dotted name.
    fn relations_of(&self, names: Option<&[ast::ObjectNamePart]>, words: &str) -> Result<Vec<usize>, Error> {
        let Some(names) = names else { return Ok((0..self.level.relations.len()).collect()) };
        let named = |ident: &ast::Ident| {
            let name = fold(ident);
            self.level.relations.iter().position(|relation| relation.alias == name).ok_or_else(|| {
                let message = format!("relation \"{name}\" in {words} clause not found in FROM clause");
                self.locate_at(Error::new(SqlState::UNDEFINED_TABLE, message), self.position_of(ident))
            })
        };
        names.iter().filter_map(|part| part.as_ident()).map(named).collect()
    }

    /// Adds the rows of the tables to be locked to a query's output.
    pub(crate) fn rows_to_lock(
        &mut self,
        locks: &[(usize, RowLock)],
        sources: &[BoundSource],
        output: &mut Output,
    ) -> Result<Vec<TableToLock>, Error> {
        let mut tables = Vec::new();
        for (relation, lock) in locks {
            let BoundSource::Table(read) = &sources[*relation] else {
                tables.extend(self.passed_rows(*relation, lock.in_order, output));
                continue;
            };
            if read.as_of.is_some() {
                return Err(Error::unsupported(
                    "FOR UPDATE with AS OF SYSTEM TIME",
                    "Historical rows are read-only and cannot be locked.",
                ));
            }
            tables.push(TableToLock { table: read.table.clone(), lock: *lock, ordinal: output.exprs.len() });
            for (position, column) in read.table.columns.iter().enumerate() {
                output.exprs.push(Expr::Column(self.level.hidden_ordinal(*relation, position, None)));
                output.types.push(column.ty.clone());
            }
            if read.table.needs_row_key() {
                output.exprs.push(row_key(self.level.key_ordinal(*relation), self.reads_xmin));
                output.types.push(Type::Bytea);
            }
            if self.reads_xmin {
                let (xmin, ty) = row_xmin(self.level.key_ordinal(*relation));
                output.exprs.push(xmin);
                output.types.push(ty);
            }
        }
        Ok(tables)
    }

    /// The recheck of a query that reads only tables. Adds the further columns that it needs to `output`.
    pub(super) fn recheck(
        &self,
        locked: &[TableToLock],
        sources: &[BoundSource],
        tree: Option<&FromTree>,
        filter: &[Expr],
        output: &mut Output,
    ) -> Option<Recheck> {
        let is_plain = |source: &BoundSource| matches!(source, BoundSource::Table(scan) if scan.policies.is_empty());
        if self.reads_xmin || !sources.iter().all(is_plain) {
            return None;
        }
        // For each column of FROM that the row has, its ordinal there.
        let mut ordinals = BTreeMap::new();
        for ordinal in locked.iter().flat_map(|it| it.ordinal..it.ordinal + it.table.columns.len()) {
            let Expr::Column(column) = output.exprs[ordinal] else { return None };
            ordinals.insert(column, ordinal);
        }
        let (of_locked, mut recheck) = (ordinals.clone(), Recheck::default());
        let (mut conditions, mut joins) = (filter.to_vec(), Vec::from_iter(tree));
        let locked_columns =
            |expr: &Expr| Vec::from_iter(expr.columns().iter().filter_map(|it| of_locked.get(it).copied()));
        while let Some(join) = joins.pop() {
            let FromTree::Join { left, right, kind, on } = join else { continue };
            joins.extend([&**left, &**right]);
            match kind {
                JoinKind::Inner => conditions.extend(on.iter().cloned()),
                _ => recheck.fixed.extend(on.iter().flat_map(locked_columns)),
            }
        }
        let visible = Vec::from_iter(output.exprs[..output.columns.len()].iter().cloned().zip((0..).map(Some)));
        for (mut expr, position) in conditions.into_iter().map(|condition| (condition, None)).chain(visible) {
            let used = locked_columns(&expr);
            if used.is_empty() || !is_repeatable(&expr) {
                recheck.fixed.extend(used);
                continue;
            }
            expr.map_columns(&mut |column| {
                *ordinals.entry(column).or_insert_with(|| {
                    output.exprs.push(Expr::Column(column));
                    output.types.push(self.level.column_at(column).1.ty.clone());
                    output.exprs.len() - 1
                })
            });
            match position {
                Some(position) => recheck.output.push((position, expr)),
                None => recheck.conditions.push(expr),
            }
        }
        Some(recheck)
    }

    /// Adds the rows that a subquery passes on to a query's output.
    fn passed_rows(&mut self, relation: usize, in_order: bool, output: &mut Output) -> Vec<TableToLock> {
        let mut tables = self.level.relations[relation].tables_to_lock.clone().unwrap_or_default();
        // They are the last of the subquery's columns. Those that this level has added have negative numbers.
        let end = self.level.relations[relation].columns.iter().take_while(|column| column.number >= 0).count();
        let first = tables.first().map_or(end, |table| table.ordinal);
        for TableToLock { lock, ordinal, .. } in &mut tables {
            *ordinal = output.exprs.len() + (*ordinal - first);
            lock.in_order |= in_order;
        }
        for column in first..end {
            output.exprs.push(Expr::Column(self.level.hidden_ordinal(relation, column, None)));
            output.types.push(self.level.relations[relation].columns[column].ty.clone());
        }
        tables
    }
}

impl BoundQuery {
    /// The first `columns` of a tree's rows, once `tables` are locked.
    pub(crate) fn locked(
        node: Node,
        tables: Vec<TableToLock>,
        recheck: Option<Recheck>,
        columns: Vec<Column>,
    ) -> Result<BoundQuery, Error> {
        if node.has_outer_references() {
            let hint = "Lock the rows in the outer query, with FOR UPDATE OF.";
            return Err(Error::unsupported("FOR UPDATE in a correlated subquery", hint));
        }
        let all: Arc<[Column]> = node.types().into_iter().map(|ty| Column::plain("?column?", ty)).collect();
        let locked = BoundLocks { rows: BoundQuery::of_node(node, all), tables, recheck };
        Ok(BoundQuery::of_source(BoundSource::Locked(Box::new(locked)), columns.into()))
    }
}
