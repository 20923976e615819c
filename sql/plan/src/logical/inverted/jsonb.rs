//! The terms of `jsonb` documents.
//!
//! ```text
//! value term   01, hash of the object keys that lead to a scalar (8 bytes), its kind (1 byte), its text
//! key term     02, a string that `?` finds: a top-level key, a top-level string element, or the document itself
//! ```
//!
//! Arrays add nothing to a path. So a document has every value term of each document that it contains.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Term;
use crate::error::Error;
use crate::extended::json::{Jsonb, Kind, Node};
use crate::value::Value;

const VALUE: u8 = 1;
const KEY: u8 = 2;

pub(super) fn key_term(key: &str) -> Term {
    [&[KEY], key.as_bytes()].concat()
}

/// Equal numbers get equal text: 1.0 is 1.
fn without_trailing_zeros(number: &str) -> &str {
    if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}

fn value_terms(root: Node<'_>) -> Vec<Term> {
    let (mut terms, mut pending) = (Vec::new(), vec![(0, root)]);
    while let Some((path, node)) = pending.pop() {
        let (kind, text) = match node.kind() {
            Kind::Array | Kind::Object => {
                pending.extend(node.elements().map(|element| (path, element)));
                pending.extend(node.members().map(|(key, value)| (xxh3_64_with_seed(key.as_bytes(), path), value)));
                continue;
            }
            Kind::Null => (b'z', ""),
            Kind::Bool => (if node.as_bool() == Some(true) { b't' } else { b'f' }, ""),
            Kind::Number => (b'n', without_trailing_zeros(node.as_number().unwrap_or_default())),
            Kind::String => (b's', node.as_str().unwrap_or_default()),
        };
        terms.push([&[VALUE][..], &path.to_be_bytes(), &[kind], text.as_bytes()].concat());
    }
    terms
}

/// The terms under which a document is indexed.
pub(super) fn stored_terms(document: &Value, with_keys: bool) -> Result<Vec<Term>, Error> {
    let root = document.datum::<Jsonb>()?.root();
    let mut terms = value_terms(root);
    if with_keys {
        let strings = root.elements().chain([root]).filter_map(Node::as_str);
        terms.extend(root.members().map(|(key, _)| key).chain(strings).map(key_term));
    }
    Ok(terms)
}

/// Terms that every document has which contains this one.
pub(super) fn contained_terms(document: &Value, with_keys: bool) -> Result<Vec<Term>, Error> {
    let root = document.datum::<Jsonb>()?.root();
    let mut terms = value_terms(root);
    if with_keys {
        // The key of any other member is implied by its value terms.
        let without_scalars = root.members().filter(|(_, value)| value_terms(*value).is_empty());
        terms.extend(without_scalars.map(|(key, _)| key_term(key)));
    }
    Ok(terms)
}
