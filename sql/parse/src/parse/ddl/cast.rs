//! CREATE and DROP CAST.

use serde::{Deserialize, Serialize};

use super::{Change, RoutineKind, RoutineName, WrittenType};
use crate::error::Error;
use crate::parse::{ParseError, Reader};

/// The source and the target type of a cast.
pub type CastTypes = Box<[WrittenType; 2]>;

/// A statement about user-defined casts.
#[derive(Clone, Debug)]
pub enum CastStatement {
    /// Without a function, the cast goes through the value's text.
    Create {
        types: CastTypes,
        function: Option<RoutineName>,
        scope: CastScope,
    },
    Drop {
        types: CastTypes,
        if_exists: bool,
        cascade: bool,
    },
}

/// The places where a cast applies. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CastScope {
    Implicit,
    Assignment,
    Explicit,
}

impl Reader<'_> {
    /// The rest of a statement that begins with `first` and CAST.
    pub(in crate::parse) fn cast_statement(&mut self, first: &str) -> Result<(&'static str, Change), ParseError> {
        if first == "DROP" {
            let (if_exists, types) = (self.words(&["IF", "EXISTS"]), self.cast_types()?);
            return Ok(("DROP CAST", Change::Cast(CastStatement::Drop { types, if_exists, cascade: self.cascade() })));
        }
        let types = self.cast_types()?;
        let function = if self.words(&["WITH", "FUNCTION"]) {
            Some(self.routine_name(Some(RoutineKind::Function))?)
        } else if self.words(&["WITH", "INOUT"]) {
            None
        } else if self.words(&["WITHOUT", "FUNCTION"]) {
            return Err(Error::unsupported("a cast WITHOUT FUNCTION", "Write WITH INOUT.").into());
        } else {
            return self.unexpected();
        };
        let scope = if self.words(&["AS", "IMPLICIT"]) {
            CastScope::Implicit
        } else if self.words(&["AS", "ASSIGNMENT"]) {
            CastScope::Assignment
        } else {
            CastScope::Explicit
        };
        Ok(("CREATE CAST", Change::Cast(CastStatement::Create { types, function, scope })))
    }

    /// `(source AS target)`
    pub(super) fn cast_types(&mut self) -> Result<CastTypes, ParseError> {
        self.in_parentheses(|reader| {
            let source = reader.written_type()?;
            reader.expect_word("AS")?;
            Ok(Box::new([source, reader.written_type()?]))
        })
    }
}
