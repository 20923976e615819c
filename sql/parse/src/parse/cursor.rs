//! DECLARE, FETCH and MOVE.

use std::sync::Arc;

use sqlparser::tokenizer::Token;

use super::statement::{CursorMove, Declare, Fetch, Statement};
use super::{ParseError, Reader};
use crate::error::{Error, SqlState};

impl Reader<'_> {
    /// DECLARE, its first word already read:
    /// `NAME [BINARY] [INSENSITIVE] [[NO] SCROLL] CURSOR [{WITH | WITHOUT} HOLD] FOR query`.
    pub(super) fn declare(&mut self) -> Result<Statement, ParseError> {
        let name = self.identifier()?;
        let mut scroll = None;
        loop {
            if self.word("CURSOR") {
                break;
            }
            // A cursor here shows what was there when it was declared, so the two words change nothing.
            if self.word("INSENSITIVE") || self.word("ASENSITIVE") {
                continue;
            }
            let may_scroll = self.word("SCROLL");
            if may_scroll || self.words(&["NO", "SCROLL"]) {
                if scroll.replace(may_scroll) == Some(!may_scroll) {
                    return Err(Error::new(SqlState::new("42P11"), "cannot specify both SCROLL and NO SCROLL").into());
                }
                continue;
            }
            if self.word("BINARY") {
                let hint = "Omit BINARY, and have the driver request binary results instead.";
                return Err(Error::unsupported("a BINARY cursor", hint).into());
            }
            return self.unexpected();
        }
        let hold = self.words(&["WITH", "HOLD"]);
        if !hold {
            let _ = self.words(&["WITHOUT", "HOLD"]);
        }
        self.expect_word("FOR")?;
        let query = Arc::new(Statement::Query(self.parser.parse_query()?));
        if query.may_write() {
            let message = "DECLARE CURSOR must not contain data-modifying statements in WITH";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).into());
        }
        if scroll == Some(true) && query.has_locking_clause() {
            let hint = "A scrollable cursor must be read-only. Omit SCROLL or the locking clause.";
            return Err(Error::unsupported("DECLARE SCROLL CURSOR ... FOR UPDATE", hint).into());
        }
        Ok(Statement::Declare(Declare { name, hold, scroll, query }))
    }

    /// FETCH and MOVE, the first word already read: `[direction] [FROM | IN] NAME`.
    pub(super) fn fetch(&mut self, moves: bool) -> Result<Statement, ParseError> {
        let movement = self.direction()?;
        let _ = self.word("FROM") || self.word("IN");
        Ok(Statement::Fetch(Fetch { cursor: self.identifier()?, movement, moves }))
    }

    /// Without a direction, the next row.
    fn direction(&mut self) -> Result<CursorMove, ParseError> {
        // A cursor may have the name of a direction.
        if self.parser.peek_nth_token_ref(1).token == Token::EOF || self.word("NEXT") {
            return Ok(CursorMove::Forward(1));
        }
        let named = [
            ("PRIOR", CursorMove::Backward(1)),
            ("FIRST", CursorMove::Absolute(1)),
            ("LAST", CursorMove::Absolute(-1)),
        ];
        if let Some((_, movement)) = named.into_iter().find(|(word, _)| self.word(word)) {
            return Ok(movement);
        }
        let is_absolute = self.word("ABSOLUTE");
        if is_absolute || self.word("RELATIVE") {
            let Some(count) = self.row_count()? else { return self.unexpected() };
            let count = i64::try_from(count).unwrap_or(if count < 0 { i64::MIN } else { i64::MAX });
            return Ok(if is_absolute { CursorMove::Absolute(count) } else { CursorMove::Relative(count) });
        }
        let is_backward = !self.word("FORWARD") && self.word("BACKWARD");
        let count = if self.word("ALL") { i128::from(u64::MAX) } else { self.row_count()?.unwrap_or(1) };
        let rows = u64::try_from(count.unsigned_abs()).unwrap_or(u64::MAX);
        Ok(if is_backward == (count < 0) { CursorMove::Forward(rows) } else { CursorMove::Backward(rows) })
    }

    /// A signed number of rows, if one comes next.
    fn row_count(&mut self) -> Result<Option<i128>, ParseError> {
        let minus = self.parser.consume_token(&Token::Minus);
        if !minus {
            let _ = self.parser.consume_token(&Token::Plus);
        }
        let Token::Number(digits, _) = &self.parser.peek_token_ref().token else {
            return if minus { self.unexpected() } else { Ok(None) };
        };
        let Ok(count) = digits.parse::<u64>().map(i128::from) else { return self.unexpected() };
        self.parser.next_token();
        Ok(Some(if minus { -count } else { count }))
    }
}
