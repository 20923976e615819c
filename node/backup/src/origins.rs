//! Finds out which database each backup in a folder belongs to.
//!
//! A folder can hold the backups of several databases that had its name in turn. An incremental backup builds on the
//! previous sequence number, so one manifest identifies a whole chain. The exception is a number that occurs twice,
//! which two concurrent writers or a [concurrent](crate::concurrent) full backup cause.

use futures::{StreamExt as _, TryStreamExt as _};

use crate::take::readable;
use crate::{Error, Name, Origin, Repository};

/// Manifests that are read concurrently.
const READS_AT_ONCE: usize = 16;

/// Splits sorted backups into runs that each belong to one database.
fn runs(names: &[Name]) -> Vec<Vec<Name>> {
    let (mut runs, mut successor) = (Vec::<Vec<Name>>::new(), None);
    for same in names.chunk_by(|name, next| name.sequence == next.sequence) {
        match (same, runs.last_mut()) {
            ([name], Some(run)) if !name.is_full && successor == Some(name.sequence) => run.push(*name),
            _ => runs.extend(same.iter().map(|name| vec![*name])),
        }
        successor = (same.len() == 1).then_some(same[0].sequence + 1);
    }
    runs
}

impl Repository {
    /// Splits sorted backups into runs, each with its database. That is `None` if the manifest is damaged or needs
    /// another key.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn origins(&self, names: &[Name]) -> Result<Vec<(Option<Origin>, Vec<Name>)>, Error> {
        let reads = futures::stream::iter(runs(names)).map(|run| async move {
            Ok((readable(self.manifest(run[0]).await)?.map(|manifest| manifest.origin), run))
        });
        reads.buffered(READS_AT_ONCE).try_collect().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_at_a_full_backup_a_gap_or_a_repeated_number() {
        let name = |sequence| Name { sequence, epoch: 0, time_ms: 0, is_full: matches!(sequence, 1 | 3) };
        let runs = runs(&[1, 2, 3, 4, 5, 5, 6, 7, 9].map(name));
        assert_eq!(Vec::from_iter(runs.iter().map(Vec::len)), [2, 2, 1, 1, 2, 1]);
    }
}
