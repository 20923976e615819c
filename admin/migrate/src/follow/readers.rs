//! Other clients of the following database. They may read it, but a write would make it differ from the source, and
//! an open session would keep it from getting its final name.
//!
//! Invariant: the copy's own `default_transaction_read_only` is recorded before it is replaced, and restored before the
//! rename.

use std::time::Duration;

use super::Migration;
use super::state::{State, Update};
use crate::error::Error;
use crate::session::{Session, identifier, literal};
use crate::terminal::print_line;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time that a connection pool gets to show that it reconnects.
const RECONNECT_TIME: Duration = Duration::from_secs(1);
const OTHER_SESSIONS: &str = "pg_stat_activity
    WHERE datname = current_database() AND application_name IS DISTINCT FROM current_setting('application_name')";

pub(super) async fn make_read_only(migration: &Migration<'_>, state: &mut State) -> Result<(), Error> {
    let mut target = migration.connect_to_target().await?;
    if state.read_only_setting().is_none() {
        let query = "SELECT max(split_part(setting, '=', 2))
            FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) AS setting
            WHERE datname = current_database() AND setrole = 0
                AND starts_with(setting, 'default_transaction_read_only=')";
        let mut update = Update::default();
        update.set_read_only_setting(&target.value_with_retries(query).await?);
        state.update(&mut target, update).await?;
    }
    set_read_only(migration, &mut target, "on").await?;
    target.close().await;
    Ok(())
}

/// Undoes [`make_read_only`].
pub(super) async fn restore_access_mode(
    migration: &Migration<'_>,
    state: &State,
    target: &mut Session,
) -> Result<(), Error> {
    set_read_only(migration, target, state.read_only_setting().map_or("", String::as_str)).await
}

/// An empty value removes the setting.
pub(super) async fn set_read_only(migration: &Migration<'_>, target: &mut Session, value: &str) -> Result<(), Error> {
    let change = match value {
        "" => "RESET default_transaction_read_only".to_owned(),
        value => format!("SET default_transaction_read_only = {}", literal(value)),
    };
    target.run_ddl(&format!("ALTER DATABASE {} {change}", identifier(&migration.database)), false).await
}

/// The other programs that are connected, as one text.
async fn connected(target: &mut Session) -> Result<String, Error> {
    let query =
        format!("SELECT string_agg(DISTINCT format('%s (%L)', usename, application_name), ', ') FROM {OTHER_SESSIONS}");
    target.value_with_retries(&query).await
}

/// Ends the sessions of other programs, and waits until they are gone.
pub(super) async fn terminate(target: &mut Session) -> Result<(), Error> {
    let pids = target.rows_with_retries::<1>(&format!("SELECT pid FROM {OTHER_SESSIONS}")).await?.concat().join(", ");
    let end = format!("SELECT pg_terminate_backend(pid) FROM {OTHER_SESSIONS} AND pid IN ({pids})");
    while !pids.is_empty() && !target.rows_with_retries::<1>(&end).await?.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Ends the sessions of other programs before the source is closed. Fails if they come back.
pub(super) async fn disconnect(target: &mut Session) -> Result<(), Error> {
    let programs = connected(target).await?;
    if programs.is_empty() {
        return Ok(());
    }
    print_line(&format!("Ending the sessions on the copy, which cannot be renamed while in use: {programs}"));
    terminate(target).await?;
    tokio::time::sleep(RECONNECT_TIME).await;
    match connected(target).await? {
        programs if programs.is_empty() => Ok(()),
        programs => Err(Error::Invalid(format!(
            "these programs reconnect to the copy, so it could not be renamed: {programs}. Stop them, and try again. \
             The source has not been closed"
        ))),
    }
}
