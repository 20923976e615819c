//! Preserves the meaning of SQL-standard routine bodies when DDL could make their names resolve to other objects.
//!
//! *Pinned names* record the object that each name in a body resolves to. If a body was stored without pinned names,
//! the first such DDL change computes them from the catalog as it was before that change. Below feature level 4, pinned
//! names cannot be stored, so a change that needs them is refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_levels::Feature;

use crate::catalog::{Address, Catalog, Object, ObjectDescriptor, Routine};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::ddl::Editor;
use crate::exec::ddl::user_types::{with_dependents, with_indirect_users};
use crate::parse::ddl::RoutineBody;
use crate::planner::sql_routine::definition::Definition;
use crate::planner::sql_routine::pinned_relations;

/// The name changes of one statement that may affect a routine's body.
#[derive(Default)]
struct NameChanges {
    /// An object or a column was renamed or moved to another schema, or a routine has a new overload.
    needs_recheck: bool,
    /// The former and the new names.
    names: Vec<String>,
}

fn name_changes(old: Option<&Object>, new: &Object) -> Option<NameChanges> {
    let Some(old) = old else {
        let names = vec![new.name().to_owned()];
        return matches!(new, Object::Routine(_)).then_some(NameChanges { needs_recheck: true, names });
    };
    let mut changes = NameChanges::default();
    if (old.name(), old.schema()) != (new.name(), new.schema()) {
        changes = NameChanges { needs_recheck: true, names: vec![old.name().to_owned(), new.name().to_owned()] };
    }
    if let (Object::Table(old), Object::Table(new)) = (old, new) {
        for column in &new.columns {
            let was = old.columns.iter().find(|it| it.id == column.id).map(|it| &it.name);
            if was != Some(&column.name) {
                changes.needs_recheck |= was.is_some();
                changes.names.extend(was.into_iter().chain([&column.name]).cloned());
            }
        }
    }
    (!changes.names.is_empty()).then_some(changes)
}

/// `None` if a body cannot be bound. Other errors, such as a cancellation, end the statement.
fn if_binds<T>(bound: Result<T, Error>) -> Result<Option<T>, Error> {
    match bound {
        Err(error) if matches!(error.code.class(), "0A" | "22" | "3F" | "42" | "55") => Ok(None),
        bound => bound.map(Some),
    }
}

impl Editor<'_> {
    /// Whether every instance of the grid binds a body with its pinned names.
    pub(super) fn can_pin_bodies(&self) -> bool {
        self.context.database.feature_level() >= Feature::PinnedBodies.level()
    }

    fn changed_meaning(&self, routine: &Routine) -> Error {
        let message = format!("this change would alter the meaning of {}", self.describe(Address::whole(routine.id)));
        let hint = if self.can_pin_bodies() {
            "Drop the routine, and create it again afterwards."
        } else {
            "Finalize the upgrade with quorate-admin gridUpgrade -finalize, or drop the routine and create it again \
             afterwards."
        };
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint)
    }

    /// Pins the names in bodies whose meaning the edits since `before` could change. Fails with 0A000 if a body's
    /// meaning cannot be preserved.
    pub(in crate::exec::ddl) fn keep_routine_bodies(&mut self, before: &Arc<Catalog>) -> Result<(), Error> {
        if !before.has_routines() {
            return Ok(());
        }
        let (after, mut affected) = (self.catalog(), BTreeMap::<u32, NameChanges>::new());
        for new in after.edited_since(before).into_iter().filter_map(|id| after.object(id)) {
            let Some(changes) = name_changes(before.object(new.id()), new) else { continue };
            let overloads =
                after.routine(new.id()).into_iter().flat_map(|it| after.routines_in(it.schema.id, &it.name));
            let users = overloads.map(|it| it.id).chain([new.id()]).flat_map(|id| before.dependent_objects(id));
            for id in users.map(Object::id).chain([new.id()]) {
                let merged = affected.entry(id).or_default();
                merged.needs_recheck |= changes.needs_recheck;
                merged.names.extend(changes.names.iter().cloned());
            }
        }
        for (id, changes) in affected {
            if let (Some(old), Some(new)) = (before.routine(id), after.routine(id))
                && !matches!(old.body, RoutineBody::Text(_))
            {
                self.pin_body(before, old, new, &changes)?;
            }
        }
        Ok(())
    }

    fn pin_body(
        &mut self,
        before: &Arc<Catalog>,
        old: &Routine,
        new: &Routine,
        changes: &NameChanges,
    ) -> Result<(), Error> {
        let (after, earlier) = (self.catalog(), StatementContext { catalog: before.clone(), ..self.context.clone() });
        let (was, mut pinned) = (Definition::new(old, before, &earlier), new.clone());
        if old.names.is_empty() {
            let Some(names) = if_binds(was.current_names())? else {
                let is_at_risk = changes.names.iter().any(|name| was.mentions(name));
                return if is_at_risk { Err(self.changed_meaning(new)) } else { Ok(()) };
            };
            pinned.names = names;
        }
        if changes.needs_recheck
            && self.can_pin_bodies()
            && old.body == new.body
            && let Some(body) = if_binds(was.body_with_object_names_of(&after))?
        {
            pinned.body = body;
        }
        let now = Definition::new(&pinned, &after, &self.context);
        if !self.can_pin_bodies() {
            return if now.is_valid_unpinned() { Ok(()) } else { Err(self.changed_meaning(new)) };
        }
        // The routine must still run, and a dump must still restore it.
        if changes.needs_recheck
            && if_binds(now.check().and_then(|()| now.current_body()))?.is_none()
            && if_binds(was.check().and_then(|()| was.current_body()))?.is_some()
        {
            return Err(self.changed_meaning(new));
        }
        if let Some(names) = now.widened_names() {
            pinned.names = names;
        }
        if pinned != *new {
            pinned.uses.extend(pinned_relations(&pinned, &after));
            pinned.uses.sort_unstable();
            pinned.uses.dedup();
            self.store(ObjectDescriptor::Routine(Box::new(pinned)));
        }
        Ok(())
    }

    /// Rewrites the literals in bodies after a label of the enum `id` has been renamed.
    pub(in crate::exec::ddl) fn follow_labels_in_routines(
        &mut self,
        before: &Arc<Catalog>,
        id: u32,
    ) -> Result<(), Error> {
        let (after, earlier) = (self.catalog(), StatementContext { catalog: before.clone(), ..self.context.clone() });
        let users = with_dependents(before, with_indirect_users(before, [id]));
        for old in users.iter().filter_map(|id| after.routine(*id)) {
            let mut new = Routine::clone(old);
            if !matches!(old.body, RoutineBody::Text(_))
                && let Some(body) = if_binds(
                    Definition::new(before.routine(old.id).unwrap_or(old), before, &earlier)
                        .body_with_labels_of(&after),
                )?
            {
                new.body = body;
            }
            if new != **old {
                self.store(ObjectDescriptor::Routine(Box::new(new)));
            }
        }
        // The target of ON CONFLICT is bound separately, so the loop above did not rewrite its literals. Refuse the
        // rename if it has made a body invalid.
        let rewritten = self.catalog();
        for id in users {
            if let (Some(old), Some(new)) = (before.routine(id), rewritten.routine(id))
                && !matches!(old.body, RoutineBody::Text(_))
                && if_binds(Definition::new(new, &rewritten, &self.context).check())?.is_none()
                && if_binds(Definition::new(old, before, &earlier).check())?.is_some()
            {
                return Err(Error::unsupported(
                    format_args!("renaming a label that {} uses in this way", self.describe(Address::whole(id))),
                    "Drop the routine, and create it again afterwards.",
                ));
            }
        }
        Ok(())
    }
}
