//! Limits the depth that flat lists add to a plan.
//!
//! [`Binder::recurse`] limits what the text nests. But each relation of FROM, each column of an ordered row comparison
//! and each field selection is one more level too, although the binder reads them in a loop.

use super::binder::Binder;
use crate::error::{Error, SqlState};

/// The most such levels on a path from the root of a plan.
const MAX_LINKS: usize = 4_000;
/// Longer chains can be interrupted, because a link may take time in proportion to those before it.
const SHORT_CHAIN: usize = 32;

/// The levels that lists add to the node that is being bound.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChainDepth {
    own: usize,
    /// The levels that lists add to the deepest operand. They may all lie below the levels of this node.
    below: usize,
}

impl Binder<'_> {
    /// To be called before `links` levels are added to the current node.
    ///
    /// # Errors
    /// 54001; 57014 if the statement is interrupted.
    pub(crate) fn lengthen_chain(&mut self, links: usize) -> Result<(), Error> {
        self.chain.own += links;
        if links > 0 && self.chain.own > SHORT_CHAIN {
            crate::cancel::check_interrupt()?;
        }
        if self.chain.own + self.chain.below <= MAX_LINKS {
            return Ok(());
        }
        let detail = format!("It chains more than {MAX_LINKS} joined relations, compared columns or field selections.");
        Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the statement is nested too deeply").with_detail(detail))
    }

    /// Binds one of several lists of the current node, such as the FROM clauses of a UNION. The longest one counts.
    pub(crate) fn with_parallel_chain<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let earlier = std::mem::take(&mut self.chain.own);
        let bound = bind(self);
        self.chain.own = self.chain.own.max(earlier);
        bound
    }

    /// Binds an operand of the current node. The chains of different operands do not add up.
    pub(crate) fn with_own_chain<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let outer = std::mem::take(&mut self.chain);
        let bound = bind(self);
        let depth = if bound.is_ok() { self.chain.own + self.chain.below } else { 0 };
        self.chain = ChainDepth { below: outer.below.max(depth), ..outer };
        self.lengthen_chain(0)?;
        bound
    }
}
