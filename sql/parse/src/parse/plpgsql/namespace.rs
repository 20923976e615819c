//! The names of a routine's variables: a tree of levels, one for each block, loop and cursor.
//!
//! Levels only grow, so a [`Scope`] stays valid and never sees a later declaration. A lookup costs one hash probe for
//! each enclosing level.

use std::collections::HashMap;

use super::Slot;

/// A handle to the names that are visible at one point of the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    level: usize,
    /// How many of the level's names were declared before this point.
    visible: usize,
}

#[derive(Debug)]
struct Level {
    label: Option<String>,
    parent: Option<Scope>,
    /// The ordinal of each name's declaration, and its variable.
    names: HashMap<String, (usize, Slot)>,
}

/// All variable names, aliases and labels of a routine.
#[derive(Debug, Default)]
pub struct Namespace {
    levels: Vec<Level>,
}

impl Namespace {
    pub(super) fn new(routine: &str) -> (Namespace, Scope) {
        let level = Level { label: Some(routine.to_owned()), parent: None, names: HashMap::new() };
        (Namespace { levels: vec![level] }, Scope { level: 0, visible: 0 })
    }

    pub(super) fn push(&mut self, parent: Scope, label: Option<&str>) -> Scope {
        self.levels.push(Level { label: label.map(str::to_owned), parent: Some(parent), names: HashMap::new() });
        Scope { level: self.levels.len() - 1, visible: 0 }
    }

    pub(super) fn add(&mut self, scope: &mut Scope, name: &str, slot: Slot) {
        self.levels[scope.level].names.insert(name.to_owned(), (scope.visible, slot));
        scope.visible += 1;
    }

    /// Looks in the innermost level only.
    pub(super) fn local(&self, scope: Scope, name: &str) -> Option<Slot> {
        let (ordinal, slot) = *self.levels[scope.level].names.get(name)?;
        (ordinal < scope.visible).then_some(slot)
    }

    /// Finds the variable that a dotted name begins with, and how many parts name it: 1, or 2 with a label. The other
    /// parts are fields, so a variable for which `has_fields` is false only matches the last part. Parts are folded,
    /// and a parameter's number is the name `$n`.
    pub fn resolve(&self, scope: Scope, parts: &[&str], has_fields: impl Fn(Slot) -> bool) -> Option<(Slot, usize)> {
        std::iter::successors(Some(scope), |scope| self.levels[scope.level].parent).find_map(|scope| {
            let find = |used: usize| {
                let slot = self.local(scope, parts.get(used - 1)?)?;
                (parts.len() == used || has_fields(slot)).then_some((slot, used))
            };
            let is_labelled = self.levels[scope.level].label.as_deref() == parts.first().copied();
            find(1).or_else(|| if is_labelled { find(2) } else { None })
        })
    }
}
