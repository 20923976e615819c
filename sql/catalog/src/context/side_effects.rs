//! The calls through which functions change state, or wait. Outside a session, all of them fail.

use super::RoutineCall;
use crate::error::Error;
use crate::replication::ReplicationCall;
use crate::session_registry::{AdvisoryLock, Signal};
use crate::value::{Row, Value};

/// A call of a sequence function. Sequences are identified by OID.
#[derive(Clone, Copy, Debug)]
pub enum SequenceCall {
    /// `nextval`.
    Next(u32),
    /// `currval`.
    Current(u32),
    /// `lastval`.
    Last,
    /// `setval`, with the value and `is_called`.
    Set(u32, i64, bool),
    /// The last value; NULL if that value was not handed out, unless the flag is true.
    Position(u32, bool),
}

/// A function's change to its session, which other sessions learn of later.
#[derive(Clone, Copy, Debug)]
pub enum SessionCall<'a> {
    /// `pg_advisory_unlock`.
    Unlock(AdvisoryLock),
    /// `pg_advisory_unlock_all`.
    UnlockAll,
    /// `pg_notify`, with channel and payload.
    Notify(&'a str, &'a str),
}

/// A function's request that needs a response from other instances.
#[derive(Clone, Copy, Debug)]
pub enum GridCall {
    /// `pg_advisory_lock` and its variants.
    Lock {
        /// The lock and its mode.
        lock: AdvisoryLock,
        /// The lock is released when the transaction ends.
        for_transaction: bool,
        /// The call waits for the lock, unlike the `pg_try_` functions.
        waits: bool,
    },
    /// `pg_cancel_backend` and `pg_terminate_backend`.
    Signal(i32, Signal),
    /// `pg_blocking_pids`.
    Blockers(i32),
    /// `pg_stat_statements_reset`.
    ResetStatements,
}

/// The side effects that an expression may have.
pub trait SideEffects {
    /// Changes a setting if the statement succeeds. Returns the new value, as SHOW prints it.
    ///
    /// # Errors
    /// 42704 for an unknown name, 22023 for an invalid value, 55P02 for a setting that cannot be changed.
    fn change_setting(&self, name: &str, value: &str, local: bool) -> Result<String, Error>;
    /// Calls on a sequence.
    ///
    /// # Errors
    /// 42809 for another relation, 25006, 2200H, 22003, 55000, and those of transactions.
    fn sequence(&self, call: SequenceCall) -> Result<Value, Error> {
        Err(Error::internal(format!("{call:?} outside a session")))
    }
    /// Runs a user-defined routine without access to tables. Returns its value, or the rows of a set.
    ///
    /// # Errors
    /// 0A000 if it reads or writes a table, and the errors of the routine.
    fn call_routine(&self, call: &RoutineCall, _arguments: Vec<Value>) -> Result<Vec<Value>, Error> {
        Err(Error::unsupported(format_args!("calling {}() outside a session", call.routine.name), ""))
    }
    /// Calls that concern other sessions and need no wait.
    ///
    /// # Errors
    /// 22023 and 54000.
    fn call_session(&self, call: SessionCall<'_>) -> Result<Value, Error> {
        Err(Error::internal(format!("{call:?} outside a session")))
    }
    /// Calls that wait for other instances.
    ///
    /// # Errors
    /// 55P03, those of transactions, and 0A000 unless the caller is awaited.
    fn call_grid(&self, call: GridCall) -> Result<Value, Error> {
        Err(Error::internal(format!("{call:?} outside a session")))
    }
    /// Calls about logical replication. The rows are those of the function; there are none while it is waiting.
    ///
    /// # Errors
    /// 42501, 42704, 55000, 55006, those of transactions, and 0A000 unless the caller is awaited.
    fn call_replication(&self, call: ReplicationCall) -> Result<Vec<Row>, Error> {
        Err(Error::internal(format!("{call:?} outside a session")))
    }
}
