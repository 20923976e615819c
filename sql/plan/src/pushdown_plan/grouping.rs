//! Partial aggregation of the rows of one page.
//!
//! Everything that can fail for a row is evaluated before any state changes, so a page can end before a failing row.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

use super::columns::{Columns, CurrentRow, DecodedColumns, used_ordinals};
use super::kernel::{Miss, Scalar};
use super::wire::put;
use crate::error::Error;
use crate::functions::Accumulator;
use crate::logical::expression::Expr;
use crate::logical::relational::AggregateCall;
use crate::row::{Field, Location};
use crate::value::{Row, Value, row_memory};

/// A page ends with this many groups or bytes, because they are in memory until it ends.
const GROUPS_MAX: usize = 4096;
const MEMORY_MAX: usize = 1 << 20;
/// The entries of the [`KeyCache`], and the bytes of its keys.
const CACHE_ENTRIES: usize = 2048;
const CACHE_KEY_BYTES: usize = 48;
/// A short scan does not pay for a cache.
const ROWS_BEFORE_CACHE: usize = 64;

pub(super) struct Groups {
    keys: Vec<Expr>,
    key_columns: Columns,
    cache: KeyCache,
    calls: Vec<Call>,
    /// Decoded for every row, for the calls without a kernel.
    columns: Columns,
    /// The keys in the order of their first rows.
    groups: Vec<Row>,
    numbers: HashMap<Row, usize>,
    /// By group, then by call.
    states: Vec<Box<dyn Accumulator>>,
    /// The arguments of all calls for the current row.
    arguments: Vec<Value>,
    memory: usize,
    /// A state has failed, and may have taken part of a row.
    failed: Option<Error>,
}

struct Call {
    call: AggregateCall,
    /// For its only argument, with the columns to decode if the kernel has no result.
    kernel: Option<(Scalar, Columns)>,
    /// Whether the current row passes its FILTER.
    passes_filter: bool,
}

type CacheKey = [u8; CACHE_KEY_BYTES];

/// A direct-mapped cache from the stored bytes of the keys' columns to the group. Keys are immutable functions of their
/// columns, so equal bytes mean the same group.
struct KeyCache {
    locations: Vec<Location>,
    /// The ordinals of the columns that come from joined relations, and a buffer for their encoding.
    joined: (Vec<usize>, Vec<u8>),
    /// The group numbers start at 1 here; 0 marks an empty entry.
    entries: Vec<(CacheKey, u32)>,
    rows: usize,
}

impl KeyCache {
    /// The row's key and the index of its entry; `None` if it is not cached.
    #[inline]
    fn key(&mut self, row: &CurrentRow<'_>) -> Option<(CacheKey, usize)> {
        if self.entries.is_empty() {
            self.rows += 1;
            if self.rows < ROWS_BEFORE_CACHE {
                return None;
            }
            self.entries = vec![([0; CACHE_KEY_BYTES], 0); CACHE_ENTRIES];
        }
        let (mut key, mut end) = ([0; CACHE_KEY_BYTES], 0);
        for location in &self.locations {
            let (length, bytes) = match row.stored.field(*location) {
                Field::Stored(bytes) => (bytes.len() as u8, bytes),
                Field::Null => (u8::MAX, &[][..]),
                Field::Unavailable => return None,
            };
            let (first, rest) = key.get_mut(end..=end + bytes.len())?.split_first_mut()?;
            *first = length;
            rest.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
            end += 1 + bytes.len();
        }
        let (ordinals, encoded) = &mut self.joined;
        if !ordinals.is_empty() {
            encoded.clear();
            ordinals.iter().try_for_each(|ordinal| put(&row.values[*ordinal], encoded)).ok()?;
            key.get_mut(end..end + encoded.len())?.copy_from_slice(encoded);
            end += encoded.len();
        }
        Some((key, xxh3_64(&key[..end]) as usize % CACHE_ENTRIES))
    }

    #[inline]
    fn group(&self, (key, index): &(CacheKey, usize)) -> Option<usize> {
        let (known, number) = &self.entries[*index];
        (known == key).then(|| (*number as usize).checked_sub(1))?
    }
}

impl Groups {
    pub(super) fn new(
        keys: Vec<Expr>,
        calls: Vec<AggregateCall>,
        decoded: &mut DecodedColumns<'_>,
    ) -> Result<Groups, Error> {
        let compiler = decoded.compiler;
        let kernel = |call: &AggregateCall| match (&call.arguments[..], &call.filter) {
            ([argument], None) => compiler.scalar(argument),
            _ => None,
        };
        let kernels: Vec<Option<Scalar>> = calls.iter().map(kernel).collect();
        let general = calls.iter().zip(&kernels).filter(|(_, kernel)| kernel.is_none());
        let columns = decoded.add(general.flat_map(|(call, _)| call.arguments.iter().chain(&call.filter)))?;
        let call = |(call, kernel): (AggregateCall, Option<Scalar>)| {
            Ok(Call { kernel: kernel.zip(Some(decoded.missing(&call.arguments)?)), call, passes_filter: true })
        };
        let calls = calls.into_iter().zip(kernels).map(call).collect::<Result<_, Error>>()?;
        let key_columns = decoded.missing(&keys)?;
        let locate = |index: usize| compiler.codec.locate(compiler.stored_ordinals[index]);
        let (stored, joined): (Vec<usize>, _) =
            used_ordinals(&keys).into_iter().partition(|index| *index < compiler.stored_ordinals.len());
        let (locations, joined) = (stored.into_iter().map(locate).collect(), (joined, Vec::new()));
        let mut groups = Groups {
            keys,
            key_columns,
            cache: KeyCache { locations, joined, entries: Vec::new(), rows: 0 },
            calls,
            columns,
            groups: Vec::new(),
            numbers: HashMap::new(),
            states: Vec::new(),
            arguments: Vec::new(),
            memory: 0,
            failed: None,
        };
        if groups.keys.is_empty() {
            groups.group_number(Row::new());
        }
        Ok(groups)
    }

    /// Adds a row, and returns whether the page is full.
    #[inline]
    pub(super) fn add_row(&mut self, row: &mut CurrentRow<'_>) -> Result<bool, Error> {
        row.decode(&self.columns)?;
        let cache_key = if self.keys.is_empty() { None } else { self.cache.key(row) };
        let cached =
            if self.keys.is_empty() { Some(0) } else { cache_key.as_ref().and_then(|it| self.cache.group(it)) };
        let number = match cached {
            Some(number) => {
                self.evaluate_arguments(row)?;
                number
            }
            None => {
                row.decode(&self.key_columns)?;
                let key = self.keys.iter().map(|key| key.eval(&row.scope, row.values)).collect::<Result<_, _>>()?;
                self.evaluate_arguments(row)?;
                let number = self.group_number(key);
                if let Some((key, index)) = cache_key {
                    self.cache.entries[index] = (key, number as u32 + 1);
                }
                number
            }
        };
        let mut rest = &self.arguments[..];
        let states = &mut self.states[number * self.calls.len()..];
        for (call, state) in self.calls.iter().zip(states).filter(|(call, _)| call.passes_filter) {
            let arguments;
            (arguments, rest) = rest.split_at(call.call.arguments.len());
            // A state grows only by what its arguments hold on the heap.
            let may_grow = arguments.iter().any(|value| match value {
                Value::Int32(_) | Value::Int64(_) => false,
                Value::Numeric(number) => number.memory() > 0,
                _ => true,
            });
            let before = may_grow.then(|| state.memory());
            if let Err(error) = state.update(arguments) {
                self.failed = Some(error);
                return Ok(true);
            }
            self.memory += before.map_or(0, |before| state.memory().saturating_sub(before));
        }
        Ok(self.groups.len() >= GROUPS_MAX || self.memory >= MEMORY_MAX)
    }

    #[inline]
    fn evaluate_arguments(&mut self, row: &mut CurrentRow<'_>) -> Result<(), Error> {
        self.arguments.clear();
        for Call { call, kernel, passes_filter: counts } in &mut self.calls {
            if let Some((kernel, columns)) = kernel {
                match kernel.eval(&row.stored) {
                    Ok(value) => self.arguments.push(value),
                    Err(Miss::Null) => self.arguments.push(Value::Null),
                    Err(Miss::Fallback) => {
                        row.decode(columns)?;
                        self.arguments.push(call.arguments[0].eval(&row.scope, row.values)?);
                    }
                }
                continue;
            }
            *counts = call.filter.as_ref().map_or(Ok(true), |filter| filter.holds(&row.scope, row.values))?;
            for argument in call.arguments.iter().filter(|_| *counts) {
                self.arguments.push(argument.eval(&row.scope, row.values)?);
            }
        }
        Ok(())
    }

    /// The number of the group with this key, which is added if it is new.
    fn group_number(&mut self, key: Row) -> usize {
        *self.numbers.entry(key).or_insert_with_key(|key| {
            self.memory += 2 * row_memory(key);
            self.groups.push(key.clone());
            self.states.extend(self.calls.iter().map(|call| call.call.function.new_state()));
            self.groups.len() - 1
        })
    }

    /// Encodes each group's key and states.
    pub(super) fn finish(self) -> Result<Vec<u8>, Error> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let (mut out, mut states) = (Vec::new(), self.states.iter());
        for key in &self.groups {
            key.iter().try_for_each(|value| put(value, &mut out))?;
            for state in states.by_ref().take(self.calls.len()) {
                state.save()?.iter().try_for_each(|value| put(value, &mut out))?;
            }
        }
        Ok(out)
    }
}
