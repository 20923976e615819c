//! The triggers of a table that is written, with their WHEN conditions bound.

use std::sync::Arc;

use super::Body;
use super::binder::Binder;
use super::expression::Expr;
use super::level::{Level, Relation};
use super::merge::{MergePlan, RowAction};
use super::name_scope::Clause;
use super::target::Target;
use super::write::{ChangePlan, InsertPlan};
use crate::catalog::Table;
use crate::error::Error;
use crate::parse::ddl::TriggerEvent;
use crate::value::{Row, Value};

/// The data that firing a table's triggers needs.
#[derive(Debug)]
pub struct BoundTriggers {
    /// One for each of the table's triggers.
    pub conditions: Vec<Option<TriggerCondition>>,
    /// The positions of the columns that the statement's SET clauses name, for UPDATE OF.
    pub assigned: Vec<usize>,
}

/// WHEN.
#[derive(Debug)]
pub struct TriggerCondition {
    /// Over the row that [`TriggerCondition::input`] returns.
    pub expr: Expr,
    /// For each column of that row: whether it is one of NEW, and its position in the table.
    columns: Vec<(bool, usize)>,
}

impl TriggerCondition {
    /// The values of the whole rows that the condition reads.
    pub fn input(&self, old: Option<&[Value]>, new: Option<&[Value]>) -> Row {
        let value = |(is_new, position): &(bool, usize)| if *is_new { new } else { old }?.get(*position).cloned();
        self.columns.iter().map(|column| value(column).unwrap_or(Value::Null)).collect()
    }
}

/// The level that WHEN is bound in: OLD is relation 0, and NEW is relation 1.
pub(super) fn trigger_level(table: &Table) -> Level {
    let mut level = Level::new(Some(Relation::of_table(table, Some("old".to_owned()))), Clause::TriggerCondition);
    level.relations.push(Relation::of_table(table, Some("new".to_owned())));
    level
}

impl Binder<'_> {
    /// `None` if the table has no triggers. Takes the columns that were assigned since the previous call.
    pub(super) fn bound_triggers(&self, table: &Table) -> Result<Option<Box<BoundTriggers>>, Error> {
        let assigned = self.assigned_columns.take();
        if table.triggers.is_empty() {
            return Ok(None);
        }
        let bind = |text: &str| {
            let mut binder = self.over(table, Clause::TriggerCondition);
            let expr = binder.trigger_condition(table, text)?;
            let columns = binder.level.used.iter().map(|used| (used.relation == 1, used.column)).collect();
            Ok::<_, Error>(TriggerCondition { expr, columns })
        };
        let conditions = table.triggers.iter().map(|trigger| trigger.condition.as_deref().map(bind).transpose());
        Ok(Some(Box::new(BoundTriggers { conditions: conditions.collect::<Result<_, _>>()?, assigned })))
    }

    /// Records the positions of the columns that a SET clause names.
    pub(super) fn note_assigned(&self, table: &Table, columns: &[usize]) {
        if !table.triggers.is_empty() || table.is_partitioned() {
            self.assigned_columns.borrow_mut().extend(columns);
        }
    }
}

impl InsertPlan {
    /// The kinds of change that it can make, in the order of their BEFORE STATEMENT triggers.
    pub fn events(&self) -> Vec<TriggerEvent> {
        let update = self.upsert.as_ref().filter(|upsert| upsert.new_row.is_some()).map(|_| TriggerEvent::Update);
        [TriggerEvent::Insert].into_iter().chain(update).collect()
    }
}

impl ChangePlan {
    /// See [`InsertPlan::events`].
    pub fn events(&self) -> Vec<TriggerEvent> {
        vec![if self.is_update() { TriggerEvent::Update } else { TriggerEvent::Delete }]
    }
}

impl MergePlan {
    /// See [`InsertPlan::events`].
    pub fn events(&self) -> Vec<TriggerEvent> {
        let all = [
            (RowAction::Insert, TriggerEvent::Insert),
            (RowAction::Update, TriggerEvent::Update),
            (RowAction::Delete, TriggerEvent::Delete),
        ];
        all.into_iter().filter(|(action, _)| self.actions.contains(action)).map(|(_, event)| event).collect()
    }
}

impl Body {
    /// The target and the events of INSERT, UPDATE, DELETE or MERGE.
    pub fn trigger_events(&self) -> Option<(&Arc<Target>, Vec<TriggerEvent>)> {
        match self {
            Body::Insert(plan) => Some((&plan.target, plan.events())),
            Body::Change(plan) => Some((&plan.target, plan.events())),
            Body::Merge(plan) => Some((&plan.target, plan.events())),
            _ => None,
        }
    }
}
