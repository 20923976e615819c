//! `pg_opclass`, and the classes that a B-tree key may name.

use super::extension_members::schema_of_member;
use super::{Definition, TableContext, system_table};
use crate::catalog::{IndexKey, OperatorClass, oids};
use crate::error::{Error, SqlState};
use crate::parse::ddl::AccessMethod;
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&CLASSES];

/// The classes that any string may name. For text in byte order they equal the default.
const TEXT_CLASSES: [&str; 4] = ["varchar_ops", "text_pattern_ops", "varchar_pattern_ops", "bpchar_pattern_ops"];

/// The OID of the operator class of a key.
pub(super) fn oid(method: AccessMethod, key: &IndexKey) -> Value {
    Value::Oid(OperatorClass::of_key(method, key).map_or(0, |class| class.oid))
}

/// The name to keep of a B-tree class that was written for this type: none for its default. Errors: 42704, 42804.
pub fn operator_class_name(written: String, ty: &Type) -> Result<Option<String>, Error> {
    let default = OperatorClass::defaults(AccessMethod::Btree, ty).next();
    match OperatorClass::named(AccessMethod::Btree, &written) {
        None => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("operator class \"{written}\" does not exist for access method \"btree\""),
        )),
        Some(class) if TEXT_CLASSES.contains(&class.name) && ty.is_string() => Ok(Some(written)),
        Some(class) if default.is_some_and(|it| (it.family, it.input) == (class.family, class.input)) => Ok(None),
        Some(_) => Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("operator class \"{written}\" does not accept data type {}", ty.plain_name()),
        )),
    }
}

/// The classes of all index methods, without those of extensions that are not installed.
pub(super) fn classes<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = OperatorClass> + use<'a> {
    let catalog = sources.catalog;
    OperatorClass::all().filter(|class| class.extension.is_none_or(|name| catalog.extension(name).is_some()))
}

system_table! {
    CLASSES = "pg_catalog"."pg_opclass"(2616),
    |sources| classes(sources),
    |class| {
        "oid" "oid" = Value::Oid(class.oid);
        "opcmethod" "oid" = Value::Oid(class.method.oid());
        "opcname" "name" = class.name;
        "opcnamespace" "oid" = Value::Oid(schema_of_member(sources, class.extension));
        "opcowner" "oid" = Value::Oid(oids::USER);
        "opcfamily" "oid" = Value::Oid(class.family);
        "opcintype" "oid" = Value::Oid(class.input);
        "opcdefault" "bool" = class.is_default;
        "opckeytype" "oid" = Value::Oid(class.key_type);
    }
}
