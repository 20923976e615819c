//! FOR UPDATE and FOR SHARE: which relations of a query are locked, and how.
//!
//! A query over one table locks as it reads. Any other query appends the whole rows of the tables to be locked to its
//! own columns. They are locked in the query's order, above it and below LIMIT.

use std::sync::Arc;

use sqlparser::ast;

use super::joins::FromTree;
use super::output::Output;
use crate::bind::binder::Binder;
use crate::bind::expressions::system_columns::{row_key, row_xmin};
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::logical::query::{BoundLocks, BoundQuery, BoundSource, TableToLock};
use crate::logical::relational::Node;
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

impl Binder<'_> {
    /// The relations that a query locks, by their indexes in FROM. `condensed`: its rows do not correspond to stored
    /// ones.
    pub(crate) fn locks(
        &mut self,
        query: &ast::Query,
        sources: &[BoundSource],
        tree: Option<&FromTree>,
        condensed: bool,
    ) -> Result<Vec<(usize, RowLock)>, Error> {
        let mut locks: Vec<(usize, RowLock)> = Vec::new();
        for clause in &query.locks {
            let (strength, names) = strength_and_names(clause);
            let words = strength.clause();
            if condensed {
                return Err(not_supported(format!(
                    "{words} is not allowed with GROUP BY, aggregate functions or DISTINCT"
                )));
            }
            if !self.level.windows.is_empty() {
                return Err(not_supported(format!("{words} is not allowed with window functions")));
            }
            let if_locked = match clause.nonblock {
                None => IfLocked::Wait,
                Some(ast::NonBlock::SkipLocked) => IfLocked::Skip,
                Some(ast::NonBlock::Nowait) => IfLocked::Fail,
            };
            for relation in self.relations_of(names, words)? {
                match &sources[relation] {
                    BoundSource::Table(access) => {
                        self.require_column_privilege(&access.table, Privileges::UPDATE, &[]);
                        self.dependencies.locked_tables.push(access.table.id);
                    }
                    BoundSource::Virtual(..) => {
                        return Err(not_supported(format!("{words} cannot be applied to a system table")));
                    }
                    _ if self.level.derived.contains(&relation) => {
                        let hint = "Put it into the subquery, or name the tables to lock with OF.";
                        return Err(Error::unsupported(format_args!("{words} of a subquery"), hint));
                    }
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
                    Some((_, lock)) => {
                        (lock.strength, lock.if_locked) = (lock.strength.max(strength), lock.if_locked.max(if_locked))
                    }
                    None => {
                        let (in_order, plain) = (query.order_by.is_some(), RowLock::of_rows(strength));
                        locks.push((relation, RowLock { if_locked, is_explicit: true, in_order, ..plain }))
                    }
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
                return Err(Error::internal("no table is locked"));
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
}

impl BoundQuery {
    /// The first `columns` of a tree's rows, once `tables` are locked.
    pub(crate) fn locked(node: Node, tables: Vec<TableToLock>, columns: Vec<Column>) -> Result<BoundQuery, Error> {
        if node.has_outer_references() {
            let hint = "Lock the rows in the outer query, with FOR UPDATE OF.";
            return Err(Error::unsupported("FOR UPDATE in a correlated subquery", hint));
        }
        let all: Arc<[Column]> = node.types().into_iter().map(|ty| Column::plain("?column?", ty)).collect();
        let locked = BoundLocks { rows: BoundQuery::of_node(node, all), tables };
        Ok(BoundQuery::of_rows(BoundSource::Locked(Box::new(locked)), Vec::new(), columns))
    }
}
