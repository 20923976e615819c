//! Types and what belongs to them: `pg_type` and `pg_range`.

use std::sync::LazyLock;

use super::collations;
use super::{Definition, TableContext, system_table};
use crate::catalog::{
    Acl, CatalogType, Column, Extension, Object, OperatorClass, SchemaName, Table, TypeDefinition, TypeKind, oids,
};
use crate::functions::{SUPPORT_TYPES, io_function, support_function};
use crate::parse::ddl::{AccessMethod, PseudoType};
use crate::parse::privileges::ObjectKind;
use crate::types::{Category, Extended, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&TYPE, &RANGE];

/// `typbyval`: whether PostgreSQL passes values of the type by value.
pub(super) fn by_value(ty: &Type) -> bool {
    matches!(ty.length(), 1 | 2 | 4 | 8) && ty.extended() != Some(Extended::MacAddr8)
}

/// `typalign`.
pub(super) fn alignment(ty: &Type) -> &'static str {
    match ty {
        Type::Int64
        | Type::Float8
        | Type::Time(_)
        | Type::Timestamp(_)
        | Type::TimestampTz(_)
        | Type::Interval(_)
        | Type::Record(_) => "d",
        Type::User(_) if ty.is_record() => "d",
        Type::Extended(Extended::TimeTz | Extended::Lsn | Extended::Money | Extended::Point, _) => "d",
        _ if ty.bound_type().is_some_and(|it| alignment(&it) == "d") => "d",
        Type::Int16 | Type::Extended(Extended::Tid, _) => "s",
        Type::Bool | Type::InternalChar | Type::Name | Type::Uuid | Type::Unknown => "c",
        Type::Array(element) if alignment(element) == "d" => "d",
        _ => "i",
    }
}

/// `typstorage`.
pub(super) fn storage(ty: &Type) -> &'static str {
    match ty {
        Type::Numeric(_) | Type::Extended(Extended::Inet | Extended::Cidr, _) => "m",
        Type::Extended(Extended::Int2Vector | Extended::OidVector | Extended::TsQuery, _) => "p",
        ty if ty.length() == -1 => "x",
        _ => "p",
    }
}

/// `typcollation`: strings are in the database's collation, names in `C`.
pub(super) fn collation(ty: &Type) -> u32 {
    match ty {
        Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Extended(Extended::Citext, _) => oids::DEFAULT_COLLATION,
        Type::Name => oids::C_COLLATION,
        Type::Array(element) => collation(element),
        _ => 0,
    }
}

fn category(ty: &Type) -> &'static str {
    match ty.category() {
        Category::Array => "A",
        Category::Boolean => "B",
        Category::DateTime => "D",
        Category::Numeric | Category::Money => "N",
        Category::Geometric => "G",
        Category::Pseudo => "P",
        Category::String => "S",
        Category::Timespan => "T",
        Category::User => "U",
        Category::Unknown => "X",
        Category::Internal => "Z",
        Category::Network => "I",
        Category::BitString => "V",
        Category::Range | Category::Multirange => "R",
        Category::Enum => "E",
        Category::Composite => "C",
    }
}

/// The OID of a type's array type, 0 if it has none.
fn array_of(ty: &Type) -> u32 {
    if ty.element().is_some() { 0 } else { Type::Array(Box::new(ty.clone())).oid() }
}

/// The built-in types and their array types in the order of their OIDs, without those of extensions.
pub(super) fn built_in_types() -> impl Iterator<Item = &'static Type> {
    static ALL: LazyLock<Vec<Type>> = LazyLock::new(|| {
        let scalars = Type::built_in().filter(|ty| Extension::of_type(ty).is_none());
        let mut all: Vec<Type> = scalars.flat_map(|ty| [ty.clone().array(), ty]).filter(|ty| ty.oid() != 0).collect();
        all.sort_by_key(Type::oid);
        all
    });
    ALL.iter()
}

/// The names and OIDs of the types that only signatures have.
pub(super) fn pseudo_types() -> impl Iterator<Item = (&'static str, u32)> {
    PseudoType::ALL.into_iter().map(|(_, name, oid)| (name, oid)).chain(SUPPORT_TYPES)
}

/// A row of `pg_type`.
struct TypeRow<'a> {
    /// The type of the values; for a domain, its base type.
    ty: Type,
    /// `None` for a built-in type.
    source: Option<CatalogType<'a>>,
    /// The name and OID of a pseudo-type that only signatures have; `ty` is then `void`.
    pseudo: Option<(&'static str, u32)>,
}

impl<'a> TypeRow<'a> {
    fn oid(&self) -> u32 {
        self.source.map_or_else(|| self.pseudo.map_or(self.ty.oid(), |(_, oid)| oid), CatalogType::oid)
    }

    fn name(&self) -> String {
        let built_in = || self.pseudo.map_or_else(|| self.ty.internal_name(), |(name, _)| name.to_owned());
        self.source.map_or_else(built_in, CatalogType::internal_name)
    }

    /// The object that defines it, unless it is an array type.
    fn object(&self) -> Option<&'a Object> {
        self.source.filter(|source| !source.is_array).map(|source| source.object)
    }

    fn domain(&self) -> Option<(&'a Table, &'a Column)> {
        let Object::Type(definition) = self.object()? else { return None };
        Some((&definition.shape, definition.domain_value()?))
    }

    fn kind(&self) -> &'static str {
        match self.ty.category() {
            _ if self.domain().is_some() => "d",
            Category::Pseudo | Category::Unknown => "p",
            Category::Enum => "e",
            Category::Composite => "c",
            Category::Range => "r",
            Category::Multirange => "m",
            _ => "b",
        }
    }

    fn element(&self) -> u32 {
        match self.source {
            Some(source) if source.is_array => CatalogType { is_array: false, ..source }.oid(),
            Some(_) => 0,
            None => {
                let of_vector = || self.ty.extended()?.vector_element();
                self.ty.element().cloned().or_else(of_vector).map_or(0, |element| element.oid())
            }
        }
    }

    fn array(&self) -> u32 {
        match self.source {
            Some(source) if !source.is_array => source.array().oid(),
            _ => array_of(&self.ty),
        }
    }

    fn input_function(&self, suffix: &str) -> Value {
        let name = self.domain().map_or_else(|| io_function(&self.ty, suffix), |_| format!("domain_{suffix}"));
        support_function(&name)
    }

    fn subscript_handler(&self) -> &'static str {
        match self.ty {
            _ if self.element() != 0 => "array_subscript_handler",
            Type::Extended(Extended::Jsonb, _) if self.source.is_none() => "jsonb_subscript_handler",
            _ => "",
        }
    }

    /// The privileges, unless they are those of a new type.
    fn acl(&self) -> Option<&'a Acl> {
        let Object::Type(definition) = self.object()? else { return None };
        Some(&definition.shape.acl).filter(|acl| **acl != TypeDefinition::initial_acl(acl.owner.clone()))
    }
}

fn types<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = TypeRow<'a>> + use<'a> {
    let selected = sources.selected_types();
    let built_in = built_in_types().filter(move |ty| selected.is_none_or(|oids| oids.contains(&ty.oid())));
    let defined = sources.objects().flat_map(CatalogType::all_of).flat_map(|source| {
        let ty = source.value_type();
        [
            TypeRow { ty: ty.clone(), source: Some(source), pseudo: None },
            TypeRow { ty: ty.array(), source: Some(source.array()), pseudo: None },
        ]
    });
    let pseudo = pseudo_types().filter(move |(_, oid)| selected.is_none_or(|oids| oids.contains(oid)));
    let pseudo = pseudo.map(|entry| TypeRow { ty: Type::Void, source: None, pseudo: Some(entry) });
    built_in.map(|ty| TypeRow { ty: ty.clone(), source: None, pseudo: None }).chain(pseudo).chain(defined)
}

system_table! {
    TYPE = "pg_catalog"."pg_type"(1247, PerObject(2)), |sources| types(sources), |row| {
        "oid" "oid" by TypeOid = Value::Oid(row.oid());
        "typname" "name" by TypeName = row.name();
        "typnamespace" "oid" =
            Value::Oid(row.source.and_then(|it| it.object.schema()).map_or(oids::PG_CATALOG, SchemaName::oid));
        "typowner" "oid" = Value::Oid(row.source.map_or(oids::USER, |it| sources.owner(Some(it.object.acl())).0));
        "typlen" "int2" = row.ty.length();
        "typbyval" "bool" = by_value(&row.ty);
        "typtype" "char" = row.kind();
        "typcategory" "char" = category(&row.ty);
        "typispreferred" "bool" = row.source.is_none() && row.ty.is_preferred();
        "typisdefined" "bool" = true;
        "typdelim" "char" = ",";
        "typrelid" "oid" = Value::Oid(row.object().filter(|_| row.kind() == "c").map_or(0, Object::id));
        "typsubscript" "regproc" = support_function(row.subscript_handler());
        "typelem" "oid" = Value::Oid(row.element());
        "typarray" "oid" = Value::Oid(row.array());
        "typinput" "regproc" = row.input_function("in");
        "typoutput" "regproc" = support_function(&io_function(&row.ty, "out"));
        "typreceive" "regproc" = row.input_function("recv");
        "typsend" "regproc" = support_function(&io_function(&row.ty, "send"));
        "typmodin" "regproc" = support_function("");
        "typmodout" "regproc" = support_function("");
        "typanalyze" "regproc" = support_function(if row.ty.element().is_some() { "array_typanalyze" } else { "" });
        "typalign" "char" = alignment(&row.ty);
        "typstorage" "char" = storage(&row.ty);
        "typnotnull" "bool" = row.domain().is_some_and(|(_, value)| value.not_null);
        "typbasetype" "oid" = Value::Oid(row.domain().map_or(0, |(_, value)| declared_type(value).0));
        "typtypmod" "int4" = row.domain().map_or(-1, |(_, value)| declared_type(value).1);
        "typndims" "int4" = i32::from(row.domain().is_some() && row.ty.element().is_some());
        "typcollation" "oid" = Value::Oid(
            row.domain().and_then(|(_, value)| value.collation.as_deref()).map_or(collation(&row.ty), |name| {
                collations::oid(sources.catalog, name)
            })
        );
        "typdefaultbin" "text" = row.domain().and_then(|(domain, value)| sources.default_of(domain, value));
        "typdefault" "text" = row.domain().and_then(|(domain, value)| sources.default_of(domain, value));
        "typacl" "text[]" =
            row.acl().map(|acl| TableContext::explicit_acl_items(acl, sources.owner(Some(acl)).1, ObjectKind::Type));
    }
}

/// The OID and modifier of the type that a column was declared with.
pub fn declared_type(column: &Column) -> (u32, i32) {
    column.domain.map_or_else(|| (column.ty.oid(), column.ty.modifier()), |domain| (domain, -1))
}

/// Each range type with the type of its bounds, and the OID of their collation.
fn ranges<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (Type, Type, u32)> + 'a {
    let built_in = Extended::ALL.iter().filter_map(|kind| Some((kind.ty(), kind.range_subtype()?, 0)));
    let defined = sources.type_definitions().filter(|it| matches!(it.kind, TypeKind::Range(_))).map(|it| {
        let bound = &it.shape.columns[0];
        let written = bound.collation.as_deref().map(|name| collations::oid(sources.catalog, name));
        (it.value_type(), bound.ty.clone(), written.unwrap_or_else(|| collation(&bound.ty)))
    });
    built_in.chain(defined)
}

system_table! {
    RANGE = "pg_catalog"."pg_range"(3541),
    |sources| ranges(sources), |(range, subtype, collation)| {
        "rngtypid" "oid" = Value::Oid(range.oid());
        "rngsubtype" "oid" = Value::Oid(subtype.oid());
        "rngmultitypid" "oid" = Value::Oid(range.multirange().map_or(0, |it| it.oid()));
        "rngcollation" "oid" = Value::Oid(collation);
        "rngsubopc" "oid" =
            Value::Oid(OperatorClass::defaults(AccessMethod::Btree, &subtype).next().map_or(0, |it| it.oid));
        "rngcanonical" "regproc" = support_function("");
        "rngsubdiff" "regproc" = support_function("");
    }
}
