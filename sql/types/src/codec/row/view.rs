//! Reading the columns of a stored row in place, without making values of them.
//!
//! A view returns no error for a damaged column, but [`Field::Unavailable`]. Decoding the column gives the error.

use super::{Parts, RowCodec};
use crate::error::Error;
use crate::value::Value;

/// Where a column lies in the rows of one table.
#[derive(Clone, Copy, Debug)]
pub struct Location {
    ordinal: usize,
    position: usize,
    /// 0 for a column of varying length.
    width: usize,
}

/// A stored row whose header has been parsed.
pub struct RowView<'a>(Parts<'a>);

/// A column of a stored row.
#[derive(Clone, Copy, Debug)]
pub enum Field<'a> {
    /// NULL.
    Null,
    /// The bytes that [`write_value`](super::write_value) writes.
    Stored(&'a [u8]),
    /// The row is older than the column, or damaged.
    Unavailable,
}

impl RowCodec {
    /// The location of the column with this ordinal.
    pub fn locate(&self, ordinal: usize) -> Location {
        let column = &self.columns[ordinal];
        Location { ordinal, position: column.position as usize, width: column.width.map_or(0, usize::from) }
    }

    /// Parses the header of a row.
    ///
    /// # Errors
    /// XX001 if the bytes are not a row of this table.
    #[inline]
    pub fn view<'a>(&self, row: &'a [u8]) -> Result<RowView<'a>, Error> {
        self.parts(row).map(RowView)
    }

    /// Decodes columns into an existing row. `wanted` has pairs of an index in `out` and an ordinal.
    ///
    /// # Errors
    /// XX001 for a damaged column.
    pub fn decode_into(&self, row: &RowView<'_>, wanted: &[(usize, usize)], out: &mut [Value]) -> Result<(), Error> {
        for &(position, ordinal) in wanted {
            out[position] = self.column(&row.0, ordinal)?;
        }
        Ok(())
    }
}

impl<'a> RowView<'a> {
    /// The column at a location from the same codec.
    #[inline(always)]
    pub fn field(&self, location: Location) -> Field<'a> {
        let (row, Location { ordinal, position, width }) = (&self.0, location);
        if ordinal >= row.count {
            return Field::Unavailable;
        }
        if row.nulls[ordinal / 8] & (1 << (ordinal % 8)) != 0 {
            return Field::Null;
        }
        let bytes = match (width, position) {
            (0, 0) => row.data.get(..row.end(0)),
            (0, _) => row.data.get(row.end(position - 1)..row.end(position)),
            _ => row.fixed.get(position..position + width),
        };
        bytes.map_or(Field::Unavailable, Field::Stored)
    }
}

/// The number in a stored integer, date, time or timestamp.
#[inline(always)]
pub fn stored_integer(bytes: &[u8]) -> Option<i64> {
    match *bytes {
        [a, b, c, d] => Some(i32::from_le_bytes([a, b, c, d]).into()),
        [a, b] => Some(i16::from_le_bytes([a, b]).into()),
        _ => bytes.try_into().ok().map(i64::from_le_bytes),
    }
}

/// The coefficient and scale of a stored `numeric`, if it is finite and the coefficient fits in 64 bits.
#[inline(always)]
pub fn stored_decimal(bytes: &[u8]) -> Option<(i64, u8)> {
    let [scale, low @ .., high] = bytes else { return None };
    if low.len() >= 8 {
        return None;
    }
    let coefficient = low.iter().rev().fold(i64::from(*high as i8), |sum, byte| (sum << 8) | i64::from(*byte));
    Some((coefficient, *scale))
}
