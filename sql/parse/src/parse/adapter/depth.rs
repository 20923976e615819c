//! Bounds the depth of syntax trees, and provides the stack that the deepest statement needs.
//!
//! The library limits most of its recursion, but builds chains of operators, set operations and array bounds in loops.
//! Dropping such a tree recurses, also inside the library after a syntax error. So the depth is bounded from the
//! tokens, before any tree exists.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::strings::text_of;
use super::words::{is_isnull, keyword};
use crate::error::{Error, SqlState};

/// Unoptimized code has much larger stack frames.
const FRAME_SCALE: usize = if cfg!(debug_assertions) { 4 } else { 1 };
/// The stack size of threads that run statements. Only the pages that a thread has touched take memory.
pub const THREAD_STACK: usize = FRAME_SCALE * (64 << 20);
/// The stack that one statement may use within the limits on depth, without the routines that it calls.
pub(super) const STATEMENT_STACK: usize = FRAME_SCALE * (48 << 20);

/// The most that the levels from a tree's root to a leaf may weigh.
const MAX_WEIGHT: usize = 90_000;
/// The weight of most operators, and of array bounds. The binder reads chains of AND, OR and bounds in a loop.
const LIGHT: usize = 1;
/// The weight of a level that takes more stack or time. The binder accepts far fewer of these than fit.
const HEAVY: usize = 16;

/// Runs `work` with enough stack for a whole statement, on a new stack if the current one is too short.
pub fn with_statement_stack<T>(work: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(STATEMENT_STACK, THREAD_STACK, work)
}

/// The weights within one pair of brackets.
#[derive(Default)]
struct Group {
    /// Of set operations, which continue across commas.
    set_operations: usize,
    /// Of the operators since the last comma.
    operators: usize,
    /// Of the heaviest inner group since the last comma. Each of those operators may be above it.
    inner: usize,
    /// Of the heaviest item before the last comma.
    earlier: usize,
}

impl Group {
    fn items(&self) -> usize {
        self.earlier.max(self.operators + self.inner)
    }

    fn weight(&self) -> usize {
        self.set_operations + self.items()
    }

    fn add(&mut self, token: &TokenWithSpan) {
        use Keyword as K;
        match (&token.token, keyword(token)) {
            (Token::Comma, _) => (self.earlier, self.operators, self.inner) = (self.items(), 0, 0),
            (_, K::UNION | K::EXCEPT | K::INTERSECT | K::MINUS) => self.set_operations += HEAVY,
            (_, K::PIVOT | K::UNPIVOT) => self.operators += HEAVY,
            // The dialect may copy the left operand of these.
            (_, word) if matches!(word, K::IN | K::OPERATOR) || is_isnull(token) => self.operators += HEAVY,
            (Token::Word(_), K::NoKeyword | K::WHEN | K::THEN | K::NULL | K::TRUE | K::FALSE)
            | (Token::Number(..) | Token::Placeholder(_) | Token::Period, _) => {}
            (other, _) if text_of(other).is_some() => {}
            // Any other keyword or symbol may be an operator of some dialect.
            _ => self.operators += LIGHT,
        }
    }
}

/// Refuses tokens whose tree could be too deep to drop, copy or print.
///
/// # Errors
/// 54001.
pub(super) fn refuse_deep_trees(tokens: &[TokenWithSpan]) -> Result<(), Error> {
    if tokens.len() <= MAX_WEIGHT / HEAVY {
        return Ok(());
    }
    let (mut group, mut enclosing, mut previous) = (Group::default(), Vec::new(), &Token::EOF);
    for token in tokens {
        match token.token {
            Token::LParen | Token::LBracket | Token::LBrace => {
                group.operators += if *previous == Token::RBracket { LIGHT } else { 0 };
                enclosing.push(std::mem::take(&mut group));
            }
            Token::RParen | Token::RBracket | Token::RBrace => {
                let weight = group.weight() + HEAVY;
                group = enclosing.pop().unwrap_or_default();
                group.inner = group.inner.max(weight);
            }
            _ => group.add(token),
        }
        if group.weight() + HEAVY * enclosing.len() > MAX_WEIGHT {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the statement is nested too deeply")
                .with_hint("Shorten its chains of operators, set operations or array bounds."));
        }
        previous = &token.token;
    }
    Ok(())
}
