//! Enums, composite types, ranges and domains, and the lookup of types by name and OID.
//!
//! Tables, composite types and domains hold snapshots of the types that they use ([`UserType`]), so rows can be decoded
//! without a catalog. DDL that changes a type writes a new version of everything that depends on it.
//!
//! A domain has no [`Type`] of its own: its values have its base type, and a column records the domain beside that.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::schema::qualified_name;
use super::{Acl, Catalog, Column, Extension, Labels, Object, PinnedNames, SearchPath, Table, oids, undefined_schema};
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, decode_text, parse_type_name, to_text};
use crate::keywords::quote_ident;
use crate::name_pattern::NamePattern;
use crate::parse::privileges::Privileges;
use crate::parse::type_references::{self, Name};
use crate::row::{read_item, write_item};
use crate::types::{Extended, Field, Type, UserKind, UserType};
use crate::value::Value;

/// A user-defined type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeDefinition {
    /// Its id, name, schema, privileges and comments, in a table that has no rows. A composite type has a column for
    /// each attribute. A domain has one column, with its base type, NOT NULL and default, and checks over it. A range
    /// has one column of the type of its bounds, and a multirange one of its range type.
    pub shape: Table,
    pub kind: TypeKind,
}

/// The kinds of user-defined types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypeKind {
    Enum(Labels),
    Composite,
    Domain,
    /// With the id of its multirange type.
    Range(u32),
    Multirange,
}

impl TypeDefinition {
    /// The privileges of a new type, which every role may use.
    pub fn initial_acl(owner: Option<String>) -> Acl {
        Acl { owner, ..Acl::granted_to_public(Privileges::USAGE) }
    }

    /// The column of a domain; `None` for other types.
    pub fn domain_value(&self) -> Option<&Column> {
        self.shape.columns.first().filter(|_| self.kind == TypeKind::Domain)
    }

    /// Whether it is a range or a multirange type.
    pub fn is_of_ranges(&self) -> bool {
        matches!(self.kind, TypeKind::Range(_) | TypeKind::Multirange)
    }

    /// The type of its values.
    pub fn value_type(&self) -> Type {
        self.value_type_with(Type::clone)
    }

    fn value_type_with(&self, column_type: impl Fn(&Type) -> Type) -> Type {
        let Table { id, schema, name, columns, .. } = &self.shape;
        let kind = match (&self.kind, self.domain_value()) {
            (_, Some(value)) => return column_type(&value.ty),
            (TypeKind::Enum(labels), _) => UserKind::Enum(labels.iter().map(|entry| entry.label.clone()).collect()),
            (TypeKind::Range(multirange), _) => UserKind::Range {
                subtype: columns[0].ty.clone(),
                multirange: (*multirange, oids::row_array_type(*multirange)),
            },
            (TypeKind::Multirange, _) => UserKind::Multirange(column_type(&columns[0].ty)),
            _ => UserKind::Composite(columns.iter().map(|it| Field::new(&it.name, column_type(&it.ty))).collect()),
        };
        let (schema, name) = (schema.name.to_string(), name.clone());
        Type::User(Arc::new(UserType { oid: *id, array_oid: oids::row_array_type(*id), schema, name, kind }))
    }
}

/// The type of a value that is or contains a value of a user-defined type.
pub fn user_type_of(value: &Value) -> Option<Type> {
    let ty = match value {
        Value::Datum(datum) => datum.ty(),
        Value::Record(record) => record.ty().clone(),
        Value::Array(array) => array.element_type().clone().array(),
        _ => return None,
    };
    matches!(ty.element().unwrap_or(&ty), Type::User(_)).then_some(ty)
}

/// The text that a value of type `old` has under `new`, a later version of the same type.
pub fn text_in_new_version(value: &Value, old: &Type, new: &Type) -> Option<String> {
    let mut stored = Vec::new();
    write_item(old, value, &mut stored).ok()?;
    Some(to_text(&read_item(new, &mut &stored[..]).ok()?, &FormatSettings::default()))
}

impl PinnedNames {
    /// Rewrites the literals so that they keep their values when the labels of an enum change.
    pub fn follow_labels(&mut self, before: &Catalog, after: &Catalog) {
        for literal in &mut self.literals {
            let Some(old) = literal.user_type.and_then(|oid| before.type_by_oid(oid)) else { continue };
            let old = old.value_type();
            let value = decode_text(&literal.text, &old, &FormatSettings::default()).ok();
            if let Some(text) = value.and_then(|value| text_in_new_version(&value, &old, &after.current_type(&old))) {
                literal.text = text;
            }
        }
    }
}

/// Whether two versions of a type differ at most in the names of types and in enum labels.
fn has_same_attributes(a: &Type, b: &Type) -> bool {
    match (a, b) {
        (Type::Array(a), Type::Array(b)) => has_same_attributes(a, b),
        (Type::User(left), Type::User(right)) => {
            let (a, b) = (a.fields().unwrap_or_default(), b.fields().unwrap_or_default());
            let is_same = |(a, b): (&Field, &Field)| a.name == b.name && has_same_attributes(&a.ty, &b.ty);
            left.oid == right.oid && a.len() == b.len() && a.iter().zip(b).all(is_same)
        }
        _ => a == b,
    }
}

impl Table {
    /// The composite type of its rows.
    pub fn row_type(&self) -> Type {
        Type::User(Arc::new(UserType {
            oid: oids::row_type(self.id),
            array_oid: oids::row_array_type(self.id),
            schema: self.schema.name.to_string(),
            name: self.name.clone(),
            kind: UserKind::Composite(self.columns.iter().map(|it| Field::new(&it.name, it.ty.clone())).collect()),
        }))
    }

    /// The id of the composite type of a typed table. It is the only use that a table as a whole records.
    pub fn of_type(&self) -> Option<u32> {
        self.uses.iter().find(|(part, _)| *part == super::Part::Whole).map(|(_, used)| used.object)
    }

    /// Replaces its snapshots of user-defined types by the versions in `catalog`.
    pub fn refresh_types(&mut self, catalog: &Catalog) {
        // ALTER ATTRIBUTE cannot see the temporary tables of other sessions, whose rows must stay readable.
        let keeps_attributes = self.is_temporary() && catalog.type_definition(self.id).is_none();
        for column in &mut self.columns {
            let ty = catalog.current_type(&column.ty);
            if ty == column.ty || (keeps_attributes && !has_same_attributes(&ty, &column.ty)) {
                continue;
            }
            let missing = column.missing.as_ref().map(|text| decode_text(text, &column.ty, &FormatSettings::default()));
            if let Some(Ok(value)) = missing {
                column.missing = text_in_new_version(&value, &column.ty, &ty);
            }
            (self.layout[column.id], column.ty) = (ty.clone(), ty);
        }
        for key in self.indexes.iter_mut().flat_map(|index| &mut index.keys) {
            key.ty = catalog.current_type(&key.ty);
        }
    }
}

/// A type that is not built in, or its array type.
#[derive(Clone, Copy, Debug)]
pub struct CatalogType<'c> {
    /// A user-defined type, a table for its row type, or an extension for a type that it provides.
    pub object: &'c Object,
    pub is_array: bool,
    /// For an extension: the one of its types, and the modifier.
    pub member: Option<(Extended, Option<u32>)>,
}

impl<'c> CatalogType<'c> {
    /// The type that an object other than an extension defines, if it defines one.
    pub fn of(object: &'c Object) -> Option<CatalogType<'c>> {
        let is_type = matches!(object, Object::Type(_) | Object::Table(_));
        is_type.then_some(CatalogType { object, is_array: false, member: None })
    }

    /// All types that an object defines or provides, without their array types.
    pub fn all_of(object: &'c Object) -> impl Iterator<Item = CatalogType<'c>> {
        let extension = if let Object::Extension(extension) = object { Some(extension) } else { None };
        let members = extension.into_iter().flat_map(|extension| extension.provided_types());
        let provided = members.map(move |kind| CatalogType { object, is_array: false, member: Some((kind, None)) });
        provided.chain(CatalogType::of(object))
    }

    /// The same type with an `atttypmod`, which only the types of extensions can have.
    pub fn with_modifier(self, modifier: i32) -> CatalogType<'c> {
        CatalogType { member: self.member.map(|(kind, _)| (kind, u32::try_from(modifier).ok())), ..self }
    }

    /// The name of the type, or of its elements.
    pub fn name(self) -> &'c str {
        self.member.map_or(self.object.name(), |(kind, _)| kind.name())
    }

    /// Its array type.
    pub fn array(self) -> CatalogType<'c> {
        CatalogType { is_array: true, ..self }
    }

    /// `pg_type.oid`.
    pub fn oid(self) -> u32 {
        match self.object {
            Object::Extension(_) => self.value_type().oid(),
            object if self.is_array => oids::row_array_type(object.id()),
            Object::Table(table) => oids::row_type(table.id),
            object => object.id(),
        }
    }

    /// The type of its values.
    pub fn value_type(self) -> Type {
        let element = match self.object {
            Object::Type(definition) => definition.value_type(),
            Object::Table(table) => table.row_type(),
            _ => self.member.map_or(Type::Unknown, |(kind, modifier)| Type::Extended(kind, modifier)),
        };
        if self.is_array { element.array() } else { element }
    }

    /// The definition of the type or of its elements, if that is user-defined.
    pub fn definition(self) -> Option<&'c Arc<TypeDefinition>> {
        if let Object::Type(definition) = self.object { Some(definition) } else { None }
    }

    /// The domain that it is, or that its elements are.
    pub fn domain(self) -> Option<&'c Arc<TypeDefinition>> {
        self.definition().filter(|definition| definition.kind == TypeKind::Domain)
    }

    /// The name of its schema.
    pub fn schema_name(self) -> &'c str {
        self.object.schema().map_or("pg_catalog", |schema| &schema.name)
    }

    /// `pg_type.typname`.
    pub fn internal_name(self) -> String {
        format!("{}{}", if self.is_array { "_" } else { "" }, self.name())
    }

    /// The name of the type, or of its elements, in stored expressions.
    pub fn stored_name(self) -> String {
        match self.object {
            Object::Extension(_) => self.name().to_owned(),
            object => qualified_name(self.schema_name(), object.name()),
        }
    }
}

/// 42704.
pub fn undefined_type(schema: Option<&str>, name: &str) -> Error {
    let qualifier = schema.map(|schema| format!("{schema}.")).unwrap_or_default();
    Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{qualifier}{name}\" does not exist"))
}

/// Whether a built-in type has this name, and comes before a user's type that has it too. `cstring` does not, because
/// release 0.4 lacks it and lets users take its name.
pub fn hides_user_types(name: &str) -> bool {
    parse_type_name(&quote_ident(name))
        .is_ok_and(|ty| Extension::of_type(&ty).is_none() && ty.extended() != Some(Extended::Cstring))
}

impl Catalog {
    /// A user-defined type by its id.
    pub fn type_definition(&self, id: u32) -> Option<&Arc<TypeDefinition>> {
        if let Object::Type(definition) = self.object(id)? { Some(definition) } else { None }
    }

    /// The type with this OID, unless it is built in.
    pub fn type_by_oid<'c>(&'c self, oid: u32) -> Option<CatalogType<'c>> {
        let matching = |found: CatalogType<'c>| [found, found.array()].into_iter().find(|ty| ty.oid() == oid);
        // Row triggers ask for each row, and the search among the types of extensions is the slower one.
        self.object(oids::owner_of_type(oid)).and_then(CatalogType::of).and_then(matching).or_else(|| {
            let ty = Type::from_oid(oid)?;
            matching(self.extension_type(ty.element().unwrap_or(&ty).extended()?.name())?)
        })
    }

    /// The type with this name in a schema. Array types are not found.
    pub fn type_in(&self, schema: u32, name: &str) -> Option<CatalogType<'_>> {
        let own = self.types.range((schema, name.to_owned(), 0)..=(schema, name.to_owned(), u32::MAX));
        let provided = || self.extension_type(name).filter(|it| it.object.schema().is_some_and(|own| own.id == schema));
        let mut ids = own.map(|((.., id), ())| *id).chain(self.relation(schema, name).map(|(_, oid)| oid));
        ids.find_map(|id| CatalogType::of(self.object(id)?)).or_else(provided)
    }

    /// The ids of the user-defined types, in any schema, that have a matching name.
    pub fn types_named(&self, pattern: &NamePattern) -> impl Iterator<Item = u32> + use<> {
        pattern.search(&self.types).into_iter().map(|(id, ())| id)
    }

    /// As [`Catalog::type_in`], by the schema's name. `_name` means an array type.
    fn type_or_array_in(&self, schema: &str, name: &str) -> Option<CatalogType<'_>> {
        let find = |name: &str| match self.schema(schema) {
            Some(schema) => self.type_in(schema.id, name),
            None => self.extension_type(name).filter(|found| found.schema_name() == schema),
        };
        find(name).or_else(|| find(name.strip_prefix('_')?).map(CatalogType::array))
    }

    /// The type with this name that an installed extension provides.
    pub fn extension_type(&self, name: &str) -> Option<CatalogType<'_>> {
        let kind = Extended::ALL.iter().copied().find(|kind| kind.name() == name)?;
        let object = self.object(self.extension(kind.extension()?)?.id)?;
        Some(CatalogType { object, is_array: false, member: Some((kind, None)) })
    }

    /// The type that a name in a stored expression means.
    pub fn stored_type(&self, schema: Option<&str>, name: &str) -> Option<CatalogType<'_>> {
        match schema {
            Some(schema) => self.type_or_array_in(schema, name),
            None => self.extension_type(name).or_else(|| Some(self.extension_type(name.strip_prefix('_')?)?.array())),
        }
    }

    /// Finds a type that is not built in. `skipped` gets the ids of the catalog rows that change if the name becomes
    /// visible earlier on the search path. An extension's type is found even if its schema is not on the path.
    ///
    /// # Errors
    /// 42704; 3F000 and 42501 for the schema.
    pub fn find_type(
        &self,
        path: &SearchPath<'_>,
        schema: Option<&str>,
        name: &str,
        skipped: &mut Vec<u32>,
    ) -> Result<CatalogType<'_>, Error> {
        if let Some(schema) = schema {
            self.schema_oid(schema).ok_or_else(|| undefined_schema(schema))?;
            path.require_usage(self, Some(schema))?;
        } else {
            for schema in path.searched(self) {
                match (self.schema(&schema), self.type_or_array_in(&schema, name)) {
                    (Some(stored), Some(_)) if !path.may_use(stored) => skipped.extend(self.privilege_rows(stored)),
                    (_, Some(found)) => return Ok(found),
                    (Some(_), None) => skipped.push(oids::name_row(&schema, Some(name))),
                    (None, None) if schema == "pg_catalog" => {}
                    (None, None) => skipped.push(oids::name_row(&schema, None)),
                }
            }
        }
        self.stored_type(schema, name).ok_or_else(|| undefined_type(schema, name))
    }

    /// Resolves a reference from the parser, or finds the present version of a user-defined type. `None` for a
    /// built-in type. `find` looks up a name.
    ///
    /// # Errors
    /// 42704, and those of `find`.
    pub fn resolve_type<'c>(
        &'c self,
        ty: &Type,
        find: impl FnOnce(Option<&str>, &str) -> Result<CatalogType<'c>, Error>,
    ) -> Result<Option<CatalogType<'c>>, Error> {
        let Type::User(user) = ty.element().unwrap_or(ty) else { return Ok(None) };
        let found = match type_references::name_of(ty) {
            Some((schema, name)) => find(schema, name)?,
            None => self.type_by_oid(user.oid).ok_or_else(|| {
                Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {} does not exist", user.oid))
            })?,
        };
        let found = match (type_references::modifier_of(ty), found.member) {
            (None, _) => found,
            (modifier, Some((kind, _))) => CatalogType { member: Some((kind, modifier)), ..found },
            _ => return Err(Error::syntax(format!("type modifier is not allowed for type \"{}\"", found.name()))),
        };
        Ok(Some(if ty.element().is_some() { found.array() } else { found }))
    }

    /// Whether a type's name alone means it.
    pub fn type_is_visible(&self, path: &SearchPath<'_>, ty: CatalogType<'_>) -> bool {
        let name = ty.name();
        let first = path.effective(self, true).into_iter().find_map(|schema| self.type_or_array_in(&schema, name));
        !hides_user_types(name) && first.is_some_and(|first| first.object.id() == ty.object.id())
    }

    /// A type's name as the session would write it.
    pub fn visible_type_name(&self, path: &SearchPath<'_>, ty: CatalogType<'_>) -> String {
        let name = match self.type_is_visible(path, ty) {
            true => quote_ident(ty.name()),
            false => qualified_name(ty.schema_name(), ty.name()),
        };
        let modifier = ty.member.and_then(|(_, modifier)| modifier).map(|modifier| format!("({modifier})"));
        name + &modifier.unwrap_or_default() + if ty.is_array { "[]" } else { "" }
    }

    /// The version of a type in this catalog. DDL limits the depth of composite types.
    pub fn current_type(&self, ty: &Type) -> Type {
        match ty {
            Type::Array(element) => self.current_type(element).array(),
            Type::User(user) => match self.type_definition(user.oid) {
                Some(definition) => definition.value_type_with(|ty| self.current_type(ty)),
                None => ty.clone(),
            },
            _ => ty.clone(),
        }
    }

    /// Checks that two types are not versions of one composite type with different attributes.
    ///
    /// # Errors
    /// 55000, when a temporary table has kept the attributes from before another session's ALTER TYPE.
    pub fn require_same_attributes(&self, from: &Type, to: &Type) -> Result<(), Error> {
        let Type::User(user) = to.element().unwrap_or(to) else { return Ok(()) };
        if !from.same_base(to) || self.type_definition(user.oid).is_none() || has_same_attributes(from, to) {
            return Ok(());
        }
        let message = format!("the attributes of type \"{}\" have changed", user.name);
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Drop the temporary tables that use the type, and create them again."))
    }

    /// A domain, and then the domains that it is based on.
    pub fn domain_chain(&self, id: u32) -> impl Iterator<Item = &Arc<TypeDefinition>> {
        std::iter::successors(self.type_definition(id), |domain| self.type_definition(domain.domain_value()?.domain?))
    }

    /// The type of each field of a record, with the domain that the attribute or column was declared with.
    pub fn field_domains<'a>(&'a self, ty: &'a Type) -> impl Iterator<Item = (&'a Type, Option<u32>)> {
        let owner = if let Type::User(user) = ty { self.type_by_oid(user.oid) } else { None };
        let columns = owner.and_then(|found| found.object.shape()).map_or(&[][..], |shape| &shape.columns);
        let fields = ty.fields().unwrap_or_default().iter().enumerate();
        fields.map(move |(position, field)| (&field.ty, columns.get(position).and_then(|column| column.domain)))
    }

    /// The id of the user-defined type or the extension that provides a type or its elements.
    pub(super) fn provider_of(&self, ty: &Type) -> Option<u32> {
        match ty.element().unwrap_or(ty) {
            Type::User(user) => self.type_definition(user.oid).map(|_| user.oid),
            other => Some(self.extension(Extension::of_type(other)?)?.id),
        }
    }

    /// The ids of the types and extensions that a stored expression names.
    pub fn providers_in(&self, text: &str) -> BTreeSet<u32> {
        let mut ids = BTreeSet::new();
        // Most expressions need not be parsed: a user-defined type is named with its schema.
        if text.contains('.') && !self.types.is_empty() || !self.extensions.is_empty() {
            type_references::with_names(text, |Name { is_function, schema, name }| {
                ids.extend(match is_function {
                    true => self.extension_of_function(name).map(|extension| extension.id),
                    false => self.stored_type(schema, name).map(|found| found.object.id()),
                });
                None
            });
        }
        ids
    }
}
