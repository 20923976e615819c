//! Automatically updatable views: a statement that writes or locks through one is bound against the base table.
//!
//! Its relation then has the base table's rows, and an [`Overlay`] that shows the view's columns as expressions over
//! them. The statement gets a copy of the base table's descriptor, whose address distinguishes the target from other
//! uses of that table: privileges, column names and defaults of the copy go through the views.

use std::sync::Arc;

use sqlparser::ast;

use super::definition::single_table;
use crate::bind::binder::Binder;
use crate::bind::level::{Level, Overlay, Relation};
use crate::bind::name_scope::Clause;
use crate::bind::privileges::{PrivilegeScope, ReferencedColumns};
use crate::bind::queries::joins::FromTree;
use crate::bind::queries::output::Output;
use crate::bind::state::{Layer, WrittenView};
use crate::bind::writes::assignment::target::AssignmentTarget;
use crate::bind::writes::partitions::is_only;
use crate::bind::writes::upsert::with_columns_renamed;
use crate::catalog::{Table, Updatability};
use crate::error::{Error, SqlState};
use crate::logical::barrier::guarded;
use crate::logical::conditions::conjuncts;
use crate::logical::expression::Expr;
use crate::logical::statement::{BoundCheck, CheckStage};
use crate::parse::ddl::{CheckOption, IndexDefinition, TriggerEvent};
use crate::parse::privileges::Privileges;

const WITH_CHECK_OPTION_VIOLATION: SqlState = SqlState::new("44000");

/// Keeps an expression that is used twice from being turned into a join or guarded, which would change its
/// subquery's InitPlan.
fn prevent_semi_join(expr: Expr) -> Expr {
    match expr {
        Expr::And(parts) => Expr::And(parts.into_iter().map(prevent_semi_join).collect()),
        Expr::Not(operand) => Expr::Not(Box::new(prevent_semi_join(*operand))),
        Expr::Quantified(any) if any.array.needs_execution() => Expr::Coalesce(vec![Expr::Quantified(any)]),
        other => other,
    }
}

fn not_updatable(view: &Table, event: Option<TriggerEvent>, detail: &str) -> Error {
    let (action, doing, command) = match event {
        Some(TriggerEvent::Insert) => ("insert into", "inserting into", "INSERT"),
        Some(TriggerEvent::Delete) => ("delete from", "deleting from", "DELETE"),
        Some(_) => ("update", "updating", "UPDATE"),
        None => {
            let feature = format!("locking rows through view \"{}\", which is not automatically updatable,", view.name);
            return Error::unsupported(feature, "Lock the rows in the tables.").with_detail(detail);
        }
    };
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot {action} view \"{}\"", view.name))
        .with_detail(detail)
        .with_hint(format!("To enable {doing} the view, provide an INSTEAD OF {command} trigger."))
}

/// Whether a view has INSTEAD OF triggers for these changes. 0A000 if it has them only for some.
fn is_written_by_triggers(view: &Table, events: &[TriggerEvent]) -> Result<bool, Error> {
    let count = events.iter().filter(|event| view.has_instead_trigger(**event)).count();
    if count == 0 || count == events.len() {
        return Ok(count > 0);
    }
    let uncovered = events.iter().copied().find(|event| !view.has_instead_trigger(*event));
    if let Some(reason) = view.view.as_ref().and_then(|it| it.updatability.not_updatable_reason(false)) {
        return Err(not_updatable(view, uncovered, reason));
    }
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot merge into view \"{}\"", view.name))
        .with_detail("The view has INSTEAD OF triggers for only some of the actions.")
        .with_hint("Provide an INSTEAD OF trigger for every action, or for none."))
}

impl WrittenView {
    /// The position in the base table of the view's column that an assignment names.
    pub(crate) fn assigned_column(&self, name: &str, is_update: bool) -> Result<usize, Error> {
        let Layer { table, positions, .. } = &self.layers[0];
        positions[table.find_column(name)?].ok_or_else(|| {
            let action = if is_update { "update" } else { "insert into" };
            let message = format!("cannot {action} column \"{name}\" of view \"{}\"", table.name);
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail("View columns that are not columns of their base relation are not updatable.")
        })
    }

    /// The targets of an INSERT without a column list. If they end early, the error is that of one more value.
    pub(crate) fn implied_targets(&self) -> (Vec<AssignmentTarget>, Option<Error>) {
        let mut targets: Vec<AssignmentTarget> = Vec::new();
        for column in &self.layers[0].table.columns {
            match self.assigned_column(&column.name, false) {
                Ok(position) if targets.iter().any(|target| target.column == position) => {
                    let message =
                        format!("multiple assignments to same column \"{}\"", self.base.columns[position].name);
                    return (targets, Some(Error::syntax(message)));
                }
                Ok(position) => targets.push(AssignmentTarget::of_column(&self.base, position)),
                Err(error) => return (targets, Some(error)),
            }
        }
        (targets, None)
    }

    /// The outermost view with a default for a column of the base table, and its own position of that column.
    pub(crate) fn default_source(&self, position: usize) -> Option<(Arc<Table>, usize)> {
        self.layers.iter().filter(|layer| layer.table.view.is_some()).find_map(|Layer { table, positions, .. }| {
            let has_default = |own: &usize| positions[*own] == Some(position) && table.columns[*own].default.is_some();
            Some((table.clone(), (0..positions.len()).find(has_default)?))
        })
    }

    /// A conflict target with the base table's column names.
    pub(crate) fn conflict_target(&self, written: &IndexDefinition) -> Result<IndexDefinition, Error> {
        let base_name = |name: &str| self.assigned_column(name, false).map(|at| self.base.columns[at].name.clone());
        with_columns_renamed(written, self.layers[0].table.row_name(), &base_name)
    }

    /// The relation that shows the base table's rows as the first layer.
    fn relation(&self, shown: Relation, reads: Vec<(ReferencedColumns, Vec<usize>)>) -> Relation {
        let of_layer = |layer: &Layer| {
            let view = layer.table.view.as_ref()?;
            Some((layer.conditions.clone(), view.security_barrier == Some(true)))
        };
        let conditions = self.layers.iter().rev().filter_map(of_layer).collect();
        let overlay = Overlay { columns: shown.columns, values: self.values.clone(), reads, conditions };
        let mut columns = Relation::of_table(&self.base, None).columns;
        columns.iter_mut().for_each(|column| column.name.clear());
        Relation { columns, overlay: Some(overlay), ..shown }
    }
}

impl Binder<'_> {
    /// The descriptor to bind a statement against that writes a view, or locks its rows if there is no `event`.
    pub(crate) fn base_of_view(&mut self, view: &Arc<Table>, event: Option<TriggerEvent>) -> Result<Arc<Table>, Error> {
        self.base_for(view, event.as_slice(), event != Some(TriggerEvent::Insert))
    }

    /// As [`Binder::base_of_view`], for a statement that makes all these changes, and `reads` the view's rows or not.
    pub(crate) fn base_for(
        &mut self,
        view: &Arc<Table>,
        events: &[TriggerEvent],
        reads: bool,
    ) -> Result<Arc<Table>, Error> {
        if is_written_by_triggers(view, events)? {
            return Ok(view.clone());
        }
        let mut written = self.resolve_view(view, events, reads)?;
        let base = Arc::new(Table::clone(&written.base));
        written.base = base.clone();
        if written.layers.iter().any(|layer| layer.table.view.as_ref().is_some_and(|it| it.check_option.is_some())) {
            for layer in &mut written.layers {
                layer.conditions = std::mem::take(&mut layer.conditions).into_iter().map(prevent_semi_join).collect();
            }
        }
        self.views.written.push(Arc::new(written));
        Ok(base)
    }

    fn resolve_view(&mut self, table: &Arc<Table>, events: &[TriggerEvent], reads: bool) -> Result<WrittenView, Error> {
        let event = events.iter().find(|event| **event != TriggerEvent::Delete).or(events.first()).copied();
        let has_triggers = is_written_by_triggers(table, events)?;
        let role = self.mode.checked_as.clone();
        let layer =
            |positions, conditions| Layer { table: table.clone(), role, positions, read: Vec::new(), conditions };
        // A view with an INSTEAD OF trigger is used instead of the base table.
        let Some(view) = table.view.as_ref().filter(|_| !has_triggers) else {
            let all = 0..table.columns.len();
            let (values, positions) = (all.clone().map(Expr::Column).collect(), all.map(Some).collect());
            return Ok(WrittenView { layers: vec![layer(positions, Vec::new())], base: table.clone(), values, event });
        };
        let assigns = matches!(event, Some(TriggerEvent::Insert | TriggerEvent::Update));
        if let Some(reason) = view.updatability.not_updatable_reason(assigns) {
            return Err(not_updatable(table, event, reason));
        }
        self.in_view(table, view, |binder, query| {
            let (Ok((_, select, name, alias)), Updatability::Through { columns, .. }) =
                (single_table(query), &view.updatability)
            else {
                return Err(Error::internal("an updatable view does not select from one table"));
            };
            let name = binder.table_name(name)?;
            let mut below = binder.table(&name)?;
            if reads {
                below = binder.apply_only(below, is_only(&select.from[0].relation));
            }
            let mut written = binder.resolve_view(&below, events, reads)?;
            let (values, conditions) = binder.bind_layer(&mut written, select, &name, alias)?;
            let position = |id: &Option<usize>| written.layers[0].positions[below.position((*id)?)];
            let positions = columns.iter().map(position).collect();
            written.layers.insert(0, layer(positions, conditions));
            // The default of a view's column counts as an assignment to it.
            for column in
                table.columns.iter().filter(|it| events.contains(&TriggerEvent::Insert) && it.default.is_some())
            {
                written.assigned_column(&column.name, false)?;
            }
            Ok(WrittenView { values, ..written })
        })
    }

    /// Binds the select list and the condition of a view over the layers `below`.
    fn bind_layer(
        &mut self,
        below: &mut WrittenView,
        select: &ast::Select,
        name: &crate::parse::TableName,
        alias: Option<&ast::TableAlias>,
    ) -> Result<(Vec<Expr>, Vec<Expr>), Error> {
        let (table, named) = (below.layers[0].table.clone(), ReferencedColumns::default());
        let mut relation = Relation { referenced: Some(named.clone()), ..Relation::of_table(&table, None) };
        self.apply_names(&mut relation, name, alias)?;
        if table.view.is_some() {
            relation = below.relation(relation, Vec::new());
        }
        self.level = Level::new(Some(relation), Clause::Output);
        self.level.use_all();
        let mut output = Output::default();
        select.projection.iter().try_for_each(|item| self.select_item(item, &mut output))?;
        let condition = select.selection.as_ref().map(|it| self.bind_condition(it, Clause::Where)).transpose()?;
        if self.level.uses_key() {
            return Err(Error::unsupported(
                "writing through a view that uses xmin, or ctid of a table without a key",
                "Name the table.",
            ));
        }
        below.layers[0].read = named.positions();
        Ok((output.exprs.into_iter().map(prevent_semi_join).collect(), conjuncts(condition)))
    }

    /// The view for which [`Binder::base_of_view`] has returned this very descriptor.
    pub(crate) fn written_view(&self, table: &Table) -> Option<Arc<WrittenView>> {
        self.views.written.iter().find(|written| std::ptr::eq(&*written.base, table)).cloned()
    }

    /// The relation of a written view. `shown` has its names, and gets its privileges.
    pub(crate) fn overlay_relation(
        &mut self,
        view: &WrittenView,
        mut shown: Relation,
        on: fn(ReferencedColumns) -> PrivilegeScope,
    ) -> Relation {
        let mut reads = Vec::new();
        for layer in &view.layers {
            let named = ReferencedColumns::default();
            self.require_privilege_as(layer.role.clone(), &layer.table, Privileges::SELECT, on(named.clone()), None);
            match shown.referenced {
                None => shown.referenced = Some(named),
                Some(_) => reads.push((named, layer.read.clone())),
            }
        }
        view.relation(shown, reads)
    }

    /// The conjuncts of a WHERE clause, with those of the views that the level writes or locks through.
    pub(crate) fn with_view_conditions(&mut self, mut filter: Vec<Expr>) -> Result<Vec<Expr>, Error> {
        for relation in 0..self.level.relations.len() {
            let Some(overlay) = &self.level.relations[relation].overlay else { continue };
            let (mut layers, mut is_guarded) = (overlay.conditions.clone(), false);
            for condition in layers.iter_mut().flat_map(|(conditions, _)| conditions) {
                condition.map_columns(&mut |column| self.level.hidden_ordinal(relation, column, None));
            }
            // A barrier also protects the rows that the layers below it hide.
            while let Some((conditions, is_barrier)) = layers.pop() {
                is_guarded |= is_barrier;
                filter = match is_guarded {
                    true => guarded(conditions.into_iter().map(prevent_semi_join).collect(), filter),
                    false => conditions.into_iter().chain(filter).collect(),
                };
            }
            if is_guarded && !self.level.lateral.is_empty() {
                return Err(Error::unsupported("LATERAL beside a security barrier view that is written or locked", ""));
            }
        }
        Ok(filter)
    }

    /// Keeps join conditions from seeing the rows that a locked barrier view hides. WHERE removes those rows later.
    pub(crate) fn guard_join_conditions(&mut self, tree: &mut FromTree) {
        let FromTree::Join { left, right, on, .. } = tree else { return };
        self.guard_join_conditions(left);
        self.guard_join_conditions(right);
        for relation in 0..self.level.relations.len() {
            let Some(overlay) = &self.level.relations[relation].overlay else { continue };
            if !(left.contains(relation) || right.contains(relation)) || on.iter().all(Expr::is_leakproof) {
                continue;
            }
            let layers: Vec<(Vec<Expr>, bool)> =
                overlay.conditions.iter().rev().skip_while(|(_, is_barrier)| !*is_barrier).cloned().collect();
            for (mut conditions, _) in layers {
                for condition in &mut conditions {
                    condition.map_columns(&mut |column| self.level.hidden_ordinal(relation, column, None));
                }
                *on = guarded(conditions.into_iter().map(prevent_semi_join).collect(), std::mem::take(on));
            }
        }
    }

    /// The check options of the views through which `table` is written, the lowest first.
    pub(crate) fn view_checks(&self, table: &Table) -> Result<Vec<BoundCheck>, Error> {
        let Some(written) = self.written_view(table).filter(|it| it.event != Some(TriggerEvent::Delete)) else {
            return Ok(Vec::new());
        };
        let (rights, stage) = (self.context.rights()?, CheckStage::AfterWrite);
        let shows_row = rights.has(&table.acl, Privileges::SELECT, |_| false) && !table.enforces_policies(&rights);
        let (mut checks, mut is_cascaded) = (Vec::new(), false);
        for Layer { table, conditions, .. } in &written.layers {
            let option = table.view.as_ref().and_then(|view| view.check_option);
            is_cascaded |= option == Some(CheckOption::Cascaded);
            if (is_cascaded || option.is_some()) && !conditions.is_empty() {
                let message = format!("new row violates check option for view \"{}\"", table.name);
                let error = Error::new(WITH_CHECK_OPTION_VIOLATION, message);
                checks.insert(0, BoundCheck { condition: Expr::And(conditions.clone()), error, shows_row, stage });
            }
        }
        Ok(checks)
    }
}
