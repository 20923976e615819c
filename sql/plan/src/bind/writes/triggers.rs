//! Binds the WHEN conditions of the triggers of a table that is written.

use crate::bind::binder::Binder;
use crate::bind::level::{Level, Relation};
use crate::bind::name_scope::Clause;
use crate::catalog::Table;
use crate::error::Error;
use crate::logical::target::{BoundTriggers, TriggerCondition};

/// The level that WHEN is bound in: OLD is relation 0, and NEW is relation 1.
pub(crate) fn trigger_level(table: &Table) -> Level {
    let mut level = Level::new(Some(Relation::of_table(table, Some("old".to_owned()))), Clause::TriggerCondition);
    level.relations.push(Relation::of_table(table, Some("new".to_owned())));
    level
}

impl Binder<'_> {
    /// `None` if the table has no triggers. Takes the columns that were assigned since the previous call.
    pub(crate) fn bound_triggers(&self, table: &Table) -> Result<Option<Box<BoundTriggers>>, Error> {
        let assigned = self.assigned_columns.take();
        if table.triggers.is_empty() {
            return Ok(None);
        }
        let bind = |text: &str| {
            let mut binder = self.for_table(table, Clause::TriggerCondition);
            let expr = binder.trigger_condition(table, text)?;
            let columns = binder.level.used.iter().map(|used| (used.relation == 1, used.column)).collect();
            Ok::<_, Error>(TriggerCondition { expr, columns })
        };
        let conditions = table.triggers.iter().map(|trigger| trigger.condition.as_deref().map(bind).transpose());
        Ok(Some(Box::new(BoundTriggers { conditions: conditions.collect::<Result<_, _>>()?, assigned })))
    }

    /// Records the positions of the columns that a SET clause names.
    pub(crate) fn record_assigned(&self, table: &Table, columns: &[usize]) {
        if !table.triggers.is_empty() || table.is_partitioned() {
            self.assigned_columns.borrow_mut().extend(columns);
        }
    }
}
