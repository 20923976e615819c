//! Bracket expressions: `[a-z[:digit:]]`.

use super::escapes::Escape;
use super::{BAD_CLASS, BAD_ESCAPE, Parser, Result, invalid};
use crate::functions::regexp::characters::{CharSet, Class};
use crate::functions::regexp::options::Flavor;

const UNBALANCED: &str = "brackets [] not balanced";
const BAD_RANGE: &str = "invalid character range";

/// POSIX's names of ASCII characters, in runs from a first character on. A slash separates synonyms.
const NAMES: [(u8, &str); 4] = [
    (
        0,
        "NUL SOH STX ETX EOT ENQ ACK BEL/alert BS/backspace HT/tab LF/newline VT/vertical-tab FF/form-feed \
         CR/carriage-return SO SI DLE DC1 DC2 DC3 DC4 NAK SYN ETB CAN EM SUB ESC IS4/FS IS3/GS IS2/RS IS1/US space \
         exclamation-mark quotation-mark number-sign dollar-sign percent-sign ampersand apostrophe left-parenthesis \
         right-parenthesis asterisk plus-sign comma hyphen/hyphen-minus period/full-stop slash/solidus zero one two \
         three four five six seven eight nine colon semicolon less-than-sign equals-sign greater-than-sign \
         question-mark commercial-at",
    ),
    (b'[', "left-square-bracket backslash/reverse-solidus right-square-bracket circumflex/circumflex-accent"),
    (b'_', "underscore/low-line grave-accent"),
    (b'{', "left-brace/left-curly-bracket vertical-line right-brace/right-curly-bracket tilde DEL"),
];

enum Item {
    Char(u32),
    /// `[=a=]`, which cannot bound a range.
    Equivalent(u32),
    Class(Class, bool),
}

/// The character that `[.name.]` or `[=name=]` stands for.
fn collating_element(name: &str) -> Result<u32> {
    let mut chars = name.chars();
    if let (Some(only), None) = (chars.next(), chars.next()) {
        return Ok(only.into());
    }
    let mut all = NAMES.iter().flat_map(|(first, names)| names.split(' ').zip(u32::from(*first)..));
    let found = all.find(|(synonyms, _)| synonyms.split('/').any(|known| known == name));
    found.map(|(_, code)| code).ok_or_else(|| invalid("invalid collating element"))
}

impl<'a> Parser<'a> {
    /// Reads the items after `[` or `[^`, and the closing bracket.
    pub(super) fn bracket_items(&mut self) -> Result<CharSet> {
        let mut set = CharSet::default();
        loop {
            self.count_atom()?;
            match self.bracket_item()? {
                Item::Char(first) if self.peek_range() => {
                    self.next_char();
                    match self.bracket_item()? {
                        Item::Char(last) if first <= last => set.add_range(first, last, self.folding())?,
                        _ => return Err(invalid(BAD_RANGE)),
                    }
                }
                Item::Char(code) | Item::Equivalent(code) => set.add_char(code, self.folding()),
                Item::Class(class, is_complemented) => set.add_class(class, is_complemented),
            }
            if self.peek_range() {
                return Err(invalid(BAD_RANGE));
            }
            if self.eat("]") {
                return Ok(set);
            }
        }
    }

    fn peek_range(&self) -> bool {
        self.rest.starts_with('-') && !self.rest.starts_with("-]")
    }

    fn bracket_item(&mut self) -> Result<Item> {
        match self.next_char().ok_or_else(|| invalid(UNBALANCED))? {
            '[' if self.eat(".") => collating_element(self.name_until(".]")?).map(Item::Char),
            '[' if self.eat("=") => collating_element(self.name_until("=]")?).map(Item::Equivalent),
            '[' if self.eat(":") => match Class::named(self.name_until(":]")?) {
                Some(Class::Lower | Class::Upper) if self.options.ignores_case => Ok(Item::Class(Class::Alpha, false)),
                Some(class) => Ok(Item::Class(class, false)),
                None => Err(invalid(BAD_CLASS)),
            },
            '\\' if self.is(Flavor::Advanced) => match self.escape()? {
                Escape::Char(code) => Ok(Item::Char(code)),
                Escape::Class(class, is_complemented) => Ok(Item::Class(class, is_complemented)),
                Escape::Constraint(..) | Escape::Backref(_) => Err(invalid(BAD_ESCAPE)),
            },
            other => Ok(Item::Char(other.into())),
        }
    }

    fn name_until(&mut self, end: &str) -> Result<&'a str> {
        let (name, rest) = self.rest.split_once(end).ok_or_else(|| invalid(UNBALANCED))?;
        self.rest = rest;
        Ok(name)
    }
}
