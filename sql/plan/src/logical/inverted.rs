//! Inverted indexes: the entries of a row, and the terms that a condition searches for.
//!
//! A row has one entry for each distinct *term* of each indexed value, in the row's own slot:
//!
//! ```text
//! key     storage id, number of the part (1 byte), term (encoded like bytea), the row's key without its storage id
//! value   as in any index, without included columns
//! ```
//!
//! So the entries of one term are in row key order. Terms may be lossy, because every row that a search finds is
//! rechecked. The extraction of terms is an on-disk format.

pub mod search;

mod jsonb;
mod text;

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::expression::{Expr, Scope};
use super::target::{BoundIndex, Record};
use crate::catalog::{Index, Table, TermKind, entry_value, interval_key};
use crate::error::Error;
use crate::extended::hstore::{Hstore, Pair};
use crate::extended::text_search::TsVector;
use crate::functions::trigram::trigrams;
use crate::key::{self, STORAGE_ID_LENGTH};
use crate::storage::Placement;
use crate::types::Type;
use crate::value::{Value, mismatch};

/// A longer term is truncated to this length, and followed by the hash of all of it.
const TERM_BYTES_MAX: usize = 128;
/// The end mark of encoded bytes.
const TERMINATOR_LENGTH: usize = 2;
/// The term of an empty array. No encoded element is empty.
const EMPTY_ARRAY: Term = Vec::new();

type Term = Vec<u8>;

/// The start of the keys of a term's entries.
fn term_prefix(index: &Index, part: usize, term: &[u8]) -> Result<Vec<u8>, Error> {
    let stored = match term.split_at_checked(TERM_BYTES_MAX) {
        Some((start, [_, ..])) => [start, &xxh3_128(term).to_be_bytes()].concat(),
        _ => term.to_vec(),
    };
    let mut out = Vec::with_capacity(stored.len() + 32);
    out.extend_from_slice(&key::storage_prefix(index.storage_id));
    out.push(part as u8);
    key::encode_value(&Value::bytes(stored), &mut out)?;
    Ok(out)
}

/// The keys of the entries of all terms that begin with `start`.
fn prefix_range(index: &Index, part: usize, start: &[u8]) -> Result<Range<Bytes>, Error> {
    let mut prefix = term_prefix(index, part, &start[..start.len().min(TERM_BYTES_MAX)])?;
    prefix.truncate(prefix.len() - TERMINATOR_LENGTH);
    Ok(key::prefix_range(prefix.into()))
}

fn text_of(value: &Value) -> Result<&str, Error> {
    value.as_str().ok_or_else(|| mismatch("text", value))
}

fn scalar_term(value: &Value) -> Result<Term, Error> {
    let mut term = Vec::new();
    key::encode_value(value, &mut term).map(|()| term)
}

/// The terms of the elements that are not NULL.
fn element_terms(elements: &[Value]) -> Result<Vec<Term>, Error> {
    elements.iter().filter(|element| !element.is_null()).map(scalar_term).collect()
}

/// `01`, the key, and `00` and the value unless that is NULL. The key alone has the same term as in `jsonb`.
fn pair_term((key, value): &Pair) -> Term {
    let value = value.as_deref().map(|value| [&[0], value.as_bytes()].concat());
    [&[1], key.as_bytes(), &value.unwrap_or_default()].concat()
}

/// The terms of a value that is not NULL, perhaps with repetitions.
fn terms(kind: TermKind, ty: &Type, value: &Value) -> Result<Vec<Term>, Error> {
    match kind {
        TermKind::Jsonb | TermKind::JsonbPaths => jsonb::stored_terms(value, kind == TermKind::Jsonb),
        TermKind::Pairs => {
            let pairs = value.datum::<Hstore>()?.pairs().iter();
            Ok(pairs.flat_map(|pair| [jsonb::key_term(&pair.0), pair_term(pair)]).collect())
        }
        TermKind::Elements => match value.as_array()?.values() {
            [] => Ok(vec![EMPTY_ARRAY]),
            elements => element_terms(elements),
        },
        TermKind::Lexemes => Ok(value.datum::<TsVector>()?.lexemes().map(|lexeme| lexeme.text.into()).collect()),
        TermKind::Trigrams => Ok(text::trigram_terms(trigrams(text_of(value)?))),
        TermKind::Interval => Ok(vec![interval_key(ty, value)?.into()]),
        TermKind::Scalar => Ok(vec![scalar_term(value)?]),
    }
}

impl BoundIndex {
    /// The entries of a whole row in an inverted index, in key order.
    pub(crate) fn inverted_entries(
        &self,
        table: &Table,
        scope: &Scope<'_>,
        row_key: &[u8],
        row: &[Value],
    ) -> Result<Vec<Record>, Error> {
        if self.index.stores_nothing() {
            return Ok(Vec::new());
        }
        let Some(values) = self.values(scope, row)? else { return Ok(Vec::new()) };
        let mut prefixes = BTreeSet::new();
        for (number, (part, value)) in self.index.keys.iter().zip(&values).enumerate() {
            let Some(kind) = self.index.term_kind(part).filter(|_| !value.is_null()) else { continue };
            for term in terms(kind, &part.ty, value)? {
                prefixes.insert(term_prefix(&self.index, number, &term)?);
            }
        }
        quorate_budget::admit(prefixes.len() * (size_of::<Record>() + row_key.len()))?;
        let (placement, value) = (Placement::of_key(table, row_key)?, entry_value(row_key, &[]));
        let entry = |mut key: Vec<u8>| {
            key.extend_from_slice(&row_key[STORAGE_ID_LENGTH..]);
            Record { placement, key: key.into(), value: value.clone(), exclusive: false }
        };
        Ok(prefixes.into_iter().map(entry).collect())
    }

    /// Whether the index depends only on texts that are the same in both rows. Then an update need not parse them.
    pub fn has_same_texts(&self, old: &[Value], new: &[Value]) -> bool {
        let mut are_same = true;
        for expr in self.keys.iter().chain(&self.predicate) {
            expr.walk(&mut |part| {
                if let Expr::Column(column) = part {
                    are_same &= matches!(old[*column], Value::Text(_) | Value::Null) && old[*column] == new[*column];
                }
            });
        }
        are_same
    }
}
