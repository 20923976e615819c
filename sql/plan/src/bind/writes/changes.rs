//! Binds INSERT, UPDATE, DELETE and COPY FROM.

use std::sync::Arc;

use sqlparser::ast::{self, InsertOverriding, SetExpr};

use super::assignment::target::AssignmentTarget;
use super::assignment::{AssignedValue, SHARED_ROWS, SharedRows};
use super::partitions::is_only;
use super::values::{too_few_values, too_many_values};
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::literals::text_of;
use crate::bind::expressions::system_columns::{row_key, row_xmin};
use crate::bind::expressions::text_results::or_with_text_results;
use crate::bind::level::{Level, Relation};
use crate::bind::mode::BindMode;
use crate::bind::name_scope::Clause;
use crate::bind::privileges::PrivilegeScope;
use crate::bind::queries::joins::FromTree;
use crate::bind::row_security::writes::WritePolicies;
use crate::cast::CastContext;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::format::copy::CopyOptions;
use crate::logical::conditions::{conjunction, conjuncts, null};
use crate::logical::expression::Expr;
use crate::logical::partitions::Arbiters;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::Node;
use crate::logical::routine_call::{Callee, Calls as _};
use crate::logical::statement::{
    BoundChange, BoundCheck, BoundInsert, BoundInsertSource, ChangedRows, CopyInPlan, InsertRows, Returning,
};
use crate::parse::current_of;
use crate::parse::ddl::{Generated, TriggerEvent};
use crate::parse::privileges::Privileges;
use crate::parse::{Insert, TableName, fold, parse_expression};
use crate::response::Column;
use crate::types::Type;
use crate::virtual_tables::Resolved;

/// The relations in FROM or USING beside the table that is changed, which comes first.
struct JoinedRelations {
    sources: Vec<BoundSource>,
    tree: Option<FromTree>,
    /// Those of the assignments of UPDATE.
    shared_rows: SharedRows,
}

impl Binder<'_> {
    /// Binds INSERT.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn insert(&mut self, Insert { syntax: insert, arbiter }: &Insert) -> Result<BoundInsert, Error> {
        let ast::TableObject::TableName(name) = &insert.table else {
            return Err(Error::unsupported("INSERT into anything but a table", ""));
        };
        let foreign = insert.or.is_some()
            || insert.ignore
            || insert.overwrite
            || insert.by_name
            || insert.partitioned.is_some()
            || insert.replace_into
            || insert.output.is_some()
            || !insert.assignments.is_empty()
            || !insert.after_columns.is_empty()
            || insert.priority.is_some()
            || insert.insert_alias.is_some()
            || insert.settings.is_some()
            || insert.format_clause.is_some()
            || insert.multi_table_insert_type.is_some();
        if foreign {
            return Err(Error::unsupported("this clause of INSERT", ""));
        }
        let table = self.written_table(name, &[TriggerEvent::Insert], "INSERT")?;
        self.level = Level::new(None, Clause::Values);
        let view = self.written_view(&table);
        let (targets, excess) = match view.as_ref().filter(|_| insert.columns.is_empty()) {
            Some(view) => view.implied_targets(),
            None => (self.insert_targets(&table, &insert.columns)?, None),
        };
        self.require_column_privilege(&table, Privileges::INSERT, &[]);
        let source = match &insert.source {
            // DEFAULT VALUES.
            None => BoundInsertSource::Rows(InsertRows::of_defaults(self.defaults(&table, &[])?)),
            Some(query) => {
                self.insert_source(query, &table, &targets, !insert.columns.is_empty(), insert.overriding)
                    .map_err(|error| excess.filter(|_| error.message == too_many_values().message).unwrap_or(error))?
            }
        };
        let reads_target = self.reads_rows_of(&table);
        let alias = insert.table_alias.as_ref().map(|alias| fold(&alias.alias));
        let first_privilege = self.dependencies.required_privileges.len();
        let mut upsert = match &insert.on {
            Some(ast::OnInsert::OnConflict(conflict)) => {
                let present = arbiter.as_ref().map(|it| self.current_conflict_target(&table, it)).transpose()?;
                let of_base = view.zip(present.as_ref()).map(|(view, it)| view.conflict_target(it)).transpose()?;
                Some(self.upsert(&table, alias.clone(), conflict, of_base.as_ref().or(present.as_ref()))?)
            }
            Some(_) => return Err(Error::syntax("syntax error at or near \"ON\"")),
            None => None,
        };
        if upsert.as_ref().is_some_and(|upsert| upsert.new_row.is_some()) && self.level.uses_key() {
            return Err(Error::unsupported("ctid in ON CONFLICT on a table without a primary key", ""));
        }
        // An upsert appends the value of `xmax` to the row.
        let xmax = if upsert.is_some() {
            Expr::Column(table.columns.len())
        } else {
            Expr::Constant(crate::value::Value::Int64(0))
        };
        let returning = insert.returning.as_ref().map(|items| {
            let mode = BindMode { returned_xmax: Some(Expr::Coalesce(vec![xmax])), ..self.mode.clone() };
            self.in_mode(mode, |binder| binder.over_row(&table, alias, items))
        });
        let returning = returning.transpose()?;
        let mut checks = self.insert_policies(&table, upsert.as_mut(), first_privilege)?;
        checks.extend(self.view_checks(&table)?);
        let rows = if let BoundInsertSource::Rows(rows) = &source { Some(rows) } else { None };
        let is_for_any = arbiter.is_none()
            && matches!(&insert.on, Some(ast::OnInsert::OnConflict(it)) if it.conflict_target.is_none());
        let named = || upsert.iter().flat_map(|it| &it.arbiters).map(|arbiter| arbiter.index.id).collect();
        let arbiters = if is_for_any { Arbiters::Any } else { Arbiters::Of(named()) };
        let target = self.routed_target_for(table, rows, arbiters)?;
        Ok(BoundInsert { target, source, reads_target, upsert, checks, returning })
    }

    /// The expression that INSERT puts into a column for which it has a `value`.
    pub(crate) fn insert_value(
        &mut self,
        value: Expr,
        table: &Table,
        position: usize,
        overriding: Option<InsertOverriding>,
    ) -> Result<Expr, Error> {
        let column = &table.columns[position];
        let refusal =
            || generated_always(column, format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name));
        match (column.generated, overriding) {
            (Some(Generated::Stored), _) => Err(refusal()),
            (Some(Generated::IdentityAlways), None) => {
                Err(refusal().with_hint("Use OVERRIDING SYSTEM VALUE to override."))
            }
            (Some(_), Some(InsertOverriding::User)) => self.default_of(table, position),
            _ => Ok(value),
        }
    }

    /// Bare parameters in the select list of an INSERT have the types of the columns.
    fn type_parameters(&mut self, items: &[ast::SelectItem], targets: &[AssignmentTarget]) -> Result<(), Error> {
        use ast::SelectItem::{ExprWithAlias, UnnamedExpr};

        for (item, target) in items.iter().zip(targets) {
            // A star shifts the ordinals of the items after it.
            let (UnnamedExpr(expr) | ExprWithAlias { expr, .. }) = item else { break };
            if let ast::Expr::Value(value) = expr
                && let ast::Value::Placeholder(text) = &value.value
            {
                let typed = self.parameter(text)?;
                self.coerce(typed, &target.ty.base(), CastContext::Assignment)?;
            }
        }
        Ok(())
    }

    fn insert_source(
        &mut self,
        query: &ast::Query,
        table: &Arc<Table>,
        targets: &[AssignmentTarget],
        explicit: bool,
        overriding: Option<InsertOverriding>,
    ) -> Result<BoundInsertSource, Error> {
        let plain =
            query.order_by.is_none() && query.limit_clause.is_none() && query.fetch.is_none() && query.with.is_none();
        if let (SetExpr::Values(values), true) = (&*query.body, plain) {
            return Ok(BoundInsertSource::Rows(self.insert_rows(values, table, targets, explicit, overriding)?));
        }
        let mut body = &*query.body;
        while let SetExpr::Query(inner) = body {
            body = &inner.body;
        }
        if let SetExpr::Select(select) = body {
            self.type_parameters(&select.projection, targets)?;
        }
        let plan = self.query(query)?;
        let given = targets.get(..plan.columns.len()).ok_or_else(too_many_values)?;
        if explicit && given.len() < targets.len() {
            return Err(too_few_values());
        }
        let columns: Vec<usize> = given.iter().map(|target| target.column).collect();
        self.require_column_privilege(table, Privileges::INSERT, &columns);
        let mut whole = self.defaults(table, &columns)?;
        for (n, (source, target)) in plan.columns.iter().zip(given).enumerate() {
            // A literal takes the target's type, as it does in VALUES.
            let value = match literal_item(query, n) {
                Some(literal) => self.assigned(literal, target)?,
                None => self.assign_to(TypedExpr::new(Expr::Column(n), source.ty.clone()), target)?,
            };
            target.store(table, &mut whole[target.column], self.insert_value(value, table, target.column, overriding)?);
        }
        Ok(BoundInsertSource::Query(Box::new(plan), whole))
    }

    /// A whole row of defaults, NULL for the columns in `given`.
    pub(crate) fn defaults(&mut self, table: &Arc<Table>, given: &[usize]) -> Result<Vec<Expr>, Error> {
        (0..table.columns.len())
            .map(|column| if given.contains(&column) { Ok(null()) } else { self.default_of(table, column) })
            .collect()
    }

    /// NULL for a stored generated column, which is computed when the row is written.
    pub fn default_of(&mut self, table: &Table, column: usize) -> Result<Expr, Error> {
        if let Some(view) = self.written_view(table).filter(|_| table.columns[column].generated.is_none()) {
            // As in PostgreSQL, SET DEFAULT on a view does not fall back on the defaults of the relations below.
            let is_update = self.level.scope.clause == Clause::Set;
            match view.default_source(column).filter(|(source, _)| !is_update || source.id == view.layers[0].table.id) {
                Some((source, own)) => return self.default_of(&source, own),
                None if is_update => return Ok(null()),
                None => {}
            }
        }
        let column = &table.columns[column];
        let catalog = self.catalog;
        let of_domain = || catalog.type_definition(column.domain?)?.domain_value()?.default.as_ref();
        match column.default.as_ref().or_else(of_domain).filter(|_| column.generation().is_none()) {
            None => Ok(null()),
            Some(text) => {
                // Its literals and names are not those of the current text.
                let mode = BindMode {
                    binds_stored_text: true,
                    records_names: false,
                    records_literals: false,
                    ..self.mode.clone()
                };
                self.in_mode(mode, |binder| binder.default_expression(text, &column.name, &column.ty))
            }
        }
    }

    /// A stored default, converted to its column's type. Its positions mean nothing in the current statement.
    ///
    /// # Errors
    /// 0A000 for subqueries and columns, 42804 for a type that does not fit.
    pub fn default_expression(&mut self, text: &str, name: &str, ty: &Type) -> Result<Expr, Error> {
        let mut parsed = parse_expression(text)?;
        self.pin_relations(&mut parsed);
        let before = self.init_plans.len();
        let typed = self.in_mode(crate::bind::mode::BindMode { is_in_default: true, ..self.mode.clone() }, |binder| {
            binder.in_scope(Clause::Default.with_relations(0..0), |binder| {
                or_with_text_results(|| binder.expression(&parsed))
            })
        });
        let bound = typed.and_then(|typed| {
            if matches!(typed.expr, Expr::Parameter(_)) || self.init_plans.len() > before {
                return Err(Error::unsupported("a subquery or parameter in a DEFAULT expression", ""));
            }
            self.assign(typed, name, ty)
        });
        bound.map_err(|mut error| {
            error.position = None;
            error
        })
    }

    fn over_row(
        &mut self,
        table: &Arc<Table>,
        alias: Option<String>,
        items: &[ast::SelectItem],
    ) -> Result<Returning, Error> {
        self.level = Level::new(Some(self.written_relation(table, alias)), Clause::Returning);
        self.level.use_all();
        // Reserves the ordinal after the row for `xmax`.
        self.level.used.push(crate::bind::level::UsedColumn { relation: 0, column: 0, position: None });
        self.returning(items, table.columns.len())
    }

    /// The table whose rows a command changes in these ways.
    fn written_table(
        &mut self,
        name: &ast::ObjectName,
        events: &[TriggerEvent],
        command: &str,
    ) -> Result<Arc<Table>, Error> {
        let name = self.table_name(name)?;
        let table = self.writable(&name)?;
        match &table.view {
            Some(view) if view.is_materialized && command == "MERGE" => {
                let message = format!("cannot execute MERGE on relation \"{}\"", table.name);
                Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_detail("This operation is not supported for materialized views."))
            }
            Some(view) if view.is_materialized => {
                let message = format!("cannot change materialized view \"{}\"", table.name);
                Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
            Some(_) if !events.is_empty() => self.base_for(&table, events, command != "INSERT"),
            _ => Ok(table),
        }
    }

    fn writable(&mut self, name: &TableName) -> Result<Arc<Table>, Error> {
        if let Some(Resolved::System(_)) = self.resolve(name)? {
            let message = format!("permission denied: \"{}\" is a system catalog", name.name);
            return Err(self.locate_at(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message), name.position));
        }
        self.table(name)
    }

    pub(crate) fn target_relation(
        &mut self,
        target: &ast::TableWithJoins,
        events: &[TriggerEvent],
        command: &str,
    ) -> Result<(Arc<Table>, Relation), Error> {
        if !target.joins.is_empty() {
            return Err(Error::unsupported(format_args!("JOIN in {command}"), "Use a subquery in WHERE."));
        }
        let ast::TableFactor::Table { name, alias, args: None, sample: None, .. } = &target.relation else {
            return Err(Error::unsupported(format_args!("{command} of anything but a table"), ""));
        };
        let table = self.written_table(name, events, command)?;
        // The query of a view has decided for the table below it.
        let table =
            if self.written_view(&table).is_some() { table } else { self.apply_only(table, is_only(&target.relation)) };
        let relation = self.written_relation(&table, alias.as_ref().map(|alias| fold(&alias.name)));
        Ok((table, relation))
    }

    /// Binds UPDATE.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn update(&mut self, update: &ast::Update) -> Result<BoundChange, Error> {
        let from = match &update.from {
            None => &[][..],
            Some(ast::UpdateTableFromKind::AfterSet(from)) => from,
            Some(ast::UpdateTableFromKind::BeforeSet(_)) => {
                return Err(Error::syntax("syntax error at or near \"FROM\""));
            }
        };
        if update.or.is_some()
            || update.limit.is_some()
            || !update.order_by.is_empty()
            || update.output.is_some()
            || update.on_cluster.is_some()
        {
            return Err(Error::unsupported("this clause of UPDATE", ""));
        }
        let (table, relation) = self.target_relation(&update.table, &[TriggerEvent::Update], "UPDATE")?;
        self.level = Level::new(Some(relation), Clause::Set);
        self.level.use_all();
        let mut others = self.bind_from_or_using(&table, from)?;
        let new_row = self.new_row(&table, &update.assignments, Some(&mut others.shared_rows))?;
        self.change(table, others, update.selection.as_ref(), Some(new_row), update.returning.as_deref())
    }

    /// The whole row after SET, over the old one.
    pub(crate) fn new_row(
        &mut self,
        table: &Arc<Table>,
        assignments: &[ast::Assignment],
        mut shared: Option<&mut SharedRows>,
    ) -> Result<Vec<Expr>, Error> {
        let mut new_row: Vec<Expr> = (0..table.columns.len()).map(Expr::Column).collect();
        let mut last_targets: Vec<Option<AssignmentTarget>> = table.columns.iter().map(|_| None).collect();
        for assignment in assignments {
            for (name, value) in self.assigned_pairs(assignment, shared.as_deref_mut())? {
                let target = self.assignment_target(table, name)?;
                let (ordinal, column) = (target.column, &table.columns[target.column]);
                if last_targets[ordinal].as_ref().is_some_and(|last| last.conflicts_with(&target)) {
                    let message = format!("multiple assignments to same column \"{}\"", column.name);
                    return Err(self.locate_at(Error::syntax(message), target.position));
                }
                let value = match value {
                    AssignedValue::Written(value) if is_default(value) => self.target_default(table, &target)?,
                    _ if matches!(column.generated, Some(Generated::Stored | Generated::IdentityAlways)) => {
                        let message = format!("column \"{}\" can only be updated to DEFAULT", column.name);
                        return Err(generated_always(column, message));
                    }
                    AssignedValue::Written(value) => self.assigned(value, &target)?,
                    AssignedValue::Bound(value) => self.assign_to(value, &target)?,
                };
                target.store(table, &mut new_row[ordinal], value);
                last_targets[ordinal] = Some(target);
            }
        }
        let changed: Vec<usize> = last_targets.iter().flatten().map(|target| target.column).collect();
        self.require_column_privilege(table, Privileges::UPDATE, &changed);
        self.record_assigned(table, &changed);
        Ok(new_row)
    }

    /// Binds DELETE.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn delete(&mut self, delete: &ast::Delete) -> Result<BoundChange, Error> {
        if !delete.tables.is_empty()
            || delete.limit.is_some()
            || !delete.order_by.is_empty()
            || delete.output.is_some()
            || delete.on_cluster.is_some()
        {
            return Err(Error::unsupported("this clause of DELETE", ""));
        }
        let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) = &delete.from;
        let [target] = &from[..] else { return Err(Error::syntax("DELETE takes one table")) };
        let (table, relation) = self.target_relation(target, &[TriggerEvent::Delete], "DELETE")?;
        self.require_privilege(&table, Privileges::DELETE, PrivilegeScope::Table);
        self.level = Level::new(Some(relation), Clause::Where);
        self.level.use_all();
        let others = self.bind_from_or_using(&table, delete.using.as_deref().unwrap_or_default())?;
        self.change(table, others, delete.selection.as_ref(), None, delete.returning.as_deref())
    }

    /// The relations that rows are changed by the help of.
    fn bind_from_or_using(
        &mut self,
        table: &Arc<Table>,
        from: &[ast::TableWithJoins],
    ) -> Result<JoinedRelations, Error> {
        let mut sources = vec![self.stored_source(table, None)?];
        let mut tree = Some(FromTree::Relation(0));
        self.join_all(from, &mut sources, &mut tree)?;
        Ok(JoinedRelations { sources, tree, shared_rows: Vec::new() })
    }

    /// A change of rows that a query finds.
    fn change_from_query(
        &mut self,
        table: Arc<Table>,
        others: JoinedRelations,
        filter: Option<Expr>,
        new_row: Option<Vec<Expr>>,
        mut returning: Option<Returning>,
        checks: Vec<BoundCheck>,
    ) -> Result<BoundChange, Error> {
        let old: Vec<usize> =
            (0..table.columns.len()).map(|column| self.level.hidden_ordinal(0, column, None)).collect();
        let key = (table.needs_row_key() && table.has_storage()).then(|| self.level.key_ordinal(0));
        let address = (self.reads_xmin && table.has_storage()).then(|| self.level.key_ordinal(0));
        let mut filter = conjuncts(filter);
        filter.iter_mut().for_each(|condition| self.any_to_semi_join(condition));
        self.guard_lists(&mut filter);
        let (mut node, layout) = self.join_tree(others.sources, others.tree, filter)?;
        let (joined, mut shared_rows) = (node.types(), others.shared_rows);
        let joined_width = joined.len();
        let mut ordinal = |column: usize| match column.checked_sub(SHARED_ROWS) {
            Some(index) => joined_width + index,
            None => layout.iter().position(|used| *used == column).expect("every column used comes out of FROM"),
        };
        if !shared_rows.is_empty() {
            shared_rows.iter_mut().for_each(|(row, _)| row.map_columns(&mut ordinal));
            let output = (0..).map(Expr::Column).zip(joined).chain(shared_rows).collect();
            node = Node::Project { input: Box::new(node), output };
        }
        let types = table.columns.iter().map(|column| column.ty.clone());
        let mut output: Vec<(Expr, Type)> = old.iter().map(|column| Expr::Column(*column)).zip(types.clone()).collect();
        let is_update = new_row.is_some();
        output.extend(new_row.into_iter().flatten().zip(types));
        let others = returning.as_mut().map(|it| self.map_joined_columns(it, table.columns.len())).unwrap_or_default();
        output
            .extend(others.iter().map(|ordinal| (Expr::Column(*ordinal), self.level.column_at(*ordinal).1.ty.clone())));
        output.extend(address.map(row_xmin));
        output.extend(key.map(|ordinal| (row_key(ordinal, self.reads_xmin), Type::Bytea)));
        output.iter_mut().for_each(|(expr, _)| expr.map_columns(&mut ordinal));
        let shown = |(_, ty): &(Expr, Type)| Column::plain("?column?", ty.clone());
        let columns = output.iter().map(shown).collect();
        let rows = BoundQuery::of_node(Node::Project { input: Box::new(node), output }, columns);
        let whole = (0..table.columns.len()).map(Expr::Column).collect();
        let (rows, new_row) = (ChangedRows::FromQuery(Box::new(rows)), is_update.then_some(whole));
        Ok(BoundChange { target: self.routed_target(table)?, rows, new_row, cursor: None, checks, returning })
    }

    fn change(
        &mut self,
        table: Arc<Table>,
        mut others: JoinedRelations,
        selection: Option<&ast::Expr>,
        new_row: Option<Vec<Expr>>,
        returning: Option<&[ast::SelectItem]>,
    ) -> Result<BoundChange, Error> {
        let cursor = selection.and_then(current_of).map(|cursor| self.cursor_name(cursor)).transpose()?;
        let filter = match &cursor {
            Some(cursor) => Some(self.current_of(cursor, &table)?),
            None => selection.map(|selection| self.bind_condition(selection, Clause::Where)).transpose()?,
        };
        let filter = match self.level.relations[0].overlay {
            Some(_) => conjunction(self.with_view_conditions(conjuncts(filter))?),
            None => filter,
        };
        let returning = returning.map(|items| {
            let mode = BindMode { returns_updated_rows: new_row.is_some(), ..self.mode.clone() };
            self.in_mode(mode, |binder| binder.returning(items, table.columns.len()))
        });
        let returning = returning.transpose()?;
        let WritePolicies { filter: policies, mut checks, .. } = self.change_policies(&table, new_row.is_some())?;
        checks.extend(self.view_checks(&table)?);
        let has_calls = !self.dependencies.routines.is_empty();
        let of_rows = |expr: &Expr| expr.is_relational() || (has_calls && expr.calls_routine());
        // With a VOLATILE routine, all rows are locked and spooled first, as for a BEFORE trigger. That needs no mark,
        // so the writes can be staged. A lazy subquery would see them.
        let assigned = || new_row.iter().flatten();
        let is_spooled = has_calls
            && assigned().any(Expr::has_effects)
            && !assigned().any(|value| value.any_call(|callee| matches!(callee, Callee::Subquery { .. })));
        if others.sources.len() > 1
            || !others.shared_rows.is_empty()
            || self.level.uses_key()
            || !table.has_storage()
            || table.is_partitioned()
            || policies.iter().chain(&filter).any(|condition| condition.is_relational() || condition.must_await())
            || assigned().any(|value| if is_spooled { value.is_relational() } else { of_rows(value) })
            || returning.iter().flat_map(|it| &it.output).any(of_rows)
        {
            if let BoundSource::Table(access) = &mut others.sources[0] {
                access.policies = policies;
            }
            let change = self.change_from_query(table, others, filter, new_row, returning, checks)?;
            return Ok(BoundChange { cursor, ..change });
        }

        let mut filter = conjuncts(filter);
        self.guard_lists(&mut filter);
        filter.splice(0..0, policies);
        Ok(BoundChange {
            target: self.routed_target(table)?,
            rows: ChangedRows::Filtered(filter),
            new_row,
            cursor,
            checks,
            returning,
        })
    }

    /// Binds COPY FROM STDIN.
    ///
    /// # Errors
    /// 42P01, 42703, 42701.
    pub fn copy_in(
        &mut self,
        name: &TableName,
        columns: &[(String, Option<u32>)],
        options: &CopyOptions,
    ) -> Result<CopyInPlan, Error> {
        let table = self.writable(name)?;
        if table.view.is_some() && !table.has_instead_trigger(TriggerEvent::Insert) {
            let message = format!("cannot copy to {} \"{}\"", table.kind().word(), table.name);
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        let columns = copied_columns(&table, columns)?;
        self.require_column_privilege(&table, Privileges::INSERT, &columns);
        self.refuse_copy_with_policies(&table)?;
        let defaults = self.defaults(&table, if options.default.is_some() { &[] } else { &columns })?;
        Ok(CopyInPlan { target: self.routed_target(table)?, columns, defaults, options: options.clone(), filter: None })
    }
}

/// The positions of the columns named; all if none is.
///
/// # Errors
/// 42703 and 42701 with positions.
pub fn named_columns(table: &Table, names: &[(String, Option<u32>)]) -> Result<Vec<usize>, Error> {
    if names.is_empty() {
        return Ok((0..table.columns.len()).collect());
    }
    let mut columns = Vec::with_capacity(names.len());
    for (name, position) in names {
        let located = |error: Error| position.map_or(error.clone(), |position| error.at(position));
        let column = table.find_column(name).map_err(located)?;
        if columns.contains(&column) {
            return Err(located(Error::new(
                SqlState::DUPLICATE_COLUMN,
                format!("column \"{name}\" specified more than once"),
            )));
        }
        columns.push(column);
    }
    Ok(columns)
}

/// As [`named_columns`], for COPY, which leaves stored generated columns out (42P10).
pub(crate) fn copied_columns(table: &Table, names: &[(String, Option<u32>)]) -> Result<Vec<usize>, Error> {
    let (generated, others): (Vec<_>, _) =
        named_columns(table, names)?.into_iter().partition(|column| table.columns[*column].generation().is_some());
    match generated.first().filter(|_| !names.is_empty()) {
        Some(column) => {
            let message = format!("column \"{}\" is a generated column", table.columns[*column].name);
            Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message)
                .with_detail("Generated columns cannot be used in COPY."))
        }
        None => Ok(others),
    }
}

fn generated_always(column: &crate::catalog::Column, message: String) -> Error {
    let kind =
        if column.is_identity() { "an identity column defined as GENERATED ALWAYS" } else { "a generated column" };
    Error::new(SqlState::GENERATED_ALWAYS, message).with_detail(format!("Column \"{}\" is {kind}.", column.name))
}

/// Whether a value is the keyword DEFAULT, which the library parses as a name.
pub(crate) fn is_default(value: &ast::Expr) -> bool {
    matches!(value, ast::Expr::Identifier(ident) if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case("default"))
}

/// The item at this ordinal of a select list, if it is a literal without a type of its own.
fn literal_item(query: &ast::Query, ordinal: usize) -> Option<&ast::Expr> {
    use ast::SelectItem::{ExprWithAlias, UnnamedExpr};

    let SetExpr::Select(select) = &*query.body else { return None };
    // A star would shift the ordinals.
    if !select.projection.iter().all(|item| matches!(item, UnnamedExpr(_) | ExprWithAlias { .. })) {
        return None;
    }
    let (UnnamedExpr(expr) | ExprWithAlias { expr, .. }) = select.projection.get(ordinal)? else { return None };
    let ast::Expr::Value(value) = expr else { return None };
    (matches!(value.value, ast::Value::Null) || text_of(&value.value).is_some()).then_some(expr)
}
