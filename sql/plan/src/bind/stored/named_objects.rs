//! Literals that name an object of the database: those of `regclass`, `regtype`, `regproc` and similar types.
//!
//! A definition depends on such an object, and keeps meaning it. Views and policies pin its OID. Other text has its
//! qualified name, and is rewritten when that changes.

use super::references::cast_name;
use crate::bind::binder::Binder;
use crate::bind::outputs::{NamedObject, Reference};
use crate::catalog::definition::qualified_name;
use crate::catalog::{Address, Catalog, oids};
use crate::corrections::Semantics;
use crate::extended::reg::NamedOid;
use crate::extended::text_search::Config;
use crate::logical::feature_level;
use crate::parse::ddl::PseudoType;
use crate::types::{Extended, Type};
use crate::value::Value;

impl NamedObject {
    fn of(value: &Value, ty: &Type) -> Option<NamedObject> {
        match (ty, value) {
            (Type::Regclass, Value::Oid(oid)) => Some(NamedObject::Relation(*oid)),
            (Type::Regtype, Value::Oid(oid)) => Some(NamedObject::Type(*oid)),
            _ => match ty.extended()? {
                Extended::Regproc => Some(NamedObject::Routine(value.datum::<NamedOid>().ok()?.oid)),
                Extended::Regprocedure => Some(NamedObject::Signature(value.datum::<NamedOid>().ok()?.oid)),
                Extended::Regconfig => Some(NamedObject::TextSearch(value.datum::<Config>().ok()?.oid())),
                Extended::Regdictionary => Some(NamedObject::TextSearch(value.datum::<NamedOid>().ok()?.oid)),
                _ => None,
            },
        }
    }

    fn oid(self) -> u32 {
        let (Self::Relation(oid) | Self::Type(oid) | Self::Routine(oid) | Self::Signature(oid) | Self::TextSearch(oid)) =
            self;
        oid
    }

    /// The object to depend on, which for an index is its table. `None` for a built-in object.
    fn address(self, catalog: &Catalog) -> Option<Address> {
        match self {
            Self::Relation(oid) => Some(Address::whole(catalog.relation_address(oid)?.object)),
            Self::Type(oid) => Some(Address::whole(catalog.type_by_oid(oid)?.object.id())),
            Self::Routine(oid) | Self::Signature(oid) => catalog.routine(oid).map(|_| Address::whole(oid)),
            Self::TextSearch(oid) => catalog.text_search_object(oid).map(|_| Address::whole(oid)),
        }
    }

    /// The literal that means it under every search path.
    fn literal(self, catalog: &Catalog) -> Option<String> {
        match self {
            Self::Relation(oid) => {
                Some(qualified_name(&catalog.relation_schema(oid)?.name, &catalog.relation_name(oid)?))
            }
            Self::Type(oid) => cast_name(catalog, oid),
            Self::TextSearch(oid) => catalog.text_search_object(oid).map(|it| it.qualified_name()),
            Self::Routine(oid) => catalog.routine(oid).map(|it| qualified_name(&it.schema.name, &it.name)),
            Self::Signature(oid) => {
                let type_name = |oid: u32| match PseudoType::from_oid(oid) {
                    Some(pseudo) => Some(pseudo.name().to_owned()),
                    None => cast_name(catalog, oid),
                };
                let types = catalog.routine(oid)?.inputs().map(|input| type_name(input.ty.oid()));
                let types = types.collect::<Option<Vec<_>>>()?.join(",");
                Some(format!("{}({types})", Self::Routine(oid).literal(catalog)?))
            }
        }
    }

    /// Its literal in the catalog `after`, if that differs from the one in `before`.
    pub(crate) fn new_literal(self, before: &Catalog, after: &Catalog) -> Option<String> {
        self.literal(after).filter(|new| Some(new) != self.literal(before).as_ref())
    }
}

impl Binder<'_> {
    /// Records the object that the literal at a position names, if it names one. `read` is its value as a `ty`.
    pub(crate) fn record_named_object(&mut self, at: Option<u32>, written: &Value, read: &Value, ty: &Type) {
        let Some(object) = NamedObject::of(read, ty) else { return };
        let Some(address) = object.address(self.catalog) else { return };
        if let Some(found) = self.catalog.text_search_object(address.object) {
            // The literal becomes a constant, and so do the results of calls that have only constant arguments.
            let searched = self.tracked_search_path().map(|path| path.searched(self.catalog)).unwrap_or_default();
            let names = searched.iter().map(|schema| oids::name_row(schema, Some(&found.name)));
            let dictionaries = found.dictionaries().filter(|oid| *oid >= oids::FIRST_USER_OBJECT);
            self.depend_on_rows(names.chain(dictionaries).chain([found.id]));
        }
        // Where the syntax shows that a literal names a relation, an OID has replaced it, and the text is followed.
        let is_pinned = *ty == Type::Regclass && written.as_str().is_some_and(|text| text.parse::<u32>().is_ok());
        if !(is_pinned && self.mode.binds_stored_text) {
            self.dependencies.named_objects.push(address);
        }
        let Some(at) = at.filter(|_| self.mode.records_literals && !is_pinned) else { return };
        let pins_oid = self.mode.records_names
            && self.mode.variables.is_none()
            && self.context.grid_semantics() >= Semantics::of_level(feature_level::PINNED_OBJECT_LITERALS);
        let text = if pins_oid { Some(object.oid().to_string()) } else { object.literal(self.catalog) };
        self.recorded.literals.extend(text.map(|text| (at, Value::text(text))));
        self.record_reference(Some(at), || Reference::Object(object));
    }
}
