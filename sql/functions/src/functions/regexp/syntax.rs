//! The parser for PostgreSQL's advanced, extended and basic regular expressions.

mod brackets;
mod escapes;

use std::rc::Rc;

use self::escapes::Escape;
use super::characters::{CharSet, Class};
use super::options::{Flavor, Options};
use super::tree::{self, Bounds, Condition, Kind, Lookaround, Node, Preference, Tree};
use crate::databases::Ctype;
use crate::error::{Error, SqlState};

type Result<T> = std::result::Result<T, Error>;

/// Every pass over the tree recurses, so this bounds their stack.
const NESTING_MAX: usize = 250;
const ATOMS_MAX: usize = 200_000;
const REPETITIONS_MAX: usize = 255;
/// Each takes a bit of the 64 that describe a position.
const LOOKAROUNDS_MAX: usize = 56;

const UNBALANCED: &str = "parentheses () not balanced";
const NO_OPERAND: &str = "quantifier operand invalid";
const BAD_ESCAPE: &str = "invalid escape \\ sequence";
pub(super) const BAD_CLASS: &str = "invalid character class";
const BAD_COUNT: &str = "invalid repetition count(s)";

#[cold]
pub(super) fn invalid(reason: &str) -> Error {
    Error::new(SqlState::INVALID_REGULAR_EXPRESSION, format!("invalid regular expression: {reason}"))
}

#[cold]
pub(super) fn too_complex(detail: String) -> Error {
    invalid("regular expression is too complex").with_detail(detail).with_hint("Split it into several patterns.")
}

/// Parses a pattern whose prefixes have been read.
pub(super) fn parse(pattern: &str, options: Options, ctype: Ctype) -> Result<Tree> {
    let mut parser = Parser {
        rest: pattern,
        options,
        ctype,
        sets: Vec::new(),
        groups: Vec::new(),
        lookarounds: Vec::new(),
        depth: 0,
        atoms: 0,
        is_in_lookaround: false,
    };
    let root = if options.flavor == Flavor::Literal {
        Kind::Sequence(pattern.chars().map(|c| parser.literal(c.into())).collect::<Result<_>>()?).into()
    } else {
        parser.alternation()?
    };
    let Parser { sets, groups, lookarounds, .. } = parser;
    Ok(Tree { root, sets, groups: groups.into_iter().flatten().collect(), lookarounds })
}

struct Parser<'a> {
    rest: &'a str,
    options: Options,
    ctype: Ctype,
    sets: Vec<CharSet>,
    /// `None` while a group is open.
    groups: Vec<Option<Rc<Node>>>,
    lookarounds: Vec<Lookaround>,
    depth: usize,
    atoms: usize,
    is_in_lookaround: bool,
}

impl Parser<'_> {
    fn is(&self, flavor: Flavor) -> bool {
        self.options.flavor == flavor
    }

    fn folding(&self) -> Option<Ctype> {
        self.options.ignores_case.then_some(self.ctype)
    }

    fn next_char(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    fn eat(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest).is_some()
    }

    fn skip_past(&mut self, end: char) {
        self.rest = self.rest.split_once(end).map_or("", |(_, rest)| rest);
    }

    /// Skips white space and `#` comments, if the syntax is expanded.
    fn skip_space(&mut self) {
        while self.options.is_expanded {
            self.rest = self.rest.trim_start_matches(|c| Class::Space.contains(c, self.ctype));
            if !self.eat("#") {
                break;
            }
            self.skip_past('\n');
        }
    }

    fn skip_comments(&mut self) {
        self.skip_space();
        while self.is(Flavor::Advanced) && self.eat("(?#") {
            self.skip_past(')');
            self.skip_space();
        }
    }

    fn closing_parenthesis(&self) -> &'static str {
        if self.is(Flavor::Basic) { "\\)" } else { ")" }
    }

    fn alternation(&mut self) -> Result<Node> {
        let mut branches = vec![self.branch()?];
        while self.eat("|") {
            self.count_atom()?;
            branches.push(self.branch()?);
        }
        Ok(if branches.len() == 1 { branches.remove(0) } else { Kind::Alternation(branches).into() })
    }

    fn branch(&mut self) -> Result<Node> {
        let mut items = Vec::new();
        loop {
            self.skip_comments();
            let is_closed = self.depth > 0 && self.rest.starts_with(self.closing_parenthesis());
            if is_closed || self.rest.is_empty() || (self.rest.starts_with('|') && !self.is(Flavor::Basic)) {
                // PostgreSQL ignores `{1,1}` and `{1,1}?` on a branch's last group, unless that has a preference.
                if let Some(Node { kind: Kind::Repeat(content, Bounds::ONCE, _), traits }) = items.last_mut()
                    && content.traits.has_groups
                    && content.traits.preference.is_none()
                {
                    *traits = content.traits;
                }
                return Ok(Kind::Sequence(items).into());
            }
            self.count_atom()?;
            let atom = if self.is(Flavor::Basic) { self.basic_atom(&items)? } else { self.atom()? };
            let quantifier = if matches!(atom.kind, Kind::Constraint(..)) { None } else { self.quantifier()? };
            match quantifier {
                None => items.push(atom),
                Some((Bounds { max: Some(0), .. }, _)) => items.push(Kind::Sequence(Vec::new()).into()),
                Some((bounds, preference)) => items.push(Kind::Repeat(Box::new(atom), bounds, preference).into()),
            }
        }
    }

    fn count_atom(&mut self) -> Result<()> {
        self.atoms += 1;
        if self.atoms > ATOMS_MAX {
            return Err(too_complex("The pattern is too long.".to_owned()));
        }
        Ok(())
    }

    /// An atom or constraint of the advanced or extended grammar.
    fn atom(&mut self) -> Result<Node> {
        if self.eat_opening_brace() {
            return Err(invalid(NO_OPERAND));
        }
        match self.next_char().ok_or_else(|| invalid(NO_OPERAND))? {
            '*' | '+' | '?' => Err(invalid(NO_OPERAND)),
            '(' if self.is(Flavor::Advanced) && self.eat("?") => self.special_group(),
            '(' => self.group(),
            ')' if self.is(Flavor::Advanced) => Err(invalid(UNBALANCED)),
            '^' => Ok(self.anchor(tree::TEXT_START, tree::LINE_START)),
            '$' => Ok(self.anchor(tree::TEXT_END, tree::LINE_END)),
            '\\' if self.is(Flavor::Advanced) => self.escaped_atom(),
            other => self.common_atom(other),
        }
    }

    /// An atom or constraint of the basic grammar, in which `^`, `$` and `*` are special only in some positions.
    fn basic_atom(&mut self, before: &[Node]) -> Result<Node> {
        let is_first =
            matches!(before, [] | [Node { kind: Kind::Constraint(tree::TEXT_START | tree::LINE_START, _), .. }]);
        match self.next_char().ok_or_else(|| invalid(NO_OPERAND))? {
            '*' if !is_first => Err(invalid(NO_OPERAND)),
            '^' if before.is_empty() => Ok(self.anchor(tree::TEXT_START, tree::LINE_START)),
            '$' => {
                self.skip_space();
                if self.rest.is_empty() || self.rest.starts_with("\\)") {
                    return Ok(self.anchor(tree::TEXT_END, tree::LINE_END));
                }
                self.literal('$'.into())
            }
            '\\' => match self.next_char().ok_or_else(|| invalid(BAD_ESCAPE))? {
                '(' => self.group(),
                ')' => Err(invalid(UNBALANCED)),
                '{' => Err(invalid(NO_OPERAND)),
                '<' => Ok(Kind::Constraint(tree::WORD_START, true).into()),
                '>' => Ok(Kind::Constraint(tree::WORD_END, true).into()),
                digit @ '1'..='9' => self.backref(digit as usize - '0' as usize),
                other => self.literal(other.into()),
            },
            other => self.common_atom(other),
        }
    }

    fn common_atom(&mut self, first: char) -> Result<Node> {
        match first {
            '[' if self.eat("[:<:]]") => Ok(Kind::Constraint(tree::WORD_START, true).into()),
            '[' if self.eat("[:>:]]") => Ok(Kind::Constraint(tree::WORD_END, true).into()),
            '[' => {
                let is_negated = self.eat("^");
                let set = self.bracket_items()?;
                self.one_of(set, is_negated)
            }
            '.' => self.one_of(CharSet::default(), true),
            '\\' => {
                let escaped = self.next_char().ok_or_else(|| invalid(BAD_ESCAPE))?;
                self.literal(escaped.into())
            }
            other => self.literal(other.into()),
        }
    }

    fn escaped_atom(&mut self) -> Result<Node> {
        match self.escape()? {
            Escape::Char(code) => self.literal(code),
            Escape::Class(class, is_complemented) => {
                let mut set = CharSet::default();
                set.add_class(class, is_complemented);
                self.one_of(set, false)
            }
            Escape::Constraint(condition, value) => Ok(Kind::Constraint(condition, value).into()),
            Escape::Backref(group) => self.backref(group),
        }
    }

    fn anchor(&self, of_text: Condition, of_line: Condition) -> Node {
        Kind::Constraint(if self.options.anchors_at_newline { of_line } else { of_text }, true).into()
    }

    fn literal(&mut self, code: u32) -> Result<Node> {
        let mut set = CharSet::default();
        set.add_char(code, self.folding());
        self.one_of(set, false)
    }

    fn one_of(&mut self, mut set: CharSet, is_negated: bool) -> Result<Node> {
        if self.is(Flavor::Literal) {
            self.count_atom()?;
        }
        if is_negated && self.options.stops_at_newline {
            set.add_char('\n'.into(), None);
        }
        self.sets.push(set.finish(is_negated));
        Ok(Kind::Char(self.sets.len() - 1).into())
    }

    fn backref(&self, group: usize) -> Result<Node> {
        if self.is_in_lookaround || !matches!(self.groups.get(group - 1), Some(Some(_))) {
            return Err(invalid("invalid backreference number"));
        }
        Ok(Kind::Backref(group).into())
    }

    /// The content of parentheses, after the opening one.
    fn parenthesized(&mut self) -> Result<Node> {
        self.depth += 1;
        if self.depth > NESTING_MAX {
            return Err(too_complex(format!("Parentheses are nested more than {NESTING_MAX} levels deep.")));
        }
        let content = self.alternation()?;
        self.depth -= 1;
        if self.eat(self.closing_parenthesis()) { Ok(content) } else { Err(invalid(UNBALANCED)) }
    }

    fn group(&mut self) -> Result<Node> {
        if self.is_in_lookaround {
            return self.parenthesized();
        }
        self.groups.push(None);
        let number = self.groups.len();
        let content = Rc::new(self.parenthesized()?);
        self.groups[number - 1] = Some(content.clone());
        Ok(Kind::Group(number, content).into())
    }

    /// A non-capturing group or a lookaround, after `(?`.
    fn special_group(&mut self) -> Result<Node> {
        if self.eat(":") {
            return self.parenthesized();
        }
        let is_behind = self.eat("<");
        let is_positive = match self.next_char() {
            Some('=') => true,
            Some('!') => false,
            _ => return Err(invalid(NO_OPERAND)),
        };
        let outer = std::mem::replace(&mut self.is_in_lookaround, true);
        let content = self.parenthesized()?;
        self.is_in_lookaround = outer;
        if self.lookarounds.len() == LOOKAROUNDS_MAX {
            return Err(too_complex(format!("It has more than {LOOKAROUNDS_MAX} lookaround constraints.")));
        }
        let condition = tree::FIRST_LOOKAROUND + self.lookarounds.len() as Condition;
        self.lookarounds.push(Lookaround { content, is_behind });
        Ok(Kind::Constraint(condition, is_positive).into())
    }

    /// Consumes a `{` that opens bounds. Before anything but a digit it is an ordinary character.
    fn eat_opening_brace(&mut self) -> bool {
        let before = self.rest;
        if self.eat("{") {
            self.skip_space();
            if self.rest.starts_with(|c: char| c.is_ascii_digit()) {
                return true;
            }
        }
        self.rest = before;
        false
    }

    fn quantifier(&mut self) -> Result<Option<(Bounds, Option<Preference>)>> {
        self.skip_comments();
        let is_basic = self.is(Flavor::Basic);
        let opens_bounds = if is_basic { self.eat("\\{") } else { self.eat_opening_brace() };
        let (bounds, has_preference) = if opens_bounds {
            self.bounds()?
        } else if self.eat("*") {
            (Bounds::ANY, true)
        } else if !is_basic && self.eat("+") {
            (Bounds { min: 1, max: None }, true)
        } else if !is_basic && self.eat("?") {
            (Bounds { min: 0, max: Some(1) }, true)
        } else {
            return Ok(None);
        };
        let is_lazy = self.is(Flavor::Advanced) && self.eat("?");
        let preference = if is_lazy { Preference::Shortest } else { Preference::Longest };
        Ok(Some((bounds, has_preference.then_some(preference))))
    }

    /// The bounds after `{`, and whether they have a comma: `{m}` has no preference of its own.
    fn bounds(&mut self) -> Result<(Bounds, bool)> {
        let min = self.count()?.unwrap_or(0);
        let has_comma = self.eat(",");
        let max = if has_comma { self.count()? } else { Some(min) };
        if self.rest.is_empty() {
            return Err(invalid("braces {} not balanced"));
        }
        if !self.eat(if self.is(Flavor::Basic) { "\\}" } else { "}" }) || max.is_some_and(|max| max < min) {
            return Err(invalid(BAD_COUNT));
        }
        Ok((Bounds { min, max }, has_comma))
    }

    fn count(&mut self) -> Result<Option<usize>> {
        let mut count = None;
        loop {
            self.skip_space();
            let Some(digit) = self.digits(10, 1, 1) else { return Ok(count) };
            count = Some(count.unwrap_or(0) * 10 + digit as usize);
            if count > Some(REPETITIONS_MAX) {
                return Err(invalid(BAD_COUNT).with_hint(format!("A count can be at most {REPETITIONS_MAX}.")));
            }
        }
    }
}
