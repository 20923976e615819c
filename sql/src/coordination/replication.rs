//! A session's use of logical replication: its calls of replication functions, logical messages and temporary slots.
//!
//! Slots change in transactions of their own, which a retry of the statement does not undo. The retry therefore does
//! not run such calls again, but reuses their results from the earlier attempt.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_replication::Lsn;

use super::Coordination;
use crate::cancel::with_timeout;
use crate::catalog::{Rights, permission_denied};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::replication::{Feed, Holder, NewSlot, ReplicationCall};
use crate::storage::HistoricalSnapshot;
use crate::storage::changes::Entry;
use crate::value::{Row, Value};

/// How long a session tries to drop its own slots. Maintenance removes any that remain after the session has ended.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct SlotState {
    /// The calls with lasting effects that the statement's current attempt has made, with their results.
    completed: Vec<(ReplicationCall, Vec<Row>)>,
    /// The calls of earlier attempts that the current attempt has not made again yet.
    to_replay: VecDeque<(ReplicationCall, Vec<Row>)>,
    /// The session has begun to create a slot, and has not succeeded yet.
    is_creating: bool,
    has_temporary: bool,
}

impl SlotState {
    pub(super) fn completed_calls(&self) -> usize {
        self.completed.len()
    }

    pub(super) fn undo_statement(&mut self) {
        self.completed.drain(..).rev().for_each(|call| self.to_replay.push_front(call));
    }
}

/// Fails with 42501 unless the user may use replication slots.
pub(crate) fn require_replication(rights: &Rights) -> Result<(), Error> {
    if rights.replicates() {
        Ok(())
    } else {
        Err(permission_denied("must be superuser or replication role to use replication slots"))
    }
}

impl Coordination {
    pub(crate) fn feed(&self) -> Feed {
        Feed::new(self.database.clone(), self.timer.clone())
    }

    pub(crate) fn as_holder(&self) -> Holder {
        Holder {
            gateway: self.database.gateways().own_number(),
            token: self.registry_entry.token,
            process_id: self.registry_entry.process_id,
        }
    }

    /// Creates a slot, and returns its start and a snapshot at that point. Fails if the session's open transaction
    /// `has_written`, because creating the slot would wait for that transaction.
    pub(crate) async fn create_slot(
        &self,
        name: &str,
        plugin: &str,
        is_temporary: bool,
        has_written: bool,
    ) -> Result<(Lsn, Arc<dyn HistoricalSnapshot>), Error> {
        if has_written {
            let message =
                "cannot create logical replication slot in transaction that has written or locked rows or tables";
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        self.state().slots.is_creating = true;
        self.state().slots.has_temporary |= is_temporary;
        let created =
            self.feed().create_slot(&NewSlot { name, plugin, is_temporary, holder: self.as_holder() }).await?;
        self.state().slots.is_creating = false;
        Ok(created)
    }

    pub(crate) async fn call_replication(
        &self,
        call: ReplicationCall,
        has_written: bool,
        context: Arc<dyn EvalContext>,
    ) -> Result<Vec<Row>, Error> {
        let (feed, holder) = (self.feed(), self.as_holder());
        let position = |lsn: Lsn| vec![vec![Value::of(lsn)]];
        match &call {
            ReplicationCall::CurrentPosition => return feed.current_position().await.map(position),
            ReplicationCall::Emit { is_transactional: true, prefix, content } => {
                quorate_budget::admit(content.len())?;
                let message =
                    Entry::Message { is_transactional: true, prefix: prefix.clone(), content: content.clone() };
                self.state().outbox.messages.push(message);
                return feed.message_position().await.map(position);
            }
            ReplicationCall::Emit { .. } => {}
            _ => require_replication(&*context.rights()?)?,
        }
        let replayed = {
            let to_replay = &mut self.state().slots.to_replay;
            to_replay.iter().position(|(earlier, _)| *earlier == call).and_then(|at| to_replay.remove(at))
        };
        let named = |name: &str, lsn: Lsn| vec![vec![Value::from(name), Value::of(lsn)]];
        let rows = match (&call, replayed) {
            (_, Some((_, rows))) => rows,
            (ReplicationCall::CreateSlot { name, plugin, is_temporary }, _) => {
                named(name, self.create_slot(name, plugin, *is_temporary, has_written).await?.0)
            }
            (ReplicationCall::DropSlot(name), _) => feed.drop_slot(name, holder, false).await.map(|()| Vec::new())?,
            (ReplicationCall::Advance(name, to), _) => named(name, feed.advance(name, *to, holder).await?),
            (ReplicationCall::Changes(request), _) if !request.consumes => {
                return feed.changes(request, holder, context).await;
            }
            (ReplicationCall::Changes(request), _) => feed.changes(request, holder, context).await?,
            (ReplicationCall::Emit { prefix, content, .. }, _) => {
                let message =
                    Entry::Message { is_transactional: false, prefix: prefix.clone(), content: content.clone() };
                feed.log_in_own_transaction(&[message]).await?;
                position(feed.current_position().await?)
            }
            (ReplicationCall::CurrentPosition, _) => position(feed.current_position().await?),
        };
        self.state().slots.completed.push((call, rows.clone()));
        Ok(rows)
    }

    /// After a statement: forgets its calls, and drops a slot that it has left unfinished. With `is_ending`, also drops
    /// the session's temporary slots.
    pub(crate) async fn clean_up_slots(&self, is_ending: bool) {
        let has_work = {
            let slots = &mut self.state().slots;
            let old =
                std::mem::replace(slots, SlotState { has_temporary: slots.has_temporary, ..SlotState::default() });
            old.is_creating || (is_ending && old.has_temporary)
        };
        if has_work {
            with_timeout(&*self.timer, CLEANUP_TIMEOUT, self.feed().drop_session_slots(self.as_holder(), is_ending))
                .await;
        }
    }
}
