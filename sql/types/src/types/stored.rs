//! The serialized form of a [`Type`], in the catalog and in messages between instances.
//!
//! The encoding is positional. A type that a released binary knows must keep its variant and its fields.

use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Field, IntervalModifier, Type, UserType};

#[derive(Serialize, Deserialize)]
enum Stored {
    Bool,
    Int16,
    Int32,
    Int64,
    Float4,
    Float8,
    Numeric(Option<(u8, i8)>),
    Char(Option<u32>),
    Varchar(Option<u32>),
    Text,
    Bytea,
    Date,
    Time(Option<u8>),
    Timestamp(Option<u8>),
    TimestampTz(Option<u8>),
    Interval,
    Uuid,
    InternalChar,
    Name,
    Oid,
    Regclass,
    Regtype,
    Unknown,
    Void,
    Record,
    Array(Box<Type>),
    /// Any other built-in type, by OID and modifier.
    BuiltIn(u32, i32),
    RecordOf(Arc<Vec<Field>>),
    User(Arc<UserType>),
}

impl Serialize for Type {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = match self {
            Type::Bool => Stored::Bool,
            Type::Int16 => Stored::Int16,
            Type::Int32 => Stored::Int32,
            Type::Int64 => Stored::Int64,
            Type::Float4 => Stored::Float4,
            Type::Float8 => Stored::Float8,
            Type::Numeric(modifier) if self.feature_level() < 3 => {
                Stored::Numeric(modifier.map(|(precision, scale)| (precision as u8, scale as i8)))
            }
            Type::Char(length) => Stored::Char(*length),
            Type::Varchar(length) => Stored::Varchar(*length),
            Type::Text => Stored::Text,
            Type::Bytea => Stored::Bytea,
            Type::Date => Stored::Date,
            Type::Time(digits) => Stored::Time(*digits),
            Type::Timestamp(digits) => Stored::Timestamp(*digits),
            Type::TimestampTz(digits) => Stored::TimestampTz(*digits),
            Type::Interval(IntervalModifier::NONE) => Stored::Interval,
            Type::Uuid => Stored::Uuid,
            Type::InternalChar => Stored::InternalChar,
            Type::Name => Stored::Name,
            Type::Oid => Stored::Oid,
            Type::Regclass => Stored::Regclass,
            Type::Regtype => Stored::Regtype,
            Type::Unknown => Stored::Unknown,
            Type::Void => Stored::Void,
            Type::Record(None) => Stored::Record,
            Type::Array(element) => Stored::Array(element.clone()),
            Type::Numeric(_) | Type::Interval(_) | Type::Extended(..) => Stored::BuiltIn(self.oid(), self.modifier()),
            Type::Record(Some(fields)) => Stored::RecordOf(fields.clone()),
            Type::User(user) => Stored::User(user.clone()),
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Type {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Type, D::Error> {
        Ok(match Stored::deserialize(deserializer)? {
            Stored::Bool => Type::Bool,
            Stored::Int16 => Type::Int16,
            Stored::Int32 => Type::Int32,
            Stored::Int64 => Type::Int64,
            Stored::Float4 => Type::Float4,
            Stored::Float8 => Type::Float8,
            Stored::Numeric(modifier) => {
                Type::Numeric(modifier.map(|(precision, scale)| (precision.into(), scale.into())))
            }
            Stored::Char(length) => Type::Char(length),
            Stored::Varchar(length) => Type::Varchar(length),
            Stored::Text => Type::Text,
            Stored::Bytea => Type::Bytea,
            Stored::Date => Type::Date,
            Stored::Time(digits) => Type::Time(digits),
            Stored::Timestamp(digits) => Type::Timestamp(digits),
            Stored::TimestampTz(digits) => Type::TimestampTz(digits),
            Stored::Interval => Type::INTERVAL,
            Stored::Uuid => Type::Uuid,
            Stored::InternalChar => Type::InternalChar,
            Stored::Name => Type::Name,
            Stored::Oid => Type::Oid,
            Stored::Regclass => Type::Regclass,
            Stored::Regtype => Type::Regtype,
            Stored::Unknown => Type::Unknown,
            Stored::Void => Type::Void,
            Stored::Record => Type::RECORD,
            Stored::Array(element) => Type::Array(element),
            Stored::BuiltIn(oid, modifier) => Type::from_oid_and_modifier(oid, modifier)
                .ok_or_else(|| D::Error::custom(format_args!("unknown type OID {oid}")))?,
            Stored::RecordOf(fields) => Type::Record(Some(fields)),
            Stored::User(user) => Type::User(user),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Extended, IntervalFields};

    #[test]
    fn released_types_keep_their_bytes() {
        let bytes = |ty: Type| postcard::to_vec(&ty).unwrap();
        assert_eq!(bytes(Type::Numeric(Some((38, -3)))), [6, 1, 38, 253]);
        assert_eq!(bytes(Type::INTERVAL), [15]);
        assert_eq!(bytes(Type::Text.array()), [25, 9]);
    }

    #[test]
    fn every_type_round_trips() {
        let day = IntervalModifier { fields: Some(IntervalFields::DayToSecond), digits: Some(3) };
        let modified = [
            Type::Numeric(Some((1000, -1000))),
            Type::Numeric(Some((5, 200))),
            Type::Interval(day),
            Type::Extended(Extended::VarBit, Some(7)).array(),
            Type::record(vec![Field::new("a", Type::JSONB)]),
        ];
        for ty in Type::built_in().chain(modified) {
            assert_eq!(postcard::from_bytes::<Type>(&postcard::to_vec(&ty).unwrap()).unwrap(), ty);
        }
    }
}
