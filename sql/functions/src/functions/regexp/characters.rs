//! Sets of characters, and the named classes as glibc's `C.UTF-8` and `C` locales define them.

use std::sync::LazyLock;

use regex_syntax::hir::{self, HirKind};

use crate::cancel::check_interrupt;
use crate::databases::Ctype;
use crate::error::Error;
use crate::functions::strings::{lower_of, upper_of};
use crate::unicode;

/// No later character has a case.
const LAST_CASED: u32 = 0x1_e9ff;

/// Whether a character is a decimal digit in any script.
fn is_decimal(c: char) -> bool {
    static DIGITS: LazyLock<Vec<hir::ClassUnicodeRange>> =
        LazyLock::new(|| match regex_syntax::parse(r"\d").map(hir::Hir::into_kind) {
            Ok(HirKind::Class(hir::Class::Unicode(class))) => class.ranges().to_vec(),
            _ => unreachable!("regex-syntax is built with the Perl classes"),
        });
    unicode::is_numeric(c) && DIGITS.iter().any(|range| (range.start()..=range.end()).contains(&c))
}

/// A named class, such as `[:alpha:]`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Alnum,
    Alpha,
    Ascii,
    Blank,
    Cntrl,
    Digit,
    Graph,
    Lower,
    Print,
    Punct,
    Space,
    Upper,
    Word,
    Xdigit,
}

impl Class {
    pub fn named(name: &str) -> Option<Class> {
        Some(match name {
            "alnum" => Class::Alnum,
            "alpha" => Class::Alpha,
            "ascii" => Class::Ascii,
            "blank" => Class::Blank,
            "cntrl" => Class::Cntrl,
            "digit" => Class::Digit,
            "graph" => Class::Graph,
            "lower" => Class::Lower,
            "print" => Class::Print,
            "punct" => Class::Punct,
            "space" => Class::Space,
            "upper" => Class::Upper,
            "word" => Class::Word,
            "xdigit" => Class::Xdigit,
            _ => return None,
        })
    }

    pub fn contains(self, c: char, ctype: Ctype) -> bool {
        let is = |class: Class| class.contains(c, ctype);
        match self {
            Class::Cntrl => c.is_control(),
            _ if ctype == Ctype::Ascii && !c.is_ascii() => false,
            Class::Alnum => c.is_ascii_digit() || is(Class::Alpha),
            Class::Alpha => unicode::is_alphabetic(c) || (!c.is_ascii() && is_decimal(c)),
            Class::Ascii => c.is_ascii(),
            Class::Blank => matches!(c, ' ' | '\t'),
            Class::Digit => c.is_ascii_digit(),
            Class::Graph => is(Class::Print) && !is(Class::Space),
            Class::Lower => unicode::is_lowercase(c) || upper_of(c) != c,
            Class::Print => !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}'),
            Class::Punct => is(Class::Graph) && !is(Class::Alnum),
            Class::Space => c.is_whitespace() && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}'),
            Class::Upper => unicode::is_uppercase(c) || lower_of(c) != c,
            Class::Word => c == '_' || is(Class::Alnum),
            Class::Xdigit => c.is_ascii_hexdigit(),
        }
    }
}

/// The lower and upper case of a character.
pub(super) fn cases(c: char, ctype: Ctype) -> [char; 2] {
    match ctype {
        Ctype::Unicode => [lower_of(c), upper_of(c)],
        Ctype::Ascii => [c.to_ascii_lowercase(), c.to_ascii_uppercase()],
    }
}

/// The characters that one position of a pattern accepts. It holds code points, because an escape may name one that
/// is not a character.
#[derive(Default)]
pub(super) struct CharSet {
    /// Inclusive. Sorted and disjoint after [`CharSet::finish`].
    ranges: Vec<(u32, u32)>,
    /// Each class, and whether it is complemented.
    classes: Vec<(Class, bool)>,
    is_negated: bool,
}

impl CharSet {
    /// Adds a character, or with `folding` its two cases.
    pub fn add_char(&mut self, code: u32, folding: Option<Ctype>) {
        match char::from_u32(code).zip(folding) {
            Some((c, ctype)) => self.ranges.extend(cases(c, ctype).map(|c| (u32::from(c), u32::from(c)))),
            None => self.ranges.push((code, code)),
        }
    }

    /// Adds a range, and with `folding` the other cases of its characters.
    pub fn add_range(&mut self, first: u32, last: u32, folding: Option<Ctype>) -> Result<(), Error> {
        self.ranges.push((first, last));
        let Some(ctype) = folding else { return Ok(()) };
        check_interrupt()?;
        quorate_budget::check()?;
        let all = (first..=last.min(LAST_CASED)).filter_map(char::from_u32).flat_map(|c| cases(c, ctype));
        self.ranges.extend(all.map(u32::from).filter(|code| !(first..=last).contains(code)).map(|code| (code, code)));
        Ok(())
    }

    pub fn add_class(&mut self, class: Class, is_complemented: bool) {
        if !self.classes.contains(&(class, is_complemented)) {
            self.classes.push((class, is_complemented));
        }
    }

    /// Prepares the set for lookups.
    pub fn finish(mut self, is_negated: bool) -> CharSet {
        self.ranges.sort_unstable();
        self.ranges.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        self.ranges.shrink_to_fit();
        CharSet { is_negated, ..self }
    }

    pub fn contains(&self, c: char, ctype: Ctype) -> bool {
        let code = u32::from(c);
        let range = self.ranges.get(self.ranges.partition_point(|range| range.1 < code));
        let is_listed = range.is_some_and(|range| range.0 <= code)
            || self.classes.iter().any(|(class, is_complemented)| class.contains(c, ctype) != *is_complemented);
        is_listed != self.is_negated
    }
}
