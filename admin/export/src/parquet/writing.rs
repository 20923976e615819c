//! From rows in PostgreSQL's binary form to the columns of a file, a row group at a time.

use std::fs::File;
use std::pin::pin;
use std::sync::Arc;

use futures::TryStreamExt as _;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical, ZstdLevel};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type as Field;
use tokio_postgres::Client;
use tokio_postgres::types::{FromSql, Type};

use super::{DAYS_TO_2000, MICROS_PER_DAY};
use crate::Error;
use crate::tables::{Column, Table, quoted};

/// A row group ends at this many bytes of values. Each value counts [`VALUE_BYTES`] extra, for its overhead in memory.
const GROUP_BYTES: usize = 64 << 20;
const VALUE_BYTES: usize = 32;
/// Digits that fit into 16 bytes.
const DIGITS_MAX: i32 = 38;

/// A value as the server has sent it.
struct RawValue<'a>(&'a [u8]);

impl<'a> FromSql<'a> for RawValue<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(RawValue(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// The field for a column, and whether its values are to be sent as text.
fn field(column: &Column) -> Result<(Field, bool), ParquetError> {
    let micros = |is_adjusted_to_u_t_c| Some(LogicalType::timestamp(is_adjusted_to_u_t_c, TimeUnit::MICROS));
    let (precision, scale) = ((column.modifier - 4) >> 16, (column.modifier - 4) & 0xffff);
    let (physical, logical) = match Type::from_oid(column.type_oid).unwrap_or(Type::TEXT) {
        Type::BOOL => (Physical::BOOLEAN, None),
        Type::INT2 => (Physical::INT32, Some(LogicalType::integer(16, true))),
        Type::INT4 => (Physical::INT32, None),
        Type::INT8 => (Physical::INT64, None),
        Type::FLOAT4 => (Physical::FLOAT, None),
        Type::FLOAT8 => (Physical::DOUBLE, None),
        Type::BYTEA => (Physical::BYTE_ARRAY, None),
        Type::DATE => (Physical::INT32, Some(LogicalType::Date)),
        Type::TIME => (Physical::INT64, Some(LogicalType::time(false, TimeUnit::MICROS))),
        Type::TIMESTAMP => (Physical::INT64, micros(false)),
        Type::TIMESTAMPTZ => (Physical::INT64, micros(true)),
        Type::UUID => (Physical::FIXED_LEN_BYTE_ARRAY, Some(LogicalType::Uuid)),
        Type::NUMERIC if (1..=DIGITS_MAX).contains(&precision) && scale <= precision => {
            (Physical::FIXED_LEN_BYTE_ARRAY, Some(LogicalType::decimal(scale, precision)))
        }
        _ => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
    };
    let is_decimal = matches!(logical, Some(LogicalType::Decimal { .. }));
    let as_text = is_decimal || logical == Some(LogicalType::String);
    let mut field = Field::primitive_type_builder(&column.name, physical).with_repetition(Repetition::OPTIONAL);
    if physical == Physical::FIXED_LEN_BYTE_ARRAY {
        field = field.with_length(16);
    }
    if is_decimal {
        field = field.with_precision(precision).with_scale(scale);
    }
    Ok((field.with_logical_type(logical).build()?, as_text))
}

/// One column of a row group.
#[derive(Default)]
struct ColumnBuffer {
    /// For each row 0 if it is NULL, else 1.
    levels: Vec<i16>,
    values: Vec<Vec<u8>>,
}

impl ColumnBuffer {
    fn drain_converted<T>(&mut self, convert: impl Fn(Vec<u8>) -> Option<T>) -> Result<Vec<T>, ParquetError> {
        let unrepresentable = || {
            ParquetError::General(
                "it has a value that Parquet cannot represent, such as NaN; export to CSV instead".into(),
            )
        };
        self.values.drain(..).map(|value| convert(value).ok_or_else(unrepresentable)).collect()
    }

    fn write(mut self, writer: &mut ColumnWriter<'_>, logical: Option<&LogicalType>) -> Result<usize, ParquetError> {
        let levels = std::mem::take(&mut self.levels);
        macro_rules! write {
            ($writer:ident, $convert:expr) => {
                $writer.write_batch(&self.drain_converted($convert)?, Some(&levels), None)
            };
        }
        let int32 = |value: Vec<u8>| value.try_into().ok().map(i32::from_be_bytes);
        let int64 = |value: Vec<u8>| value.try_into().ok().map(i64::from_be_bytes);
        match (writer, logical) {
            (ColumnWriter::BoolColumnWriter(writer), _) => write!(writer, |value| Some(value == [1])),
            (ColumnWriter::Int32ColumnWriter(writer), Some(LogicalType::Date)) => {
                write!(writer, |value| match int32(value)? {
                    i32::MAX => Some(i32::MAX),
                    i32::MIN => Some(-i32::MAX),
                    days => days.checked_add(DAYS_TO_2000),
                })
            }
            (ColumnWriter::Int32ColumnWriter(writer), Some(_)) => {
                write!(writer, |value| value.try_into().ok().map(|bytes| i16::from_be_bytes(bytes).into()))
            }
            (ColumnWriter::Int32ColumnWriter(writer), None) => write!(writer, int32),
            (ColumnWriter::Int64ColumnWriter(writer), Some(LogicalType::Timestamp { .. })) => {
                write!(writer, |value| match int64(value)? {
                    i64::MAX => Some(i64::MAX),
                    i64::MIN => Some(-i64::MAX),
                    micros => micros.checked_add(i64::from(DAYS_TO_2000) * MICROS_PER_DAY),
                })
            }
            (ColumnWriter::Int64ColumnWriter(writer), _) => write!(writer, int64),
            (ColumnWriter::FloatColumnWriter(writer), _) => {
                write!(writer, |value| value.try_into().ok().map(f32::from_be_bytes))
            }
            (ColumnWriter::DoubleColumnWriter(writer), _) => {
                write!(writer, |value| value.try_into().ok().map(f64::from_be_bytes))
            }
            (ColumnWriter::ByteArrayColumnWriter(writer), _) => write!(writer, |value| Some(ByteArray::from(value))),
            // The text has as many digits after its point as the column's scale.
            (ColumnWriter::FixedLenByteArrayColumnWriter(writer), Some(LogicalType::Decimal { .. })) => {
                write!(writer, |value| {
                    let unscaled: i128 = String::from_utf8(value).ok()?.replace('.', "").parse().ok()?;
                    Some(FixedLenByteArray::from(unscaled.to_be_bytes().to_vec()))
                })
            }
            (ColumnWriter::FixedLenByteArrayColumnWriter(writer), _) => write!(writer, |value| Some(value.into())),
            (ColumnWriter::Int96ColumnWriter(_), _) => unreachable!("no field is of this type"),
        }
    }
}

fn write_group(
    writer: &mut SerializedFileWriter<File>,
    fields: &[Arc<Field>],
    columns: &mut [ColumnBuffer],
) -> Result<(), Error> {
    let mut group = writer.next_row_group()?;
    for (field, buffers) in fields.iter().zip(columns) {
        let mut column = group.next_column()?.expect("there is one for each field");
        let written = std::mem::take(buffers).write(column.untyped(), field.get_basic_info().logical_type_ref());
        written.map_err(|error| Error::Invalid(format!("column {:?}: {error}", field.name())))?;
        column.close()?;
    }
    Ok(group.close().map(drop)?)
}

pub(crate) async fn write(client: &Client, table: &Table, file: File) -> Result<u64, Error> {
    let (mut fields, mut selected) = (Vec::new(), Vec::new());
    for column in &table.columns {
        // Parquet's time of day ends before 24:00, which other tools would read as 00:00.
        let midnight =
            format!("SELECT 1 FROM ONLY {} WHERE {} = '24:00' LIMIT 1", table.sql_name, quoted(&column.name));
        let (field, as_text) = if column.type_oid == Type::TIME.oid() && !client.query(&midnight, &[]).await?.is_empty()
        {
            field(&Column { type_oid: Type::TEXT.oid(), ..column.clone() })?
        } else {
            field(column)?
        };
        fields.push(Arc::new(field));
        selected.push(quoted(&column.name) + if as_text { "::text" } else { "" });
    }
    let schema = Field::group_type_builder("schema").with_fields(fields.clone()).build()?;
    let properties = WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default())).build();
    let mut writer = SerializedFileWriter::new(file, Arc::new(schema), Arc::new(properties))?;
    let query = format!("SELECT {} FROM ONLY {}", selected.join(", "), table.sql_name);
    let mut rows = pin!(client.query_raw(&query, [0; 0]).await?);
    let (mut columns, mut bytes, mut count) = (Vec::from_iter(fields.iter().map(|_| ColumnBuffer::default())), 0, 0);
    while let Some(row) = rows.try_next().await? {
        for (place, column) in columns.iter_mut().enumerate() {
            let value = row.try_get::<_, Option<RawValue<'_>>>(place)?.map(|sent| sent.0);
            column.levels.push(value.is_some().into());
            column.values.extend(value.map(<[u8]>::to_vec));
            bytes += VALUE_BYTES + value.map_or(0, <[u8]>::len);
        }
        count += 1;
        if bytes >= GROUP_BYTES {
            write_group(&mut writer, &fields, &mut columns)?;
            bytes = 0;
        }
    }
    if bytes > 0 {
        write_group(&mut writer, &fields, &mut columns)?;
    }
    writer.close()?;
    Ok(count)
}
