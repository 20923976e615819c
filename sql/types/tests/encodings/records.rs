//! Composite types and the catalog's vectors.

use std::sync::Arc;

use quorate_sql_types::error::SqlState;
use quorate_sql_types::format::{Charset, decode_binary};
use quorate_sql_types::types::{Extended, Field, Type, UserKind, UserType};
use quorate_sql_types::value::Value;
use rand::RngExt as _;
use rand::seq::IndexedRandom;

use crate::{check_encodings, parse};

fn composite(oid: u32, fields: Vec<Field>) -> Type {
    let (schema, name) = ("public".to_owned(), format!("type{oid}"));
    Type::User(Arc::new(UserType { oid, array_oid: oid + 1, schema, name, kind: UserKind::Composite(fields) }))
}

#[test]
fn nested_composites() {
    let inner = composite(20_000, vec![Field::new("label", Type::Text)]);
    let outer = composite(20_002, vec![Field::new("id", Type::Int32), Field::new("inner", inner.clone())]);
    check_encodings(&outer, |random| {
        let labels = [None, Some(""), Some("a"), Some("a b"), Some("\"(\\,)"), Some("NULL")];
        let nested = Value::record(inner.clone(), vec![(*labels.choose(random).unwrap()).into()]);
        let id = random.random_bool(0.8).then(|| random.random_range(-2..3));
        Value::record(outer.clone(), vec![id.into(), random.random_bool(0.8).then_some(nested).into()])
    });
}

#[test]
fn vectors() {
    let ty = Extended::Int2Vector.ty();
    check_encodings(&ty, |random| {
        let items: Vec<String> =
            (0..random.random_range(0..4)).map(|_| random.random_range(-2..300).to_string()).collect();
        parse(&items.join(" "), &ty)
    });
}

#[test]
fn record_nesting_is_limited() {
    let check = || {
        let around = |ty| Type::record(vec![Field::new("a", ty)]);
        for (depth, expected) in [(20_000, None), (40_000, Some(SqlState::STATEMENT_TOO_COMPLEX))] {
            let deep_type = (0..depth).fold(Type::Int32, |ty, _| around(ty));
            let deep_value = (0..depth).fold(Value::Null, |value, _| Value::record(around(Type::RECORD), vec![value]));
            for (ty, value) in [(deep_type, Value::Null), (around(Type::RECORD), deep_value)] {
                assert_eq!(Value::bounded_record(ty, vec![value]).err().map(|error| error.code), expected);
            }
        }
    };
    std::thread::Builder::new().stack_size(64 << 20).spawn(check).unwrap().join().unwrap();
}

#[test]
fn nested_binary_records_in_a_client_encoding_are_refused() {
    // Each level has one field: a record that takes up all remaining bytes.
    let levels = (0..100_000_u32).rev().flat_map(|below| [1, Type::RECORD.oid(), 12 * below + 4]);
    let bytes = Vec::from_iter(levels.chain([0]).flat_map(u32::to_be_bytes));
    let latin1 = Charset::named("LATIN1").unwrap().unwrap();
    for ty in [Type::RECORD, composite(70_000, Vec::new())] {
        assert!(latin1.decode_in_binary(&bytes, &ty).and_then(|bytes| decode_binary(&bytes, &ty)).is_err());
    }
}
