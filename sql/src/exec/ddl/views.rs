//! CREATE VIEW, the catalog changes of REFRESH, and the ALTER actions that apply to views.

use std::sync::Arc;

use super::Editor;
use super::names::of_kind;
use crate::bind::expressions::collation::stored_collation;
use crate::bind::views::definition::ViewDefinition;
use crate::catalog::{Address, Column, Distribution, Part, Table, View};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::parse::TableName;
use crate::parse::ddl::{
    AlterOperation, ColumnChange, ColumnDefinition, CreateView, DistributeBy, RelationKind, TEMPORARY_SCHEMA,
    ViewOption, is_temporary_schema,
};
use crate::parse::privileges::ObjectKind;
use crate::parse::{is_byte_order, shown_collation};

/// Whether a view becomes temporary because its query uses a temporary object.
pub(super) fn is_promoted_to_temporary(create: &CreateView, context: &StatementContext) -> bool {
    !create.is_materialized
        && context.catalog.temporary_schema().is_some()
        && context.binder().view_definition(create).is_ok_and(|definition| definition.uses_temporary_objects())
}

fn apply_options(view: &mut View, options: &[ViewOption]) -> Result<(), Error> {
    for option in options {
        let name = match *option {
            ViewOption::Check(value) => {
                view.check_option = value;
                "check_option"
            }
            ViewOption::SecurityBarrier(value) => {
                view.security_barrier = value;
                "security_barrier"
            }
            ViewOption::SecurityInvoker(value) => {
                view.security_invoker = value;
                "security_invoker"
            }
        };
        view.option_order.retain(|earlier| earlier != name);
        view.option_order.push(name.to_owned());
    }
    match view.check_option.and(view.updatability.not_updatable_reason(true)) {
        Some(reason) => {
            let message = "WITH CHECK OPTION is supported only on automatically updatable views";
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(reason))
        }
        None => Ok(()),
    }
}

/// Fails with 42P16 unless the new columns of a view begin with its old ones.
///
/// A view's column has a domain only if it selects a table's column directly. So a column without a domain may replace,
/// or be replaced by, any column of its base type. Dumps rely on that: they create a placeholder view that selects
/// `NULL::domain`, and later replace it with the real query.
fn check_replacement(old: &[Column], new: &[Column], context: &StatementContext) -> Result<(), Error> {
    let catalog = &context.catalog;
    let invalid = |message: String| Error::new(SqlState::INVALID_TABLE_DEFINITION, message);
    if new.len() < old.len() {
        return Err(invalid("cannot drop columns from view".to_owned()));
    }
    for (old, new) in old.iter().zip(new) {
        let name = &old.name;
        if *name != new.name {
            return Err(invalid(format!("cannot change name of view column \"{name}\" to \"{}\"", new.name))
                .with_hint("Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead."));
        }
        if old.ty != new.ty || old.domain.zip(new.domain).is_some_and(|(old, new)| old != new) {
            let [from, to] = [old, new].map(|column| match column.domain.and_then(|id| catalog.type_definition(id)) {
                Some(domain) => domain.shape.name.clone(),
                None => column.ty.to_string(),
            });
            return Err(invalid(format!("cannot change data type of view column \"{name}\" from {from} to {to}")));
        }
        let [from, to] = [old, new].map(|column| column.collation.as_deref().map_or("default", shown_collation));
        // Views of release 0.4 do not tell the byte orders apart, nor from a default that is one.
        let sorts_by_bytes =
            |name| is_byte_order(name) && (name != "default" || context.database.default_collation().is_none());
        if from != to && !(sorts_by_bytes(from) && sorts_by_bytes(to)) {
            return Err(invalid(format!(
                "cannot change collation of view column \"{name}\" from \"{from}\" to \"{to}\""
            )));
        }
    }
    Ok(())
}

/// Fails with 42809 unless an action of ALTER applies to this kind of relation.
pub(super) fn check_operation(table: &Table, operation: &AlterOperation) -> Result<(), Error> {
    let kind = table.kind();
    let is_allowed = match operation {
        AlterOperation::SetViewOptions(_) => kind == RelationKind::View,
        AlterOperation::AlterColumn(_, ColumnChange::Rename(_)) => true,
        AlterOperation::AlterColumn(_, ColumnChange::Default(_)) => kind != RelationKind::MaterializedView,
        AlterOperation::Ignored { .. }
        | AlterOperation::ClusterOn(_)
        | AlterOperation::SetOptions(_)
        | AlterOperation::SetColumnOptions(..) => kind != RelationKind::View,
        _ => kind == RelationKind::Table,
    };
    if is_allowed {
        return Ok(());
    }
    Err(Error::new(
        SqlState::WRONG_OBJECT_TYPE,
        format!("this ALTER action cannot be performed on relation \"{}\"", table.name),
    )
    .with_detail(format!("This operation is not supported for {}s.", kind.word())))
}

impl Editor<'_> {
    pub(super) async fn create_view(&mut self, create: &CreateView) -> Result<(), Error> {
        self.require_descriptors(if create.is_materialized { "CREATE MATERIALIZED VIEW" } else { "CREATE VIEW" })?;
        let definition = self.context.binder().view_definition(create)?;
        let name = self.view_name(create, definition.uses_temporary_objects())?;
        let mut shape = Table::new(0, &name.name);
        self.add_view_columns(&mut shape, create, &definition)?;
        let ViewDefinition { names, mut uses, updatability, .. } = definition;
        uses.extend(shape.columns.iter().filter_map(|column| column.domain).map(Address::whole));
        let mut view = View {
            query: create.text.clone(),
            names: Arc::new(names),
            updatability,
            is_materialized: create.is_materialized,
            is_populated: create.with_data,
            ..View::default()
        };
        apply_options(&mut view, &create.options)?;
        let schema = self.creation_schema(name.schema.as_deref())?;
        let mut table = match self.context.catalog.relation(schema.id, &name.name).filter(|_| create.or_replace) {
            Some((kind, oid)) => {
                let kind = self.context.catalog.table_by_id(oid).map_or(kind, |table| table.kind());
                let mut old = self.table(of_kind(RelationKind::View, &name, (kind, oid))?);
                self.rights.require_owner(&old.acl, "view", &old.name)?;
                check_replacement(&old.columns, &shape.columns, &self.context)?;
                old.columns.iter_mut().zip(&shape.columns).for_each(|(old, new)| old.domain = new.domain);
                let added = shape.columns.split_off(old.columns.len());
                old.columns.extend(added);
                Table { layout: shape.layout, ..old }
            }
            None => {
                let Some(schema) = self.schema_for_new(&name, create.if_not_exists)? else { return Ok(()) };
                self.require_unused_type_name(&schema, &name.name)?;
                let id = self.transaction.catalog().new_storage_id().await?;
                (self.created, self.single_statement) = (Some(id), false);
                Table { id, storage_id: id, acl: self.new_acl(ObjectKind::Table, Some(&schema)), schema, ..shape }
            }
        };
        match &create.distribute_by {
            None if create.is_materialized => table.home = self.default_home(&table),
            None => {}
            Some(DistributeBy::Home(slot)) => table.home = self.explicit_home(&table, *slot)?,
            Some(DistributeBy::Duplicate) => self.pin_to(&mut table, Distribution::Duplicate),
            // Only key columns can be hashed, and this statement has no other way to declare a key.
            Some(DistributeBy::Hash(columns)) => {
                table.set_primary_key(self.choose_name(&table, &[], "pkey"), columns)?;
                table.is_pinned = self.default_home(&table).is_some();
            }
            Some(DistributeBy::Reference(_)) => {
                return Err(Error::unsupported("DISTRIBUTE BY REFERENCE for a materialized view", ""));
            }
        }
        uses.retain(|used| used.object != table.id);
        table.set_uses(Part::Query, uses);
        table.view = Some(Arc::new(view));
        self.save(table)
    }

    /// The name of a new view, which is in the temporary schema if the view uses a temporary object.
    fn view_name(&mut self, create: &CreateView, is_temporary: bool) -> Result<TableName, Error> {
        let name = create.name.clone();
        if !is_temporary || name.schema.as_deref().is_some_and(is_temporary_schema) && !create.is_materialized {
            return Ok(name);
        }
        if create.is_materialized {
            let message = "materialized views must not use temporary tables or views";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        self.notice("00000", format!("view \"{}\" will be a temporary view", name.name));
        if name.schema.is_some() {
            let message = "cannot create temporary relation in non-temporary schema";
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        Ok(TableName { schema: Some(TEMPORARY_SCHEMA.to_owned()), ..name })
    }

    fn add_view_columns(&self, shape: &mut Table, create: &CreateView, query: &ViewDefinition) -> Result<(), Error> {
        if create.column_names.len() > query.columns.len() {
            return Err(Error::syntax(match create.is_materialized {
                true => "too many column names were specified",
                false => "CREATE VIEW specifies more column names than columns",
            }));
        }
        for (ordinal, column) in query.columns.iter().enumerate() {
            let name = create.column_names.get(ordinal).map_or(&column.name, |(name, _)| name).clone();
            let (ty, collation) = (column.ty.clone(), stored_collation(column, &self.context)?);
            let definition =
                ColumnDefinition { name, position: None, ty, collation, not_null: false, value_source: None };
            self.append_column(shape, &definition)?;
            let origin = self.context.catalog.table_by_id(column.table_oid).and_then(|table| {
                table.columns.iter().find(|it| it.number() == column.column_no && it.ty == column.ty)
            });
            shape.columns[ordinal].domain = origin.filter(|_| !create.is_materialized).and_then(|origin| origin.domain);
        }
        Ok(())
    }

    /// The view that CREATE OR REPLACE names, if the user owns it.
    pub(super) fn replaced_view(&self, create: &CreateView) -> Option<&Arc<Table>> {
        let schema = self.creation_schema(create.name.schema.as_deref()).ok().filter(|_| create.or_replace)?;
        self.context.catalog.table(&schema.name, &create.name.name).filter(|table| self.rights.owns(&table.acl))
    }

    /// Checks REFRESH, and empties the view unless the refresh is concurrent.
    pub(super) async fn refresh(&mut self, name: &TableName, concurrently: bool, with_data: bool) -> Result<(), Error> {
        let refused = |message: String| Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
        let mut table = self.table(self.find_stored_table(name)?);
        let Some(view) = table.view.as_mut().map(Arc::make_mut) else {
            return Err(refused(format!("\"{}\" is not a materialized view", name.name)));
        };
        if !concurrently {
            view.is_populated = with_data;
            self.renew_storage(&mut table).await?;
            return self.save(table);
        }
        if !view.is_populated {
            return Err(refused("CONCURRENTLY cannot be used when the materialized view is not populated".to_owned()));
        }
        let has_key = table.visible_indexes().any(|index| {
            index.unique
                && !index.building
                && index.predicate.is_none()
                && index.keys.iter().all(|it| it.column().is_some())
        });
        if has_key {
            return Ok(());
        }
        let message = format!("cannot refresh materialized view \"{}.{}\" concurrently", table.schema.name, table.name);
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Create a unique index with no WHERE clause on one or more columns of the materialized view."))
    }

    pub(super) fn set_view_options(&mut self, id: u32, options: &[ViewOption]) -> Result<(), Error> {
        let mut table = self.table(id);
        table.view.iter_mut().try_for_each(|view| apply_options(Arc::make_mut(view), options))?;
        self.save(table)
    }

    /// Drops the views whose GROUP BY relied on the primary key that a table has just lost.
    pub(super) fn drop_views_grouped_by_key(&mut self, id: u32, dropped: &str, cascade: bool) -> Result<(), Error> {
        let catalog = self.catalog();
        for table in catalog.dependent_objects(id).filter_map(|object| catalog.table_by_id(object.id())) {
            let Some(view) = table.view.as_ref().filter(|_| self.context.catalog.object(table.id).is_some()) else {
                continue;
            };
            if self.context.binder().check_view(table, view).is_err_and(|it| it.code == SqlState::GROUPING_ERROR) {
                self.cascade_to(Address::whole(table.id), dropped, cascade)?;
                self.drop_objects(&[table.id], cascade)?;
            }
        }
        Ok(())
    }
}
