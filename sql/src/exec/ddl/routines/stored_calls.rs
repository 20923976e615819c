//! Keeps the calls in stored expressions bound to their routines. Stored text names a routine by its schema and name.

use std::collections::BTreeSet;

use super::Editor;
use crate::catalog::definition::qualified_name;
use crate::catalog::{Address, Catalog, Description, Object, Part, Routine, Table};
use crate::error::{Error, SqlState};
use crate::parse::type_references::{Name, with_names};

fn stored_name(routine: &Routine) -> String {
    qualified_name(&routine.schema.name, &routine.name)
}

fn captured_call(caller: &str) -> Error {
    Error::unsupported(
        format_args!("an overload that changes the meaning of a call in the definition of \"{caller}\""),
        "Cast the arguments of that call to the exact parameter types first.",
    )
}

/// Gives the calls in `texts` the names that the `used` routines have in `after`. Returns whether that was unambiguous.
fn follow<'t>(
    texts: impl Iterator<Item = &'t mut String>,
    used: &[Address],
    before: &Catalog,
    after: &Catalog,
) -> bool {
    let mut is_clear = true;
    for text in texts {
        *text = with_names(text, |Name { is_function, schema, name }| {
            let old = qualified_name(schema.filter(|_| is_function)?, name);
            let called = used.iter().filter(|it| before.routine(it.object).is_some_and(|it| stored_name(it) == old));
            let mut names =
                BTreeSet::from_iter(called.filter_map(|it| after.routine(it.object)).map(|it| stored_name(it)));
            is_clear &= names.len() <= 1;
            names.pop_first().filter(|new| *new != old)
        });
    }
    is_clear
}

impl Editor<'_> {
    /// Rewrites the stored expressions that call routines whose name or schema changed since `before`.
    pub(in crate::exec::ddl) fn follow_routine_names(
        &mut self,
        before: &Catalog,
        renamed: &[u32],
    ) -> Result<(), Error> {
        let after = self.catalog();
        let routines = Vec::from_iter(renamed.iter().filter_map(|id| after.routine(*id)));
        let dependents = routines.iter().flat_map(|routine| before.dependent_objects(routine.id)).map(Object::id);
        for dependent in BTreeSet::from_iter(dependents).into_iter().filter_map(|id| after.object(id)) {
            let mut is_clear = true;
            if let Object::Routine(old) = dependent {
                let mut new = Routine::clone(old);
                is_clear =
                    follow(new.parameters.iter_mut().filter_map(|it| it.default.as_mut()), &old.uses, before, &after);
                if new != **old {
                    self.store(Description::Routine(Box::new(new)));
                }
            } else if let Some(old) = dependent.shape() {
                let (mut new, used) = (old.clone(), Vec::from_iter(old.uses.iter().map(|(_, used)| *used)));
                is_clear = follow(new.expressions_mut(), &used, before, &after);
                if is_clear && new != *old {
                    self.save(new)?;
                    self.refuse_other_calls(old)?;
                }
            }
            if !is_clear {
                return Err(Error::unsupported(
                    format_args!("renaming one of several overloads that \"{}\" calls", dependent.name()),
                    "Drop the expressions that call it, and create them again afterwards.",
                ));
            }
        }
        routines.into_iter().try_for_each(|routine| self.refuse_captured_calls(routine))
    }

    /// 0A000 if a new or renamed routine would take over a call in a stored definition from its overload.
    pub(super) fn refuse_captured_calls(&self, routine: &Routine) -> Result<(), Error> {
        let catalog = self.catalog();
        let others = catalog.routines_in(routine.schema.id, &routine.name).filter(|other| other.id != routine.id);
        others.flat_map(|other| catalog.dependent_objects(other.id)).try_for_each(|caller| match caller {
            Object::Routine(caller) => self.refuse_other_calls_in_defaults(caller),
            other => other.shape().map_or(Ok(()), |table| self.refuse_other_calls(table)),
        })
    }

    /// 0A000 unless the defaults of a routine call the routines that it has edges to.
    fn refuse_other_calls_in_defaults(&self, caller: &Routine) -> Result<(), Error> {
        let catalog = self.catalog();
        let is_new_call = |used: &Address| catalog.routine(used.object).is_some() && !caller.uses.contains(used);
        let is_captured = |text: &str| match self.context.binder().parameter_default_uses(text) {
            Ok(uses) => uses.iter().any(is_new_call),
            Err(error) => error.code == SqlState::AMBIGUOUS_FUNCTION,
        };
        let mut defaults = caller.parameters.iter().filter_map(|parameter| parameter.default.as_deref());
        if defaults.any(is_captured) { Err(captured_call(&caller.name)) } else { Ok(()) }
    }

    /// 0A000 unless the present expressions of a table call the routines that `recorded` has edges to.
    fn refuse_other_calls(&self, recorded: &Table) -> Result<(), Error> {
        let catalog = self.catalog();
        let Some(mut table) = catalog.object(recorded.id).and_then(Object::shape).cloned() else { return Ok(()) };
        let is_call = |(part, used): &(Part, Address)| {
            matches!(part, Part::Default(_) | Part::Constraint(_) | Part::Index(_))
                && catalog.routine(used.object).is_some()
        };
        table.uses.retain(|edge| !is_call(edge));
        self.context.binder().record_routine_uses(&mut table);
        if table.uses.iter().filter(|edge| is_call(edge)).eq(recorded.uses.iter().filter(|edge| is_call(edge))) {
            return Ok(());
        }
        Err(captured_call(&table.name))
    }
}
