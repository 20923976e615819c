//! A bitmap of transaction ids. A leader uses it to execute each commit at most once in its term (rule 8, at-most-once
//! commit).

use std::collections::BTreeMap;

use crate::protocol::TxnId;

/// A set of transactions, cheap for ids that lie close together, as those of one gateway do.
#[derive(Debug, Default)]
pub(crate) struct TxnBitmap(BTreeMap<u64, u64>);

impl TxnBitmap {
    /// Returns false if the transaction was already in the set.
    pub(crate) fn insert(&mut self, txn: TxnId) -> bool {
        let word = self.0.entry(txn.0 >> 6).or_insert(0);
        let bit = 1 << (txn.0 & 63);
        let new = *word & bit == 0;
        *word |= bit;
        new
    }

    pub(crate) fn contains(&self, txn: TxnId) -> bool {
        self.0.get(&(txn.0 >> 6)).is_some_and(|word| word & (1 << (txn.0 & 63)) != 0)
    }

    /// Removes one gateway's ids in `from..to`. Ids below `from` must already be removed. Up to 63 ids may stay until a
    /// later call.
    pub(crate) fn forget(&mut self, from: TxnId, to: TxnId) {
        // No word is shared between gateways, since their ids differ in the high bits.
        let (first, last) = (from.0 >> 6, to.0 >> 6);
        if first < last {
            let words: Vec<u64> = self.0.range(first..last).map(|(word, _)| *word).collect();
            for word in words {
                self.0.remove(&word);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_are_seen_until_forgotten() {
        let mut seen = TxnBitmap::default();
        assert!(seen.insert(TxnId(70)));
        assert!(!seen.insert(TxnId(70)));
        assert!(!seen.contains(TxnId(71)));
        seen.forget(TxnId(0), TxnId(100));
        assert!(seen.contains(TxnId(70)), "words that are partly below stay");
        seen.forget(TxnId(0), TxnId(128));
        assert!(!seen.contains(TxnId(70)));
    }

    #[test]
    fn slowly_rising_watermark_leaks_no_words() {
        let mut seen = TxnBitmap::default();
        for txn in 0..1000 {
            seen.insert(TxnId(txn));
            seen.forget(TxnId(txn), TxnId(txn + 1));
        }
        assert_eq!(seen.0.len(), 1);
    }
}
