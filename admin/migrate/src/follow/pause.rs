//! The pause of a cutover or cutback, and the checks that the closed source has nothing that the target lacks.
//!
//! ```text
//! close, apply the rest, check schema and tables, check for writes | open the target | check for writes, drop the slot
//! ```
//!
//! A closed database still takes a superuser's writes. One that is found before the target opens only fails the run.
//! Invariant: success is reported, and the slot dropped, only after the last check has found no change.

use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_64;

use super::apply::Applier;
use super::comparison::{Comparison, Versions};
use super::publisher::Publisher;
use super::schema::Schema;
use super::state::State;
use super::stream::Changes;
use crate::Args;
use crate::error::Error;
use crate::session::Session;
use crate::terminal::{interruptible, print_line};

/// The source is reopened if the last changes take longer.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The time that the clients of a superuser get to reconnect and show that they still write.
const WATCH_TIME: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Ends the work of a pause at Ctrl-C, or after [`PAUSE_MAX`].
pub(super) async fn within_pause<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let too_long = |_| Error::Invalid(format!("the last changes were not applied within {PAUSE_MAX:?}"));
    interruptible(async { tokio::time::timeout(PAUSE_MAX, work).await.map_err(too_long)? }).await
}

/// Warns if superusers are connected to the source, and returns whether they are.
pub(super) async fn warn_of_superusers(publisher: &mut Publisher) -> Result<bool, Error> {
    let roles = publisher.connected_superusers().await?;
    if !roles.is_empty() {
        print_line(&format!(
            "Warning: other programs are connected as a superuser: {roles}. Closing the database does not keep them \
             from reconnecting and writing. This command fails if it sees such a write, but later ones are lost. Stop \
             these programs."
        ));
    }
    Ok(!roles.is_empty())
}

/// The source as it was verified before the pause.
pub(super) struct VerifiedSource<'a> {
    pub(super) state: &'a State,
    pub(super) options: &'a Args,
    pub(super) comparison: Comparison,
    pub(super) schema: Schema,
}

impl<'a> VerifiedSource<'a> {
    /// Closes the source, applies its last changes, and fails if it has others that the stream does not carry.
    pub(super) async fn close(
        self,
        applier: Applier<'_>,
        publisher: &mut Publisher,
        target: &mut Session,
    ) -> Result<ClosedSource<'a>, Error> {
        let VerifiedSource { state, options, comparison, schema } = self;
        publisher.close_database().await?;
        let changes = applier.finish(publisher.barrier_lsn().await?).await?;
        state.require_same_tables(&mut publisher.session, options).await?;
        let (last_schema, versions, checksum) = read_catalog(state, options, publisher).await?;
        schema.require_same(&last_schema)?;
        versions.require_published_since(&comparison.versions)?;
        let mut closed = ClosedSource { state, options, changes, checksum: Some(checksum) };
        if let Err(error) = comparison.recompare_altered(&versions, &mut publisher.session, target).await {
            // A late write explains a difference too, and the next run can apply it.
            if matches!(error, Error::TableDiffers { .. }) {
                closed.require_no_write(publisher).await?;
            }
            return Err(error);
        }
        Ok(closed)
    }
}

/// The schema, the versions of the tables, and a checksum of both.
async fn read_catalog(
    state: &State,
    options: &Args,
    publisher: &mut Publisher,
) -> Result<(Schema, Versions, String), Error> {
    let schema = Schema::read(&mut publisher.session, options).await?;
    let versions = Versions::read(state, publisher).await?;
    let checksum = xxh3_64((schema.as_text() + &versions.as_text()).as_bytes());
    Ok((schema, versions, checksum.to_string()))
}

/// A closed source.
pub(super) struct ClosedSource<'a> {
    pub(super) state: &'a State,
    pub(super) options: &'a Args,
    /// Stands behind the last change that was applied.
    pub(super) changes: Changes,
    /// The checksum of the catalog in the pause. Release 0.4 recorded none.
    pub(super) checksum: Option<String>,
}

impl ClosedSource<'_> {
    /// The last check before the target opens.
    pub(super) async fn require_no_write(&mut self, publisher: &mut Publisher) -> Result<(), Error> {
        match self.find_write(publisher).await? {
            Some(write) => {
                Err(Error::Invalid(format!("{write}; stop the programs that connect as a superuser, and try again")))
            }
            None => Ok(()),
        }
    }

    async fn find_write(&mut self, publisher: &mut Publisher) -> Result<Option<String>, Error> {
        // Open transactions come first: one that commits between the two checks is then in the stream.
        let uncommitted = publisher.tables_being_written().await?.into_iter().find(|oid| self.state.is_copied(oid));
        let oid = match uncommitted {
            Some(oid) => Some(oid),
            None => self.changes.first_changed_table(publisher.barrier_lsn().await?).await?.map(|oid| oid.to_string()),
        };
        let describe = |name: &str| format!("the table {name} was written to after its database had been closed");
        Ok(oid.map(|oid| describe(self.state.table_name(&oid))))
    }

    /// The last check of all. Describes a change since the pause, if there is one.
    pub(super) async fn find_change(
        mut self,
        publisher: &mut Publisher,
        had_superusers: bool,
    ) -> Result<Option<String>, Error> {
        let mut deadline = Instant::now();
        if had_superusers || !publisher.connected_superusers().await?.is_empty() {
            print_line(&format!(
                "Watching the closed database for {WATCH_TIME:?}, because superusers can still write there"
            ));
            deadline += WATCH_TIME;
        }
        let mut change = None;
        while change.is_none() && Instant::now() < deadline {
            change = self.find_write(publisher).await?;
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
        if change.is_none()
            && let Some(checksum) = &self.checksum
            && *checksum != read_catalog(self.state, self.options, publisher).await?.2
        {
            change = Some("the schema or privileges were changed after the database had been closed".to_owned());
        }
        if change.is_none() {
            change = self.find_write(publisher).await?;
        }
        self.changes.close().await;
        match change {
            None => find_reopening(publisher).await,
            change => Ok(change),
        }
    }
}

pub(super) async fn find_reopening(publisher: &mut Publisher) -> Result<Option<String>, Error> {
    Ok((!publisher.is_closed().await?).then(|| "the closed database has been reopened".to_owned()))
}
