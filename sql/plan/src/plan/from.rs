//! The items of FROM: tables, system tables and subqueries. Functions are in [`super::table_functions`].

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, TableFactor};

use super::access::Access;
use super::binder::Binder;
use super::domains::Declaration;
use super::expression::Expr;
use super::level::{Relation, RelationColumn};
use super::select::{SelectPlan, Source};
use crate::answer::Column;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::parse::{TableName, fold};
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
            named: None,
        }
    }

    pub(super) fn of_columns(alias: String, columns: impl IntoIterator<Item = impl Into<RelationColumn>>) -> Relation {
        let columns = columns.into_iter().map(Into::into).collect();
        Relation { alias, schema: None, table: 0, columns, named: None }
    }
}

impl Binder<'_> {
    /// The source and the names that one item of FROM gives, and whether it is a function with a scalar result.
    pub(super) fn from(&mut self, factor: &TableFactor) -> Result<(Source, Relation, bool), Error> {
        match factor {
            TableFactor::Table {
                name, alias, args: None, sample: None, version: None, with_ordinality: false, ..
            } => {
                let name = self.table_name(name)?;
                let (source, mut relation) = self.named_source(&name, alias.as_ref().map(|alias| fold(&alias.name)))?;
                rename(&mut relation, alias.as_ref())?;
                Ok((source, relation, false))
            }
            TableFactor::Table {
                name,
                alias,
                args: Some(ast::TableFunctionArgs { args, .. }),
                with_ordinality,
                ..
            }
            | TableFactor::Function { name, args, alias, with_ordinality, .. } => {
                let name = self.called_name(name)?;
                self.function_source(&name, args, alias.as_ref(), *with_ordinality)
            }
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality, .. } => {
                let arrays = array_exprs.iter().map(|array| FunctionArg::Unnamed(FunctionArgExpr::Expr(array.clone())));
                let name = super::routine_lookup::FunctionName::built_in("unnest");
                self.function_source(&name, &arrays.collect::<Vec<_>>(), alias.as_ref(), *with_ordinality)
            }
            TableFactor::Derived { subquery, alias, sample: None, .. } => {
                let mut plan = self.query(subquery)?;
                // Few rows that are locked, as those of a queue: their partners are looked up.
                if !subquery.locks.is_empty() && plan.limit.is_some() {
                    plan = self.kept(plan)?;
                }
                let Some(alias) = alias else {
                    return Err(Error::syntax("subquery in FROM must have an alias")
                        .with_hint("For example, FROM (SELECT ...) [AS] foo."));
                };
                let mut relation = Relation::of_columns(fold(&alias.name), plan.columns.iter());
                rename(&mut relation, Some(alias))?;
                Ok((plan.into_source(), relation, false))
            }
            other => Err(Error::unsupported(format_args!("FROM {other}"), "")),
        }
    }

    fn named_source(&mut self, name: &TableName, alias: Option<String>) -> Result<(Source, Relation), Error> {
        if let Some(found) = self.with_source(name, alias.clone())? {
            return Ok(found);
        }
        if let Some(found) = self.past_source(name, alias.as_ref())? {
            return Ok(found);
        }
        let found = self.resolve(name)?;
        if let Some(Resolved::System(system)) = found {
            self.shows_catalog = true;
            self.need_system_table(&name.name);
            let columns = system.columns().into_iter().map(|(name, ty)| (name.to_owned(), ty));
            let mut relation = Relation::of_columns(alias.clone().unwrap_or_else(|| name.name.clone()), columns);
            relation.schema = if alias.is_none() { Some(system.schema().to_owned()) } else { None };
            return Ok((Source::Virtual(system, Vec::new()), relation));
        }
        if let Some(sequence) = found.and_then(|found| self.catalog.sequence_by_id(found.oid())) {
            return self.sequence_source(sequence, alias);
        }
        let table = self.table(name)?;
        let relation = self.reading(&table, alias, super::needs::On::Columns);
        Ok((Source::Table(Box::new(Access::everything(table))), relation))
    }

    /// All rows and columns of a table: `TABLE t`.
    pub(super) fn whole_table(&mut self, name: &ast::ObjectName) -> Result<SelectPlan, Error> {
        let name = self.table_name(name)?;
        self.table_columns(&name, None)
    }

    /// Some columns of all rows of a stored table: COPY TO STDOUT.
    ///
    /// # Errors
    /// 42P01, 42703.
    pub fn copy_table(&mut self, name: &TableName, columns: &[(String, Option<u32>)]) -> Result<SelectPlan, Error> {
        let table = self.table(name)?;
        let wanted = super::write::copied_columns(&table, columns)?;
        self.table_columns(name, Some(wanted))
    }

    fn table_columns(&mut self, name: &TableName, wanted: Option<Vec<usize>>) -> Result<SelectPlan, Error> {
        let (mut source, relation) = self.named_source(name, None)?;
        let wanted = wanted.unwrap_or_else(|| (0..relation.columns.len()).collect());
        relation.named.iter().for_each(|named| named.note(wanted.iter().copied()));
        source = match source {
            Source::Table(access) => Source::Table(Box::new(access.wanting(wanted.clone()))),
            Source::Virtual(system, _) => Source::Virtual(system, wanted.clone()),
            Source::Subquery(plan, _) => Source::Subquery(plan, wanted.clone()),
            Source::Relational(node) => {
                let columns = relation.columns.iter().map(RelationColumn::as_result);
                return Ok(SelectPlan::of_node(*node, columns.collect()));
            }
            _ => return Err(Error::internal("a name stands for a table")),
        };
        let column = |n: &usize| {
            let column = &relation.columns[*n];
            Column { table_oid: relation.table, column_no: column.number, ..column.as_result() }
        };
        Ok(SelectPlan {
            source,
            filter: None,
            grouping: None,
            output: (0..wanted.len()).map(Expr::Column).collect(),
            columns: wanted.iter().map(column).collect(),
            distinct: false,
            order_by: Vec::new(),
            hidden: Vec::new(),
            limit: None,
            offset: None,
            estimates: Default::default(),
        })
    }
}

/// Applies the column names of an alias.
pub(super) fn rename(relation: &mut Relation, alias: Option<&ast::TableAlias>) -> Result<(), Error> {
    let Some(alias) = alias else { return Ok(()) };
    if alias.columns.len() > relation.columns.len() {
        let message = format!(
            "table \"{}\" has {} columns available but {} columns specified",
            relation.alias,
            relation.columns.len(),
            alias.columns.len()
        );
        return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
    }
    for (column, name) in relation.columns.iter_mut().zip(&alias.columns) {
        column.name = fold(&name.name);
    }
    Ok(())
}
