//! A *mark* is a point in a transaction, such as the start of a statement. A read as of a mark sees only the writes
//! that the transaction made before that point.
//!
//! A mark watches the keys with some prefixes. The first write of such a key saves the key's previous buffered state,
//! its *image*. Reads as of the mark use the image instead of the write buffer. If the key was not buffered at the
//! mark, these reads go to the replica set. Keys with an image therefore must not be staged (sent to the set before the
//! commit), unless the image has been [spilled] to disk. If that fails, the mark is *lost*: reads of its keys then
//! fail, and all other operations still work.

mod spilled;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_spill::{SpillMap, SpillSpace};

use self::spilled::unreadable;
use super::Transaction;
use crate::coordinator::error::TxnError;
use crate::coordinator::writes::overlay;
use crate::protocol::SetId;

/// Bytes accounted for an image, besides its key and value.
const OVERHEAD: usize = 96;
/// Marks are costly beyond `transaction_memory` divided by this. The rest is left for the next statement.
const COSTLY_FRACTION: usize = 16;
/// Images stay in memory as long as staging frees `transaction_memory` divided by this. With less, every further write
/// would be staged on its own.
pub(super) const FREE_FRACTION: usize = 32;

pub(super) struct Mark {
    number: u64,
    prefixes: Vec<Bytes>,
    /// The newest savepoint when the mark was made.
    savepoint: Option<u64>,
    /// The images of each set, by its position in [`Transaction::parts`].
    images: BTreeMap<usize, BTreeMap<Bytes, Image>>,
    bytes: usize,
    /// The spilled images of each set. They take precedence over `images`, and over the write buffer.
    spilled: BTreeMap<usize, SpillMap>,
    space: Arc<dyn SpillSpace>,
    /// Why the mark is lost, if it is.
    loss: Option<String>,
}

pub(super) struct Image {
    /// `None` if the key was not buffered.
    buffered: Option<Option<Bytes>>,
    /// The newest savepoint at the key's first write.
    savepoint: Option<u64>,
}

fn accounted_bytes(key: &[u8], image: &Image) -> usize {
    OVERHEAD + key.len() + image.buffered.iter().flatten().map(Bytes::len).sum::<usize>()
}

impl Mark {
    fn watches(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    pub(super) fn has_image(&self, part_id: usize, key: &[u8]) -> bool {
        self.images.get(&part_id).is_some_and(|images| images.contains_key(key))
    }

    fn lose(&mut self, cause: String) {
        (self.images, self.bytes, self.spilled, self.loss) = (BTreeMap::new(), 0, BTreeMap::new(), Some(cause));
    }
}

impl Transaction {
    /// Marks the current state of the transaction's writes to keys with these prefixes. Live marks must have different
    /// numbers. Images that outgrow `transaction_memory` go to files in `space`.
    pub fn mark(&mut self, number: u64, prefixes: Vec<Bytes>, space: Arc<dyn SpillSpace>) {
        let savepoint = self.savepoints.last().copied();
        self.marks.push(Mark {
            number,
            prefixes,
            savepoint,
            images: BTreeMap::new(),
            bytes: 0,
            spilled: BTreeMap::new(),
            space,
            loss: None,
        });
    }

    /// Forgets a mark. Marks can be dropped in any order.
    pub fn drop_mark(&mut self, number: u64) {
        self.marks.retain(|mark| mark.number != number);
    }

    /// Makes later reads see the transaction's writes as of a mark, or all its writes if `number` is `None`. Not for
    /// locking reads.
    pub fn read_as_of(&mut self, number: Option<u64>) {
        self.read_mark = number;
    }

    /// Whether a key that the mark watches was written after the mark, and not rolled back.
    ///
    /// # Errors
    /// [`TxnError::Limit`] if the mark is lost.
    pub fn written_since(&self, number: u64, key: &[u8]) -> Result<bool, TxnError> {
        let mark = self.usable_mark(number, key)?;
        Ok(mark.images.values().any(|images| images.contains_key(key))
            || mark
                .spilled
                .values()
                .find_map(|map| map.get(key).transpose())
                .transpose()
                .map_err(unreadable)?
                .is_some())
    }

    fn usable_mark(&self, number: u64, key: &[u8]) -> Result<&Mark, TxnError> {
        match self.marks.iter().find(|mark| mark.number == number) {
            None => Err(TxnError::Fatal(format!("mark {number} does not exist"))),
            Some(mark @ Mark { loss: Some(cause), .. }) if mark.watches(key) => Err(TxnError::Limit(format!(
                "cannot read a table as of the start of the statement: {cause}; use separate statements"
            ))),
            Some(mark) => Ok(mark),
        }
    }

    /// Fails if one of these keys, or starts of ranges, cannot be read as of the mark in effect.
    pub(super) fn check_mark<'k>(&self, mut keys: impl Iterator<Item = &'k Bytes>) -> Result<(), TxnError> {
        self.read_mark.map_or(Ok(()), |number| keys.try_for_each(|key| self.usable_mark(number, key).map(drop)))
    }

    pub(super) fn read_images(&self, part_id: usize) -> Option<&BTreeMap<Bytes, Image>> {
        let number = self.read_mark?;
        self.marks.iter().find(|mark| mark.number == number)?.images.get(&part_id)
    }

    /// A key's buffered write, as of `read_mark` if that is set.
    pub(super) fn own_write(&self, part_id: usize, key: &[u8]) -> Option<&Option<Bytes>> {
        match self.read_images(part_id).and_then(|images| images.get(key)) {
            Some(image) => image.buffered.as_ref(),
            None => self.parts[part_id].writes.get(key),
        }
    }

    /// Overlays the buffered writes, as of `read_mark` if that is set, on the stored rows of `[start, end)`.
    pub(super) fn overlay_own_writes(
        &self,
        part_id: usize,
        rows: Vec<(Bytes, Bytes)>,
        (start, end): (&Bytes, &Bytes),
        reverse: bool,
    ) -> Vec<(Bytes, Bytes)> {
        let writes = &self.parts[part_id].writes;
        let Some(images) = self.read_images(part_id).filter(|_| start < end) else {
            return writes.merge(rows, start, end, reverse);
        };
        let mut own: BTreeMap<_, _> = writes.range(start, end).filter(|(key, _)| !images.contains_key(*key)).collect();
        let earlier = images.range::<Bytes, _>(start..end);
        own.extend(earlier.filter_map(|(key, image)| Some((key, image.buffered.as_ref()?))));
        overlay(rows, own.into_iter(), reverse)
    }

    /// Before a write: keeps the key's state for each mark that has no image of it yet.
    pub(super) fn save_images(&mut self, set: SetId, key: &Bytes) {
        let (part_id, savepoint) = (self.part(set), self.savepoints.last().copied());
        for mark in &mut self.marks {
            if mark.loss.is_none() && mark.watches(key) && !mark.has_image(part_id, key) {
                let image = Image { buffered: self.parts[part_id].writes.get(key).cloned(), savepoint };
                mark.bytes += accounted_bytes(key, &image);
                mark.images.entry(part_id).or_default().insert(key.clone(), image);
            }
        }
    }

    /// Before a rollback: forgets the images of keys that were first written since the savepoint.
    pub(super) fn roll_back_marks(&mut self, savepoint: u64) {
        for mark in &mut self.marks {
            if mark.savepoint >= Some(savepoint) {
                mark.lose("its earlier changes were rolled back".into());
            }
            for (part_id, images) in &mut mark.images {
                for key in self.parts[*part_id].writes.written_after(savepoint) {
                    if let Some(image) = images.get(key).filter(|image| image.savepoint >= Some(savepoint)) {
                        mark.bytes -= accounted_bytes(key, image);
                        images.remove(key);
                    }
                }
            }
        }
    }

    /// Whether the images, and the writes that they keep from being staged, fill a good part of `transaction_memory`.
    pub fn are_marks_costly(&self) -> bool {
        let images = self.image_bytes();
        (images > 0 && images + self.buffered_bytes() > self.shared.config.transaction_memory / COSTLY_FRACTION)
            || self.marks.iter().any(|mark| !mark.spilled.is_empty())
    }

    pub(super) fn image_bytes(&self) -> usize {
        self.marks.iter().map(|mark| mark.bytes).sum()
    }
}
