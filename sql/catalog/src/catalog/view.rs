//! Views. A view is a [`Table`] with a query; only a materialized one has rows and indexes.

use super::{Catalog, Table, Updatability, View};
use crate::parse::ddl::{CheckOption, RelationKind, TriggerEvent, TriggerTime};

/// The commands that can change a relation.
#[derive(Clone, Copy, Debug, Default)]
pub struct WritableEvents {
    pub insert: bool,
    pub update: bool,
    pub delete: bool,
}

impl WritableEvents {
    /// The result of `pg_relation_is_updatable`.
    pub fn bits(self) -> i32 {
        4 * i32::from(self.update) + 8 * i32::from(self.insert) + 16 * i32::from(self.delete)
    }
}

impl Catalog {
    /// The commands that can change a relation, or its column with this id.
    pub fn writable_events(&self, mut id: u32, column: Option<usize>, with_triggers: bool) -> WritableEvents {
        let (mut events, mut visited) = (WritableEvents::default(), Vec::new());
        // The ids of the columns that can still be assigned at this layer; `None` for all.
        let mut wanted = column.map(|id| vec![id]);
        while let Some(table) = self.table_by_id(id).filter(|_| !visited.contains(&id)) {
            visited.push(id);
            let assigns = wanted.as_ref().is_none_or(|columns| !columns.is_empty());
            let takes = |event| table.view.is_none() || (with_triggers && table.has_instead_trigger(event));
            events.insert |= assigns && takes(TriggerEvent::Insert);
            events.update |= assigns && takes(TriggerEvent::Update);
            events.delete |= takes(TriggerEvent::Delete);
            let view = table.view.as_ref().filter(|view| !view.is_materialized);
            let Some(Updatability::Through { table: below, columns }) = view.map(|view| &view.updatability) else {
                break;
            };
            let is_wanted = |own: &usize| wanted.as_ref().is_none_or(|wanted| wanted.contains(own));
            wanted = Some((0..columns.len()).filter(is_wanted).filter_map(|own| columns[own]).collect());
            id = *below;
        }
        events
    }
}

impl View {
    /// `pg_class.reloptions`.
    pub fn options(&self) -> Vec<String> {
        let flags = [("security_barrier", self.security_barrier), ("security_invoker", self.security_invoker)];
        let check = self
            .check_option
            .map(|option| format!("check_option={}", if option == CheckOption::Local { "local" } else { "cascaded" }));
        let flags = flags.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?)));
        let mut options = Vec::from_iter(flags.chain(check));
        options.sort_by_key(|option| self.option_order.iter().position(|name| option.starts_with(name.as_str())));
        options
    }
}

impl Table {
    /// Table, view or materialized view.
    pub fn kind(&self) -> RelationKind {
        match &self.view {
            None => RelationKind::Table,
            Some(view) if view.is_materialized => RelationKind::MaterializedView,
            Some(_) => RelationKind::View,
        }
    }

    /// Whether an INSTEAD OF trigger takes the place of this command.
    pub fn has_instead_trigger(&self, event: TriggerEvent) -> bool {
        self.triggers.iter().any(|trigger| trigger.time == TriggerTime::InsteadOf && trigger.events.contains(&event))
    }

    /// False for a plain view.
    pub fn has_storage(&self) -> bool {
        self.kind() != RelationKind::View
    }
}
