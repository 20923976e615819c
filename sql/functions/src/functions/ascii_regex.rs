//! Rewrites a regular expression for `LC_CTYPE 'C'`, where only ASCII characters have a class or a case.
//!
//! The `regex` crate's own ASCII mode matches bytes, so `.` and `[^a]` would split characters. Instead, each class
//! and word boundary is replaced by its ASCII form, and case folding is spelled out.

use std::ops::Range;

use regex_syntax::ast::{self, AssertionKind, Ast, ClassAsciiKind, ClassPerlKind, ClassSetItem, Flag, Span};

/// An equivalent of `pattern` under the ASCII rules. A pattern that does not parse is returned unchanged.
pub(super) fn restrict(pattern: &str, insensitive: bool) -> String {
    let Ok(tree) = ast::parse::Parser::new().parse(pattern) else { return pattern.to_owned() };
    let rewriter = Rewriter { pattern, done: 0, out: String::new(), insensitive, outer: Vec::new() };
    let Ok(rewritten) = ast::visit(&tree, rewriter);
    rewritten
}

/// Copies the pattern from left to right, with replacements.
struct Rewriter<'a> {
    pattern: &'a str,
    /// Bytes of the pattern that are copied or replaced.
    done: usize,
    out: String,
    insensitive: bool,
    /// The value of `insensitive` outside each open group.
    outer: Vec<bool>,
}

fn bytes(span: &Span) -> Range<usize> {
    span.start.offset..span.end.offset
}

fn ascii_class(class: &ast::ClassPerl) -> String {
    let name = match class.kind {
        ClassPerlKind::Digit => "digit",
        ClassPerlKind::Space => "space",
        ClassPerlKind::Word => "word",
    };
    format!("[:{}{name}:]", if class.negated { "^" } else { "" })
}

/// The ASCII letters from `first` to `last` in their other case.
fn other_case(first: char, last: char) -> String {
    let letters = (first..=last.min('z')).filter(char::is_ascii_alphabetic);
    letters.map(|c| if c.is_ascii_lowercase() { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() }).collect()
}

impl Rewriter<'_> {
    fn replace(&mut self, range: Range<usize>, text: &str) {
        self.out.push_str(&self.pattern[self.done..range.start]);
        self.out.push_str(text);
        self.done = range.end;
    }

    fn insert(&mut self, at: usize, text: &str) {
        self.replace(at..at, text);
    }

    fn take_flags(&mut self, flags: &ast::Flags) {
        self.insensitive = flags.flag_state(Flag::CaseInsensitive).unwrap_or(self.insensitive);
    }
}

impl ast::Visitor for Rewriter<'_> {
    type Output = String;
    type Err = !;

    fn finish(mut self) -> Result<String, !> {
        self.insert(self.pattern.len(), "");
        Ok(self.out)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), !> {
        let range = bytes(node.span());
        match node {
            Ast::Flags(set) => self.take_flags(&set.flags),
            Ast::Group(group) => {
                self.outer.push(self.insensitive);
                group.flags().into_iter().for_each(|flags| self.take_flags(flags));
            }
            Ast::Literal(literal) if self.insensitive => {
                let text = format!("(?-i:[\\x{{{:x}}}{}])", u32::from(literal.c), other_case(literal.c, literal.c));
                self.replace(range, &text);
            }
            Ast::ClassPerl(class) => self.replace(range, &format!("(?-i:[{}])", ascii_class(class))),
            Ast::ClassBracketed(_) => self.insert(range.start, "(?-i:"),
            Ast::Assertion(assertion) => match assertion.kind {
                AssertionKind::StartLine | AssertionKind::EndLine => {}
                _ => self.replace(range.clone(), &format!("(?-u:{})", &self.pattern[range])),
            },
            _ => {}
        }
        Ok(())
    }

    fn visit_post(&mut self, node: &Ast) -> Result<(), !> {
        match node {
            Ast::Group(_) => self.insensitive = self.outer.pop().unwrap_or(self.insensitive),
            Ast::ClassBracketed(class) => self.insert(class.span.end.offset, ")"),
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), !> {
        let range = bytes(item.span());
        match item {
            ClassSetItem::Perl(class) => self.replace(range, &ascii_class(class)),
            _ if !self.insensitive => {}
            ClassSetItem::Literal(literal) => self.insert(range.end, &other_case(literal.c, literal.c)),
            ClassSetItem::Range(items) => self.insert(range.end, &other_case(items.start.c, items.end.c)),
            ClassSetItem::Ascii(class) if matches!(class.kind, ClassAsciiKind::Lower | ClassAsciiKind::Upper) => {
                self.replace(range, if class.negated { "[:^alpha:]" } else { "[:alpha:]" });
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};
    use regex::RegexBuilder;

    use super::*;

    fn find(text: &str, pattern: &str, insensitive: bool) -> Option<Option<Range<usize>>> {
        let regex = RegexBuilder::new(pattern).case_insensitive(insensitive).build().ok()?;
        Some(regex.find(text).map(|found| found.range()))
    }

    /// The expected values are PostgreSQL's in a database with `LC_CTYPE 'C'`.
    #[test]
    fn only_ascii_characters_have_a_class_or_a_case() {
        for (text, pattern, insensitive, expected) in [
            ("Ä", "ä", true, false),
            ("Ä", "(?i)ä", false, false),
            ("Ä", "[à-ÿ]", true, false),
            ("\u{212a}", "k", true, false),
            ("\u{212a}", r"[a-z]|\w", true, false),
            ("ä", r"\w", false, false),
            ("ä", r"^\W$", false, true),
            ("ä", r"^[^\w]$", false, true),
            ("äB", "^.b$", true, true),
            ("aä", r"a\b", false, true),
            ("\u{a0}", r"\s", false, false),
            ("A", "[^a]", true, false),
            ("a", "[[:upper:]]", true, true),
        ] {
            let found = find(text, &restrict(pattern, insensitive), insensitive);
            assert_eq!(found.map(|found| found.is_some()), Some(expected), "{text} ~ {pattern}");
        }
    }

    #[test]
    fn ascii_text_matches_as_before() {
        let parts: Vec<&str> =
            r"a B ä . \w \W \d \s \b \B ^ $ * + ? {2} | ( ) (?i) (?-i) (?i: (?x) [ [^ ] - a-c X-b [:upper:] \. \x41"
                .split(' ')
                .chain([" "])
                .collect();
        for seed in 0..1500 {
            let mut random = rand::rngs::StdRng::seed_from_u64(seed);
            let length = random.random_range(1..7);
            let pattern: String = (0..length).filter_map(|_| parts.choose(&mut random).copied()).collect();
            let text: String = (0..6).filter_map(|_| b"aAbBcZ1_ -.".choose(&mut random)).map(|b| *b as char).collect();
            let insensitive = random.random();
            let rewritten = restrict(&pattern, insensitive);
            let (before, after) = (find(&text, &pattern, insensitive), find(&text, &rewritten, insensitive));
            assert_eq!(before, after, "{text:?} ~ {pattern:?}, rewritten to {rewritten:?}");
        }
    }
}
