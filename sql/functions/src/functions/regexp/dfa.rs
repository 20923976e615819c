//! Runs fragments of an NFA over a text, through a DFA that is built on demand.
//!
//! A DFA state is the set of NFA states that are active at a position, after following the edges that the conditions
//! there allow. The cache of states has a fixed size and starts over when it is full.

use std::collections::HashMap;
use std::rc::Rc;

use super::characters::Class;
use super::nfa::{Fragment, Label, Nfa, StateId};
use super::tree;
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::functions::STEPS_PER_CHECK;

type Result<T> = std::result::Result<T, Error>;

/// Small enough that the states fit a [`DfaId`].
const CACHE_BYTES_MAX: usize = 512 << 10;
/// The table of transitions other than by ASCII characters has 2 to the power of this many slots.
const SLOT_BITS: u32 = 10;
/// Back references need backtracking, which may take this many steps, and this many more for each byte of text.
const BACKTRACKING_STEPS: (usize, usize) = (1 << 30, 256);

const TEXT_EDGES: u64 = 1 << tree::TEXT_START | 1 << tree::TEXT_END;
const WORD_EDGES: u64 = 1 << tree::WORD_START | 1 << tree::WORD_END | 1 << tree::WORD_BOUNDARY;

type DfaId = u16;
const UNKNOWN: DfaId = DfaId::MAX;

/// One way of running a fragment.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Run {
    entry: StateId,
    exit: StateId,
    is_backward: bool,
    /// A match may begin at any position that the run passes.
    is_unanchored: bool,
}

impl Run {
    pub fn forward(fragment: Fragment) -> Run {
        Run { entry: fragment.first, exit: fragment.last, is_backward: false, is_unanchored: false }
    }

    pub fn backward(fragment: Fragment) -> Run {
        Run { entry: fragment.last, exit: fragment.first, is_backward: true, is_unanchored: false }
    }

    pub fn unanchored(self) -> Run {
        Run { is_unanchored: true, ..self }
    }

    /// Identifies the run's first state among the transitions. NFA states have fewer than 30 bits.
    fn key(self) -> u64 {
        let flags = u64::from(self.is_backward) << 1 | u64::from(self.is_unanchored);
        1 << 63 | u64::from(self.entry) << 32 | u64::from(self.exit) << 2 | flags
    }
}

struct State {
    /// The active NFA states that can consume a character, and the exit if it is active. Sorted.
    members: Rc<[StateId]>,
    is_match: bool,
    is_dead: bool,
    /// The successors by ASCII characters, at positions where no condition holds.
    by_ascii: [DfaId; 128],
}

/// The cached states and transitions of one NFA.
pub(super) struct Dfa {
    states: Vec<State>,
    ids: HashMap<(Run, Rc<[StateId]>), DfaId>,
    /// A direct-mapped cache: the source and character, the conditions at the target, and the target.
    slots: Vec<(u64, u64, DfaId)>,
    bytes: usize,
    /// For each NFA state, the last closure that reached it.
    visited: Vec<u64>,
    closures: u64,
}

impl Dfa {
    pub fn new(nfa: &Nfa) -> Dfa {
        let (slots, visited) = (vec![(0, 0, UNKNOWN); 1 << SLOT_BITS], vec![0; nfa.states]);
        Dfa { states: Vec::new(), ids: HashMap::new(), slots, bytes: 0, visited, closures: 0 }
    }

    /// Empties the cache but for one state, and returns that state's new id.
    fn clear_except(&mut self, run: Run, kept: Option<DfaId>) -> Option<DfaId> {
        let members = kept.map(|id| self.states[usize::from(id)].members.to_vec());
        self.states.clear();
        self.ids.clear();
        self.slots.fill((0, 0, UNKNOWN));
        self.bytes = 0;
        members.map(|members| self.intern(run, members))
    }

    fn intern(&mut self, run: Run, members: Vec<StateId>) -> DfaId {
        let members: Rc<[StateId]> = members.into();
        *self.ids.entry((run, members.clone())).or_insert_with(|| {
            self.bytes += size_of::<State>() + size_of_val(&*members);
            let (is_match, is_dead) = (members.contains(&run.exit), members.is_empty() && !run.is_unanchored);
            self.states.push(State { members, is_match, is_dead, by_ascii: [UNKNOWN; 128] });
            (self.states.len() - 1) as DfaId
        })
    }
}

/// A set of byte offsets in a text.
pub(super) struct Positions(Vec<u64>);

impl Positions {
    fn contains(&self, at: usize) -> bool {
        self.0[at / 64] >> (at % 64) & 1 == 1
    }

    /// The first position that is not before `from`.
    pub fn first_from(&self, from: usize) -> Option<usize> {
        (from / 64..self.0.len()).find_map(|word| {
            let bits = if word == from / 64 { self.0[word] >> (from % 64) << (from % 64) } else { self.0[word] };
            (bits != 0).then(|| word * 64 + bits.trailing_zeros() as usize)
        })
    }
}

/// Runs one NFA over one text.
pub(super) struct Scanner<'a> {
    pub nfa: &'a Nfa,
    pub text: &'a str,
    dfa: &'a mut Dfa,
    /// The positions at which each lookaround's content matches.
    lookarounds: Vec<Positions>,
    steps: usize,
    next_check: usize,
}

impl<'a> Scanner<'a> {
    pub fn new(nfa: &'a Nfa, dfa: &'a mut Dfa, text: &'a str) -> Result<Scanner<'a>> {
        let mut scanner = Scanner { nfa, text, dfa, lookarounds: Vec::new(), steps: 0, next_check: STEPS_PER_CHECK };
        for &(fragment, is_behind) in &nfa.lookarounds {
            let positions = scanner.all_match_positions(if is_behind {
                Run::forward(fragment)
            } else {
                Run::backward(fragment)
            })?;
            scanner.lookarounds.push(positions);
        }
        Ok(scanner)
    }

    /// Accounts for work, and periodically checks for an interrupt.
    #[inline]
    pub fn count_steps(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps < self.next_check { Ok(()) } else { self.check_limits() }
    }

    #[cold]
    fn check_limits(&mut self) -> Result<()> {
        self.next_check = self.steps + STEPS_PER_CHECK;
        let limit = BACKTRACKING_STEPS.0 + BACKTRACKING_STEPS.1 * self.text.len();
        if self.nfa.root.traits.has_backrefs && self.steps > limit {
            let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "regular expression needs too much backtracking");
            return Err(error.with_hint("Restrict what the groups of its back references can match."));
        }
        quorate_budget::check()?;
        check_interrupt()
    }

    /// In one pass, all positions where a match ends, or for a backward run where one begins.
    pub fn all_match_positions(&mut self, run: Run) -> Result<Positions> {
        let length = self.text.len();
        quorate_budget::admit(length / 8)?;
        let mut bits = vec![0; length / 64 + 1];
        let (from, to) = if run.is_backward { (length, 0) } else { (0, length) };
        self.scan(run.unanchored(), from, to, |at| {
            bits[at / 64] |= 1 << (at % 64);
            true
        })?;
        Ok(Positions(bits))
    }

    /// Runs from one position up to another. Calls `found` at each match for as long as that returns true.
    pub fn scan(&mut self, run: Run, from: usize, to: usize, mut found: impl FnMut(usize) -> bool) -> Result<()> {
        let text = self.text;
        let mut chars = if run.is_backward { text[to..from].chars() } else { text[from..to].chars() };
        let mut at = from;
        let mut id = self.transition(run, None, self.conditions_at(at))?;
        loop {
            self.count_steps(1)?;
            let state = &self.dfa.states[usize::from(id)];
            if state.is_dead || (state.is_match && !found(at)) {
                return Ok(());
            }
            let Some(c) = (if run.is_backward { chars.next_back() } else { chars.next() }) else { return Ok(()) };
            at = if run.is_backward { at - c.len_utf8() } else { at + c.len_utf8() };
            let conditions = self.conditions_at(at);
            id = match state.by_ascii.get(c as usize) {
                Some(&next) if next != UNKNOWN && conditions == 0 => next,
                _ => self.transition(run, Some((id, c)), conditions)?,
            };
        }
    }

    /// A bit for each condition that holds at a position and that the NFA tests.
    #[inline]
    fn conditions_at(&self, at: usize) -> u64 {
        let tested = self.nfa.conditions;
        let edges = u64::from(at == 0) << tree::TEXT_START | u64::from(at == self.text.len()) << tree::TEXT_END;
        if tested & !TEXT_EDGES == 0 { edges & tested } else { (edges | self.inner_conditions_at(at)) & tested }
    }

    fn inner_conditions_at(&self, at: usize) -> u64 {
        let (before, after) = (self.text[..at].chars().next_back(), self.text[at..].chars().next());
        let mut bits = u64::from(before.is_none_or(|c| c == '\n')) << tree::LINE_START
            | u64::from(after.is_none_or(|c| c == '\n')) << tree::LINE_END;
        if self.nfa.conditions & WORD_EDGES != 0 {
            let [before, after] = [before, after].map(|c| c.is_some_and(|c| Class::Word.contains(c, self.nfa.ctype)));
            if before != after {
                bits |= 1 << tree::WORD_BOUNDARY | 1 << if after { tree::WORD_START } else { tree::WORD_END };
            }
        }
        for (positions, condition) in self.lookarounds.iter().zip(tree::FIRST_LOOKAROUND..) {
            bits |= u64::from(positions.contains(at)) << condition;
        }
        bits
    }

    /// The state after consuming a character in another one, or without `step` the run's first state.
    fn transition(&mut self, run: Run, mut step: Option<(DfaId, char)>, conditions: u64) -> Result<DfaId> {
        let locate = |step: Option<(DfaId, char)>| {
            let key = step.map_or(run.key(), |(id, c)| u64::from(id) << 32 | u64::from(c));
            let hash = (key ^ conditions.rotate_left(22)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            (key, (hash >> (64 - SLOT_BITS)) as usize)
        };
        let (key, slot) = locate(step);
        let (cached_key, cached_conditions, cached) = self.dfa.slots[slot];
        if (cached_key, cached_conditions) == (key, conditions) && cached != UNKNOWN {
            return Ok(cached);
        }
        if self.dfa.bytes > CACHE_BYTES_MAX {
            step = self.dfa.clear_except(run, step.map(|(id, _)| id)).zip(step.map(|(_, c)| c));
        }
        let members = self.successors(run, step, conditions)?;
        let target = self.dfa.intern(run, members);
        match step {
            Some((id, c)) if c.is_ascii() && conditions == 0 => {
                self.dfa.states[usize::from(id)].by_ascii[c as usize] = target;
            }
            _ => {
                let (key, slot) = locate(step);
                self.dfa.slots[slot] = (key, conditions, target);
            }
        }
        Ok(target)
    }

    /// Computes a transition's target from the NFA.
    fn successors(&mut self, run: Run, step: Option<(DfaId, char)>, conditions: u64) -> Result<Vec<StateId>> {
        let (nfa, dfa) = (self.nfa, &mut *self.dfa);
        let edges = if run.is_backward { &nfa.backward } else { &nfa.forward };
        let edges_of = |state: StateId| if state == run.exit { &[][..] } else { edges.of(state) };
        let (mut pending, mut members, mut work) = (Vec::new(), Vec::new(), 0);
        if step.is_none() || run.is_unanchored {
            pending.push(run.entry);
        }
        if let Some((id, c)) = step {
            for &(label, target) in dfa.states[usize::from(id)].members.iter().flat_map(|state| edges_of(*state)) {
                work += 1;
                match label {
                    Label::Char(set) if nfa.sets[set as usize].contains(c, nfa.ctype) => pending.push(target),
                    Label::AnyChar => pending.push(target),
                    _ => {}
                }
            }
        }
        dfa.closures += 1;
        while let Some(state) = pending.pop() {
            if std::mem::replace(&mut dfa.visited[state as usize], dfa.closures) == dfa.closures {
                continue;
            }
            let mut is_member = state == run.exit;
            for &(label, target) in edges_of(state) {
                work += 1;
                match label {
                    Label::Char(_) | Label::AnyChar => is_member = true,
                    Label::Constraint(condition, value) if (conditions >> condition & 1 == 1) != value => {}
                    Label::Constraint(..) | Label::Empty => pending.push(target),
                }
            }
            if is_member {
                members.push(state);
            }
        }
        members.sort_unstable();
        self.count_steps(4 * work)?;
        Ok(members)
    }
}
