//! Backslash escapes of the advanced grammar.

use super::{BAD_ESCAPE, Parser, Result, invalid};
use crate::functions::regexp::characters::Class;
use crate::functions::regexp::tree::{self, Condition};

/// The largest code that PostgreSQL accepts in an escape.
const CODE_MAX: u32 = 0x7fff_fffe;

pub(super) enum Escape {
    Char(u32),
    /// A class, and whether it is complemented.
    Class(Class, bool),
    Constraint(Condition, bool),
    Backref(usize),
}

impl Parser<'_> {
    /// Reads what follows a backslash.
    pub(super) fn escape(&mut self) -> Result<Escape> {
        let code = match self.rest.chars().next() {
            Some('0'..='9') => return self.numeric_escape().ok_or_else(|| invalid(BAD_ESCAPE)),
            _ => match self.next_char().ok_or_else(|| invalid(BAD_ESCAPE))? {
                c @ ('d' | 'D') => return Ok(Escape::Class(Class::Digit, c == 'D')),
                c @ ('s' | 'S') => return Ok(Escape::Class(Class::Space, c == 'S')),
                c @ ('w' | 'W') => return Ok(Escape::Class(Class::Word, c == 'W')),
                c @ ('y' | 'Y') => return Ok(Escape::Constraint(tree::WORD_BOUNDARY, c == 'y')),
                'm' => return Ok(Escape::Constraint(tree::WORD_START, true)),
                'M' => return Ok(Escape::Constraint(tree::WORD_END, true)),
                'A' => return Ok(Escape::Constraint(tree::TEXT_START, true)),
                'Z' => return Ok(Escape::Constraint(tree::TEXT_END, true)),
                'a' => Some(0x07),
                'b' => Some(0x08),
                'B' => Some('\\'.into()),
                'c' => self.next_char().map(|c| u32::from(c) & 0x1f),
                'e' => Some(0x1b),
                'f' => Some(0x0c),
                'n' => Some('\n'.into()),
                'r' => Some('\r'.into()),
                't' => Some('\t'.into()),
                'v' => Some(0x0b),
                'u' => self.digits(16, 4, 4),
                'U' => self.digits(16, 8, 8),
                'x' => self.digits(16, 1, 255),
                other => (!other.is_ascii_alphabetic()).then_some(other.into()),
            },
        };
        code.filter(|code| *code <= CODE_MAX).map(Escape::Char).ok_or_else(|| invalid(BAD_ESCAPE))
    }

    /// One digit, or the number of a group so far, is a back reference. Anything else is an octal byte.
    fn numeric_escape(&mut self) -> Option<Escape> {
        let start = self.rest;
        if !start.starts_with('0') {
            let number = self.digits(10, 1, 255)? as usize;
            if start.len() - self.rest.len() == 1 || number <= self.groups.len() {
                return Some(Escape::Backref(number));
            }
            self.rest = start;
        }
        let most = if start.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
        self.digits(8, 1, most).map(Escape::Char)
    }

    /// Reads a number, which saturates. `None` if it has fewer than `least` digits.
    pub(super) fn digits(&mut self, radix: u32, least: usize, most: usize) -> Option<u32> {
        let length = self.rest.chars().take(most).take_while(|c| c.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        (length >= least).then(|| u32::from_str_radix(digits, radix).unwrap_or(u32::MAX))
    }
}
