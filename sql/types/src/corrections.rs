//! Results that a later feature level corrected, and evaluation with the results of an earlier level.
//!
//! An index entry is removed by computing it again, so an index must be maintained with the results it was built with,
//! by every binary in the grid. Each index therefore records its [`Semantics`] and is evaluated inside
//! [`Semantics::apply`]. Everything else gets the corrected results.
//!
//! To correct a result: add a [`Correction`], keep the old code behind [`Correction::is_active`] if an index can
//! contain the operation, and make the planner's `corrections` module recognize the affected expressions.

use std::cell::Cell;

use serde::{Deserialize, Serialize};

use crate::error::{Error, SqlState};

/// The results of operators, functions and literals at one feature level. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Semantics(u32);

thread_local! {
    // Not part of the evaluation context, because `Ord for Value` has none.
    static ACTIVE: Cell<Semantics> = const { Cell::new(Semantics::CURRENT) };
}

/// The semantics of an object that records none: those of level 2, which introduced indexes and constraints.
impl Default for Semantics {
    fn default() -> Semantics {
        Semantics(2)
    }
}

impl Semantics {
    /// All corrections apply.
    pub const CURRENT: Semantics = Semantics(5);

    /// The newest semantics that all binaries of a grid at this feature level implement.
    pub fn of_level(level: u32) -> Semantics {
        Semantics(level).clamp(Semantics::default(), Semantics::CURRENT)
    }

    /// The semantics of the running evaluation.
    pub fn active() -> Semantics {
        ACTIVE.get()
    }

    /// The newest semantics that lack the correction.
    pub fn before(correction: Correction) -> Semantics {
        Semantics::of_level(correction.level() - 1)
    }

    /// The lowest feature level whose binaries all implement these semantics.
    pub fn level(self) -> u32 {
        self.0
    }

    /// Whether the correction is part of these semantics.
    pub fn includes(self, correction: Correction) -> bool {
        self.0 >= correction.level()
    }

    /// Runs `evaluate` with these semantics.
    pub fn apply<T>(self, evaluate: impl FnOnce() -> T) -> T {
        struct Restore(Semantics);
        impl Drop for Restore {
            fn drop(&mut self) {
                ACTIVE.set(self.0);
            }
        }
        let _restore = Restore(ACTIVE.replace(self));
        evaluate()
    }

    /// Runs `evaluate` with PostgreSQL's regular expression syntax. If a pattern is invalid there and these semantics
    /// predate that syntax, retries with them. One such pattern shows that all patterns of a level 2 expression are in
    /// Rust's syntax.
    ///
    /// # Errors
    /// The error that `evaluate` returns.
    pub fn or_on_invalid_regex<T>(self, evaluate: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        if self.includes(Correction::RegularExpressions) {
            return evaluate();
        }
        Semantics::before(Correction::RustPatterns).apply(&evaluate).or_else(|error| match error.code {
            SqlState::INVALID_REGULAR_EXPRESSION => self.apply(&evaluate),
            _ => Err(error),
        })
    }
}

/// A group of results that was corrected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Correction {
    /// Two numeric zeros whose scales differ by more than 38 were not equal.
    NumericZero,
    /// A `numeric` had 38 digits: products were rounded, and other results lost trailing zeros or overflowed.
    NumericRange,
    /// `MSK`, `ART`, `CLT` and `SGT` had one offset at all dates, `CET` and others followed daylight saving time, and
    /// most abbreviations were unknown.
    ZoneAbbreviations,
    /// Date and time input mishandled a 60th second, punctuation, and zones after a time without a date.
    DateTimeInput,
    /// `regtype` read only plain names, accepted `pg_catalog.integer`, and printed `character` as `bpchar`.
    TypeNames,
    /// `to_char`, `to_date`, `to_timestamp`, `make_timestamptz` and `json_build_object`. No index can contain them,
    /// so their old results are not kept.
    Formatting,
    /// Regular expressions had the syntax and character classes of the `regex` crate, and took the first alternative
    /// that matched instead of the longest.
    RegularExpressions,
    /// `"char"` read an octal escape such as `\101` as a backslash.
    CharEscapes,
    /// `substr` took an untyped start for a pattern, as only `substring` should. The binder applies this correction.
    SubstrPositions,
    /// Level 3 refused the patterns that only the `regex` crate accepts.
    RustPatterns,
    /// Time zones had the rules of release 2025b of the IANA database.
    TimeZoneRules,
    /// Case mapping ignored `COLLATE "C"` and a database's `ICU_LOCALE`, and routines ignored the collation of their
    /// arguments. The binder applies this correction.
    Collations,
}

impl Correction {
    /// The feature level that introduced it.
    fn level(self) -> u32 {
        match self {
            Self::NumericRange => 3,
            Self::NumericZero | Self::ZoneAbbreviations | Self::DateTimeInput | Self::TypeNames | Self::Formatting => 3,
            Self::RegularExpressions | Self::CharEscapes => 3,
            Self::SubstrPositions | Self::RustPatterns | Self::TimeZoneRules => 4,
            Self::Collations => 5,
        }
    }

    /// Whether the running evaluation must give the corrected result.
    pub fn is_active(self) -> bool {
        ACTIVE.get().includes(self)
    }

    /// Names the corrected operations for the operator.
    pub fn description(self) -> &'static str {
        match self {
            Self::NumericZero => "comparison of numeric zeros with more than 38 decimal places",
            Self::NumericRange => "numeric results with more than 38 digits",
            Self::ZoneAbbreviations => "time zone abbreviations",
            Self::DateTimeInput => "date and time input",
            Self::TypeNames => "casts between regtype and text",
            Self::Formatting => "to_char, to_date, to_timestamp, make_timestamptz or json_build_object",
            Self::RegularExpressions => "regular expressions",
            Self::SubstrPositions => "substr with a quoted start position",
            Self::RustPatterns => "regular expressions in Rust's syntax",
            Self::TimeZoneRules => "the rules of time zones",
            Self::Collations => "the collation of upper, lower, initcap, casefold or a routine",
            Self::CharEscapes => "casts from text to \"char\"",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_semantics_end_with_their_evaluation() {
        let old = Semantics::of_level(1);
        assert_eq!(old, Semantics::of_level(2));
        old.apply(|| {
            assert!(Semantics::CURRENT.apply(|| Correction::NumericZero.is_active()));
            assert!(!Correction::NumericZero.is_active());
        });
        assert!(std::panic::catch_unwind(|| old.apply(|| panic!("an evaluation fails"))).is_err());
        assert!(Correction::NumericZero.is_active());
    }
}
