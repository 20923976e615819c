//! Finds matches, and divides them among the groups by PostgreSQL's rules.
//!
//! The match is the leftmost one, and of those the longest, or the shortest if the pattern prefers that. Then each
//! part, from left to right, takes the longest or shortest text that lets the remaining parts match.

use std::collections::HashSet;
use std::ops::Range;

use super::characters::cases;
use super::dfa::{Positions, Run, Scanner};
use super::nfa::{Fragment, Part, Shape};
use super::tree::Bounds;
use crate::error::Error;

type Result<T> = std::result::Result<T, Error>;

/// The byte ranges of a match and of its groups, from group 1 on.
pub(super) struct Match {
    pub whole: Range<usize>,
    pub groups: Vec<Option<Range<usize>>>,
}

/// The cost of one attempt to divide a text, in scanned characters.
const DISSECT_STEPS: usize = 32;
/// Dissecting recurses into nested groups. When less stack than this is left, it grows by [`STACK_MORE`].
const STACK_LEFT: usize = 64 << 10;
const STACK_MORE: usize = 1 << 20;

/// The searches of one pattern in one text.
pub(super) struct Search<'a> {
    scanner: Scanner<'a>,
    /// The positions at which the NFA finds a match beginning.
    starts: Option<Positions>,
    groups: Vec<Option<Range<usize>>>,
}

impl<'a> Search<'a> {
    pub fn new(scanner: Scanner<'a>) -> Search<'a> {
        Search { scanner, starts: None, groups: Vec::new() }
    }

    pub fn is_match(&mut self) -> Result<bool> {
        let nfa = self.scanner.nfa;
        if nfa.root.traits.has_backrefs {
            return Ok(self.find(0, false)?.is_some());
        }
        let (run, mut is_found) = (Run::forward(nfa.root.fragment), false);
        self.scanner.scan(if nfa.is_anchored { run } else { run.unanchored() }, 0, self.scanner.text.len(), |_| {
            is_found = true;
            false
        })?;
        Ok(is_found)
    }

    /// The first match that does not begin before the byte `from`. Its groups may be missing unless they are wanted.
    pub fn find(&mut self, mut from: usize, wants_groups: bool) -> Result<Option<Match>> {
        let (nfa, length) = (self.scanner.nfa, self.scanner.text.len());
        let root = &nfa.root;
        if wants_groups || root.traits.has_backrefs {
            self.scanner.count_steps(nfa.group_count)?;
            self.groups = vec![None; nfa.group_count];
        }
        let origin = from;
        while let Some(start) = self.next_start(from)? {
            if root.traits.has_backrefs && start == length && !self.reaches_text_end(origin)? {
                break;
            }
            let ends = if root.traits.has_backrefs {
                self.ends(root, start, length)?
            } else {
                Vec::from_iter(self.best_end(root, start, start..length + 1)?)
            };
            for end in order_by_preference(ends, root).into_iter().rev() {
                if !(wants_groups || root.traits.has_backrefs) || self.redissect(root, start..end)? {
                    return Ok(Some(Match { whole: start..end, groups: std::mem::take(&mut self.groups) }));
                }
            }
            from = start + 1;
        }
        Ok(None)
    }

    /// With back references, PostgreSQL searches window by window, each up to the next end that the NFA allows. It
    /// stops if a window would begin at the end of the text, and then misses an empty match there.
    fn reaches_text_end(&mut self, mut from: usize) -> Result<bool> {
        let (text, run) = (self.scanner.text, Run::forward(self.scanner.nfa.root.fragment).unanchored());
        loop {
            let mut close = text.len();
            self.scanner.scan(run, from, text.len(), |end| {
                close = end;
                false
            })?;
            from = text.ceil_char_boundary(close + 1);
            if from == text.len() {
                return Ok(close == text.len());
            }
        }
    }

    fn next_start(&mut self, from: usize) -> Result<Option<usize>> {
        let nfa = self.scanner.nfa;
        if nfa.is_anchored {
            return Ok((from == 0).then_some(0));
        }
        if self.starts.is_none() {
            self.starts = Some(self.scanner.all_match_positions(Run::backward(nfa.root.fragment))?);
        }
        Ok(self.starts.as_ref().and_then(|starts| starts.first_from(from)))
    }

    /// All positions up to `limit` at which a part that begins at `start` can end, in ascending order.
    fn ends(&mut self, part: &Part, start: usize, limit: usize) -> Result<Vec<usize>> {
        let mut ends = Vec::new();
        self.scanner.scan(Run::forward(part.fragment), start, limit, |end| {
            ends.push(end);
            true
        })?;
        Ok(ends)
    }

    /// The end that a part prefers among those `allowed`.
    fn best_end(&mut self, part: &Part, start: usize, allowed: Range<usize>) -> Result<Option<usize>> {
        let mut best = None;
        if !allowed.is_empty() {
            let limit = self.scanner.text.floor_char_boundary(allowed.end - 1);
            self.scanner.scan(Run::forward(part.fragment), start, limit, |end| {
                best = Some(end).filter(|end| *end >= allowed.start);
                best.is_none() || !part.prefers_shortest()
            })?;
        }
        Ok(best)
    }

    /// Like [`Search::dissect`], after forgetting the groups of an earlier attempt.
    fn redissect(&mut self, part: &Part, range: Range<usize>) -> Result<bool> {
        self.clear_groups(part)?;
        let fits = self.dissect(part, range)?;
        if !fits {
            self.clear_groups(part)?;
        }
        Ok(fits)
    }

    fn clear_groups(&mut self, part: &Part) -> Result<()> {
        part.groups.clone().for_each(|number| self.groups[number - 1] = None);
        self.scanner.count_steps(part.groups.len())
    }

    /// Sets the groups of a part whose fragment accepts `range`. False if its back references cannot be satisfied.
    fn dissect(&mut self, part: &Part, range: Range<usize>) -> Result<bool> {
        self.scanner.count_steps(DISSECT_STEPS)?;
        stacker::maybe_grow(STACK_LEFT, STACK_MORE, || self.dissect_by_shape(part, range))
    }

    fn dissect_by_shape(&mut self, part: &Part, range: Range<usize>) -> Result<bool> {
        match &part.shape {
            Shape::Plain => Ok(true),
            Shape::Group(number, content) => {
                let fits = self.dissect(content, range.clone())?;
                self.groups[number - 1] = fits.then_some(range);
                Ok(fits)
            }
            Shape::Backref(number, bounds) => self.repeats_group(*number, *bounds, range),
            Shape::Sequence(parts) => self.dissect_sequence(parts, part, range),
            Shape::Repeat(content, bounds) => self.dissect_repeat(content, *bounds, range),
            Shape::Alternation(branches) => {
                for branch in branches {
                    let is_accepted = self.best_end(branch, range.start, range.end..range.end + 1)?.is_some();
                    if is_accepted && self.redissect(branch, range.clone())? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
        }
    }

    fn repeats_group(&mut self, number: usize, bounds: Bounds, range: Range<usize>) -> Result<bool> {
        let Some(group) = self.groups[number - 1].clone() else { return Ok(false) };
        self.scanner.count_steps(group.len() + range.len())?;
        let (nfa, group, text) = (self.scanner.nfa, &self.scanner.text[group], &self.scanner.text[range]);
        if group.is_empty() {
            return Ok(text.is_empty());
        }
        let (unit, length) = (group.chars().count(), text.chars().count());
        let is_same = |(a, b)| a == b || (nfa.ignores_case && cases(a, nfa.ctype)[0] == cases(b, nfa.ctype)[0]);
        Ok(length.is_multiple_of(unit)
            && (bounds.min..=bounds.max.unwrap_or(usize::MAX)).contains(&(length / unit))
            && text.chars().zip(group.chars().cycle()).all(is_same))
    }

    /// The positions where `part` can end so that the rest of `sequence` accepts the rest of `range`.
    fn splits(&mut self, part: &Part, sequence: &Part, range: Range<usize>) -> Result<Vec<usize>> {
        if part.fragment.last == sequence.fragment.last {
            return Ok(vec![range.end]);
        }
        let mut ends = self.ends(part, range.start, range.end)?;
        let Some(&lowest) = ends.first() else { return Ok(ends) };
        let (rest, mut splits) = (Fragment { first: part.fragment.last, ..sequence.fragment }, Vec::new());
        self.scanner.scan(Run::backward(rest), range.end, lowest, |start| {
            while ends.pop_if(|end| *end > start).is_some() {}
            splits.extend(ends.pop_if(|end| *end == start));
            true
        })?;
        splits.reverse();
        let mut splits = order_by_preference(splits, part);
        if !sequence.traits.has_backrefs {
            splits = Vec::from_iter(splits.pop());
        }
        Ok(splits)
    }

    fn dissect_sequence(&mut self, parts: &[Part], sequence: &Part, range: Range<usize>) -> Result<bool> {
        // For each part so far: its start, and the ends that have not been tried.
        let mut choices = vec![(range.start, self.splits(&parts[0], sequence, range.clone())?)];
        while let Some((start, ends)) = choices.last_mut() {
            let (start, end) = (*start, ends.pop());
            let part = &parts[choices.len() - 1];
            let Some(end) = end else {
                self.clear_groups(part)?;
                choices.pop();
                continue;
            };
            if self.redissect(part, start..end)? {
                let Some(next) = parts.get(choices.len()) else { return Ok(true) };
                choices.push((end, self.splits(next, sequence, end..range.end)?));
            }
        }
        Ok(false)
    }

    /// Each repetition takes what its content prefers. One is empty only if that is needed to reach the minimum.
    fn dissect_repeat(&mut self, content: &Part, bounds: Bounds, range: Range<usize>) -> Result<bool> {
        let allows_none = bounds.min == 0 && range.is_empty();
        if allows_none && content.prefers_shortest() {
            return Ok(true);
        }
        let needed = bounds.min.max(1);
        // Without a maximum, all repetitions from the minimum on are alike.
        let attempt = |start: usize, number: usize| (start, number.min(bounds.max.unwrap_or(needed)));
        let (mut starts, mut failed) = (vec![range.start], HashSet::new());
        // The end that was last tried for the current repetition.
        let mut tried = None;
        while let Some(&start) = starts.last() {
            self.scanner.count_steps(DISSECT_STEPS)?;
            let number = starts.len();
            let missing = needed.saturating_sub(number);
            let may_be_empty = self.scanner.text[start..range.end].chars().nth(missing).is_none();
            let lowest = if bounds.max == Some(number) { range.end } else { start + usize::from(!may_be_empty) };
            let allowed = match tried {
                None => lowest..range.end + 1,
                Some(tried) if content.prefers_shortest() => tried + 1..range.end + 1,
                Some(tried) => lowest..tried,
            };
            let Some(end) = self.best_end(content, start, allowed)? else {
                failed.insert(attempt(start, number));
                tried = starts.pop();
                continue;
            };
            tried = Some(end);
            if end == range.end {
                if missing == 0 && self.redissect(content, start..end)? {
                    return Ok(true);
                }
            } else if !failed.contains(&attempt(end, number + 1))
                && (!content.traits.has_backrefs || self.redissect(content, start..end)?)
            {
                starts.push(end);
                tried = None;
            }
        }
        Ok(allows_none)
    }
}

/// Orders ascending ends so that the one that a part prefers is last.
fn order_by_preference(mut ends: Vec<usize>, part: &Part) -> Vec<usize> {
    if part.prefers_shortest() {
        ends.reverse();
    }
    ends
}
