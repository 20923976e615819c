//! The keys of a lookup by primary key. If one column's values are a [`SpilledList`], the keys are sorted on disk too.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::Frame;
use super::reader::KEYS_AT_ONCE;
use crate::catalog::Table;
use crate::error::Error;
use crate::exec::spill::{SortedRows, Sorter};
use crate::key;
use crate::logical::conditions::KeyValues;
use crate::logical::query::SortKey;
use crate::logical::spilled_list::SpilledList;
use crate::physical::access::{Access, KEYS_MAX};
use crate::storage::Placement;
use crate::types::Type;
use crate::value::Value;

/// Distinct keys, in order.
#[derive(Default)]
pub(crate) struct KeyList {
    /// The next keys. There are at least [`KEYS_AT_ONCE`] while `spilled` has more.
    resident: std::vec::IntoIter<(Placement, Bytes)>,
    /// The further keys, each as a row and perhaps several times.
    spilled: Option<Box<(SortedRows, Arc<Table>)>>,
}

impl From<Vec<(Placement, Bytes)>> for KeyList {
    fn from(keys: Vec<(Placement, Bytes)>) -> KeyList {
        KeyList { resident: keys.into_iter(), spilled: None }
    }
}

impl KeyList {
    /// The next keys: all of them, or at least [`KEYS_AT_ONCE`].
    pub(crate) fn upcoming(&self) -> &[(Placement, Bytes)] {
        self.resident.as_slice()
    }

    /// Removes up to `count` of the [upcoming](Self::upcoming) keys.
    pub(crate) fn take(&mut self, count: usize) -> Result<Vec<(Placement, Bytes)>, Error> {
        let keys = self.resident.by_ref().take(count).collect();
        self.refill().map(|()| keys)
    }

    fn refill(&mut self) -> Result<(), Error> {
        let Some((sorted, table)) = self.spilled.as_deref_mut() else { return Ok(()) };
        let mut keys = Vec::from_iter(&mut self.resident);
        while keys.len() < KEYS_AT_ONCE
            && let Some(row) = sorted.next_row()?
        {
            if sorted.peek() != Some(&row) {
                let [Value::Bytes(key)] = &row[..] else { return Err(Error::internal("a sorted row is not a key")) };
                keys.push((Placement::of_key(table, key)?, Bytes::copy_from_slice(key)));
            }
        }
        self.resident = keys.into_iter();
        Ok(())
    }
}

/// Whether an integer is too large for this part of the primary key. No row has such a key, and it cannot be decoded to
/// find its slot.
fn is_out_of_range(table: &Table, part: usize, value: &Value) -> bool {
    match table.key_columns().get(part).map(|column| &table.columns[*column].ty) {
        Some(Type::Int16) => value.as_i64().is_some_and(|number| i16::try_from(number).is_err()),
        Some(Type::Int32) => value.as_i64().is_some_and(|number| i32::try_from(number).is_err()),
        _ => false,
    }
}

/// The keys formed by all combinations of the key columns' values. `None` if several lists combine to too many.
pub(super) fn keys(access: &Access, columns: &[KeyValues], frame: &Frame<'_>) -> Result<Option<KeyList>, Error> {
    let scope = frame.scope();
    let table = &access.table;
    // The common case: one key.
    if let Some(values) = columns
        .iter()
        .map(|column| if let KeyValues::One(value) = column { Some(value) } else { None })
        .collect::<Option<Vec<_>>>()
    {
        let mut key = Vec::with_capacity(values.len());
        for value in values {
            let value = value.value(&scope, &[])?;
            if value.is_null() || is_out_of_range(table, key.len(), &value) {
                return Ok(Some(KeyList::default()));
            }
            key.push(value);
        }
        let encoded = match key.first().map(|value| &**value) {
            Some(Value::Bytes(bytes)) if table.key_columns().is_empty() => {
                let Some(row_id) = bytes.last_chunk::<{ key::ROW_ID_LENGTH }>() else {
                    return Ok(Some(KeyList::default()));
                };
                [&key::storage_prefix(table.storage_id)[..], row_id].concat().into()
            }
            _ => key::encode_key(table.storage_id, key.iter().map(|value| &**value))?,
        };
        return Ok(Some(vec![(Placement::of_key(table, &encoded)?, encoded)].into()));
    }
    let mut prefixes = vec![key::storage_prefix(table.storage_id).to_vec()];
    for (part, column) in columns.iter().enumerate() {
        let Some(values) = column.eval(&scope)? else {
            return quorate_budget::run_blocking(|| spilled_keys(table, &prefixes, (columns, part), frame));
        };
        let Some(longer) = extended(&prefixes, &encoded(table, part, &values)?)? else { return Ok(None) };
        prefixes = longer;
    }
    let keys = prefixes.into_iter().map(|key| Ok((Placement::of_key(table, &key)?, key.into())));
    keys.collect::<Result<Vec<_>, Error>>().map(|keys| Some(keys.into()))
}

/// The keys that begin with `prefixes`, if the values of the next of the `columns`, which is at `part`, are on disk.
fn spilled_keys(
    table: &Arc<Table>,
    prefixes: &[Vec<u8>],
    (columns, part): (&[KeyValues], usize),
    frame: &Frame<'_>,
) -> Result<Option<KeyList>, Error> {
    let scope = frame.scope();
    let mut suffixes = vec![Vec::new()];
    for (part, column) in columns.iter().enumerate().skip(part + 1) {
        let Some(values) = column.eval(&scope)? else { return Ok(None) };
        let Some(longer) = extended(&suffixes, &encoded(table, part, &values)?)? else { return Ok(None) };
        suffixes = longer;
    }
    let KeyValues::Array(list) = &columns[part] else { return Err(Error::internal("a short list has spilled")) };
    let (list, mut sorter) = (list.value(&scope, &[])?, Sorter::new(vec![SortKey::ascending(0)]));
    let (combinations, mut distinct) = (prefixes.len().saturating_mul(suffixes.len()), BTreeSet::new());
    for batch in list.datum::<SpilledList>()?.batches() {
        for value in encoded(table, part, &batch?)? {
            // As in memory, the limit counts distinct values. It also bounds this set.
            if combinations > 1 && !distinct.insert(value.clone()) {
                continue;
            }
            if combinations.saturating_mul(distinct.len()) > KEYS_MAX {
                return Ok(None);
            }
            for (prefix, suffix) in prefixes.iter().flat_map(|prefix| suffixes.iter().map(move |it| (prefix, it))) {
                sorter.push(vec![Value::bytes(&[&prefix[..], &value, suffix].concat()[..])], frame)?;
            }
        }
    }
    let mut keys = KeyList { spilled: Some(Box::new((sorter.finish()?, table.clone()))), ..KeyList::default() };
    keys.refill().map(|()| Some(keys))
}

/// The distinct encodings of the values that a part of the primary key can have, in order.
fn encoded(table: &Table, part: usize, values: &[Value]) -> Result<Vec<Vec<u8>>, Error> {
    let mut encoded = Vec::with_capacity(values.len());
    for value in values.iter().filter(|value| !value.is_null() && !is_out_of_range(table, part, value)) {
        let mut bytes = Vec::new();
        key::encode_value(value, &mut bytes)?;
        encoded.push(bytes);
    }
    encoded.sort_unstable();
    encoded.dedup();
    Ok(encoded)
}

/// Each of `prefixes` followed by each of `values`. `None` if these are too many.
fn extended(prefixes: &[Vec<u8>], values: &[Vec<u8>]) -> Result<Option<Vec<Vec<u8>>>, Error> {
    if prefixes.len().saturating_mul(values.len()) > KEYS_MAX.max(prefixes.len()).max(values.len()) {
        return Ok(None);
    }
    let bytes = |parts: &[Vec<u8>]| parts.iter().map(|part| part.len() + size_of::<Bytes>()).sum::<usize>();
    quorate_budget::admit(bytes(prefixes) * values.len() + bytes(values) * prefixes.len())?;
    Ok(Some(prefixes.iter().flat_map(|prefix| values.iter().map(move |value| [&prefix[..], value].concat())).collect()))
}
