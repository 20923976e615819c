//! `tsvector_update_trigger` and `tsvector_update_trigger_column`.

use quorate_sql_types::extended::text_search::Config;

use crate::catalog::BuiltInTrigger;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::exec::context::TriggerCall;
use crate::functions::{config_named, vector_of_texts};
use crate::parse::ddl::TriggerTime;
use crate::parse::stored::name_parts;
use crate::types::Extended;
use crate::value::{Row, Value};

/// Returns the new row with its `tsvector` column recomputed. An UPDATE leaves that column unchanged unless one of the
/// text columns is `assigned`.
pub(super) fn update_vector(
    call: &TriggerCall<'_>,
    assigned: &[usize],
    context: &dyn EvalContext,
) -> Result<Row, Error> {
    let misuse = |problem: &str| Error::new(SqlState::new("39P01"), format!("tsvector_update_trigger: {problem}"));
    let (Some(new), TriggerTime::Before) = (call.new, call.trigger.time) else {
        return Err(misuse("must be fired BEFORE INSERT or UPDATE, for each row"));
    };
    let [vector, configuration, texts @ ..] = &call.trigger.arguments[..] else {
        return Err(misuse("arguments must be tsvector_field, ts_config, text_field1, ..."));
    };
    let column = |name: &str, kind: &str, fits: &dyn Fn(&crate::types::Type) -> bool| {
        let i = call.table.find_column(name)?;
        let message = format!("column \"{name}\" is not of {kind} type");
        fits(&call.table.columns[i].ty).then_some(i).ok_or_else(|| Error::new(SqlState::DATATYPE_MISMATCH, message))
    };
    let vector = column(vector, "tsvector", &|ty| *ty == Extended::TsVector.ty())?;
    let config = if call.trigger.built_in() == Some(BuiltInTrigger::UpdateVectorByColumn) {
        let value = &new[column(configuration, "regconfig", &|ty| *ty == Extended::Regconfig.ty())?];
        if value.is_null() {
            let message = format!("configuration column \"{configuration}\" must not be null");
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        *value.datum::<Config>()?
    } else if name_parts(configuration).len() < 2 {
        let message = format!("text search configuration name \"{configuration}\" must be schema-qualified");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    } else {
        config_named(context, configuration)?
    };
    let texts = texts.iter().map(|name| column(name, "a character", &|ty| ty.is_string()));
    let (texts, mut row) = (texts.collect::<Result<Vec<_>, _>>()?, new.to_vec());
    if call.old.is_none() || texts.iter().any(|i| assigned.contains(&call.table.columns[*i].id)) {
        row[vector] = Value::of(vector_of_texts(context, config, texts.iter().filter_map(|i| new[*i].as_str()))?);
    }
    Ok(row)
}
