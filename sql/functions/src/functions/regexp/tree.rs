//! The syntax tree of a regular expression, and the properties that decide how a match is divided among its parts.

use std::rc::Rc;

use super::characters::CharSet;

/// A fact about a position in the text, as the number of a bit. Lookarounds have the numbers after the fixed ones.
pub(super) type Condition = u8;

pub(super) const TEXT_START: Condition = 0;
pub(super) const TEXT_END: Condition = 1;
pub(super) const LINE_START: Condition = 2;
pub(super) const LINE_END: Condition = 3;
pub(super) const WORD_START: Condition = 4;
pub(super) const WORD_END: Condition = 5;
pub(super) const WORD_BOUNDARY: Condition = 6;
pub(super) const FIRST_LOOKAROUND: Condition = 7;

/// A parsed pattern.
pub(super) struct Tree {
    pub root: Node,
    pub sets: Vec<CharSet>,
    /// The content of each capturing group, from group 1 on.
    pub groups: Vec<Rc<Node>>,
    /// Inner lookarounds precede those that contain them.
    pub lookarounds: Vec<Lookaround>,
}

pub(super) struct Lookaround {
    pub content: Node,
    pub is_behind: bool,
}

/// The number of repetitions that a quantifier allows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Bounds {
    pub min: usize,
    pub max: Option<usize>,
}

impl Bounds {
    pub const ONCE: Bounds = Bounds { min: 1, max: Some(1) };
    pub const ANY: Bounds = Bounds { min: 0, max: None };
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Preference {
    Longest,
    Shortest,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Traits {
    /// That of the first quantifier or alternation.
    pub preference: Option<Preference>,
    /// Whether the subexpression contains both preferences.
    pub is_mixed: bool,
    pub has_groups: bool,
    pub has_backrefs: bool,
}

impl Traits {
    pub fn preferring(preference: Option<Preference>) -> Traits {
        Traits { preference, ..Traits::default() }
    }

    /// The traits of this followed by `next`.
    pub fn then(self, next: Traits) -> Traits {
        let conflicts = self.preference.zip(next.preference).is_some_and(|(first, second)| first != second);
        Traits {
            preference: self.preference.or(next.preference),
            is_mixed: self.is_mixed || next.is_mixed || conflicts,
            has_groups: self.has_groups || next.has_groups,
            has_backrefs: self.has_backrefs || next.has_backrefs,
        }
    }

    /// Whether it does not matter how a match is divided inside.
    pub fn is_plain(self) -> bool {
        !(self.is_mixed || self.has_groups || self.has_backrefs)
    }
}

pub(super) struct Node {
    pub kind: Kind,
    pub traits: Traits,
}

pub(super) enum Kind {
    /// One character of the set with this index.
    Char(usize),
    /// A position where the condition has this value.
    Constraint(Condition, bool),
    Group(usize, Rc<Node>),
    Backref(usize),
    Sequence(Vec<Node>),
    Alternation(Vec<Node>),
    Repeat(Box<Node>, Bounds, Option<Preference>),
}

impl From<Kind> for Node {
    fn from(kind: Kind) -> Node {
        let all = |first: Traits, nodes: &[Node]| nodes.iter().fold(first, |traits, node| traits.then(node.traits));
        let traits = match &kind {
            Kind::Char(_) | Kind::Constraint(..) => Traits::default(),
            Kind::Group(_, content) => Traits { has_groups: true, ..content.traits },
            Kind::Backref(_) => Traits { has_backrefs: true, ..Traits::default() },
            Kind::Sequence(items) => all(Traits::default(), items),
            Kind::Alternation(branches) => all(Traits::preferring(Some(Preference::Longest)), branches),
            Kind::Repeat(content, _, preference) => Traits::preferring(*preference).then(content.traits),
        };
        Node { kind, traits }
    }
}

impl Node {
    /// Whether it is known to match only at the start of the text.
    pub fn is_anchored(&self) -> bool {
        match &self.kind {
            Kind::Constraint(TEXT_START, true) => true,
            Kind::Group(_, content) => content.is_anchored(),
            Kind::Sequence(items) => items.first().is_some_and(Node::is_anchored),
            Kind::Alternation(branches) => branches.iter().all(Node::is_anchored),
            _ => false,
        }
    }
}
