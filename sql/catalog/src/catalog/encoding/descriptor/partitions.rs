//! The messages for the partition key, the partitions and the parent of a table.

use super::{damaged, messages, narrow, order_message, pack, read_all, read_order, unpack};
use crate::catalog::{BoundValue, Partition, PartitionKey, PartitionParent, Partitioning};
use crate::error::Error;
use crate::parse::ddl::{Indexed, PartitionBound, PartitionStrategy, RangeLimit};

/// The index of each is its stored number.
const STRATEGIES: [PartitionStrategy; 3] = [PartitionStrategy::Range, PartitionStrategy::List, PartitionStrategy::Hash];

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PartitioningMessage {
    #[prost(uint32, tag = "1")]
    strategy: u32,
    #[prost(message, repeated, tag = "2")]
    keys: Vec<KeyMessage>,
    #[prost(message, repeated, tag = "3")]
    partitions: Vec<PartitionMessage>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyMessage {
    #[prost(uint32, tag = "1")]
    column: u32,
    #[prost(string, optional, tag = "2")]
    expression: Option<String>,
    #[prost(bytes = "vec", tag = "3")]
    ty: Vec<u8>,
    #[prost(message, optional, tag = "29")]
    order: Option<messages::KeyOrder>,
}

/// The default partition has no field but `table`.
#[derive(Clone, PartialEq, prost::Message)]
struct PartitionMessage {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(message, repeated, tag = "2")]
    list: Vec<ValueMessage>,
    #[prost(message, repeated, tag = "3")]
    from: Vec<ValueMessage>,
    #[prost(message, repeated, tag = "4")]
    to: Vec<ValueMessage>,
    #[prost(uint32, tag = "5")]
    modulus: u32,
    #[prost(uint32, tag = "6")]
    remainder: u32,
}

/// In a range, an empty encoding is MINVALUE, and that of NULL is MAXVALUE.
#[derive(Clone, PartialEq, prost::Message)]
struct ValueMessage {
    #[prost(bytes = "vec", tag = "1")]
    encoded: Vec<u8>,
    #[prost(string, tag = "2")]
    text: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ParentMessage {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(uint32, repeated, tag = "2")]
    own_parts: Vec<u32>,
    #[prost(uint32, repeated, tag = "3")]
    parent_parts: Vec<u32>,
}

pub(super) fn partitioning_message(partitioning: &Partitioning) -> PartitioningMessage {
    let key = |key: &PartitionKey| match &key.source {
        Indexed::Column(id) => {
            KeyMessage { column: narrow(*id), expression: None, ty: pack(&key.ty), order: order_message(&key.order) }
        }
        Indexed::Expression(text) => KeyMessage {
            column: 0,
            expression: Some(text.clone()),
            ty: pack(&key.ty),
            order: order_message(&key.order),
        },
    };
    PartitioningMessage {
        strategy: STRATEGIES.iter().take_while(|known| **known != partitioning.strategy).count() as u32,
        keys: partitioning.keys.iter().map(key).collect(),
        partitions: partitioning.partitions.iter().map(partition_message).collect(),
    }
}

fn partition_message(partition: &Partition) -> PartitionMessage {
    let value = |value: &BoundValue| ValueMessage { encoded: value.encoded.clone(), text: value.text.clone() };
    let limit = |limit: &RangeLimit<BoundValue>| match limit {
        RangeLimit::MinValue => ValueMessage::default(),
        RangeLimit::Value(own) => value(own),
        RangeLimit::MaxValue => ValueMessage { encoded: BoundValue::NULL.to_vec(), text: String::new() },
    };
    let mut message = PartitionMessage { table: partition.table, ..Default::default() };
    match &partition.bound {
        PartitionBound::Default => {}
        PartitionBound::List(values) => message.list = values.iter().map(value).collect(),
        PartitionBound::Range { from, to } => {
            (message.from, message.to) = (from.iter().map(limit).collect(), to.iter().map(limit).collect());
        }
        PartitionBound::Hash { modulus, remainder } => (message.modulus, message.remainder) = (*modulus, *remainder),
    }
    message
}

pub(super) fn read_partitioning(stored: PartitioningMessage) -> Result<Partitioning, Error> {
    let strategy = STRATEGIES.get(stored.strategy as usize);
    Ok(Partitioning {
        strategy: *strategy.ok_or_else(|| damaged("the partitioning strategy is unknown"))?,
        keys: read_all(stored.keys, |key| {
            let source = key.expression.map_or(Indexed::Column(key.column as usize), Indexed::Expression);
            Ok(PartitionKey { source, ty: unpack(&key.ty)?, order: read_order(key.order) })
        })?,
        partitions: stored.partitions.into_iter().map(read_partition).collect(),
    })
}

fn read_partition(PartitionMessage { table, list, from, to, modulus, remainder }: PartitionMessage) -> Partition {
    let value = |ValueMessage { encoded, text }| BoundValue { encoded, text };
    let limit = |stored: ValueMessage| match &stored.encoded[..] {
        [] => RangeLimit::MinValue,
        BoundValue::NULL => RangeLimit::MaxValue,
        _ => RangeLimit::Value(value(stored)),
    };
    let bound = if modulus > 0 {
        PartitionBound::Hash { modulus, remainder }
    } else if !list.is_empty() {
        PartitionBound::List(list.into_iter().map(value).collect())
    } else if !from.is_empty() {
        PartitionBound::Range { from: from.into_iter().map(limit).collect(), to: to.into_iter().map(limit).collect() }
    } else {
        PartitionBound::Default
    };
    Partition { table, bound }
}

pub(super) fn parent_message(parent: &PartitionParent) -> ParentMessage {
    let (own_parts, parent_parts) = parent.inherited.iter().copied().unzip();
    ParentMessage { table: parent.table, own_parts, parent_parts }
}

pub(super) fn read_parent(stored: ParentMessage) -> PartitionParent {
    PartitionParent { table: stored.table, inherited: stored.own_parts.into_iter().zip(stored.parent_parts).collect() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::catalog::ObjectDescriptor;
    use crate::catalog::testing::table;
    use crate::types::Type;
    use crate::value::Value;

    #[test]
    fn every_kind_of_bound_survives_the_descriptor() {
        let value = |value: Value| BoundValue {
            encoded: BoundValue::encode(&value, &Default::default()).unwrap(),
            text: "x".to_owned(),
        };
        let bounds = [
            PartitionBound::List(vec![value(Value::Int32(1)), value(Value::Null)]),
            PartitionBound::Range {
                from: vec![RangeLimit::Value(value(Value::Int32(-1))), RangeLimit::MinValue],
                to: vec![RangeLimit::MaxValue, RangeLimit::MaxValue],
            },
            PartitionBound::Hash { modulus: 4, remainder: 0 },
            PartitionBound::Default,
        ];
        let keys = [Indexed::Column(1), Indexed::Expression("a + 1".to_owned())];
        for strategy in STRATEGIES {
            let mut table = table(7, "t");
            table.parent = Some(PartitionParent { table: 5, inherited: vec![(8, 6), (10, 9)] });
            table.partitioning = Some(Arc::new(Partitioning {
                strategy,
                keys: keys
                    .iter()
                    .cloned()
                    .map(|source| PartitionKey { source, ty: Type::Int32, order: Default::default() })
                    .collect(),
                partitions: (20..).zip(bounds.clone()).map(|(table, bound)| Partition { table, bound }).collect(),
            }));
            let descriptor = ObjectDescriptor::Table(table);
            assert!(descriptor.feature_of_level_3().is_some());
            assert_eq!(ObjectDescriptor::decode(&descriptor.encode(3)), Ok(descriptor));
        }
    }
}
