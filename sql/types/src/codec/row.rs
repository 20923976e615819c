//! The on-disk format of a row: compact, versioned, and readable column by column.
//!
//! Layout, little endian:
//!
//! | Part | Bytes |
//! |---|---|
//! | header | 1: format version (low 6 bits, now 1); bit 6: has `xmin`; bit 7: offsets take 4 bytes instead of 2 |
//! | count | 2: columns in this row, n |
//! | nulls | ⌈n/8⌉: bit i set: column i is NULL |
//! | fixed | columns of fixed length in order of ordinals, NULLs too (as zeros) |
//! | ends | for each column of varying length: where its bytes end, counted from the start of the data |
//! | data | columns of varying length in order of ordinals |
//! | xmin | 4, if the header says so: the row's version. Binaries below feature level 4 ignore it |
//!
//! So the position of every column follows from the types and n alone, and reading one column touches nothing else. A
//! row written before a column was added has a smaller n; the columns it lacks read as the value given by
//! [`RowCodec::with_missing`], else NULL. Columns are only ever added at the end; a dropped one keeps its ordinal.
//! Detectable damage (wrong version, lengths that run past the end) is XX001; checksums are left to the storage engine.

mod containers;
mod view;

use std::sync::Arc;

use bytes::Bytes;

pub use containers::{read_item, write_item};
pub use view::{Field, Location, RowView, stored_decimal, stored_integer};

use crate::error::{Error, SqlState};
use crate::extended::codec;
use crate::extended::xid::Xid;
use crate::format::{decode_binary, encode_binary};
use crate::types::Type;
use crate::value::{Interval, Numeric, Value, pad};

const VERSION: u8 = 1;
const VERSION_MASK: u8 = 0x3F;
const HAS_XMIN: u8 = 0x40;
const WIDE: u8 = 0x80;
const HEADER: usize = 3;

/// Reads and writes the rows of one table.
#[derive(Clone, Debug)]
pub struct RowCodec {
    columns: Vec<ColumnLayout>,
    /// For n columns: bytes of the fixed part, and how many columns vary in length.
    prefixes: Vec<(u32, u32)>,
}

#[derive(Clone, Debug)]
struct ColumnLayout {
    ty: Type,
    /// Bytes of a fixed column; `None` for varying ones.
    width: Option<u8>,
    /// Fixed: offset in the fixed part. Varying: which of the varying columns it is.
    position: u32,
    missing: Value,
}

/// Where the parts of one row are.
struct Parts<'a> {
    count: usize,
    nulls: &'a [u8],
    fixed: &'a [u8],
    ends: &'a [u8],
    data: &'a [u8],
    wide: bool,
}

impl RowCodec {
    /// For a table with columns of these types, by ordinal.
    ///
    /// # Panics
    /// With more than 65535 columns; tables are limited far below.
    pub fn new(types: impl IntoIterator<Item = Type>) -> Self {
        let mut columns = Vec::new();
        let mut prefixes = vec![(0, 0)];
        let (mut fixed, mut varying) = (0, 0);
        for ty in types {
            let width = fixed_width(&ty);
            let position = if width.is_some() { fixed } else { varying };
            match width {
                Some(width) => fixed += u32::from(width),
                None => varying += 1,
            }
            columns.push(ColumnLayout { ty, width, position, missing: Value::Null });
            prefixes.push((fixed, varying));
        }
        assert!(columns.len() <= usize::from(u16::MAX), "a row has at most 65535 columns");
        Self { columns, prefixes }
    }

    /// Sets the value of column `ordinal` in rows that were written before it was added.
    pub fn with_missing(mut self, ordinal: usize, value: Value) -> Self {
        self.columns[ordinal].missing = value;
        self
    }

    /// How many columns the table has.
    pub fn len(&self) -> usize {
        self.columns.len()
    }

    /// Whether the table has no columns.
    pub fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    /// The row, one value for each column. Values have been cast to the types of their columns.
    ///
    /// # Errors
    /// XX000 for a wrong count or type; 54000 for a row of 4 GiB and more.
    pub fn encode(&self, values: &[Value]) -> Result<Bytes, Error> {
        self.encode_version(values, None)
    }

    /// As [`RowCodec::encode`], and also stores the version that [`xmin_of`] reads.
    ///
    /// # Errors
    /// As [`RowCodec::encode`].
    pub fn encode_version(&self, values: &[Value], xmin: Option<Xid>) -> Result<Bytes, Error> {
        if values.len() != self.columns.len() {
            return Err(Error::internal(format!(
                "a row of {} columns got {} values",
                self.columns.len(),
                values.len()
            )));
        }
        let row = match self.encode_with(values, xmin, false)? {
            None => self.encode_with(values, xmin, true)?,
            narrow => narrow,
        };
        row.ok_or_else(|| Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "row is too big"))
    }

    /// `None` if the offsets are too narrow for it.
    fn encode_with(&self, values: &[Value], xmin: Option<Xid>, wide: bool) -> Result<Option<Bytes>, Error> {
        let (fixed, varying) = self.prefixes[values.len()];
        let (offset_width, data_max) = if wide { (4, u32::MAX as usize) } else { (2, usize::from(u16::MAX)) };
        let fixed_at = HEADER + values.len().div_ceil(8);
        let ends_at = fixed_at + fixed as usize;
        let data_at = ends_at + varying as usize * offset_width;
        let known: usize = values.iter().map(known_length).sum();
        if known > data_max {
            return Ok(None);
        }
        let mut out = Vec::with_capacity(data_at + known + xmin.map_or(0, |_| size_of::<Xid>()));
        out.push(VERSION | if wide { WIDE } else { 0 });
        out.extend_from_slice(&(values.len() as u16).to_le_bytes());
        out.resize(data_at, 0);
        for (i, (column, value)) in self.columns.iter().zip(values).enumerate() {
            if value.is_null() {
                out[HEADER + i / 8] |= 1 << (i % 8);
            } else if let Some(width) = column.width {
                let at = fixed_at + column.position as usize;
                write_fixed(&column.ty, value, &mut out[at..at + usize::from(width)])?;
            } else {
                write_varying(&column.ty, value, &mut out)?;
            }
            if column.width.is_none() {
                let (at, end) = (ends_at + column.position as usize * offset_width, out.len() - data_at);
                if end > data_max {
                    return Ok(None);
                }
                out[at..at + offset_width].copy_from_slice(&end.to_le_bytes()[..offset_width]);
            }
        }
        if let Some(Xid(xmin)) = xmin {
            out[0] |= HAS_XMIN;
            out.extend_from_slice(&xmin.to_le_bytes());
        }
        // Buffered writes are accounted by their length, so spare capacity would go uncounted.
        out.shrink_to_fit();
        Ok(Some(out.into()))
    }

    /// All columns of a row.
    ///
    /// # Errors
    /// XX001 if the bytes are not a row of this table.
    pub fn decode(&self, row: &[u8]) -> Result<Vec<Value>, Error> {
        let parts = self.parts(row)?;
        (0..self.columns.len()).map(|ordinal| self.column(&parts, ordinal)).collect()
    }

    /// Appends the columns named by `ordinals`, in that order, to `out`.
    ///
    /// # Errors
    /// XX001 if the bytes are not a row of this table.
    pub fn decode_columns(&self, row: &[u8], ordinals: &[usize], out: &mut Vec<Value>) -> Result<(), Error> {
        let parts = self.parts(row)?;
        out.reserve(ordinals.len());
        for &ordinal in ordinals {
            out.push(self.column(&parts, ordinal)?);
        }
        Ok(())
    }

    /// The type of each column, and its value in rows that were written before it was added.
    pub fn layout(&self) -> impl Iterator<Item = (&Type, &Value)> {
        self.columns.iter().map(|column| (&column.ty, &column.missing))
    }

    /// One column of a row.
    ///
    /// # Errors
    /// XX001 if the bytes are not a row of this table.
    pub fn decode_column(&self, row: &[u8], ordinal: usize) -> Result<Value, Error> {
        self.column(&self.parts(row)?, ordinal)
    }

    #[inline]
    fn parts<'a>(&self, row: &'a [u8]) -> Result<Parts<'a>, Error> {
        let (&[header, low, high], rest) = row.split_first_chunk::<HEADER>().ok_or_else(corrupt)?;
        if header & VERSION_MASK != VERSION {
            return Err(unknown_version(header & VERSION_MASK));
        }
        let count = usize::from(u16::from_le_bytes([low, high]));
        let wide = header & WIDE != 0;
        let &(fixed, varying) = self.prefixes.get(count).ok_or_else(corrupt)?;
        let (nulls, rest) = rest.split_at_checked(count.div_ceil(8)).ok_or_else(corrupt)?;
        let (fixed, rest) = rest.split_at_checked(fixed as usize).ok_or_else(corrupt)?;
        let (ends, data) = rest.split_at_checked(varying as usize * if wide { 4 } else { 2 }).ok_or_else(corrupt)?;
        Ok(Parts { count, nulls, fixed, ends, data, wide })
    }

    fn column(&self, parts: &Parts<'_>, ordinal: usize) -> Result<Value, Error> {
        let column = &self.columns[ordinal];
        if ordinal >= parts.count {
            return Ok(column.missing.clone());
        }
        if parts.nulls[ordinal / 8] & (1 << (ordinal % 8)) != 0 {
            return Ok(Value::Null);
        }
        let position = column.position as usize;
        match column.width {
            Some(width) => read_fixed(&column.ty, &parts.fixed[position..position + usize::from(width)]),
            None => {
                let start = if position == 0 { 0 } else { parts.end(position - 1) };
                let bytes = parts.data.get(start..parts.end(position)).ok_or_else(corrupt)?;
                read_varying(&column.ty, bytes)
            }
        }
    }
}

impl Parts<'_> {
    #[inline(always)]
    fn end(&self, position: usize) -> usize {
        if self.wide {
            u32::from_le_bytes(self.ends.as_chunks().0[position]) as usize
        } else {
            usize::from(u16::from_le_bytes(self.ends.as_chunks().0[position]))
        }
    }
}

/// The version of a stored row.
#[inline]
pub fn xmin_of(row: &[u8]) -> Xid {
    match (row.first(), row.last_chunk()) {
        (Some(header), Some(xmin)) if header & HAS_XMIN != 0 => Xid(u32::from_le_bytes(*xmin)),
        _ => Xid::FROZEN,
    }
}

/// Appends a value that is not NULL as a column of its type would store it.
///
/// # Errors
/// XX000 for a value of another type.
pub fn write_value(ty: &Type, value: &Value, out: &mut Vec<u8>) -> Result<(), Error> {
    let Some(width) = fixed_width(ty) else { return write_varying(ty, value, out) };
    let start = out.len();
    out.resize(start + usize::from(width), 0);
    write_fixed(ty, value, &mut out[start..])
}

/// The value that [`write_value`] wrote.
///
/// # Errors
/// XX001 for corrupt bytes.
pub fn read_value(ty: &Type, bytes: &[u8]) -> Result<Value, Error> {
    match fixed_width(ty) {
        None => read_varying(ty, bytes),
        Some(width) if usize::from(width) == bytes.len() => read_fixed(ty, bytes),
        Some(_) => Err(corrupt()),
    }
}

/// Whether arrays of a type are stored in PostgreSQL's binary format, as feature level 1 does. A modifier must not
/// matter, because changing one rewrites no row.
fn has_binary_arrays(element: &Type) -> bool {
    !matches!(element, Type::Extended(..) | Type::User(_) | Type::Record(_) | Type::Array(_))
}

fn fixed_width(ty: &Type) -> Option<u8> {
    Some(match ty {
        Type::Bool => 1,
        Type::Int16 => 2,
        Type::Int32 | Type::Float4 | Type::Date | Type::Oid | Type::Regclass | Type::Regtype => 4,
        Type::Int64 | Type::Float8 | Type::Time(_) | Type::Timestamp(_) | Type::TimestampTz(_) => 8,
        Type::Interval(_) | Type::Uuid => 16,
        _ => return None,
    })
}

fn write_fixed(ty: &Type, value: &Value, out: &mut [u8]) -> Result<(), Error> {
    match (ty, value) {
        (Type::Bool, Value::Bool(value)) => out[0] = u8::from(*value),
        (Type::Int16, Value::Int16(value)) => out.copy_from_slice(&value.to_le_bytes()),
        (Type::Int32, Value::Int32(value)) | (Type::Date, Value::Date(value)) => {
            out.copy_from_slice(&value.to_le_bytes())
        }
        (Type::Int64, Value::Int64(value))
        | (Type::Time(_), Value::Time(value))
        | (Type::Timestamp(_), Value::Timestamp(value))
        | (Type::TimestampTz(_), Value::TimestampTz(value)) => out.copy_from_slice(&value.to_le_bytes()),
        (Type::Float4, Value::Float4(value)) => out.copy_from_slice(&value.to_le_bytes()),
        (Type::Float8, Value::Float8(value)) => out.copy_from_slice(&value.to_le_bytes()),
        (Type::Oid | Type::Regclass | Type::Regtype, Value::Oid(value)) => out.copy_from_slice(&value.to_le_bytes()),
        (Type::Uuid, Value::Uuid(value)) => out.copy_from_slice(value.as_bytes()),
        (Type::Interval(_), Value::Interval(value)) => {
            out[..8].copy_from_slice(&value.micros.to_le_bytes());
            out[8..12].copy_from_slice(&value.days.to_le_bytes());
            out[12..].copy_from_slice(&value.months.to_le_bytes());
        }
        (ty, value) => return Err(crate::value::mismatch(&ty.to_string(), value)),
    }
    Ok(())
}

fn read_fixed(ty: &Type, bytes: &[u8]) -> Result<Value, Error> {
    fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], Error> {
        bytes.try_into().map_err(|_| corrupt())
    }
    Ok(match ty {
        Type::Bool => Value::Bool(bytes[0] != 0),
        Type::Int16 => Value::Int16(i16::from_le_bytes(array(bytes)?)),
        Type::Int32 => Value::Int32(i32::from_le_bytes(array(bytes)?)),
        Type::Date => Value::Date(i32::from_le_bytes(array(bytes)?)),
        Type::Int64 => Value::Int64(i64::from_le_bytes(array(bytes)?)),
        Type::Time(_) => Value::Time(i64::from_le_bytes(array(bytes)?)),
        Type::Timestamp(_) => Value::Timestamp(i64::from_le_bytes(array(bytes)?)),
        Type::TimestampTz(_) => Value::TimestampTz(i64::from_le_bytes(array(bytes)?)),
        Type::Float4 => Value::Float4(f32::from_le_bytes(array(bytes)?)),
        Type::Float8 => Value::Float8(f64::from_le_bytes(array(bytes)?)),
        Type::Oid | Type::Regclass | Type::Regtype => Value::Oid(u32::from_le_bytes(array(bytes)?)),
        Type::Uuid => Value::Uuid(uuid::Uuid::from_bytes(array(bytes)?)),
        Type::Interval(_) => Value::Interval(Interval {
            micros: i64::from_le_bytes(array(&bytes[..8])?),
            days: i32::from_le_bytes(array(&bytes[8..12])?),
            months: i32::from_le_bytes(array(&bytes[12..])?),
        }),
        _ => return Err(corrupt()),
    })
}

/// The length that [`write_varying`] will write if it is cheap to tell, otherwise 0.
fn known_length(value: &Value) -> usize {
    match value {
        Value::Char(text) => text.trim_end_matches(' ').len(),
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        _ => 0,
    }
}

fn write_varying(ty: &Type, value: &Value, out: &mut Vec<u8>) -> Result<(), Error> {
    match (ty, value) {
        (Type::Char(_), Value::Char(text)) => out.extend_from_slice(text.trim_end_matches(' ').as_bytes()),
        (Type::Text | Type::Varchar(_) | Type::Name | Type::InternalChar | Type::Void, Value::Text(text)) => {
            out.extend_from_slice(text.as_bytes())
        }
        (Type::Bytea, Value::Bytes(bytes)) => out.extend_from_slice(bytes),
        (Type::Numeric(_), Value::Numeric(value)) => write_numeric(value, out),
        (Type::Array(element), Value::Array(array)) if !has_binary_arrays(element) => {
            containers::write_array(element, array, out)?;
        }
        (Type::User(_), Value::Record(record)) => containers::write_composite(ty, record, out)?,
        (Type::Extended(..) | Type::User(_), Value::Datum(_)) => (codec(ty)?.store)(value, out)?,
        // No table has such a column. In intermediate results, the fields may differ from row to row.
        (Type::Record(_), Value::Record(_)) => {
            *out = postcard::serialize_with_flavor(value, std::mem::take(out)).map_err(|_| corrupt())?;
        }
        (Type::Array(_), Value::Array(_)) => {
            let mut buffer = bytes::BytesMut::new();
            encode_binary(value, ty, &mut buffer)?;
            out.extend_from_slice(&buffer);
        }
        (ty, value) => return Err(crate::value::mismatch(&ty.to_string(), value)),
    }
    Ok(())
}

fn read_varying(ty: &Type, bytes: &[u8]) -> Result<Value, Error> {
    let text = || std::str::from_utf8(bytes).map_err(|_| corrupt());
    Ok(match ty {
        Type::Text | Type::Varchar(_) | Type::Name | Type::InternalChar | Type::Void => Value::Text(Arc::from(text()?)),
        Type::Char(length) => Value::Char(padded(text()?, *length)),
        Type::Bytea => Value::Bytes(Arc::from(bytes)),
        Type::Numeric(_) => Value::Numeric(read_numeric(bytes)?),
        Type::Array(element) if !has_binary_arrays(element) => containers::read_array(element, bytes)?,
        Type::Array(_) => decode_binary(bytes, ty).map_err(|_| corrupt())?,
        Type::Record(_) => postcard::from_bytes(bytes).map_err(|_| corrupt())?,
        Type::User(_) if ty.is_record() => containers::read_composite(ty, bytes)?,
        Type::Extended(..) | Type::User(_) => (codec(ty)?.load)(bytes, ty)?,
        _ => return Err(corrupt()),
    })
}

/// The value of a `character(length)`. A short one takes a single allocation.
fn padded(text: &str, length: Option<u32>) -> Arc<str> {
    let mut buffer = [b' '; 64];
    let end = text.len() + length.map_or(0, |length| (length as usize).saturating_sub(text.chars().count()));
    let short = buffer.get_mut(..end).and_then(|short| {
        short[..text.len()].copy_from_slice(text.as_bytes());
        std::str::from_utf8(short).ok()
    });
    short.map_or_else(|| pad(text.to_owned(), length).into(), Arc::from)
}

/// The most bytes of an inline `numeric`. Any longer one is in the long form of feature level 3.
const SHORT_NUMERIC_MAX: usize = 17;

/// A `numeric` has one of three forms, told apart by their lengths. Integers are little endian.
///
/// - Not finite: one byte.
/// - Short: the scale (u8), then the coefficient without the bytes that only repeat its sign.
/// - Long: the scale (u16), an exponent e (i32), then the integer d of `d * 10^e`, sign-extended to the form's length.
fn write_numeric(value: &Numeric, out: &mut Vec<u8>) {
    if let Some((coefficient, scale)) = value.inline_parts() {
        let significant = 129 - if coefficient < 0 { coefficient.leading_ones() } else { coefficient.leading_zeros() };
        out.push(scale);
        out.extend_from_slice(&coefficient.to_le_bytes()[..significant.div_ceil(8) as usize]);
    } else if let Some((digits, exponent, scale)) = value.heap_parts() {
        let shortest_end = out.len() + SHORT_NUMERIC_MAX + 1;
        out.extend_from_slice(&scale.to_le_bytes());
        out.extend_from_slice(&exponent.to_le_bytes());
        out.extend_from_slice(&digits);
        out.resize(out.len().max(shortest_end), if value.signum() < 0 { 0xFF } else { 0 });
    } else if value.is_nan() {
        out.push(0);
    } else {
        out.push(if value.signum() < 0 { 1 } else { 2 });
    }
}

fn read_numeric(bytes: &[u8]) -> Result<Numeric, Error> {
    if bytes.len() > SHORT_NUMERIC_MAX {
        let scale = u16::from_le_bytes([bytes[0], bytes[1]]);
        let exponent = i32::from_le_bytes([bytes[2], bytes[3], bytes[4], bytes[5]]);
        return Numeric::from_heap_parts(&bytes[6..], exponent, scale).ok_or_else(corrupt);
    }
    if let Some((coefficient, scale)) = stored_decimal(bytes) {
        return Numeric::new(coefficient.into(), scale);
    }
    let (&scale, coefficient) = bytes.split_first().ok_or_else(corrupt)?;
    if coefficient.is_empty() {
        return match scale {
            0 => Ok(Numeric::NAN),
            1 => Ok(Numeric::NEG_INFINITY),
            2 => Ok(Numeric::INFINITY),
            _ => Err(corrupt()),
        };
    }
    let negative = coefficient[coefficient.len() - 1] & 0x80 != 0;
    let mut whole = if negative { [0xFF; 16] } else { [0; 16] };
    whole.get_mut(..coefficient.len()).ok_or_else(corrupt)?.copy_from_slice(coefficient);
    Numeric::new(i128::from_le_bytes(whole), scale).map_err(|_| corrupt())
}

#[cold]
fn unknown_version(version: u8) -> Error {
    Error::corrupted(format!("a row has format version {version}, known is {VERSION}"))
}

#[cold]
fn corrupt() -> Error {
    Error::corrupted("a row cannot be decoded by the columns of its table")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> (Vec<Type>, Vec<Value>) {
        let number = |text| Value::Numeric(Numeric::parse(text).expect("a number"));
        let pairs = [
            (Type::Int32, Value::Int32(-7)),
            (Type::Text, Value::text("héllo")),
            (Type::Bool, Value::Bool(true)),
            (Type::Char(Some(5)), Value::Char("ab   ".into())),
            (Type::Int64, Value::Int64(i64::MIN)),
            (Type::Int16, Value::Int16(3)),
            (Type::Float4, Value::Float4(1.5)),
            (Type::Float8, Value::Float8(-0.25)),
            (Type::Numeric(None), number("-123456789012345678901234.5678")),
            (Type::Numeric(None), number("NaN")),
            (Type::Numeric(None), number("-Infinity")),
            (Type::Numeric(None), number("0.00")),
            (Type::Bytea, Value::bytes(vec![0, 255, 1])),
            (Type::Date, Value::Date(-1)),
            (Type::Time(None), Value::Time(1)),
            (Type::Timestamp(None), Value::Timestamp(5)),
            (Type::TimestampTz(None), Value::TimestampTz(-5)),
            (Type::INTERVAL, Value::Interval(Interval { months: 1, days: -2, micros: 3 })),
            (Type::Uuid, Value::Uuid(uuid::Uuid::from_u128(42))),
            (Type::Oid, Value::Oid(u32::MAX)),
            (Type::Varchar(Some(9)), Value::text("")),
            (
                Type::Array(Box::new(Type::Int32)),
                Value::Array(Arc::new(crate::value::Array::new(Type::Int32, vec![Value::Int32(1), Value::Null]))),
            ),
        ];
        pairs.into_iter().unzip()
    }

    #[test]
    fn rows_round_trip() {
        let (types, values) = sample();
        let codec = RowCodec::new(types);
        let row = codec.encode(&values).expect("encodes");
        let back = codec.decode(&row).expect("decodes");
        assert_eq!(format!("{back:?}"), format!("{values:?}"));
        let mut some = vec![];
        codec.decode_columns(&row, &[8, 0, 3], &mut some).expect("decodes");
        assert_eq!(format!("{some:?}"), format!("{:?}", [&values[8], &values[0], &values[3]]));
    }

    #[test]
    fn any_column_may_be_null() {
        let (types, values) = sample();
        let codec = RowCodec::new(types);
        for i in 0..values.len() {
            let mut values = values.clone();
            values[i] = Value::Null;
            let row = codec.encode(&values).expect("encodes");
            assert_eq!(codec.decode(&row), Ok(values));
        }
    }

    #[test]
    fn columns_added_later_read_as_missing() {
        let old = RowCodec::new([Type::Int32, Type::Text]);
        let row = old.encode(&[Value::Int32(1), Value::text("x")]).expect("encodes");
        let new = RowCodec::new([Type::Int32, Type::Text, Type::Int64, Type::Text]).with_missing(2, Value::Int64(9));
        assert_eq!(new.decode(&row), Ok(vec![Value::Int32(1), Value::text("x"), Value::Int64(9), Value::Null]));
        let newer = new.encode(&[Value::Int32(1), Value::Null, Value::Null, Value::Null]).expect("encodes");
        assert!(old.decode(&newer).is_err(), "an older definition cannot read a newer row");
    }

    #[test]
    fn long_rows_use_wide_offsets() {
        let codec = RowCodec::new([Type::Text, Type::Text]);
        for length in [0usize, 65_534, 65_535, 65_536, 200_000] {
            let values = vec![Value::text("x".repeat(length)), Value::text("end")];
            let row = codec.encode(&values).expect("encodes");
            assert_eq!(codec.decode(&row), Ok(values));
        }
    }

    #[test]
    fn xmin_is_appended_without_changing_the_columns() {
        let (types, values) = sample();
        let codec = RowCodec::new(types);
        let (plain, row) =
            (codec.encode(&values).unwrap(), codec.encode_version(&values, Some(Xid(0x0102_0304))).unwrap());
        assert_eq!(row, [&[plain[0] | 0x40], &plain[1..], &[4, 3, 2, 1]].concat());
        assert_eq!((xmin_of(&plain), xmin_of(&row)), (Xid::FROZEN, Xid(0x0102_0304)));
        assert_eq!(codec.decode(&row), Ok(values));
    }

    #[test]
    fn the_layout_is_pinned() {
        let codec = RowCodec::new([Type::Int32, Type::Int32, Type::Int32, Type::Char(Some(84))]);
        let row =
            codec.encode(&[Value::Int32(1000), Value::Int32(1), Value::Null, Value::Char("".into())]).expect("encodes");
        assert_eq!(hex::encode(&row), "010400".to_owned() + "04" + "e803000001000000" + "00000000" + "0000");
    }

    #[test]
    fn corrupt_rows_fail_without_panic() {
        let (types, values) = sample();
        let codec = RowCodec::new(types);
        let row = codec.encode(&values).expect("encodes");
        for length in 0..row.len() {
            // A truncated row may still decode, but it must never cause a panic.
            let _ = codec.decode(&row[..length]);
        }
        let mut other = row.to_vec();
        other[0] = 2;
        assert_eq!(codec.decode(&other).map_err(|e| e.code), Err(SqlState::DATA_CORRUPTED));
        assert!(codec.encode(&values[1..]).is_err());
        assert!(RowCodec::new([Type::Int32]).encode(&[Value::Int64(1)]).is_err());
    }
}
