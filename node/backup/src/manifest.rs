//! The parts of a backup. These types are stored as postcard, so they may change only with the version in `seal`.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A consistent point in a database's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// The number that operators see.
    pub number: u64,
    /// Its timestamp.
    pub at: u64,
    /// Its creation time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The replica sets that it spans.
    pub sets: Vec<u32>,
}

/// Identifies the database that was backed up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Unique among all databases, whatever their names.
    pub identity: String,
    /// How many restores and promotions lie between it and a database that was created empty. A promoted standby keeps
    /// the identity, so the highest lineage is the primary's.
    pub lineage: u16,
}

/// A row, or its deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The row's slot; `None` for a row that every replica set holds.
    pub slot: Option<u16>,
    /// Its key.
    pub key: Bytes,
    /// `None` for a deletion.
    pub value: Option<Bytes>,
}

impl Record {
    /// Bytes of its key and value.
    #[must_use]
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// An object with records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chunk {
    /// Begins with the sequence number of the backup that has written it.
    pub(crate) name: String,
    pub(crate) records: u64,
    /// The size of the object.
    pub(crate) bytes: u64,
    /// The hash of the encoded records.
    pub(crate) hash: u128,
}

/// The name of a backup, which has enough information to choose one without reading a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Name {
    /// Its position among the backups of its repository, from 1.
    pub sequence: u64,
    /// The number of its epoch.
    pub epoch: u64,
    /// The time of the epoch, in milliseconds since 1970.
    pub time_ms: u64,
    /// Whether it is a full backup.
    pub is_full: bool,
}

impl Name {
    /// Whether both have the same rows: a [concurrent](crate::concurrent) full backup repeats an incremental one.
    pub(crate) fn is_same_point(self, other: Name) -> bool {
        Name { is_full: other.is_full, ..self } == other
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_full { "full" } else { "incremental" };
        write!(f, "{:010}-{}-{}-{kind}", self.sequence, self.epoch, self.time_ms)
    }
}

impl FromStr for Name {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let [sequence, epoch, time_ms, kind] = text.split('-').collect::<Vec<_>>()[..] else { return Err(()) };
        let number = |text: &str| text.parse().map_err(drop);
        let name = Name {
            sequence: number(sequence)?,
            epoch: number(epoch)?,
            time_ms: number(time_ms)?,
            is_full: kind == "full",
        };
        (name.to_string() == text && name.sequence < u64::MAX).then_some(name).ok_or(())
    }
}

/// One backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub(crate) sequence: u64,
    /// The id of the operator's request that it was taken for.
    pub run: u64,
    /// The database that was backed up.
    pub origin: Origin,
    /// The epoch that it contains.
    pub epoch: Epoch,
    /// Changes whenever rows may have gone to other replica sets.
    pub layout: u64,
    /// The backup that an incremental one builds on.
    pub(crate) parent: Option<Name>,
    /// The key ranges that the catalog names, ascending. Earlier backups may have rows in others, which were dropped
    /// since.
    pub(crate) extents: Vec<Range<Bytes>>,
    /// All rows of the catalog; perhaps a chunk of an earlier backup.
    pub(crate) catalog: Chunk,
    pub(crate) chunks: Vec<Chunk>,
    /// The size of its chain's full backup, if it is incremental.
    pub(crate) full_bytes: u64,
    /// The number and size of the incremental backups between the full one and this one.
    pub(crate) increments: (u64, u64),
}

impl Manifest {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> Name {
        let Epoch { number: epoch, time_ms, .. } = self.epoch;
        Name { sequence: self.sequence, epoch, time_ms, is_full: self.parent.is_none() }
    }

    /// The sequence number of the full backup that it builds on, or its own. A chain is numbered without gaps.
    #[must_use]
    pub fn first_sequence(&self) -> u64 {
        if self.parent.is_none() { self.sequence } else { self.sequence.saturating_sub(self.increments.0 + 1) }
    }

    /// Counts this backup as part of the chain of a full backup that repeats it, or one of its ancestors.
    pub(crate) fn rebased(self, full: &Manifest) -> Manifest {
        match self.sequence.checked_sub(full.sequence + 1) {
            Some(between) => Manifest { run: full.run, full_bytes: full.bytes(), increments: (between, 0), ..self },
            None => full.clone(),
        }
    }

    /// The number of its own records: rows, index entries and deletions.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.records).sum()
    }

    /// The size of those records in the repository.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.bytes).sum()
    }

    /// The size of the full backup with which its chain begins.
    #[must_use]
    pub fn full_backup_bytes(&self) -> u64 {
        if self.parent.is_none() { self.bytes() } else { self.full_bytes }
    }
}

/// The backup that a standby database equals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Its name.
    pub name: Name,
    /// See [`Origin::lineage`].
    pub lineage: u16,
    /// See [`Manifest::layout`].
    pub layout: u64,
    pub(crate) catalog: Chunk,
}

impl Position {
    /// The position of a database that equals this backup.
    #[must_use]
    pub fn of(backup: &Manifest) -> Position {
        let Manifest { origin, layout, catalog, .. } = backup;
        Position { name: backup.name(), lineage: origin.lineage, layout: *layout, catalog: catalog.clone() }
    }
}

/// How a promoted standby continues the backups that it has followed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// The last backup that it has applied.
    pub position: Position,
    /// Its new lineage.
    pub lineage: u16,
    /// Tells it from the other standbys of the database.
    pub standby: String,
    /// Its own epoch with the rows of that backup.
    pub epoch: Epoch,
}
