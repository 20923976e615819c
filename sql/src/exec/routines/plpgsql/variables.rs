//! The values of a call's variables, and the `Variables` implementations that expose them to SQL statements.

use std::sync::Arc;

use super::compile::Compiled;
use crate::bind::variables::{NamedRelation, RoutineScope, Variables};
use crate::parse::plpgsql::{Scope, Slot, SqlId, VariableConflict};
use crate::types::Type;
use crate::value::Value;

/// The variables of one call, by slot.
pub(super) struct State {
    pub values: Vec<Value>,
    /// The current type of a variable that takes the type of its value, such as a `record`.
    pub shapes: Vec<Option<Type>>,
    /// A trigger's transition tables.
    pub relations: Vec<(String, NamedRelation)>,
}

impl State {
    pub(super) fn new(compiled: &Compiled) -> State {
        let mut values = vec![Value::Null; compiled.declared.len()];
        values[compiled.program.found] = Value::Bool(false);
        State { shapes: vec![None; values.len()], values, relations: Vec::new() }
    }

    /// Stores an argument. If the variable is a `record` and the value is NULL, `ty` supplies its fields.
    pub(super) fn set_argument(&mut self, compiled: &Compiled, slot: Slot, value: Value, ty: &Type) {
        if compiled.declared[slot].ty == Type::RECORD {
            self.shapes[slot] = Some(if let Value::Record(record) = &value { record.ty() } else { ty }.clone());
        }
        self.values[slot] = value;
    }

    pub(super) fn ty<'a>(&'a self, compiled: &'a Compiled, slot: Slot) -> &'a Type {
        self.shapes[slot].as_ref().unwrap_or(&compiled.declared[slot].ty)
    }

    pub(super) fn visible<'a>(&'a self, compiled: &'a Compiled, id: SqlId) -> VisibleVariables<'a> {
        VisibleVariables { compiled, state: self, scope: compiled.program.sql[id].scope }
    }
}

pub(super) fn scope_of(variables: &dyn Variables) -> RoutineScope<'_> {
    RoutineScope { variables, result: None }
}

fn find_relation(relations: &[(String, NamedRelation)], name: &str) -> Option<NamedRelation> {
    relations.iter().find(|(own, _)| own == name).map(|(_, relation)| relation.clone())
}

/// The variables that are in scope at one position in the routine's body.
pub(super) struct VisibleVariables<'a> {
    compiled: &'a Compiled,
    state: &'a State,
    scope: Scope,
}

impl Variables for VisibleVariables<'_> {
    fn resolve(&self, parts: &[String]) -> Option<(usize, usize)> {
        let parts = Vec::from_iter(parts.iter().map(String::as_str));
        self.compiled.program.namespace.resolve(self.scope, &parts, |slot| self.compiled.declared[slot].ty.is_record())
    }

    fn ty(&self, slot: usize) -> Type {
        self.state.ty(self.compiled, slot).clone()
    }

    fn domain(&self, slot: usize) -> Option<u32> {
        self.compiled.declared[slot].domain
    }

    fn declared_collation(&self, slot: usize) -> Option<&str> {
        self.compiled.program.variables.get(slot)?.collation.last().map(String::as_str)
    }

    fn call_collation(&self) -> Option<&Arc<str>> {
        self.compiled.collation.as_ref()
    }

    fn value(&self, slot: usize) -> Value {
        self.state.values[slot].clone()
    }

    fn field(&self, slot: usize, ordinal: usize) -> Value {
        field_of(&self.state.values[slot], ordinal)
    }

    fn conflict(&self) -> VariableConflict {
        self.compiled.conflict
    }

    fn relation(&self, name: &str) -> Option<NamedRelation> {
        find_relation(&self.state.relations, name)
    }
}

/// A field of a record. The fields of NULL are NULL.
pub(super) fn field_of(record: &Value, ordinal: usize) -> Value {
    match record {
        Value::Record(record) => record.values().get(ordinal).cloned().unwrap_or(Value::Null),
        _ => Value::Null,
    }
}

/// Values that a statement references only as `$1`, `$2` and so on, such as those of USING.
pub(super) struct NumberedVariables<'a> {
    pub values: &'a [(Value, Type)],
    pub relations: &'a [(String, NamedRelation)],
}

impl Variables for NumberedVariables<'_> {
    fn resolve(&self, parts: &[String]) -> Option<(usize, usize)> {
        let number: usize = parts.first()?.strip_prefix('$')?.parse().ok()?;
        (1..=self.values.len()).contains(&number).then(|| (number - 1, 1))
    }

    fn ty(&self, slot: usize) -> Type {
        self.values[slot].1.clone()
    }

    fn value(&self, slot: usize) -> Value {
        self.values[slot].0.clone()
    }

    fn relation(&self, name: &str) -> Option<NamedRelation> {
        find_relation(self.relations, name)
    }
}
