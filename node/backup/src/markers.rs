//! The small objects in `NAME/standby/`, through which a primary and its standbys coordinate without a connection.
//!
//! | Object | Writer | Meaning |
//! |---|---|---|
//! | heartbeat | the primary, while it has standbys | its latest backup, and until when that was current |
//! | follower | each standby | retention must keep the backups from this one on |
//! | demotion | the primary | this backup is its last |
//! | promotion | a standby, by a create-only put | the next lineage continues from this backup |
//!
//! A promotion decides which backups count: those that an earlier lineage adds after its base are ignored by every
//! standby. So the old primary may finish a backup while it is being superseded.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::listing::ALL;
use crate::repository::{encode, with_retries};
use crate::{Error, Name, Origin, Repository};

pub(crate) const MARKERS: &str = "standby";
/// A standby that has not reported for this long counts as destroyed.
const FOLLOWER_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub(crate) latest: Name,
    pub(crate) lineage: u16,
    pub(crate) current_ms: u64,
}

/// The content of a promotion object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) base: Name,
    pub(crate) standby: String,
}

fn marker(kind: &str, identity: &str, number: u64) -> String {
    format!("{MARKERS}/{number:010}-{:016x}-{kind}", xxh3_64(identity.as_bytes()))
}

fn claim_marker(identity: &str, lineage: u16) -> String {
    marker("promotion", identity, lineage.into())
}

/// The time and the standby in the name of a follower object.
fn parse_follower(name: &str) -> Option<(u64, &str)> {
    let (seconds, standby) = name.strip_suffix("-follower")?.split_once('-')?.1.split_once('-')?;
    Some((seconds.parse().ok()?, standby))
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}

impl Repository {
    async fn read_marker<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        match self.read(name).await {
            Err(Error::Missing(_)) => Ok(None),
            read => read.map(Some),
        }
    }

    pub(crate) async fn heartbeat(&self, identity: &str) -> Result<Option<Heartbeat>, Error> {
        self.read_marker(&marker("heartbeat", identity, 0)).await
    }

    pub(crate) async fn put_heartbeat(&self, identity: &str, heartbeat: Heartbeat) -> Result<(), Error> {
        self.put(&marker("heartbeat", identity, 0), encode(&heartbeat)).await.map(drop)
    }

    pub(crate) async fn claim(&self, identity: &str, lineage: u16) -> Result<Option<Claim>, Error> {
        self.read_marker(&claim_marker(identity, lineage)).await
    }

    /// Stores a claim unless the lineage has one. Returns whether the stored claim is this one.
    pub(crate) async fn put_claim(&self, identity: &str, lineage: u16, claim: &Claim) -> Result<bool, Error> {
        let name = claim_marker(identity, lineage);
        if let Some(stored) = self.read_marker::<Claim>(&name).await? {
            return Ok(stored == *claim);
        }
        // A refused request and one whose response was lost look alike, so the stored object decides.
        let created = self.create(&name, encode(claim)).await;
        match self.read_marker::<Claim>(&name).await? {
            Some(stored) => Ok(stored == *claim),
            None => created.and(Err(Error::Storage(format!("{name} cannot be read back")))),
        }
    }

    /// Checks that no standby of a database has been promoted in its place.
    ///
    /// # Errors
    /// [`Error::Superseded`] if one has, or [`Error::Storage`].
    pub async fn check_not_superseded(&self, origin: &Origin) -> Result<(), Error> {
        let name = claim_marker(&origin.identity, origin.lineage.wrapping_add(1));
        if with_retries(|| self.has_object(&name)).await? { Err(Error::Superseded) } else { Ok(()) }
    }

    /// Records that a backup has every commit of its database, which accepts no more.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn put_demotion(&self, identity: &str, last: Name) -> Result<(), Error> {
        if self.is_demoted_at(identity, last).await? {
            return Ok(());
        }
        self.put(&marker("demotion", identity, last.sequence), encode(&last)).await.map(drop)
    }

    /// Withdraws the record of [`Repository::put_demotion`].
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn delete_demotion(&self, identity: &str, last: Name) -> Result<(), Error> {
        self.delete(&marker("demotion", identity, last.sequence)).await
    }

    pub(crate) async fn is_demoted_at(&self, identity: &str, backup: Name) -> Result<bool, Error> {
        let last = self.read_marker::<Name>(&marker("demotion", identity, backup.sequence)).await?;
        Ok(last.is_some_and(|last| last.is_same_point(backup)))
    }

    /// Records that a standby needs the backups from this one on, or with `None` that it needs none.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn put_follower(&self, standby: &str, position: Option<Name>) -> Result<(), Error> {
        let new = position.map(|name| format!("{:010}-{}-{standby}-follower", name.sequence, unix_seconds()));
        if let Some(name) = &new {
            self.put(&format!("{MARKERS}/{name}"), Vec::new()).await?;
        }
        let mut old = Vec::from_iter(self.scan(MARKERS, ALL).await?.into_iter().map(|entry| entry.name));
        old.retain(|name| Some(name) != new.as_ref() && parse_follower(name).is_some_and(|(_, of)| of == standby));
        // The location may forbid deleting. Only the newest object of a standby counts.
        drop(self.delete_all(MARKERS, old).await);
        Ok(())
    }

    /// The sequence number of the oldest backup that a standby needs.
    pub(crate) async fn oldest_followed(&self) -> Result<Option<u64>, Error> {
        let (entries, mut newest) = (self.scan(MARKERS, ALL).await?, BTreeMap::<&str, (u64, u64)>::new());
        for entry in &entries {
            if let Some((seconds, standby)) = parse_follower(&entry.name) {
                let known = newest.entry(standby).or_default();
                *known = (seconds, entry.sequence).max(*known);
            }
        }
        let expired = unix_seconds().saturating_sub(FOLLOWER_LIFETIME.as_secs());
        Ok(newest.into_values().filter(|(seconds, _)| *seconds > expired).map(|(_, sequence)| sequence).min())
    }
}
