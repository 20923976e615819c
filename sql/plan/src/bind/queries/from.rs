//! The items of FROM: tables, system tables and subqueries. Functions are in [`super::table_functions`].

use std::sync::Arc;

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, TableFactor};

use super::locking::own_columns;
use crate::bind::binder::Binder;
use crate::response::Column;

use crate::bind::expressions::domains::Declaration;
use crate::bind::expressions::routine_lookup::FunctionName;
use crate::bind::level::{Relation, RelationColumn};
use crate::bind::privileges::PrivilegeScope;
use crate::bind::writes::changes::copied_columns;
use crate::bind::writes::partitions::is_only;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::logical::query::{BoundQuery, BoundScan, BoundSource};
use crate::logical::relational::Node;
use crate::parse::ddl::PolicyCommand;
use crate::parse::privileges::Privileges;
use crate::parse::sql_json::has_json_clauses;
use crate::parse::syntax::DeepCopy;
use crate::parse::{TableName, fold};
use crate::storage::{HistoricalSnapshot, RowLock};
use crate::virtual_tables::Resolved;

impl Relation {
    /// The relation that a stored table is.
    pub fn of_table(table: &Table, alias: Option<String>) -> Relation {
        let column = |column: &crate::catalog::Column| RelationColumn {
            name: column.name.clone(),
            ty: column.ty.clone(),
            number: column.number(),
            collation: column.collation.clone(),
            declaration: Declaration::of(column.domain),
        };
        Relation {
            schema: alias.is_none().then(|| table.schema.name.to_string()),
            alias: alias.unwrap_or_else(|| table.name.clone()),
            table: table.id,
            columns: table.columns.iter().map(column).collect(),
            referenced: None,
            is_pinned: false,
            system_oid: None,
            overlay: None,
            tables_to_lock: None,
        }
    }

    pub(crate) fn shown_columns_mut(&mut self) -> &mut [RelationColumn] {
        match &mut self.overlay {
            Some(overlay) => &mut overlay.columns,
            None => &mut self.columns,
        }
    }

    pub(crate) fn of_columns(alias: String, columns: impl IntoIterator<Item = impl Into<RelationColumn>>) -> Relation {
        let columns = columns.into_iter().map(Into::into).collect();
        Relation {
            alias,
            schema: None,
            table: 0,
            columns,
            referenced: None,
            is_pinned: false,
            system_oid: None,
            overlay: None,
            tables_to_lock: None,
        }
    }
}

impl Binder<'_> {
    /// The source and the names that one item of FROM gives, and whether it is a function with a scalar result.
    pub(crate) fn from(&mut self, factor: &TableFactor) -> Result<(BoundSource, Relation, bool), Error> {
        match factor {
            TableFactor::Table { name, alias, args: None, sample, version: None, with_ordinality: false, .. } => {
                let name = self.table_name(name)?;
                let own = alias.as_ref().map_or_else(|| name.name.clone(), |alias| fold(&alias.name));
                let (mut source, mut relation) = self.named_source(&name, alias.as_ref(), self.lock_of_item(&own))?;
                relation.add_rows_to_lock(&source);
                self.apply_only_for_scan(&mut source, is_only(factor));
                sample.iter().try_for_each(|sample| self.apply_sample(&mut source, sample))?;
                Ok((source, relation, false))
            }
            TableFactor::Table {
                name,
                alias,
                args: Some(ast::TableFunctionArgs { args, .. }),
                sample: None,
                with_ordinality,
                ..
            }
            | TableFactor::Function { name, args, alias, with_ordinality, .. } => {
                if has_json_clauses(args) && !*with_ordinality && name.to_string().eq_ignore_ascii_case("json_table") {
                    return self.json_table(args, alias.as_ref());
                }
                if crate::parse::query_clauses::is_rows_from_call(name) {
                    return self.rows_from(args, alias.as_ref(), *with_ordinality);
                }
                let name = self.called_name(name)?;
                self.function_source(&name, args, alias.as_ref(), *with_ordinality)
            }
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality, .. } => {
                let arrays =
                    array_exprs.iter().map(|array| FunctionArg::Unnamed(FunctionArgExpr::Expr(array.deep_copy())));
                let name = FunctionName::built_in("unnest");
                self.function_source(&name, &arrays.collect::<Vec<_>>(), alias.as_ref(), *with_ordinality)
            }
            TableFactor::Derived { subquery, alias, sample: None, .. } => {
                let lock = self.lock_of_item(&alias.as_ref().map(|alias| fold(&alias.name)).unwrap_or_default());
                let (plan, tables_to_lock) = self.query_under_lock(subquery, lock)?;
                self.unnamed_subqueries += u32::from(alias.is_none());
                let unnamed = || match self.unnamed_subqueries {
                    1 => "unnamed_subquery".to_owned(),
                    count => format!("unnamed_subquery_{}", count - 1),
                };
                let name = alias.as_ref().map_or_else(unnamed, |alias| fold(&alias.name));
                let mut relation = Relation::of_columns(name, own_columns(&plan, tables_to_lock.as_deref()));
                relation.tables_to_lock = tables_to_lock;
                rename(&mut relation, alias.as_ref())?;
                // Rows that are taken from a queue must be chosen only once.
                if (lock.is_some() || !subquery.locks.is_empty()) && plan.limit.is_some() && plan.is_volatile() {
                    let scan = self.materialize(&relation.alias, plan.columns.clone(), plan);
                    return Ok((BoundSource::Cte(scan), relation, false));
                }
                let source = plan.into_source();
                relation.add_rows_to_lock(&source);
                Ok((source, relation, false))
            }
            other => Err(Error::unsupported(format_args!("FROM {other}"), "")),
        }
    }

    fn named_source(
        &mut self,
        name: &TableName,
        alias: Option<&ast::TableAlias>,
        lock: Option<RowLock>,
    ) -> Result<(BoundSource, Relation), Error> {
        if let Some((source, mut relation)) = self.cte_source(name, alias.map(|alias| fold(&alias.name)))? {
            return rename(&mut relation, alias).map(|()| (source, relation));
        }
        let (source, mut relation) = match self.as_of_source(name)? {
            Some((BoundSource::Subquery(..) | BoundSource::Relational(_), _)) if lock.is_some() => {
                return Err(Error::unsupported(
                    "FOR UPDATE with AS OF SYSTEM TIME",
                    "Historical rows cannot be locked.",
                ));
            }
            Some(found) => found,
            None => self.current_source(name, lock)?,
        };
        self.apply_names(&mut relation, name, alias)?;
        Ok((source, relation))
    }

    fn current_source(&mut self, name: &TableName, lock: Option<RowLock>) -> Result<(BoundSource, Relation), Error> {
        let (found, is_locked) = (self.resolve(name)?, lock.is_some());
        if let Some(Resolved::System(system)) = found {
            self.dependencies.shows_catalog = true;
            self.require_system_table_select(&name.name);
            let columns = system.columns().into_iter().map(|(name, ty)| (name.to_owned(), ty));
            let mut relation = Relation::of_columns(name.name.clone(), columns);
            (relation.schema, relation.system_oid) = (Some(system.schema().to_owned()), Some(system.class()));
            let source = match self.catalog.large_object_table(system.name()) {
                Some(_) if is_locked => return Err(Error::unsupported("locking rows of a system table", "")),
                // A view must not depend on the internal table.
                Some(table) if !self.mode.records_names => self.large_object_rows(system, table),
                _ => BoundSource::Virtual(system, Vec::new()),
            };
            return Ok((source, relation));
        }
        if let Some(sequence) = found.and_then(|found| self.catalog.sequence_by_id(found.oid())) {
            return self.sequence_source(sequence, None);
        }
        let mut table = self.table(name)?;
        match &table.view {
            Some(view) if is_locked && view.is_materialized => {
                let message = format!("cannot lock rows in materialized view \"{}\"", table.name);
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            Some(view) if is_locked && !self.mode.is_describe_only => match self.base_of_view(&table, None) {
                // It is not automatically updatable.
                Err(error) if error.code == SqlState::FEATURE_NOT_SUPPORTED => {
                    let relation = self.relation_for_read(&table, None, PrivilegeScope::Columns);
                    self.require_column_privilege(&table, Privileges::UPDATE, &[]);
                    let (rows, tables_to_lock) = self.view_rows_under_lock(&table, view, lock)?;
                    return Ok((rows.into_source(), Relation { tables_to_lock, ..relation }));
                }
                base => table = base?,
            },
            _ => {}
        }
        let relation = self.relation_for_read(&table, None, PrivilegeScope::Columns);
        let mut source = self.stored_source(&table, None)?;
        if let BoundSource::Table(access) = &mut source {
            let commands = [PolicyCommand::Update, PolicyCommand::Select];
            access.policies = self.policy_filter(&table, &commands[usize::from(!is_locked)..])?;
        }
        Ok((source, relation))
    }

    /// The rows of a table, a view or a materialized view. The caller adds the policies of a table.
    pub(crate) fn stored_source(
        &mut self,
        table: &Arc<Table>,
        as_of: Option<Arc<dyn HistoricalSnapshot>>,
    ) -> Result<BoundSource, Error> {
        match table.view.as_ref().filter(|_| !self.mode.is_describe_only) {
            Some(view) if !view.is_materialized => Ok(self.view_rows(table, view)?.into_source()),
            Some(view) if !view.is_populated => {
                let message = format!("materialized view \"{}\" has not been populated", table.name);
                Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Use the REFRESH MATERIALIZED VIEW command."))
            }
            _ => Ok(BoundSource::Table(Box::new(BoundScan { as_of, ..BoundScan::all_rows(table.clone()) }))),
        }
    }

    /// Gives a relation of the catalog the names by which the text knows it: its alias, and those that are pinned.
    pub(crate) fn apply_names(
        &self,
        relation: &mut Relation,
        name: &TableName,
        alias: Option<&ast::TableAlias>,
    ) -> Result<(), Error> {
        let pinned = self.pinned_relation(name);
        if let Some(alias) = alias {
            (relation.alias, relation.schema) = (fold(&alias.name), None);
        } else if let Some(pinned) = pinned {
            (relation.alias, relation.schema) = (name.name.clone(), Some(pinned.schema.clone()));
        }
        let Some(pinned) = pinned.filter(|pinned| self.catalog.sequence_by_id(pinned.oid).is_none()) else {
            return rename(relation, alias);
        };
        relation.pin_columns(pinned, alias.map_or(&[][..], |alias| &alias.columns));
        Ok(())
    }

    /// All rows and columns of a table: `TABLE t`.
    pub(crate) fn whole_table(&mut self, name: &ast::ObjectName) -> Result<BoundQuery, Error> {
        let name = self.table_name(name)?;
        self.table_columns(&name, None)
    }

    /// Some columns of all rows of a stored table: COPY TO STDOUT.
    ///
    /// # Errors
    /// 42P01, 42703.
    pub fn copy_table(&mut self, name: &TableName, columns: &[(String, Option<u32>)]) -> Result<BoundQuery, Error> {
        let table = self.table(name)?;
        if table.view.is_some() || table.is_partitioned() {
            let kind = if table.is_partitioned() { "partitioned table" } else { table.kind().word() };
            let message = format!("cannot copy from {kind} \"{}\"", table.name);
            return Err(
                Error::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint("Try the COPY (SELECT ...) TO variant.")
            );
        }
        let wanted = copied_columns(&table, columns)?;
        self.table_columns(name, Some(wanted))
    }

    fn table_columns(&mut self, name: &TableName, wanted: Option<Vec<usize>>) -> Result<BoundQuery, Error> {
        let (mut source, relation) = self.named_source(name, None, None)?;
        // COPY names its columns, and excludes child tables.
        if wanted.is_none() {
            self.apply_only_for_scan(&mut source, false);
        }
        let wanted = wanted.unwrap_or_else(|| relation.visible_columns());
        relation.referenced.iter().for_each(|named| named.record(wanted.iter().copied()));
        source = match source {
            BoundSource::Table(access) => BoundSource::Table(Box::new(access.with_columns(wanted.clone()))),
            BoundSource::Virtual(system, _) => BoundSource::Virtual(system, wanted.clone()),
            BoundSource::Subquery(plan, _) => BoundSource::Subquery(plan, wanted.clone()),
            BoundSource::Cte(scan) => scan.into_source(wanted.clone()),
            BoundSource::Relational(node) => {
                let output = wanted.iter().map(|n| (Expr::Column(*n), relation.columns[*n].ty.clone())).collect();
                let columns = wanted.iter().map(|n| relation.columns[*n].as_result());
                return Ok(BoundQuery::of_node(Node::Project { input: node, output }, columns.collect()));
            }
            _ => return Err(Error::internal("a name stands for a table")),
        };
        let column = |n: &usize| {
            let column = &relation.columns[*n];
            Column { table_oid: relation.table, column_no: column.number, ..column.as_result() }
        };
        Ok(BoundQuery::of_source(source, wanted.iter().map(column).collect()))
    }
}

/// Applies the column names of an alias.
pub(crate) fn rename(relation: &mut Relation, alias: Option<&ast::TableAlias>) -> Result<(), Error> {
    let Some(alias) = alias else { return Ok(()) };
    if alias.columns.len() > relation.shown_columns().len() {
        let message = format!(
            "table \"{}\" has {} columns available but {} columns specified",
            relation.alias,
            relation.shown_columns().len(),
            alias.columns.len()
        );
        return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
    }
    for (column, name) in relation.shown_columns_mut().iter_mut().zip(&alias.columns) {
        column.name = fold(&name.name);
    }
    Ok(())
}
