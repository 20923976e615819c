//! FOR UPDATE and FOR SHARE: which relations of a query are locked, and how.
//!
//! A query over one table locks as it reads. Any other gives the whole rows of the tables to be locked behind its own columns, in its order, and
//! they are locked above it, below LIMIT.

use std::sync::Arc;

use sqlparser::ast;

use super::access::Access;
use super::binder::Binder;
use super::expression::Expr;
use super::joins::{FromTree, rows};
use super::output::Output;
use super::relational::Node;
use super::select::{SelectPlan, Source};
use crate::answer::Column;
use crate::error::{Error, SqlState};
use crate::parse::privileges::Privileges;
use crate::parse::{fold, split_lock_clause};
use crate::storage::{IfLocked, LockStrength, RowLock};
use crate::types::Type;

/// The rows of a query, once the stored rows that they were made of are locked.
#[derive(Clone, Debug)]
pub struct LockedRows {
    /// The query.
    pub rows: SelectPlan,
    /// What is locked for each of its rows.
    pub tables: Vec<LockedTable>,
    /// Each row is followed by the key of each table's row, as `bytea`.
    pub with_keys: bool,
}

/// A table whose whole rows stand in those of a query.
#[derive(Clone, Debug)]
pub struct LockedTable {
    /// Reads them by their keys.
    pub access: Access,
    /// How they are locked.
    pub lock: RowLock,
    /// The place of their first column. If the table's columns do not determine it, the row's key follows the last one.
    pub place: usize,
}

fn refused(message: String) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

/// The mode of a locking clause, and the names after its OF, if it has any.
pub(super) fn strength_and_names(clause: &ast::LockClause) -> (LockStrength, Option<&[ast::ObjectNamePart]>) {
    let (is_weaker, names) = split_lock_clause(clause);
    let strength = match (clause.lock_type, is_weaker) {
        (ast::LockType::Share, true) => LockStrength::KeyShare,
        (ast::LockType::Share, false) => LockStrength::Share,
        (ast::LockType::Update, true) => LockStrength::NoKeyUpdate,
        (ast::LockType::Update, false) => LockStrength::Update,
    };
    (strength, names)
}

impl Binder<'_> {
    /// The relations that a query locks, by their places in FROM. `condensed`: its rows do not stand for stored ones.
    pub(super) fn locks(
        &mut self,
        query: &ast::Query,
        sources: &[Source],
        tree: Option<&FromTree>,
        condensed: bool,
    ) -> Result<Vec<(usize, RowLock)>, Error> {
        let mut locks: Vec<(usize, RowLock)> = Vec::new();
        for clause in &query.locks {
            let (strength, names) = strength_and_names(clause);
            let words = strength.clause();
            if condensed {
                return Err(refused(format!("{words} is not allowed with GROUP BY, aggregate functions or DISTINCT")));
            }
            if !self.level.windows.is_empty() {
                return Err(refused(format!("{words} is not allowed with window functions")));
            }
            let if_locked = match clause.nonblock {
                None => IfLocked::Wait,
                Some(ast::NonBlock::SkipLocked) => IfLocked::Skip,
                Some(ast::NonBlock::Nowait) => IfLocked::Fail,
            };
            for relation in self.relations_of(names, words)? {
                match &sources[relation] {
                    Source::Table(access) => self.need_columns(&access.table, Privileges::UPDATE, &[]),
                    Source::Virtual(..) => return Err(refused(format!("{words} cannot be applied to a system table"))),
                    _ if self.level.derived.contains(&relation) => {
                        let hint = "Put it into the subquery, or name the tables to lock with OF.";
                        return Err(Error::unsupported(format_args!("{words} of a subquery"), hint));
                    }
                    _ if names.is_some() => {
                        return Err(refused(format!("{words} cannot be applied to a function or a WITH query")));
                    }
                    _ => continue,
                }
                if tree.is_some_and(|tree| tree.may_leave_null(relation)) {
                    return Err(refused(format!("{words} cannot be applied to the nullable side of an outer join")));
                }
                match locks.iter_mut().find(|(known, _)| *known == relation) {
                    Some((_, lock)) => {
                        (lock.strength, lock.if_locked) = (lock.strength.max(strength), lock.if_locked.max(if_locked))
                    }
                    None => {
                        locks.push((relation, RowLock { if_locked, is_explicit: true, ..RowLock::of_rows(strength) }))
                    }
                }
            }
        }
        self.locking += locks.len();
        Ok(locks)
    }

    /// The parser has made one name of those behind OF.
    fn relations_of(&self, names: Option<&[ast::ObjectNamePart]>, words: &str) -> Result<Vec<usize>, Error> {
        let Some(names) = names else { return Ok((0..self.level.relations.len()).collect()) };
        let named = |ident: &ast::Ident| {
            let name = fold(ident);
            self.level.relations.iter().position(|relation| relation.alias == name).ok_or_else(|| {
                let message = format!("relation \"{name}\" in {words} clause not found in FROM clause");
                self.locate_at(Error::new(SqlState::UNDEFINED_TABLE, message), self.place_of(ident))
            })
        };
        names.iter().filter_map(|part| part.as_ident()).map(named).collect()
    }

    /// Adds the rows of the tables to be locked to a query's output.
    pub(super) fn rows_to_lock(
        &mut self,
        locks: &[(usize, RowLock)],
        sources: &[Source],
        output: &mut Output,
    ) -> Result<Vec<LockedTable>, Error> {
        let mut tables = Vec::new();
        for (relation, lock) in locks {
            let Source::Table(read) = &sources[*relation] else { return Err(Error::internal("no table is locked")) };
            if read.past.is_some() {
                return Err(Error::unsupported(
                    "FOR UPDATE with AS OF SYSTEM TIME",
                    "Historical rows are read-only and cannot be locked.",
                ));
            }
            tables.push(LockedTable {
                access: Access::whole_rows(read.table.clone()),
                lock: *lock,
                place: output.exprs.len(),
            });
            for (position, column) in read.table.columns.iter().enumerate() {
                output.exprs.push(Expr::Column(self.level.hidden_place(*relation, position, None)));
                output.types.push(column.ty.clone());
            }
            if read.table.needs_row_key() {
                output.exprs.push(Expr::Column(self.level.key_place(*relation)));
                output.types.push(Type::Bytea);
            }
        }
        Ok(tables)
    }
}

impl SelectPlan {
    /// The first `columns` of a tree's rows, once `tables` are locked.
    pub(super) fn locked(node: Node, tables: Vec<LockedTable>, columns: Vec<Column>) -> Result<SelectPlan, Error> {
        if node.refers_outside() {
            let hint = "Lock the rows in the outer query, with FOR UPDATE OF.";
            return Err(Error::unsupported("FOR UPDATE in a correlated subquery", hint));
        }
        let all: Arc<[Column]> = node.types().into_iter().map(|ty| Column::plain("?column?", ty)).collect();
        let locked = LockedRows { rows: SelectPlan::of_node(node, all), tables, with_keys: false };
        Ok(rows(Source::Locked(Box::new(locked)), Vec::new(), columns))
    }

    /// Adds the keys of the rows that the query itself locks as last columns, of type `bytea`.
    pub fn add_locked_keys(&mut self) {
        let places = match &mut self.source {
            Source::Table(access) if access.lock.is_some() => {
                access.with_key = true;
                access.columns.len()..access.columns.len() + 1
            }
            Source::Locked(locked) => {
                locked.with_keys = true;
                locked.rows.columns.len()..locked.rows.columns.len() + locked.tables.len()
            }
            _ => return,
        };
        let visible = self.columns.len();
        self.order_by.iter_mut().filter(|key| key.place >= visible).for_each(|key| key.place += places.len());
        let keys = places.clone().map(|_| Column::plain("?column?", Type::Bytea));
        self.columns = self.columns.iter().cloned().chain(keys).collect();
        self.output.splice(visible..visible, places.map(Expr::Column));
    }
}
