//! The options of a pattern: a function's flags, then a director (`***:`, `***=`), then embedded options (`(?i)`).

use super::syntax::invalid;
use crate::error::{Error, SqlState};
use crate::unicode;

/// The grammar of a pattern.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Flavor {
    #[default]
    Advanced,
    Extended,
    Basic,
    Literal,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Options {
    pub flavor: Flavor,
    pub ignores_case: bool,
    /// `.` and `[^…]` do not match a newline.
    pub stops_at_newline: bool,
    /// `^` and `$` also match at a newline.
    pub anchors_at_newline: bool,
    /// White space and `#` comments are ignored.
    pub is_expanded: bool,
}

#[cold]
pub(super) fn unknown_flag(flag: char) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid regular expression option: \"{flag}\""))
}

impl Options {
    /// The options in force, and the pattern without its prefixes.
    pub fn read<'a>(pattern: &'a str, flags: &str) -> Result<(Options, &'a str), Error> {
        let mut options = Options::default();
        for flag in flags.chars().filter(|flag| *flag != 'g') {
            // As a flag, unlike an embedded option, `e` selects the basic grammar in PostgreSQL.
            options.set(if flag == 'e' { 'b' } else { flag }).ok_or_else(|| unknown_flag(flag))?;
        }
        if options.flavor == Flavor::Literal {
            if options.is_expanded || options.stops_at_newline || options.anchors_at_newline {
                return Err(invalid("invalid argument to regex function"));
            }
            return Ok((options, pattern));
        }
        let mut rest = pattern;
        if let Some(literal) = rest.strip_prefix("***=") {
            return Ok((Options { flavor: Flavor::Literal, ..options }, literal));
        } else if let Some(advanced) = rest.strip_prefix("***:") {
            (options.flavor, rest) = (Flavor::Advanced, advanced);
        }
        if options.flavor == Flavor::Advanced
            && let Some(embedded) = rest.strip_prefix("(?").filter(|after| after.starts_with(unicode::is_alphabetic))
        {
            let bad = || invalid("invalid embedded option");
            let (letters, body) = embedded.split_once(')').ok_or_else(bad)?;
            letters.chars().try_for_each(|letter| options.set(letter)).ok_or_else(bad)?;
            rest = body;
        }
        Ok((options, rest))
    }

    /// `None` for an unknown letter.
    fn set(&mut self, letter: char) -> Option<()> {
        match letter {
            'b' => self.flavor = Flavor::Basic,
            'e' => self.flavor = Flavor::Extended,
            'q' => self.flavor = Flavor::Literal,
            'c' | 'i' => self.ignores_case = letter == 'i',
            't' | 'x' => self.is_expanded = letter == 'x',
            'm' | 'n' | 'p' | 's' | 'w' => {
                self.stops_at_newline = matches!(letter, 'm' | 'n' | 'p');
                self.anchors_at_newline = matches!(letter, 'm' | 'n' | 'w');
            }
            _ => return None,
        }
        Some(())
    }
}
