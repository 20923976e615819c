//! The keys of one side of a hash join, as a filter for a scan of the other side.
//!
//! A filter may pass rows that have no match, but never drops one that has. It is appended to its pushdown plan, where
//! older binaries ignore it. Its form and hash functions are part of the protocol between instances.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::kernel::{Class, Compiler};
use super::wire::{Raw, malformed, put, take};
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::row::{Field, Location, RowView, stored_integer};
use crate::value::Value;

/// The size of a filter, at most. It is sent with the request for every page.
const BYTES_MAX: usize = 512 << 10;
/// A bitmap of up to this size is used however few its keys are.
const SMALL_BITMAP_BYTES: usize = 16 << 10;
/// A Bloom filter with this many bytes per key passes about 1% of the other rows. It is not made with less than half.
const BYTES_PER_KEY: usize = 2;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Form {
    /// One bit for each integer from `first` on.
    Bitmap { first: i64 },
    /// A Bloom filter of integers. The four bits of a key lie in one 64-bit word.
    Integers,
    /// The same for stored bytes.
    Bytes,
}

/// A superset of the values of one join key.
#[derive(Clone, Debug)]
pub struct KeyFilter {
    class: Class,
    form: Form,
    bits: Vec<u8>,
}

impl KeyFilter {
    /// A filter for `values`, of which NULLs match nothing. `None` if there are none or too many, or of another type.
    pub fn new<'v>(values: impl Iterator<Item = &'v Value>) -> Option<KeyFilter> {
        let mut values = values.filter(|value| !value.is_null()).peekable();
        let first = *values.peek()?;
        let Some((class, _)) = Class::integer(first) else {
            let (class, _) = Class::bytes(first)?;
            let hash = |value| Class::bytes(value).filter(|(own, _)| *own == class).map(|(_, bytes)| xxh3_64(bytes));
            return KeyFilter::bloom(class, Form::Bytes, values.map(hash).collect::<Option<_>>()?);
        };
        let number = |value| Class::integer(value).filter(|(own, _)| *own == class).map(|(_, number)| number);
        let numbers: Vec<i64> = values.map(number).collect::<Option<_>>()?;
        let (first, last) = (*numbers.iter().min()?, *numbers.iter().max()?);
        let bytes = usize::try_from(last.abs_diff(first) / 8 + 1).unwrap_or(usize::MAX);
        if bytes > (4 * BYTES_PER_KEY * numbers.len()).clamp(SMALL_BITMAP_BYTES, BYTES_MAX) {
            return KeyFilter::bloom(class, Form::Integers, numbers.into_iter().map(hash_integer).collect());
        }
        let mut bits = vec![0; bytes];
        for offset in numbers.into_iter().map(|number| number.abs_diff(first)) {
            bits[(offset / 8) as usize] |= 1 << (offset % 8);
        }
        Some(KeyFilter { class, form: Form::Bitmap { first }, bits })
    }

    fn bloom(class: Class, form: Form, hashes: Vec<u64>) -> Option<KeyFilter> {
        if hashes.len() * BYTES_PER_KEY > 2 * BYTES_MAX {
            return None;
        }
        let mut words = vec![0_u64; (hashes.len() * BYTES_PER_KEY).clamp(1 << 10, BYTES_MAX) / 8];
        for hash in hashes {
            let (word, mask) = bloom_bits(hash, words.len());
            words[word] |= mask;
        }
        Some(KeyFilter { class, form, bits: words.into_iter().flat_map(u64::to_le_bytes).collect() })
    }

    /// Extends a pushdown plan to drop the rows whose column at `ordinal` is not in this filter.
    ///
    /// # Errors
    /// XX000 if the filter cannot be encoded.
    pub fn add_to(&self, encoded_plan: &[u8], ordinal: usize) -> Result<Bytes, Error> {
        let mut out = encoded_plan.to_vec();
        put(&(ordinal, self.class, self.form, Raw(&self.bits)), &mut out)?;
        Ok(out.into())
    }
}

#[inline]
fn hash_integer(number: i64) -> u64 {
    xxh3_64(&number.to_le_bytes())
}

/// The word of a hash, and its bits there.
#[inline]
fn bloom_bits(hash: u64, words: usize) -> (usize, u64) {
    let mask = (0..4).fold(0, |mask, part| mask | (1 << ((hash >> (6 * part)) & 63)));
    ((((hash >> 32) * words as u64) >> 32) as usize, mask)
}

/// A filter on a stored column.
pub(super) struct ColumnFilter {
    location: Location,
    filter: KeyFilter,
}

impl ColumnFilter {
    /// Decodes the filters that follow a pushdown plan. One whose column has another type is skipped.
    pub(super) fn decode_all(mut rest: &[u8], compiler: &Compiler<'_>) -> Result<Vec<ColumnFilter>, Error> {
        let mut filters = Vec::new();
        while !rest.is_empty() {
            let (ordinal, class, form, bits): (usize, Class, Form, &[u8]) = take(&mut rest)?;
            if !matches!(form, Form::Bitmap { .. }) && bits.len() < 8 {
                return Err(malformed(()));
            }
            if let Some(location) = compiler.column(&Expr::Column(ordinal), class) {
                filters.push(ColumnFilter { location, filter: KeyFilter { class, form, bits: bits.to_vec() } });
            }
        }
        Ok(filters)
    }

    /// Whether the row may have a match.
    #[inline(always)]
    pub(super) fn passes(&self, row: &RowView<'_>) -> bool {
        let bytes = match row.field(self.location) {
            Field::Stored(bytes) => bytes,
            Field::Null => return false,
            Field::Unavailable => return true,
        };
        let KeyFilter { form, bits, .. } = &self.filter;
        let has_hash = |hash: u64| {
            let (words, _) = bits.as_chunks::<8>();
            let (word, mask) = bloom_bits(hash, words.len());
            u64::from_le_bytes(words[word]) & mask == mask
        };
        match form {
            Form::Bytes => has_hash(xxh3_64(bytes)),
            Form::Integers => stored_integer(bytes).is_none_or(|number| has_hash(hash_integer(number))),
            Form::Bitmap { first } => stored_integer(bytes).is_none_or(|number| {
                let offset = number.abs_diff(*first);
                number >= *first && bits.get((offset / 8) as usize).is_some_and(|byte| byte & (1 << (offset % 8)) != 0)
            }),
        }
    }
}
