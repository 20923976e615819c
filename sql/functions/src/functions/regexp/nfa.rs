//! Compiles a syntax tree to an NFA, and to the tree of parts among which a match is divided.
//!
//! Each part is a fragment of the NFA. No edge of a fragment enters its first state or leaves its last, and no other
//! edge leaves its first state or enters its last. A fragment can therefore be run alone, in either direction.
//!
//! The fragment of a back reference accepts everything that its group could have matched. The search checks the rest.

use std::ops::Range;
use std::rc::Rc;

use super::characters::CharSet;
use super::syntax::too_complex;
use super::tree::{Bounds, Condition, Kind, Node, Preference, Traits, Tree};
use crate::databases::Ctype;
use crate::error::Error;

type Result<T> = std::result::Result<T, Error>;

/// The limit for states and edges together.
const SIZE_MAX: usize = 500_000;

pub(super) type StateId = u32;

#[derive(Clone, Copy)]
pub(super) enum Label {
    Empty,
    /// Consumes nothing, and requires the condition to have this value.
    Constraint(Condition, bool),
    /// Consumes a character of the set with this index.
    Char(u32),
    AnyChar,
}

#[derive(Clone, Copy)]
pub(super) struct Fragment {
    pub first: StateId,
    pub last: StateId,
}

/// The edges of all states in one direction, sorted by their source.
pub(super) struct Edges {
    offsets: Vec<usize>,
    edges: Vec<(Label, StateId)>,
}

impl Edges {
    fn new(mut all: Vec<(StateId, Label, StateId)>, states: StateId) -> Edges {
        all.sort_by_key(|edge| edge.0);
        let offsets = (0..=states).map(|state| all.partition_point(|edge| edge.0 < state)).collect();
        Edges { offsets, edges: all.into_iter().map(|(_, label, target)| (label, target)).collect() }
    }

    pub fn of(&self, state: StateId) -> &[(Label, StateId)] {
        &self.edges[self.offsets[state as usize]..self.offsets[state as usize + 1]]
    }
}

/// A subexpression whose extent in a match has to be determined.
pub(super) struct Part {
    pub fragment: Fragment,
    pub traits: Traits,
    /// Includes the numbers of all groups inside.
    pub groups: Range<usize>,
    pub shape: Shape,
}

pub(super) enum Shape {
    Plain,
    Group(usize, Box<Part>),
    Backref(usize, Bounds),
    Sequence(Vec<Part>),
    Alternation(Vec<Part>),
    Repeat(Box<Part>, Bounds),
}

impl Part {
    fn new(fragment: Fragment, traits: Traits, shape: Shape) -> Part {
        let groups = match &shape {
            Shape::Plain | Shape::Backref(..) => 0..0,
            Shape::Group(number, content) => *number..content.groups.end.max(number + 1),
            Shape::Repeat(content, _) => content.groups.clone(),
            Shape::Sequence(parts) | Shape::Alternation(parts) => {
                let ranges = parts.iter().map(|part| part.groups.clone()).filter(|range| !range.is_empty());
                ranges.reduce(|first, next| first.start..next.end).unwrap_or(0..0)
            }
        };
        Part { fragment, traits, groups, shape }
    }

    pub fn prefers_shortest(&self) -> bool {
        self.traits.preference == Some(Preference::Shortest)
    }
}

pub(super) struct Nfa {
    pub forward: Edges,
    pub backward: Edges,
    pub states: usize,
    pub sets: Vec<CharSet>,
    pub root: Part,
    /// Each lookaround's fragment, and whether it looks behind.
    pub lookarounds: Vec<(Fragment, bool)>,
    /// A bit for each condition that an edge tests.
    pub conditions: u64,
    pub group_count: usize,
    pub is_anchored: bool,
    pub ctype: Ctype,
    pub ignores_case: bool,
}

impl Nfa {
    pub fn new(tree: Tree, ctype: Ctype, ignores_case: bool) -> Result<Nfa> {
        let mut builder = Builder { groups: &tree.groups, edges: Vec::new(), states: 0, is_in_backref: false };
        let whole = builder.fragment()?;
        let root = builder.part(&tree.root, whole)?;
        let mut lookarounds = Vec::new();
        for lookaround in &tree.lookarounds {
            let fragment = builder.fragment()?;
            builder.connect(&lookaround.content, fragment.first, fragment.last)?;
            lookarounds.push((fragment, lookaround.is_behind));
        }
        let Builder { edges, states, .. } = builder;
        let conditions = edges.iter().fold(0, |bits, (_, label, _)| match label {
            Label::Constraint(condition, _) => bits | 1 << condition,
            _ => bits,
        });
        Ok(Nfa {
            backward: Edges::new(edges.iter().map(|&(from, label, to)| (to, label, from)).collect(), states),
            forward: Edges::new(edges, states),
            states: states as usize,
            root,
            lookarounds,
            conditions,
            group_count: tree.groups.len(),
            is_anchored: tree.root.is_anchored(),
            sets: tree.sets,
            ctype,
            ignores_case,
        })
    }
}

struct Builder<'a> {
    groups: &'a [Rc<Node>],
    edges: Vec<(StateId, Label, StateId)>,
    states: StateId,
    /// A group is being copied for a back reference.
    is_in_backref: bool,
}

impl Builder<'_> {
    fn check_size(&self) -> Result<()> {
        if self.states as usize + self.edges.len() > SIZE_MAX {
            return Err(too_complex("The pattern is too long once its repetitions are written out.".to_owned()));
        }
        Ok(())
    }

    fn state(&mut self) -> Result<StateId> {
        self.check_size()?;
        self.states += 1;
        Ok(self.states - 1)
    }

    fn fragment(&mut self) -> Result<Fragment> {
        Ok(Fragment { first: self.state()?, last: self.state()? })
    }

    fn edge(&mut self, from: StateId, label: Label, to: StateId) -> Result<()> {
        self.edges.push((from, label, to));
        self.check_size()
    }

    /// Adds the paths for a node between two states.
    fn connect(&mut self, node: &Node, from: StateId, to: StateId) -> Result<()> {
        match &node.kind {
            Kind::Char(set) => self.edge(from, Label::Char(*set as u32), to),
            Kind::Constraint(..) if self.is_in_backref => self.edge(from, Label::Empty, to),
            Kind::Constraint(condition, value) => self.edge(from, Label::Constraint(*condition, *value), to),
            Kind::Group(_, content) => self.connect(content, from, to),
            Kind::Backref(group) => self.connect_backref(*group, from, to),
            Kind::Sequence(items) => self.connect_sequence(items, from, to),
            Kind::Alternation(branches) => branches.iter().try_for_each(|branch| self.connect(branch, from, to)),
            Kind::Repeat(content, bounds, _) => self.connect_repeat(content, *bounds, from, to),
        }
    }

    fn connect_backref(&mut self, group: usize, from: StateId, to: StateId) -> Result<()> {
        // Copying groups within copies could take exponential space, so there any text is accepted.
        if self.is_in_backref {
            let any = self.state()?;
            self.edge(from, Label::Empty, any)?;
            self.edge(any, Label::AnyChar, any)?;
            return self.edge(any, Label::Empty, to);
        }
        let groups = self.groups;
        self.is_in_backref = true;
        self.connect(&groups[group - 1], from, to)?;
        self.is_in_backref = false;
        Ok(())
    }

    fn connect_sequence(&mut self, items: &[Node], mut from: StateId, to: StateId) -> Result<()> {
        let Some((last, others)) = items.split_last() else { return self.edge(from, Label::Empty, to) };
        for item in others {
            let next = self.state()?;
            self.connect(item, from, next)?;
            from = next;
        }
        self.connect(last, from, to)
    }

    fn connect_repeat(&mut self, content: &Node, bounds: Bounds, mut from: StateId, to: StateId) -> Result<()> {
        for done in 0..bounds.max.unwrap_or(bounds.min.saturating_sub(1)) {
            if done >= bounds.min {
                self.edge(from, Label::Empty, to)?;
            }
            let next = self.state()?;
            self.connect(content, from, next)?;
            from = next;
        }
        if bounds.max.is_none() {
            let body = self.fragment()?;
            self.edge(from, Label::Empty, body.first)?;
            self.connect(content, body.first, body.last)?;
            self.edge(body.last, Label::Empty, body.first)?;
            self.edge(body.last, Label::Empty, to)?;
        }
        if bounds.max.is_some() || bounds.min == 0 {
            self.edge(from, Label::Empty, to)?;
        }
        Ok(())
    }

    /// Like [`Builder::connect`], and also returns the node's parts.
    fn part(&mut self, node: &Node, fragment: Fragment) -> Result<Part> {
        let needs_division = node.traits.has_groups || node.traits.has_backrefs;
        let shape = match &node.kind {
            Kind::Group(number, content) => Shape::Group(*number, Box::new(self.part(content, fragment)?)),
            Kind::Backref(group) => {
                self.connect(node, fragment.first, fragment.last)?;
                Shape::Backref(*group, Bounds::ONCE)
            }
            Kind::Sequence(items) if needs_division => self.sequence(items, fragment)?,
            Kind::Alternation(branches) if needs_division => self.alternation(branches, fragment)?,
            Kind::Repeat(content, bounds, _) if needs_division => {
                self.repeat(content, *bounds, node.traits, fragment)?
            }
            _ => {
                self.connect(node, fragment.first, fragment.last)?;
                Shape::Plain
            }
        };
        Ok(Part::new(fragment, node.traits, shape))
    }

    /// Neighbouring plain items of one preference form one part, whose total length is what that preference governs.
    fn sequence(&mut self, mut items: &[Node], whole: Fragment) -> Result<Shape> {
        let (mut parts, mut first) = (Vec::new(), whole.first);
        while !items.is_empty() {
            let (mut traits, mut plain) = (Traits::default(), 0);
            while let Some(joined) = items.get(plain).map(|item| traits.then(item.traits)).filter(|t| t.is_plain()) {
                (traits, plain) = (joined, plain + 1);
            }
            if plain > 0 {
                let last = if plain == items.len() { whole.last } else { self.state()? };
                self.connect_sequence(&items[..plain], first, last)?;
                parts.push(Part::new(Fragment { first, last }, traits, Shape::Plain));
                first = last;
            }
            let [item, rest @ ..] = &items[plain..] else { break };
            let last = if rest.is_empty() { whole.last } else { self.state()? };
            parts.push(self.part(item, Fragment { first, last })?);
            (first, items) = (last, rest);
        }
        Ok(Shape::Sequence(parts))
    }

    fn alternation(&mut self, branches: &[Node], whole: Fragment) -> Result<Shape> {
        let mut parts = Vec::new();
        for branch in branches {
            let fragment = self.fragment()?;
            self.edge(whole.first, Label::Empty, fragment.first)?;
            self.edge(fragment.last, Label::Empty, whole.last)?;
            parts.push(self.part(branch, fragment)?);
        }
        Ok(Shape::Alternation(parts))
    }

    fn repeat(&mut self, content: &Node, bounds: Bounds, traits: Traits, whole: Fragment) -> Result<Shape> {
        // Only the last repetition sets groups, so `x{m,n}` is divided as `x{m-1,n-1}` and `x`.
        if bounds.min > 0 && !traits.has_backrefs {
            let middle = self.state()?;
            let others = Bounds { min: bounds.min - 1, max: bounds.max.map(|max| max - 1) };
            self.connect_repeat(content, others, whole.first, middle)?;
            let head =
                Part::new(Fragment { last: middle, ..whole }, Traits::preferring(traits.preference), Shape::Plain);
            return Ok(Shape::Sequence(vec![head, self.part(content, Fragment { first: middle, ..whole })?]));
        }
        self.connect_repeat(content, bounds, whole.first, whole.last)?;
        if let Kind::Backref(group) = content.kind {
            return Ok(Shape::Backref(group, bounds));
        }
        let one = self.fragment()?;
        Ok(Shape::Repeat(Box::new(self.part(content, one)?), bounds))
    }
}
