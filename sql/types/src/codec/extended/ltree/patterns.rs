//! `lquery` and `ltxtquery`, and how they match a path. Matching never backtracks.

use std::fmt::{self, Write as _};

use bytes::{BufMut as _, BytesMut};

use super::{LabelPath, MAX_LEVELS, Scanner, send_text, versioned_text};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::extended::Encoding;
use crate::extended::citext::lower_of;
use crate::format::{FormatSettings, utf8};
use crate::types::{Extended, Type};
use crate::value::Datum;

/// The deepest nesting of operators in an `ltxtquery`, which is walked by recursion.
const MAX_DEPTH: usize = 200;

/// A label with its modifiers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Word {
    text: String,
    /// `%`: its parts between underscores are matched one by one.
    by_parts: bool,
    /// `@`
    ignores_case: bool,
    /// `*`
    is_prefix: bool,
}

impl Word {
    fn read(scanner: &mut Scanner<'_>) -> Result<Word, Error> {
        let text = scanner.label()?.to_owned();
        let modifiers = scanner.take_while(|it| matches!(it, '%' | '@' | '*'));
        let [by_parts, ignores_case, is_prefix] = ['%', '@', '*'].map(|it| modifiers.contains(it));
        Ok(Word { text, by_parts, ignores_case, is_prefix })
    }

    fn matches(&self, label: &str) -> bool {
        let is_like = |wanted: &str, found: &str| {
            let fold = |it| if self.ignores_case { lower_of(it) } else { it };
            let mut rest = found.chars().map(fold);
            wanted.chars().all(|it| rest.next() == Some(fold(it))) && (self.is_prefix || rest.next().is_none())
        };
        if !self.by_parts {
            return is_like(&self.text, label);
        }
        let mut wanted = self.text.split('_').filter(|part| !part.is_empty());
        wanted.all(|part| label.split('_').any(|found| is_like(part, found)))
    }
}

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        let modifiers = [(self.by_parts, '%'), (self.ignores_case, '@'), (self.is_prefix, '*')];
        modifiers.into_iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, it)| f.write_char(it))
    }
}

/// One item of an `lquery`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Level {
    /// None for `*`.
    alternatives: Vec<Word>,
    is_negated: bool,
    /// The least and the greatest number of labels, as written.
    count: Option<(usize, usize)>,
}

impl Level {
    fn read(scanner: &mut Scanner<'_>) -> Result<Level, Error> {
        let (mut alternatives, mut is_negated) = (Vec::new(), false);
        if !scanner.take('*') {
            is_negated = scanner.take('!');
            while alternatives.is_empty() || scanner.take('|') {
                alternatives.push(Word::read(scanner)?);
            }
        }
        let count = scanner.take('{').then(|| Level::read_count(scanner)).transpose()?;
        let count = count.filter(|count| !alternatives.is_empty() || *count != (0, MAX_LEVELS));
        Ok(Level { alternatives, is_negated, count })
    }

    fn read_count(scanner: &mut Scanner<'_>) -> Result<(usize, usize), Error> {
        let number = |scanner: &mut Scanner<'_>| match scanner.take_while(|it| it.is_ascii_digit()) {
            "" => Ok(None),
            digits => digits.parse::<u16>().map(|it| Some(usize::from(it))).map_err(|_| {
                Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "lquery syntax error")
                    .with_detail(format!("A limit cannot exceed {MAX_LEVELS}."))
            }),
        };
        let low = number(scanner)?;
        let high = if scanner.take(',') { number(scanner)?.or(Some(MAX_LEVELS)) } else { low };
        match (low.unwrap_or(0), high) {
            (low, Some(high)) if low > high => Err(Error::syntax("lquery syntax error")
                .with_detail(format!("Low limit ({low}) is greater than high limit ({high})."))),
            (low, Some(high)) if scanner.take('}') => Ok((low, high)),
            _ => Err(scanner.error()),
        }
    }

    fn matches(&self, label: &str) -> bool {
        self.alternatives.is_empty() || self.alternatives.iter().any(|word| word.matches(label)) != self.is_negated
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.alternatives.is_empty() { "*" } else { ["", "!"][usize::from(self.is_negated)] })?;
        f.write_str(&Vec::from_iter(self.alternatives.iter().map(Word::to_string)).join("|"))?;
        match self.count {
            None => Ok(()),
            Some((low, high)) if low == high => write!(f, "{{{low}}}"),
            Some((0, MAX_LEVELS)) => f.write_str("{,}"),
            Some((0, high)) => write!(f, "{{,{high}}}"),
            Some((low, MAX_LEVELS)) => write!(f, "{{{low},}}"),
            Some((low, high)) => write!(f, "{{{low},{high}}}"),
        }
    }
}

/// A value of type `lquery`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PathPattern(Vec<Level>);

impl PathPattern {
    fn read(text: &str) -> Result<PathPattern, Error> {
        Scanner::new(text, Extended::Lquery).levels(Level::read).map(PathPattern)
    }

    /// Whether it matches the whole path.
    ///
    /// # Errors
    /// 57014.
    pub fn matches(&self, path: &LabelPath) -> Result<bool, Error> {
        let labels = Vec::from_iter(path.labels());
        // By position: the number of earlier positions at which a match of the levels so far can end.
        let mut ends_before = vec![1; labels.len() + 2];
        ends_before[0] = 0;
        for level in &self.0 {
            check_interrupt()?;
            let (low, high) =
                level.count.unwrap_or(if level.alternatives.is_empty() { (0, MAX_LEVELS) } else { (1, 1) });
            let (mut next, mut run) = (vec![0; ends_before.len()], 0);
            for end in 0..=labels.len() {
                run = if end > 0 && level.matches(labels[end - 1]) { run + 1 } else { 0 };
                let longest = high.min(run);
                let can_end = low <= longest && ends_before[end - low + 1] > ends_before[end - longest];
                next[end + 1] = next[end] + usize::from(can_end);
            }
            ends_before = next;
        }
        Ok(ends_before[labels.len() + 1] > ends_before[labels.len()])
    }
}

impl fmt::Display for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(Level::to_string)).join("."))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Condition {
    Word(Word),
    Not(Box<Condition>),
    All(Vec<Condition>),
    Any(Vec<Condition>),
}

fn take_operator(scanner: &mut Scanner<'_>, operator: char) -> bool {
    scanner.take_while(char::is_whitespace);
    scanner.take(operator)
}

impl Condition {
    fn read_any(scanner: &mut Scanner<'_>, depth: usize) -> Result<Condition, Error> {
        let mut any = Vec::new();
        while any.is_empty() || take_operator(scanner, '|') {
            let mut all = Vec::new();
            while all.is_empty() || take_operator(scanner, '&') {
                match Condition::read_operand(scanner, depth + 1)? {
                    Condition::All(nested) => all.extend(nested),
                    operand => all.push(operand),
                }
            }
            any.push(if all.len() == 1 { all.remove(0) } else { Condition::All(all) });
        }
        Ok(if any.len() == 1 { any.remove(0) } else { Condition::Any(any) })
    }

    fn read_operand(scanner: &mut Scanner<'_>, depth: usize) -> Result<Condition, Error> {
        if depth > MAX_DEPTH {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "ltxtquery is nested too deeply"));
        }
        if take_operator(scanner, '!') {
            return Ok(Condition::Not(Box::new(Condition::read_operand(scanner, depth + 1)?)));
        }
        if !scanner.take('(') {
            return Word::read(scanner).map(Condition::Word);
        }
        let inner = Condition::read_any(scanner, depth)?;
        if take_operator(scanner, ')') { Ok(inner) } else { Err(scanner.error()) }
    }

    fn holds(&self, path: &LabelPath) -> bool {
        match self {
            Condition::Word(word) => path.labels().any(|label| word.matches(label)),
            Condition::Not(inner) => !inner.holds(path),
            Condition::All(all) => all.iter().all(|it| it.holds(path)),
            Condition::Any(any) => any.iter().any(|it| it.holds(path)),
        }
    }

    fn show(&self, is_outermost: bool) -> String {
        let list = |items: &[Condition], between| Vec::from_iter(items.iter().map(|it| it.show(false))).join(between);
        match self {
            Condition::Word(word) => word.to_string(),
            Condition::Not(inner) if matches!(**inner, Condition::Word(_)) => format!("!{}", inner.show(true)),
            Condition::Not(inner) => format!("!( {} )", inner.show(true)),
            Condition::All(all) => list(all, " & "),
            Condition::Any(any) if is_outermost => list(any, " | "),
            Condition::Any(any) => format!("( {} )", list(any, " | ")),
        }
    }
}

/// A value of type `ltxtquery`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WordPattern(Condition);

impl WordPattern {
    fn read(text: &str) -> Result<WordPattern, Error> {
        quorate_budget::admit(text.len() * size_of::<Condition>())?;
        let mut scanner = Scanner::new(text, Extended::LtxtQuery);
        let condition = Condition::read_any(&mut scanner, 0)?;
        if !scanner.rest.is_empty() {
            return Err(scanner.error());
        }
        // The stored text may have more parentheses, and must be readable too.
        Condition::read_any(&mut Scanner::new(&condition.show(true), Extended::LtxtQuery), 0).map(WordPattern)
    }

    /// Whether the labels of the path, in any order, satisfy it.
    pub fn matches(&self, path: &LabelPath) -> bool {
        self.0.holds(path)
    }
}

impl fmt::Display for WordPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.show(true))
    }
}

/// All formats of a pattern are its text. SQL cannot compare patterns, so their keys have no order.
macro_rules! stored_as_text {
    ($pattern:ident, $kind:ident) => {
        impl Datum for $pattern {
            fn ty(&self) -> Type {
                Extended::$kind.ty()
            }

            fn memory(&self) -> usize {
                size_of::<Self>() + 16 * self.to_string().len()
            }
        }

        impl Encoding for $pattern {
            fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
                Self::read(text)
            }

            fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
                out.put_slice(self.to_string().as_bytes());
            }

            fn receive(bytes: &[u8], _: &Type) -> Result<Self, Error> {
                Self::read(versioned_text(bytes)?)
            }

            fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
                send_text(&self.to_string(), out)
            }

            fn read_key(bytes: &[u8], _: &Type) -> Result<Self, Error> {
                Self::read(utf8(bytes)?)
            }

            fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
                out.extend_from_slice(self.to_string().as_bytes());
                Ok(())
            }
        }
    };
}

stored_as_text!(PathPattern, Lquery);
stored_as_text!(WordPattern, LtxtQuery);
