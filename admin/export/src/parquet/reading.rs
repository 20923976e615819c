//! Converts the columns of any Parquet file to COPY's text format, which the table's own types then interpret.

use std::fs::File;
use std::path::Path;

use bytes::Bytes;
use chrono::{Datelike as _, NaiveDate};
use parquet::basic::{Compression, ConvertedType, LogicalType, TimeUnit, Type as Physical};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::schema::types::ColumnDescriptor;
use tokio_postgres::types::Type;

use super::{MICROS_PER_DAY, lists};
use crate::Error;
use crate::copy_text::{self, CopyProducer};
use crate::tables::Table;

/// Rows that are read at once.
const BATCH_ROWS: usize = 1024;
/// The width of decimal256, the widest decimal that tools write.
const DECIMAL_BYTES_MAX: usize = 32;
/// Days from the year 1 to 1970, and of 400 years, after which the calendar repeats itself.
const DAYS_TO_1970: i64 = 719_163;
const DAYS_PER_400_YEARS: i64 = 146_097;

/// The meaning of a column's numbers or bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueKind {
    Plain,
    Unsigned,
    Text,
    Uuid,
    /// With this many digits after the point.
    Decimal(u8),
    Date,
    /// With this many units per second.
    Time(i64),
    Timestamp(i64),
}

/// `target` is the type of the table's column.
fn value_kind(column: &ColumnDescriptor, target: Option<&Type>) -> Option<ValueKind> {
    let per_second = |unit: &TimeUnit| match unit {
        TimeUnit::MILLIS => 1000,
        TimeUnit::MICROS => 1_000_000,
        TimeUnit::NANOS => 1_000_000_000,
    };
    Some(match (column.logical_type_ref(), column.converted_type()) {
        (Some(LogicalType::Time(time)), _) => ValueKind::Time(per_second(&time.unit)),
        (Some(LogicalType::Timestamp(timestamp)), _) => ValueKind::Timestamp(per_second(&timestamp.unit)),
        (Some(LogicalType::Uuid), _) => ValueKind::Uuid,
        (Some(LogicalType::Float16), _) | (_, ConvertedType::INTERVAL) => return None,
        (_, ConvertedType::UTF8 | ConvertedType::ENUM | ConvertedType::JSON) => ValueKind::Text,
        (_, ConvertedType::DECIMAL) => ValueKind::Decimal(column.type_scale().try_into().ok()?),
        (_, ConvertedType::DATE) => ValueKind::Date,
        (_, ConvertedType::TIME_MILLIS) => ValueKind::Time(1000),
        (_, ConvertedType::TIME_MICROS) => ValueKind::Time(1_000_000),
        (_, ConvertedType::TIMESTAMP_MILLIS) => ValueKind::Timestamp(1000),
        (_, ConvertedType::TIMESTAMP_MICROS) => ValueKind::Timestamp(1_000_000),
        (_, ConvertedType::UINT_32 | ConvertedType::UINT_64) => ValueKind::Unsigned,
        _ if matches!(target, Some(&Type::UUID | &Type::UUID_ARRAY)) => ValueKind::Uuid,
        // Older tools do not say that bytes are text.
        _ if column.physical_type() == Physical::BYTE_ARRAY
            && !matches!(target, Some(&Type::BYTEA | &Type::BYTEA_ARRAY)) =>
        {
            ValueKind::Text
        }
        // A duration is a number of which the file does not say the unit.
        _ if matches!(target, Some(&Type::INTERVAL | &Type::INTERVAL_ARRAY)) => return None,
        _ => ValueKind::Plain,
    })
}

/// The date `days` after 1970-01-01, and the suffix that must follow its time.
fn date(days: i64) -> (String, &'static str) {
    // The library's years end sooner than those of a column.
    let (cycles, within) =
        ((days + DAYS_TO_1970).div_euclid(DAYS_PER_400_YEARS), (days + DAYS_TO_1970).rem_euclid(DAYS_PER_400_YEARS));
    let day = NaiveDate::from_num_days_from_ce_opt(within as i32).expect("it lies in the first 400 years");
    let year = i64::from(day.year()) + cycles * 400;
    let (year, era) = if year > 0 { (year, "") } else { (1 - year, " BC") };
    (format!("{year:04}-{:02}-{:02}", day.month(), day.day()), era)
}

fn time(micros: i64) -> String {
    let seconds = micros / 1_000_000;
    format!("{:02}:{:02}:{:02}.{:06}", seconds / 3600, seconds / 60 % 60, seconds % 60, micros % 1_000_000)
}

/// `unscaled` is a big-endian integer in two's complement.
fn decimal(unscaled: &[u8], scale: u8) -> String {
    let is_negative = unscaled.first().is_some_and(|byte| *byte >= 0x80);
    // Base 10^9, least significant first. A negative number is its inverted bits plus one.
    let mut limbs = vec![0_u64];
    for (index, &byte) in unscaled.iter().enumerate() {
        let mut carry =
            if is_negative { u64::from(!byte) + u64::from(index + 1 == unscaled.len()) } else { byte.into() };
        for limb in &mut limbs {
            carry += *limb << 8;
            (*limb, carry) = (carry % 1_000_000_000, carry / 1_000_000_000);
        }
        limbs.extend((carry > 0).then_some(carry));
    }
    let digits = Vec::from_iter(limbs.iter().rev().map(|limb| format!("{limb:09}"))).concat();
    let (sign, scale) = (if is_negative { "-" } else { "" }, usize::from(scale));
    let digits = format!("{:0>width$}", digits.trim_start_matches('0'), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{sign}{whole}{}{fraction}", if scale > 0 { "." } else { "" })
}

/// `most` is the greatest number that its column can hold.
fn number(value: i64, most: i64, value_kind: ValueKind) -> String {
    let micros = |per_second| (i128::from(value) * 1_000_000).div_euclid(i128::from(per_second));
    match value_kind {
        ValueKind::Date | ValueKind::Timestamp(_) if value == most => "infinity".to_owned(),
        ValueKind::Date | ValueKind::Timestamp(_) if value <= -most => "-infinity".to_owned(),
        ValueKind::Date => {
            let (date, era) = date(value);
            date + era
        }
        ValueKind::Timestamp(per_second) => {
            let (micros, day) = (micros(per_second), i128::from(MICROS_PER_DAY));
            let (date, era) = date(micros.div_euclid(day) as i64);
            format!("{date} {}{era}", time(micros.rem_euclid(day) as i64))
        }
        ValueKind::Time(per_second) => time(micros(per_second) as i64),
        ValueKind::Decimal(scale) => decimal(&value.to_be_bytes(), scale),
        ValueKind::Unsigned => (value as u64 & (most as u64 * 2 + 1)).to_string(),
        ValueKind::Plain | ValueKind::Text | ValueKind::Uuid => value.to_string(),
    }
}

fn bytes(value: &[u8], value_kind: ValueKind) -> Option<String> {
    Some(match value_kind {
        ValueKind::Uuid if value.len() == 16 => uuid::Uuid::from_slice(value).ok()?.to_string(),
        ValueKind::Text | ValueKind::Uuid => str::from_utf8(value).ok()?.to_owned(),
        ValueKind::Decimal(scale) if (1..=DECIMAL_BYTES_MAX).contains(&value.len()) => decimal(value, scale),
        ValueKind::Decimal(_) => return None,
        _ => format!("\\x{}", hex::encode(value)),
    })
}

/// Whole floats are written so that integer columns accept them, because pandas converts those to floats if they have a
/// NULL.
fn float(value: impl std::fmt::Debug) -> Option<String> {
    Some(format!("{value:?}").trim_end_matches(".0").to_owned())
}

/// A column of the file.
struct FileColumn {
    ordinal: usize,
    name: String,
    value_kind: ValueKind,
    /// The definition level of a value that is not NULL.
    value_level: i16,
    /// See [`lists::element_levels`].
    element_levels: Vec<i16>,
}

/// The text of a column's next rows; `None` is NULL.
fn next<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    column: &FileColumn,
    text: impl Fn(&T::T) -> Option<String>,
) -> Result<Vec<Option<String>>, Error> {
    let (mut definitions, mut repetitions, mut values) = (Vec::new(), Vec::new(), Vec::new());
    let (.., entries) = reader.read_records(BATCH_ROWS, Some(&mut definitions), Some(&mut repetitions), &mut values)?;
    let mut values = values.iter();
    let unsupported =
        || Error::Invalid(format!("column {:?} has a value that is too large or invalid for its type", column.name));
    let texts = (0..entries).map(|entry| match definitions.get(entry) {
        Some(level) if *level < column.value_level => Ok(None),
        _ => values.next().and_then(&text).map(Some).ok_or_else(unsupported),
    });
    let texts = texts.collect::<Result<Vec<_>, _>>()?;
    if column.element_levels.is_empty() {
        return Ok(texts);
    }
    let entries = repetitions.into_iter().zip(definitions).zip(texts);
    Ok(lists::assemble(&column.element_levels, entries.map(|((repetition, level), text)| (repetition, level, text))))
}

fn next_of(reader: &mut ColumnReader, column: &FileColumn) -> Result<Vec<Option<String>>, Error> {
    let value_kind = column.value_kind;
    match reader {
        ColumnReader::BoolColumnReader(reader) => next(reader, column, |value| Some(value.to_string())),
        ColumnReader::Int32ColumnReader(reader) => {
            next(reader, column, |value| Some(number((*value).into(), i32::MAX.into(), value_kind)))
        }
        ColumnReader::Int64ColumnReader(reader) => {
            next(reader, column, |value| Some(number(*value, i64::MAX, value_kind)))
        }
        ColumnReader::Int96ColumnReader(reader) => {
            next(reader, column, |value| Some(number(value.to_micros(), i64::MAX, ValueKind::Timestamp(1_000_000))))
        }
        ColumnReader::FloatColumnReader(reader) => next(reader, column, |value| float(value)),
        ColumnReader::DoubleColumnReader(reader) => next(reader, column, |value| float(value)),
        ColumnReader::ByteArrayColumnReader(reader) => next(reader, column, |value| bytes(value.data(), value_kind)),
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            next(reader, column, |value| bytes(value.data(), value_kind))
        }
    }
}

/// The names of a file's columns, and its rows.
pub(crate) fn read(path: &Path, table: &Table) -> Result<(Vec<String>, CopyProducer), Error> {
    let file = SerializedFileReader::new(File::open(path)?)?;
    let mut chunks = file.metadata().row_groups().iter().flat_map(|group| group.columns());
    if chunks.any(|chunk| matches!(chunk.compression(), Compression::BROTLI(_) | Compression::LZO)) {
        let why = "Brotli and LZO compression are not supported; write the file with snappy, zstd, gzip or LZ4";
        return Err(Error::Invalid(why.to_owned()));
    }
    let (schema, mut columns) = (file.metadata().file_metadata().schema_descr_ptr(), Vec::new());
    for (ordinal, column) in schema.columns().iter().enumerate() {
        let field = schema.get_column_root(ordinal);
        let (name, target) = (field.name().to_owned(), table.type_of(field.name()));
        // pandas writes the numbers of its rows, too.
        if name.starts_with("__index_level_") {
            continue;
        }
        let refusal = |why: &str| Error::Invalid(format!("column {name:?} {why}; write it as text"));
        let element_levels = lists::element_levels(field).ok_or_else(|| refusal("contains a struct or a map"))?;
        if !element_levels.is_empty() && matches!(target, Some(Type::JSON | Type::JSONB)) {
            return Err(refusal("is a list, which needs an array column"));
        }
        let value_kind = value_kind(column, target.as_ref()).ok_or_else(|| refusal("has an unsupported type"))?;
        columns.push(FileColumn { ordinal, name, value_kind, value_level: column.max_def_level(), element_levels });
    }
    let names = columns.iter().map(|column| column.name.clone()).collect();
    let reading = move |give: &dyn Fn(Bytes) -> bool| {
        for number in 0..file.num_row_groups() {
            let group = file.get_row_group(number)?;
            let readers = columns.iter().map(|column| group.get_column_reader(column.ordinal));
            let mut readers = readers.collect::<Result<Vec<_>, _>>()?;
            loop {
                let batch = readers.iter_mut().zip(&columns).map(|(reader, column)| next_of(reader, column));
                let (batch, mut lines) = (batch.collect::<Result<Vec<_>, _>>()?, String::new());
                let rows = batch.first().map_or(0, Vec::len);
                if batch.iter().any(|values| values.len() != rows) {
                    return Err(Error::Invalid("the file is damaged: its columns differ in length".to_owned()));
                }
                for (row, place) in (0..rows).flat_map(|row| (0..batch.len()).map(move |place| (row, place))) {
                    match &batch[place][row] {
                        Some(text) => copy_text::push(&mut lines, text),
                        None => lines.push_str(copy_text::NULL),
                    }
                    lines.push(if place + 1 < batch.len() { '\t' } else { '\n' });
                }
                if rows == 0 {
                    break;
                } else if !give(lines.into()) {
                    return Ok(());
                }
            }
        }
        Ok(())
    };
    Ok((names, Box::new(reading)))
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn times_of_any_unit_convert_to_calendar_values() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..5000 {
            let millis = rng.random_range(-62_135_596_800_000..253_402_300_800_000);
            let wanted = chrono::DateTime::from_timestamp_millis(millis).unwrap().format("%F %T%.6f").to_string();
            assert_eq!(number(millis, i64::MAX, ValueKind::Timestamp(1000)), wanted);
            assert_eq!(number(millis * 1000, i64::MAX, ValueKind::Timestamp(1_000_000)), wanted);
        }
        assert_eq!(number(-1, i64::MAX, ValueKind::Timestamp(1_000_000_000)), "1969-12-31 23:59:59.999999");
        assert_eq!(number(-DAYS_TO_1970, i32::MAX.into(), ValueKind::Date), "0001-12-31 BC");
    }

    #[test]
    fn numbers_keep_their_signs_and_scales() {
        assert_eq!([10.0, -0.0, 0.5, 1e20].map(|value| float(value).unwrap()), ["10", "-0", "0.5", "1e20"]);
        assert_eq!(number(-1, i32::MAX.into(), ValueKind::Unsigned), u32::MAX.to_string());
        assert_eq!(number(-1, i64::MAX, ValueKind::Unsigned), u64::MAX.to_string());
        assert_eq!(bytes(&[0xff, 0x85], ValueKind::Decimal(2)).unwrap(), "-1.23");
        assert_eq!([decimal(&[5], 0), decimal(&[0xfb], 3), decimal(&[0], 0)], ["5", "-0.005", "0"]);
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..5000 {
            let value = (rng.random::<i128>() >> rng.random_range(0..128)) << rng.random_range(0..40);
            assert_eq!(decimal(&value.to_be_bytes(), 0), value.to_string());
        }
        let wide = [&[1_u8][..], &[0; 16]].concat();
        assert_eq!(bytes(&wide, ValueKind::Decimal(2)).unwrap(), "3402823669209384634633746074317682114.56");
        assert_eq!(bytes(&[0x11; 16], ValueKind::Uuid).unwrap(), "11111111-1111-1111-1111-111111111111");
        assert_eq!((bytes(&[], ValueKind::Decimal(0)), bytes(&[1; 33], ValueKind::Decimal(0))), (None, None));
    }
}
