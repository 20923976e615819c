//! Keeps the meaning of stored expressions while the objects that they use change.
//!
//! Each expression is bound in the catalog from before the change, and its text is regenerated for the new catalog. A
//! change is refused if a call would then resolve to another routine, even with added casts.

use std::sync::Arc;

use crate::catalog::{Catalog, ExpressionKind, Object, ObjectDescriptor, Routine, Table};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::ddl::Editor;
use crate::exec::ddl::user_types::with_indirect_users;
use crate::types::Type;

/// An object with stored expressions.
#[derive(Clone, PartialEq)]
enum Owner {
    /// A relation, or the columns and checks of a user-defined type.
    Shape(Box<Table>),
    Routine(Box<Routine>),
}

impl Owner {
    fn of(object: &Object) -> Option<Owner> {
        match object {
            Object::Routine(routine) => Some(Owner::Routine(Box::new(Routine::clone(routine)))),
            other => other.shape().map(|shape| Owner::Shape(Box::new(shape.clone()))),
        }
    }

    /// The expressions, always in the same order. `catalog` resolves the types of parameters.
    fn expressions(&mut self, catalog: &Catalog) -> Vec<(ExpressionKind, &mut String)> {
        match self {
            Owner::Shape(shape) => shape.expressions_mut().collect(),
            Owner::Routine(routine) => Vec::from_iter(routine.parameters.iter_mut().filter_map(|parameter| {
                let ty = parameter.ty.resolved(catalog).map_or(Type::Unknown, |(ty, _)| ty);
                Some((ExpressionKind::Value(ty), parameter.default.as_mut()?))
            })),
        }
    }
}

struct CallSite {
    owner: u32,
    /// The position of this expression among the owner's expressions.
    index: usize,
    calls: Vec<u32>,
    /// The expression's new text, with casts that make it resolve to the routines in `calls`.
    exact_text: String,
}

fn ambiguous_overload(caller: &str) -> Error {
    Error::unsupported(
        format_args!("an overload that changes the meaning of a call in the definition of \"{caller}\""),
        "No cast can tell the two functions apart in that call. Give one of them another name.",
    )
}

impl Editor<'_> {
    /// Updates the stored expressions and column types that refer to the `changed` objects. Compared with the catalog
    /// `before`, those objects may have new names, column names, enum labels or overloads.
    pub(in crate::exec::ddl) fn follow_changes(
        &mut self,
        before: &Arc<Catalog>,
        changed: impl IntoIterator<Item = u32>,
    ) -> Result<(), Error> {
        let (after, mut changed) = (self.catalog(), Vec::from_iter(changed));
        let routines = Vec::from_iter(changed.iter().filter_map(|id| after.routine(*id)));
        changed.extend(routines.iter().flat_map(|it| after.routines_in(it.schema.id, &it.name)).map(|it| it.id));
        let earlier = StatementContext { catalog: before.clone(), ..self.context.clone() };
        let (no_columns, mut callers) = (Table::new(0, ""), Vec::new());
        for id in with_indirect_users(before, changed) {
            let (Some(was), Some(old)) = (before.object(id), after.object(id).and_then(Owner::of)) else { continue };
            let Some(mut bound) = Owner::of(was) else { continue };
            let (shape, mut new) = (was.shape().unwrap_or(&no_columns), old.clone());
            let pairs = bound.expressions(before).into_iter().zip(new.expressions(&after));
            for (index, ((kind, old_text), (_, text))) in pairs.enumerate() {
                // The texts differ if CREATE OR REPLACE has given the routine new defaults, which need no update.
                if old_text != text {
                    continue;
                }
                let bound = earlier.binder().bound_text(shape, &kind, text);
                let calls = bound.calls();
                *text = bound.text_in(&after, false);
                if !calls.is_empty() {
                    callers.push(CallSite { owner: id, index, calls, exact_text: bound.text_in(&after, true) });
                }
            }
            if let Owner::Shape(shape) = &mut new {
                shape.refresh_types(&after);
            }
            if new != old {
                self.save_owner(new)?;
            }
        }
        // Binding a call binds the defaults of its routine, so update the defaults of routines first.
        callers.sort_by_key(|caller| after.routine(caller.owner).is_none());
        callers.iter().try_for_each(|caller| self.preserve_calls(caller))
    }

    /// Adds casts if an expression's calls would resolve to other routines. Fails with 0A000 if casts do not help.
    fn preserve_calls(&mut self, caller: &CallSite) -> Result<(), Error> {
        let (catalog, no_columns) = (self.catalog(), Table::new(0, ""));
        let Some(object) = catalog.object(caller.owner) else { return Ok(()) };
        let Some(mut owner) = Owner::of(object) else { return Ok(()) };
        let (kind, text) = owner.expressions(&catalog).swap_remove(caller.index);
        let shape = object.shape().unwrap_or(&no_columns);
        let keeps_calls = |text: &str| self.context.binder().bound_text(shape, &kind, text).calls() == caller.calls;
        if keeps_calls(text) {
            return Ok(());
        }
        if !keeps_calls(&caller.exact_text) {
            return Err(ambiguous_overload(object.name()));
        }
        text.clone_from(&caller.exact_text);
        self.save_owner(owner)
    }

    fn save_owner(&mut self, owner: Owner) -> Result<(), Error> {
        match owner {
            Owner::Shape(shape) => self.save(*shape)?,
            Owner::Routine(routine) => self.store(ObjectDescriptor::Routine(routine)),
        }
        Ok(())
    }
}
