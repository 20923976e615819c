//! Installs the writes of a commit over the versions that its leader has logged, without reading them (rule 35,
//! replaced versions).
//!
//! A logged version is the newest one that has committed before the command. A replica may differ from the leader only
//! in whether compaction has dropped an old deletion, which no readable snapshot can tell.

use bytes::Bytes;

use super::{Applier, FatalError};
use crate::codec::Reader;
use crate::protocol::stamped::stamp;
use crate::store::kv::Family;
use crate::store::record::{LoggedWrite, VersionHead};
use crate::store::replaced::{Replaced, read_replaced};

impl Applier<'_> {
    /// Compares each logged version with the stored one, at the cost of the lookups that logging it saves.
    pub(crate) fn checking_replaced(self, checks_replaced: bool) -> Self {
        Applier { checks_replaced, ..self }
    }

    /// [`Applier::install_all`] with the encoded versions that the writes replace.
    pub(super) fn install_over(
        &mut self,
        writes: Vec<LoggedWrite>,
        replaced: Bytes,
        head: VersionHead,
    ) -> Result<Vec<Bytes>, FatalError> {
        let (mut reader, mut buffer, mut keys) = (Reader::new(replaced), Vec::new(), Vec::with_capacity(writes.len()));
        self.rows.reserve(writes.len());
        for LoggedWrite { mut key, value } in writes {
            let (value, head) = (value.as_deref(), VersionHead { deleted: value.is_none(), ..head });
            let replaced = read_replaced(&mut reader, value.unwrap_or_default(), &mut buffer)
                .map_err(|_| self.invariant_violation("the versions that a commit replaces are damaged".into()))?;
            stamp(&mut key, head.commit);
            self.install_from_backlog(&key)?;
            if self.checks_replaced && replaced != Replaced::Unknown {
                self.check_replaced(&key, replaced)?;
            }
            match replaced {
                Replaced::Unknown => self.install(&key, value, head)?,
                Replaced::Version(old) if !self.supersede(&key, old, head)? => {}
                Replaced::Absent | Replaced::Version(_) => self.put_version(&key, value, head),
            }
            keys.push(key);
        }
        Ok(keys)
    }

    fn check_replaced(&self, key: &Bytes, replaced: Replaced<'_>) -> Result<(), FatalError> {
        let stored = match self.rows.get(key) {
            Some(put) => Some(Bytes::copy_from_slice(self.batch.value(*put))),
            None => self.store.get(Family::Rows, key)?,
        };
        let logged = if let Replaced::Version(version) = replaced { Some(version) } else { None };
        let is_collectable = |version: Option<&[u8]>| {
            version.is_none_or(|version| {
                VersionHead::decode(version)
                    .is_some_and(|head| head.deleted && head.changed_at() <= self.replicated.gc_threshold)
            })
        };
        if logged == stored.as_deref() || (is_collectable(logged) && is_collectable(stored.as_deref())) {
            return Ok(());
        }
        Err(self.invariant_violation(format!("\"{}\" has another version than the logged one", key.escape_ascii())))
    }
}
