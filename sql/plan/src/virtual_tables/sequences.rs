//! Sequences: `pg_sequence` and the views of it.

use super::information_schema::{precision, yes};
use super::{Definition, TableContext, system_table};
use crate::catalog::Sequence;
use crate::context::SequenceCall;
use crate::error::{Error, SqlState};
use crate::parse::privileges::ObjectKind;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&SEQUENCE, &PG_SEQUENCES, &SEQUENCES];

system_table! {
    SEQUENCE = "pg_catalog"."pg_sequence"(2224, PerObject(1)),
    |sources| sources.sequences(),
    |sequence| {
        "seqrelid" "oid" by Oid = Value::Oid(sequence.id);
        "seqtypid" "oid" = Value::Oid(sequence.ty.oid());
        "seqstart" "int8" = sequence.start;
        "seqincrement" "int8" = sequence.params.increment;
        "seqmax" "int8" = sequence.params.max;
        "seqmin" "int8" = sequence.params.min;
        "seqcache" "int8" = sequence.params.cache;
        "seqcycle" "bool" = sequence.params.cycle;
    }
}

/// NULL for a sequence that the user may not read.
fn last_value(sources: &TableContext<'_>, sequence: &Sequence) -> Result<Value, Error> {
    match sources.context.sequence(SequenceCall::Position(sequence.id, false)) {
        Err(error) if error.code == SqlState::INSUFFICIENT_PRIVILEGE => Ok(Value::Null),
        result => result,
    }
}

system_table! {
    PG_SEQUENCES = "pg_catalog"."pg_sequences"(12048, PerObject(1)),
    |sources| sources.sequences(),
    |sequence| {
        "schemaname" "name" by SchemaName = &*sequence.schema.name;
        "sequencename" "name" by Name = sequence.name.as_str();
        "sequenceowner" "name" = sources.owner(Some(&sequence.acl)).1;
        "data_type" "regtype" = Value::Oid(sequence.ty.oid());
        "start_value" "int8" = sequence.start;
        "min_value" "int8" = sequence.params.min;
        "max_value" "int8" = sequence.params.max;
        "increment_by" "int8" = sequence.params.increment;
        "cycle" "bool" = sequence.params.cycle;
        "cache_size" "int8" = sequence.params.cache;
        "last_value" "int8" = last_value(sources, sequence)?;
    }
}

system_table! {
    SEQUENCES = "information_schema"."sequences"(13015, PerObject(1)),
    |sources| sources.sequences().filter(|sequence| {
        sources.catalog.identity_of(sequence).is_none() && sources.shows(&sequence.acl, ObjectKind::Sequence)
    }),
    |sequence| {
        "sequence_catalog" "name" = sources.database;
        "sequence_schema" "name" by SchemaName = &*sequence.schema.name;
        "sequence_name" "name" by Name = sequence.name.as_str();
        "data_type" "varchar" = sequence.ty.plain_name();
        "numeric_precision" "int4" = precision(&sequence.ty).0;
        "numeric_precision_radix" "int4" = 2;
        "numeric_scale" "int4" = 0;
        "start_value" "varchar" = sequence.start.to_string();
        "minimum_value" "varchar" = sequence.params.min.to_string();
        "maximum_value" "varchar" = sequence.params.max.to_string();
        "increment" "varchar" = sequence.params.increment.to_string();
        "cycle_option" "varchar" = yes(sequence.params.cycle);
    }
}
