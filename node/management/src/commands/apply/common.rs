//! Mutations that several commands share: events, new elements and status changes.

use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::model::lifecycle::{Status, is_allowed};
use crate::model::moves::MemberSpec;
use crate::model::{
    Database, DatabaseNumber, EVENTS_MAX, Element, ElementNumber, Event, Instance, Millis, Model, SetId,
};

impl Model {
    pub(crate) fn database_mut(&mut self, number: DatabaseNumber) -> &mut Database {
        self.databases.get_mut(&number).expect("the caller found it")
    }

    /// Records an accepted change.
    pub(crate) fn changed(&mut self, at: Millis, text: impl Into<String>) -> Reply {
        self.sequence += 1;
        self.changed_ms = at;
        self.record_event(at, text);
        Reply::Changed { sequence: self.sequence }
    }

    /// Records an event of the change that is being made.
    pub(crate) fn record_event(&mut self, at: Millis, text: impl Into<String>) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(Event { sequence: self.sequence, at_ms: at, text: text.into() });
    }

    pub(crate) fn unchanged(&self) -> Reply {
        Reply::Already { sequence: self.sequence }
    }

    pub(crate) fn new_element(
        &mut self,
        database: DatabaseNumber,
        set: SetId,
        MemberSpec { instance, witness }: MemberSpec,
        is_initial_member: bool,
        at: Millis,
    ) -> ElementNumber {
        let number = self.next.element;
        self.next.element += 1;
        let group = self.instances.get(&instance).expect("the layout uses known instances").group;
        self.elements.insert(
            number,
            Element {
                number,
                database,
                set,
                instance,
                group: if witness { 0 } else { group },
                witness,
                status: Status::Uncreated,
                since_ms: at,
                message: String::new(),
                attempt: 1,
                failed_at: None,
                created: false,
                is_initial_member,
                replaced_by: None,
                is_joining: false,
                seed: None,
                rollback_to: None,
                recovery_state: None,
            },
        );
        number
    }

    /// Moves an element to another status, if that is allowed.
    pub(crate) fn set_status(
        &mut self,
        number: ElementNumber,
        to: Status,
        at: Millis,
        message: &str,
    ) -> Result<(), Refused> {
        let element = self.elements.get_mut(&number).ok_or(Refused::NoElementNumber(number))?;
        let (from, database, instance) = (element.status, element.database, element.instance);
        if !is_allowed(from, to) {
            return Err(Refused::Forbidden {
                element: number,
                from: from.as_str().to_owned(),
                to: to.as_str().to_owned(),
            });
        }
        element.status = to;
        element.since_ms = at;
        element.failed_at = None;
        element.is_joining &= !to.is_loaded();
        message.clone_into(&mut element.message);
        match to {
            Status::Loading => element.created = true,
            Status::Destroying | Status::Destroyed => element.created = false,
            _ => {}
        }
        let why = if message.is_empty() { String::new() } else { format!(": {message}") };
        let database = self.databases.get(&database).map(|database| database.name.as_str()).unwrap_or_default();
        let instance = self.instances.get(&instance).map(Instance::full_name).unwrap_or_default();
        let text =
            format!("database {database}, element {number} on {instance}: {} → {}{why}", from.as_str(), to.as_str());
        self.record_event(at, text);
        Ok(())
    }
}
