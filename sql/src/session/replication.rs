//! The commands of a replication connection. Such a session runs SQL too.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_replication::command::{Command, CommandError, SnapshotUse};

use super::Session;
use super::statement::interrupt_error;
use super::streams::{Execution, RowStream};
use super::transaction::Block;
use crate::cancel::interruptible;
use crate::coordination::require_replication;
use crate::error::{Error, SqlState};
use crate::replication::Streaming;
use crate::response::{Column, CommandTag};
use crate::settings::Isolation;
use crate::types::Type;
use crate::value::Value;

/// The result of a replication command.
pub enum ReplicationResult {
    /// The command has returned a result, like a statement.
    Executed(Box<Execution>),
    /// `START_REPLICATION`. The caller must release the consumer when the stream ends.
    Streaming(Streaming),
}

fn one_row(tag: &'static str, cells: [(&str, Value); 4]) -> ReplicationResult {
    let ty = |value: &Value| if matches!(value, Value::Int32(_)) { Type::Int32 } else { Type::Text };
    let columns = cells.iter().map(|(name, value)| Column::plain(*name, ty(value))).collect();
    let rows = RowStream::from_rows(Some(columns), vec![cells.map(|(_, value)| value).into()], CommandTag::plain(tag));
    ReplicationResult::Executed(Box::new(Execution::Rows(rows)))
}

fn command_error(error: CommandError) -> Error {
    match error {
        CommandError::Unsupported(feature) => {
            Error::unsupported(feature, "Use a logical slot with pgoutput, test_decoding or wal2json.")
        }
        CommandError::Syntax { .. } => Error::syntax(error.to_string()),
    }
}

impl Session {
    /// Checks that the session may be a replication connection.
    ///
    /// # Errors
    /// 42501.
    pub fn check_replication_allowed(&self) -> Result<(), Error> {
        require_replication(&*self.rights()?)
    }

    /// `wal_sender_timeout`; `None` without a limit.
    pub fn sender_timeout(&self) -> Option<Duration> {
        self.settings.snapshot().sender_timeout()
    }

    /// Runs the text of a simple query if it is a replication command. After an error, the caller calls
    /// [`Session::fail`].
    ///
    /// # Errors
    /// 42601 and 0A000 for the command itself, and the errors of slot operations.
    pub fn replication_command<'a>(
        &'a mut self,
        text: &'a str,
    ) -> BoxFuture<'a, Result<Option<ReplicationResult>, Error>> {
        Box::pin(async move {
            let Some(command) = Command::parse(text).map_err(command_error)? else { return Ok(None) };
            match self.block {
                Block::Failed => return Err(Error::in_failed_transaction()),
                Block::None => self.release_exported_snapshots(),
                Block::Open => {}
            }
            self.check_replication_allowed()?;
            self.cancel.clear();
            let cancel = self.cancel.clone();
            let result = interruptible(&cancel, None, None, Box::pin(self.run_command(command)).as_mut()).await;
            self.release_locks().await;
            result.map_err(interrupt_error)?.map(Some)
        })
    }

    async fn run_command(&mut self, command: Command) -> Result<ReplicationResult, Error> {
        let (feed, holder) = (self.state.coordination.feed(), self.state.coordination.as_holder());
        Ok(match command {
            Command::IdentifySystem => {
                let cells = [
                    ("systemid", self.database_tag().to_string().into()),
                    ("timeline", Value::Int32(1)),
                    ("xlogpos", feed.current_position().await?.to_string().into()),
                    ("dbname", self.identity.database.as_str().into()),
                ];
                one_row("IDENTIFY_SYSTEM", cells)
            }
            Command::CreateSlot { name, plugin, is_temporary, snapshot } => {
                self.check_snapshot_use(snapshot)?;
                let has_written = self.state.holds_tables.load(Ordering::Relaxed)
                    || self.open.as_ref().is_some_and(|open| open.transaction.has_written());
                let (start, start_snapshot) =
                    self.state.coordination.create_slot(&name, &plugin, is_temporary, has_written).await?;
                let exported = match snapshot {
                    SnapshotUse::Export => Some(self.export(start_snapshot)),
                    SnapshotUse::Use => self
                        .use_historical_snapshot(start_snapshot, self.block_began.unwrap_or_else(|| self.now()))
                        .map(|()| None)?,
                    SnapshotUse::Nothing => None,
                };
                let cells = [
                    ("slot_name", name.into()),
                    ("consistent_point", start.to_string().into()),
                    ("snapshot_name", exported.into()),
                    ("output_plugin", plugin.into()),
                ];
                one_row("CREATE_REPLICATION_SLOT", cells)
            }
            Command::DropSlot { name, waits } => {
                feed.drop_slot(&name, holder, waits).await?;
                ReplicationResult::Executed(Box::new(Execution::Done(CommandTag::plain("DROP_REPLICATION_SLOT"))))
            }
            Command::Start { slot, position, options } => {
                self.refuse_in_block("START_REPLICATION")?;
                let context = Arc::new(self.session_context().for_statement(&self.cached_catalog(), self.now()));
                ReplicationResult::Streaming(feed.stream(&slot, position, &options, holder, context).await?)
            }
        })
    }

    fn check_snapshot_use(&self, snapshot: SnapshotUse) -> Result<(), Error> {
        let (option, rule) = match snapshot {
            SnapshotUse::Export if self.block != Block::None => ("export", "must not be called inside a transaction"),
            SnapshotUse::Export | SnapshotUse::Nothing => return Ok(()),
            SnapshotUse::Use if self.block == Block::None => ("use", "must be called inside a transaction"),
            SnapshotUse::Use if self.settings.snapshot().isolation() == Isolation::ReadCommitted => {
                ("use", "must be called in REPEATABLE READ isolation mode transaction")
            }
            SnapshotUse::Use
                if self.has_run_query() || self.historical_snapshot.is_some() || !self.savepoints.is_empty() =>
            {
                ("use", "must be called before any query")
            }
            SnapshotUse::Use => return Ok(()),
        };
        Err(Error::new(
            SqlState::ACTIVE_SQL_TRANSACTION,
            format!("CREATE_REPLICATION_SLOT ... (SNAPSHOT '{option}') {rule}"),
        ))
    }
}
