//! Looks ahead at the statements that a pipelining client has already sent, so that their rows are locked together.
//!
//! The look-ahead consumes no input and never blocks. It stops at the first message that could change the session or
//! end the transaction, and at any error, which is reported when that message is processed.

use quorate_sql::format::Charset;
use quorate_sql::session::{PipelinedStatement, Prepared, Session, TransactionStatus};

use crate::connection::Connection;
use crate::extended::decode_parameters;
use crate::message::{self, Bind};

/// A transaction remembers 64 locked rows, including that of the running statement.
const FOLLOWING_MAX: usize = 63;
/// Parameters are decoded twice, so the look-ahead stops at a longer Bind message.
const BIND_BYTES_MAX: usize = 16 << 10;

impl Connection {
    /// The statements whose rows are to be locked together with that of `statement`, which is about to run.
    pub(crate) fn look_ahead(&mut self, statement: &Prepared) -> Vec<PipelinedStatement> {
        if self.looked_ahead > 0 {
            self.looked_ahead -= 1;
            return Vec::new();
        }
        // In a block, Sync does not end the transaction.
        let ignored: &[u8] = if self.session.status() == TransactionStatus::InBlock { b"DHS" } else { b"DH" };
        let (mut messages, charset) = (Unread { input: self.io.unread(), ignored }, self.charset());
        let mut first = messages;
        if first.next_body(b'B').is_none() || !statement.locks_one_row() {
            return Vec::new();
        }
        let following = std::iter::from_fn(|| messages.next_statement(&self.session, charset));
        let following: Vec<PipelinedStatement> = following.take(FOLLOWING_MAX).collect();
        self.looked_ahead = following.len();
        following
    }
}

/// The messages that have been received but not processed yet.
#[derive(Clone, Copy)]
struct Unread<'a> {
    input: &'a [u8],
    /// The kinds of messages that are skipped.
    ignored: &'a [u8],
}

impl<'a> Unread<'a> {
    /// Reads a Bind and the Execute of its portal, if that statement locks one row.
    fn next_statement(&mut self, session: &Session, charset: Charset) -> Option<PipelinedStatement> {
        let bind = self.next_body(b'B').filter(|body| body.len() <= BIND_BYTES_MAX)?;
        let bind = message::in_utf8(bind, 2, charset).ok()?;
        let execute = message::in_utf8(self.next_body(b'E')?, 1, charset).ok()?;
        let (mut bind, (portal, _)) = (Bind::decode(&bind).ok()?, message::decode_execute(&execute).ok()?);
        let statement = session.statement(bind.statement).ok().filter(|statement| statement.locks_one_row())?;
        let parameters = decode_parameters(&mut bind, &statement, session).ok()?;
        (bind.portal == portal).then_some((statement, parameters))
    }

    /// The body of the next message, if it is complete and of this kind.
    fn next_body(&mut self, wanted: u8) -> Option<&'a [u8]> {
        loop {
            let (&[kind, length @ ..], rest) = self.input.split_first_chunk::<5>()?;
            let length = usize::try_from(i32::from_be_bytes(length)).ok()?.checked_sub(4)?;
            let (body, rest) = rest.split_at_checked(length)?;
            self.input = rest;
            if !self.ignored.contains(&kind) {
                return (kind == wanted).then_some(body);
            }
        }
    }
}
