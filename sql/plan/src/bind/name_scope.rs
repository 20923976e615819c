//! The context of an expression: which relations its names may refer to, and which calls it may make.
//!
//! A level's scope changes only for the duration of a closure (`Binder::in_scope`), so neither an error nor the next
//! clause can leave a stale one.

use std::ops::Range;

use crate::error::{Error, SqlState};

/// The part of a statement that an expression is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clause {
    /// The select list, DISTINCT ON and ORDER BY.
    Output,
    /// FROM itself, where only the arguments of functions are expressions.
    From,
    /// ON and USING.
    Join,
    /// WHERE.
    Where,
    /// GROUP BY.
    GroupBy,
    /// HAVING.
    Having,
    /// LIMIT and FETCH.
    Limit,
    /// OFFSET.
    Offset,
    /// VALUES.
    Values,
    /// SET of UPDATE.
    Set,
    /// The condition of a WHEN clause of MERGE.
    MergeWhen,
    /// RETURNING.
    Returning,
    /// A column's DEFAULT.
    Default,
    /// CHECK.
    Check,
    /// The key or the predicate of an index.
    Index,
    /// The expression that computes a column: GENERATED, and USING of a change of its type.
    Generation,
    /// WHEN of a trigger.
    TriggerCondition,
    /// USING and WITH CHECK of a policy.
    Policy,
    /// The arguments of EXECUTE.
    Execute,
    /// The arguments of CALL.
    Call,
    /// The value of AS OF SYSTEM TIME.
    AsOf,
    /// Inside the call of an aggregate.
    Aggregate,
    /// Inside the call of a window function, its window included.
    Window,
}

/// The names that an expression may refer to at its own level.
#[derive(Clone, Debug)]
pub struct NameScope {
    /// Where it is.
    pub clause: Clause,
    /// The relations that it sees, by their indexes in FROM; `None` for all.
    pub relations: Option<Range<usize>>,
}

impl From<Clause> for NameScope {
    fn from(clause: Clause) -> NameScope {
        NameScope { clause, relations: None }
    }
}

impl Clause {
    /// Its scope where only these relations are seen.
    pub fn with_relations(self, relations: Range<usize>) -> NameScope {
        NameScope { clause: self, relations: Some(relations) }
    }

    /// As errors call it.
    pub fn name(self) -> &'static str {
        match self {
            Clause::Output => "SELECT",
            Clause::AsOf => "AS OF SYSTEM TIME",
            Clause::From => "functions in FROM",
            Clause::Join => "JOIN/ON",
            Clause::Where => "WHERE",
            Clause::GroupBy => "GROUP BY",
            Clause::Having => "HAVING",
            Clause::Limit => "LIMIT",
            Clause::Offset => "OFFSET",
            Clause::Values => "VALUES",
            Clause::Set => "UPDATE",
            Clause::MergeWhen => "MERGE WHEN conditions",
            Clause::Returning => "RETURNING",
            Clause::Default => "DEFAULT expressions",
            Clause::Check => "check constraints",
            Clause::Index => "index expressions",
            Clause::Generation => "column generation expressions",
            Clause::TriggerCondition => "trigger WHEN conditions",
            Clause::Policy => "policy expressions",
            Clause::Execute => "EXECUTE parameters",
            Clause::Call => "CALL arguments",
            Clause::Aggregate => "calls of aggregates",
            Clause::Window => "calls of window functions",
        }
    }

    /// 42803 unless an aggregate may be called here.
    pub(crate) fn check_aggregate_allowed(self) -> Result<(), Error> {
        match self {
            Clause::Output | Clause::Having | Clause::Window => Ok(()),
            Clause::Aggregate => Err(Error::new(SqlState::GROUPING_ERROR, "aggregate function calls cannot be nested")),
            _ => Err(self.not_allowed_error(SqlState::GROUPING_ERROR, "aggregate")),
        }
    }

    /// 42P20, or 42803 inside an aggregate, unless a window function may be called here.
    pub(crate) fn check_window_allowed(self) -> Result<(), Error> {
        let code = match self {
            Clause::Output => return Ok(()),
            Clause::Aggregate => SqlState::GROUPING_ERROR,
            _ => SqlState::WINDOWING_ERROR,
        };
        Err(self.not_allowed_error(code, "window").with_hint(
            "Window functions are allowed only in the select list and ORDER BY. Compute them in a subquery in \
             FROM.",
        ))
    }

    /// 0A000 unless a set-returning function may be called here.
    pub(crate) fn check_srf_allowed(self) -> Result<(), Error> {
        match self {
            Clause::Output | Clause::GroupBy => Ok(()),
            _ => Err(self.not_allowed_error(SqlState::FEATURE_NOT_SUPPORTED, "set-returning")),
        }
    }

    fn not_allowed_error(self, code: SqlState, kind: &str) -> Error {
        Error::new(code, format!("{kind} functions are not allowed in {}", self.name()))
    }
}
