//! The function and the dictionary of the extension `unaccent`.

mod replacements;

use std::collections::HashMap;
use std::sync::LazyLock;

use super::registry::definition::{Definition, function, of_extension};
use super::strings::text;
use crate::catalog::definition::qualified_name;
use crate::catalog::{UNACCENT as NAME, UNACCENT_DICTIONARY as DICTIONARY};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::reg::NamedOid;
use crate::value::Value;

pub(super) const DEFINITIONS: &[Definition] = &of_extension(
    NAME,
    [
        function("unaccent(text) -> text", |_, a| unaccent(&a[0])).stable(),
        function("unaccent(regdictionary, text) -> text", with_dictionary).stable(),
    ],
);

/// The name of the dictionary as the session would write it.
pub(super) fn dictionary_name(context: &dyn EvalContext) -> Option<String> {
    let catalog = context.catalog()?;
    let schema = catalog.extension(NAME)?.schema_name();
    let is_visible = context.search_path().ok()?.effective(catalog, true).iter().any(|name| name == schema);
    Some(if is_visible { NAME.to_owned() } else { qualified_name(schema, NAME) })
}

fn with_dictionary(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    if a[0].datum::<NamedOid>()?.oid != DICTIONARY {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "unaccent needs the dictionary \"unaccent\""));
    }
    unaccent(&a[1])
}

fn unaccent(value: &Value) -> Result<Value, Error> {
    let given = text(value)?;
    if given.is_ascii() {
        return Ok(value.clone());
    }
    value.admit_copy()?;
    Ok(Value::text(without_accents(given)))
}

pub(super) fn without_accents(given: &str) -> String {
    static BY_CHARACTER: LazyLock<HashMap<char, &str>> = LazyLock::new(|| {
        let all = replacements::REPLACEMENTS.iter();
        all.flat_map(|(plain, accented)| accented.chars().map(|character| (character, *plain))).collect()
    });
    let mut plain = String::with_capacity(given.len());
    for character in given.chars() {
        match BY_CHARACTER.get(&character) {
            Some(replacement) => plain.push_str(replacement),
            None => plain.push(character),
        }
    }
    plain
}
