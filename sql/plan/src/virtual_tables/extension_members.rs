//! The built-in objects that belong to an extension. They are listed only while it is installed, and in its schema.

use std::sync::LazyLock;

use super::operator_classes::CLASSES;
use super::operators::{FAMILY, OPERATOR};
use super::procedures::PROCEDURE;
use super::text_search::{DICTIONARY, TEMPLATE};
use super::types::TYPE;
use super::{Definition, TableContext};
use crate::catalog::{
    Catalog, DictionaryTemplate, Extension, OperatorClass, SchemaName, UNACCENT, UNACCENT_DICTIONARY, oids,
};
use crate::functions::{listed, listed_operators};
use crate::types::Type;

/// An object of an extension.
pub(super) struct Member {
    extension: &'static str,
    /// The table that lists it.
    pub(super) class: &'static Definition,
    pub(super) oid: u32,
}

static MEMBERS: LazyLock<Vec<Member>> = LazyLock::new(|| {
    let types = Type::built_in().map(|ty| (Extension::of_type(&ty), &TYPE, ty.oid()));
    let functions = listed().map(|function| (function.extension(), &PROCEDURE, function.oid()));
    let operators = listed_operators().iter().map(|operator| (operator.extension, &OPERATOR, operator.oid()));
    let classes =
        OperatorClass::all().flat_map(|it| [(it.extension, &CLASSES, it.oid), (it.extension, &FAMILY, it.family)]);
    let text_search = [(&DICTIONARY, UNACCENT_DICTIONARY), (&TEMPLATE, DictionaryTemplate::Unaccent.oid())];
    let text_search = text_search.map(|(class, oid)| (Some(UNACCENT), class, oid));
    let all = types.chain(functions).chain(operators).chain(classes).chain(text_search);
    all.filter_map(|(extension, class, oid)| Some(Member { extension: extension?, class, oid })).collect()
});

/// The members of installed extensions, each with the id of its extension.
pub(super) fn members<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'static Member, u32)> + 'a {
    sources.catalog.extensions().flat_map(move |extension| {
        let is_selected = sources.selects_object(extension.id);
        let own = MEMBERS.iter().filter(move |member| member.extension == extension.name);
        own.filter(move |member| is_selected || sources.selects_built_in(member.oid)).map(|it| (it, extension.id))
    })
}

/// The id of the installed extension that has a member or an array type with this OID.
pub(super) fn extension_of(catalog: &Catalog, oid: u32) -> Option<u32> {
    let member = MEMBERS.iter().find(|member| member.oid == oid).map(|member| member.extension);
    Some(catalog.extension(member.or_else(|| Extension::of_type(&Type::from_oid(oid)?))?)?.id)
}

/// The OID of the schema of a built-in object, which may belong to an extension.
pub(super) fn schema_of_member(sources: &TableContext<'_>, extension: Option<&str>) -> u32 {
    let schema = extension.and_then(|name| sources.catalog.extension(name)?.schema.as_ref());
    schema.map_or(oids::PG_CATALOG, SchemaName::oid)
}
