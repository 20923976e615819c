//! Binds the query of CREATE VIEW: its columns, its dependencies, and whether the view is automatically updatable.

use sqlparser::ast::{self, SetExpr, TableFactor};

use super::pinned::parse_query;
use crate::bind::binder::Binder;
use crate::bind::expressions::text_results::or_with_text_results;
use crate::bind::level::Level;
use crate::bind::name_scope::Clause;
use crate::bind::queries::output::Output;
use crate::catalog::temporary::IDS;
use crate::catalog::{Address, PinnedNames, Table, Updatability, View};
use crate::error::Error;
use crate::parse::ddl::CreateView;
use crate::response::Column;

/// The result of binding the query of a new view.
pub struct ViewDefinition {
    pub columns: Vec<Column>,
    pub names: PinnedNames,
    pub uses: Vec<Address>,
    pub updatability: Updatability,
}

impl ViewDefinition {
    /// Whether it depends on an object that ends with the session.
    pub fn uses_temporary_objects(&self) -> bool {
        self.uses.iter().any(|used| IDS.contains(&used.object))
    }
}

/// The SELECT of a query that returns rows of one relation, with that relation's name and alias.
pub(super) fn single_table(
    query: &ast::Query,
) -> Result<(&ast::Query, &ast::Select, &ast::ObjectName, Option<&ast::TableAlias>), Updatability> {
    let refuse = |is_there: bool, reason| if is_there { Err(reason) } else { Ok(()) };
    if let SetExpr::Select(select) = &*query.body {
        refuse(
            matches!(select.distinct, Some(ast::Distinct::Distinct | ast::Distinct::On(_))),
            Updatability::Distinct,
        )?;
        let is_grouped = !matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if keys.is_empty());
        refuse(is_grouped, Updatability::GroupBy)?;
        refuse(select.having.is_some(), Updatability::Having)?;
    }
    refuse(matches!(*query.body, SetExpr::SetOperation { .. }), Updatability::SetOperation)?;
    refuse(query.with.is_some(), Updatability::With)?;
    refuse(query.limit_clause.is_some() || query.fetch.is_some(), Updatability::Limit)?;
    match &*query.body {
        SetExpr::Query(inner) => single_table(inner),
        SetExpr::Select(select) => match &select.from[..] {
            [
                ast::TableWithJoins {
                    relation: TableFactor::Table { name, alias, args: None, sample: None, .. },
                    joins,
                },
            ] if joins.is_empty() => Ok((query, select, name, alias.as_ref())),
            _ => Err(Updatability::NotOneTable),
        },
        _ => Err(Updatability::NotOneTable),
    }
}

impl Binder<'_> {
    /// Binds the query of a new view.
    ///
    /// # Errors
    /// The errors of binding, with positions in the statement.
    pub fn view_definition(&self, create: &CreateView) -> Result<ViewDefinition, Error> {
        let bind = || {
            parse_query(&create.text, self.context.database()).and_then(|(query, positions)| {
                self.pin_names(query, &positions, |binder, query| {
                    let ast::Expr::Subquery(query) = query else { return Err(Error::internal("a view has no query")) };
                    binder.require_known_syntax(&create.text)?;
                    let columns = binder.query(query)?.columns.to_vec();
                    Ok((binder.updatability(query, &columns)?, columns))
                })
            })
        };
        let ((updatability, columns), names, mut uses) = or_with_text_results(bind).map_err(|mut error| {
            error.position = error.position.zip(create.text_position).map(|(within, start)| start + within - 1);
            error
        })?;
        // The view as a whole goes with the types of its columns.
        let types = columns.iter().filter_map(|column| self.catalog.type_by_oid(column.ty.oid()));
        uses.extend(types.map(|ty| Address::whole(ty.object.id())));
        Ok(ViewDefinition { columns, names, uses, updatability })
    }

    fn updatability(&mut self, query: &ast::Query, columns: &[Column]) -> Result<Updatability, Error> {
        let (query, select, ..) = match single_table(query) {
            Ok(found) => found,
            Err(reason) => return Ok(reason),
        };
        // Planning has consumed the calls that the select list makes.
        self.level = Level::new(None, Clause::From);
        self.bind_from(&select.from)?;
        self.define_windows(&select.named_window)?;
        self.in_scope(Clause::Output, |binder| {
            let mut output = Output::default();
            select.projection.iter().try_for_each(|item| binder.select_item(item, &mut output))?;
            binder.order_items(query, &mut output)
        })?;
        let table = self.catalog.table_by_id(self.level.relations[0].table);
        Ok(match table.filter(|table| table.view.as_ref().is_none_or(|view| !view.is_materialized)) {
            _ if !self.level.aggregates.is_empty() => Updatability::Aggregates,
            _ if !self.level.windows.is_empty() => Updatability::WindowFunctions,
            _ if !self.level.srf_calls.is_empty() => Updatability::SetReturningFunctions,
            None => Updatability::NotOneTable,
            Some(table) => {
                let origin = |column: &Column| {
                    table
                        .columns
                        .iter()
                        .find(|it| it.number() == column.column_no && it.ty == column.ty)
                        .map(|it| it.id)
                };
                Updatability::Through { table: table.id, columns: columns.iter().map(origin).collect() }
            }
        })
    }

    /// Binds the stored query of a view, to see whether it is still valid.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn check_view(mut self, table: &Table, view: &View) -> Result<(), Error> {
        self.mode.is_describe_only = true;
        self.view_rows(table, view).map(drop)
    }
}
