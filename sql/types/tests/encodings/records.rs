//! Composite types and the catalog's vectors.

use std::sync::Arc;

use quorate_sql_types::types::{Extended, Field, Type, UserKind, UserType};
use quorate_sql_types::value::Value;
use rand::Rng;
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
