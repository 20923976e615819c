//! Finds objects by id, OID or name. Each lookup takes logarithmic time; only the iterators visit all objects.

use std::borrow::Cow;
use std::sync::Arc;

use super::{
    Acl, Address, Catalog, Column, Constraint, DatabaseAcl, Index, Object, Part, SYSTEM_SCHEMAS, Schema, SchemaName,
    Sequence, Table, oids, system_schema,
};
use crate::name_pattern::NamePattern;
use crate::parse::ddl::RelationKind;
use crate::parse::stored;

/// The keys of all entries with one name in one schema.
fn named(schema: u32, name: &str) -> std::ops::RangeInclusive<(u32, String, u32)> {
    (schema, name.to_owned(), 0)..=(schema, name.to_owned(), u32::MAX)
}

/// The ids, in ascending order, for which [`oids::default`] can give this OID. It keeps only the low 20 bits of an id.
fn tables_of_default(oid: u32) -> impl Iterator<Item = u32> {
    let first = oid.checked_sub(oids::default(0, 0)).map(|bits| bits >> 11);
    std::iter::successors(first, |id| id.checked_add(1 << 20))
}

impl Catalog {
    pub fn object(&self, id: u32) -> Option<&Object> {
        self.objects.get(&id)
    }

    /// All objects in the order of their ids.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
    }

    /// The number of objects of all kinds.
    pub fn object_count(&self) -> usize {
        self.objects.size()
    }

    /// The number of schemas, without the system's.
    pub fn schema_count(&self) -> usize {
        self.schema_ids.size()
    }

    /// The ids of the objects that have this OID, or may have an index, a constraint or a default with it.
    pub fn owners_of_oid(&self, oid: u32) -> impl Iterator<Item = u32> {
        let last = self.objects.last().map_or(0, |(id, _)| *id);
        let view = self.table_by_id(oid ^ oids::view_rule(0)).filter(|table| table.view.is_some());
        let schema = self.schema_by_oid(oid).map(|schema| schema.id).or(view.map(|view| view.id));
        let owners = [self.object(oids::owner_of_type(oid)).map(Object::id), schema, self.parts.get(&oid).copied()];
        owners
            .into_iter()
            .flatten()
            .chain(tables_of_default(oid).take_while(move |id| *id <= last))
            .chain(oids::tables_of_not_null(oid).filter(move |id| *id <= last))
    }

    /// The ids of the tables and sequences, in any schema, that have a matching name or an index with one.
    pub fn owners_of_relations(&self, pattern: &NamePattern) -> impl Iterator<Item = u32> {
        pattern.search(&self.relations).into_iter().filter_map(|(oid, kind)| match kind {
            RelationKind::Index => self.parts.get(&oid).copied(),
            _ => Some(oid),
        })
    }

    /// The ids of the tables, in any schema, that have a constraint with a matching name.
    pub fn owners_of_constraints(&self, pattern: &NamePattern) -> impl Iterator<Item = u32> {
        pattern.search(&self.constraints).into_iter().map(|(_, table)| table)
    }

    /// The ids of the schemas with a matching name, without the system's.
    pub fn matching_schemas(&self, pattern: &NamePattern) -> Vec<u32> {
        match pattern.as_exact() {
            Some(name) => self.schema_ids.get(&name).copied().into_iter().collect(),
            None => self.schema_ids.iter().filter(|(name, _)| pattern.matches(name)).map(|(_, id)| *id).collect(),
        }
    }

    /// A schema by its name. System schemas are not found.
    pub fn schema(&self, name: &str) -> Option<&Arc<Schema>> {
        if name == crate::parse::ddl::TEMPORARY_ALIAS {
            return self.temporary_schema();
        }
        self.schema_by_id(*self.schema_ids.get(name)?)
    }

    pub fn schema_by_id(&self, id: u32) -> Option<&Arc<Schema>> {
        if let Object::Schema(schema) = self.object(id)? { Some(schema) } else { None }
    }

    pub fn schema_by_oid(&self, oid: u32) -> Option<&Arc<Schema>> {
        self.schema_by_id(if oid == oids::PUBLIC { Schema::INITIAL } else { oid }).filter(|schema| schema.oid() == oid)
    }

    /// All schemas but the system's, in the order of their names.
    pub fn schemas(&self) -> impl Iterator<Item = &Arc<Schema>> {
        self.schema_ids.values().filter_map(|id| self.schema_by_id(*id))
    }

    /// The OID of any schema, the system's included.
    pub fn schema_oid(&self, name: &str) -> Option<u32> {
        system_schema(name).or_else(|| Some(self.schema(name)?.oid()))
    }

    /// The name of any schema, the system's included.
    pub fn schema_name(&self, oid: u32) -> Option<&str> {
        let system = SYSTEM_SCHEMAS.into_iter().find_map(|(known, name)| (known == oid).then_some(name));
        system.or_else(|| Some(&*self.schema_by_oid(oid)?.name))
    }

    /// Whether the initial schema still has no row of its own.
    pub fn has_implicit_schema(&self) -> bool {
        self.has_implicit_schema
    }

    /// The ids of the rows that a change of a schema's privileges may write.
    pub fn privilege_rows(&self, schema: &Schema) -> Vec<u32> {
        let is_implicit = self.has_implicit_schema && schema.id == Schema::INITIAL;
        [schema.id].into_iter().chain(is_implicit.then_some(DatabaseAcl::ID)).collect()
    }

    /// A table by its qualified name.
    pub fn table(&self, schema: &str, name: &str) -> Option<&Arc<Table>> {
        self.table_by_id(self.relation(self.schema(schema)?.id, name)?.1)
    }

    pub fn table_by_id(&self, id: u32) -> Option<&Arc<Table>> {
        if let Object::Table(table) = self.object(id)? { Some(table) } else { None }
    }

    /// All tables in the order of their ids.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.objects().filter_map(|object| if let Object::Table(table) = object { Some(table) } else { None })
    }

    /// The foreign keys that refer to a table, as `table.constraint`.
    pub fn referrers(&self, parent: &Table) -> Vec<String> {
        let links = self.links_to(parent).unwrap_or_default();
        links.iter().map(|link| format!("{}.{}", link.child.display_name(), link.key.name)).collect()
    }

    pub fn sequence_by_id(&self, id: u32) -> Option<&Arc<Sequence>> {
        if let Object::Sequence(sequence) = self.object(id)? { Some(sequence) } else { None }
    }

    /// All sequences in the order of their ids.
    pub fn sequences(&self) -> impl Iterator<Item = &Arc<Sequence>> {
        self.objects().filter_map(|object| if let Object::Sequence(sequence) = object { Some(sequence) } else { None })
    }

    /// The sequences that the columns of a table own.
    pub fn owned_sequences(&self, table: u32) -> impl Iterator<Item = &Arc<Sequence>> {
        self.dependent_objects(table).filter_map(|object| match object {
            Object::Sequence(sequence) if sequence.owner.is_some() => Some(sequence),
            _ => None,
        })
    }

    /// The sequence that a column owns; of several, the one that it draws from.
    pub fn sequence_of(&self, table: &Table, column: &Column) -> Option<&Arc<Sequence>> {
        let owned = self.owned_sequences(table.id).filter(|sequence| sequence.owner == Some((table.id, column.id)));
        owned.max_by_key(|sequence| column.uses_sequence(sequence))
    }

    /// The table and column whose identity a sequence is.
    pub fn identity_of(&self, sequence: &Sequence) -> Option<(&Table, &Column)> {
        let (table, column) = sequence.owner?;
        let table = self.table_by_id(table)?;
        let column = table.columns.iter().find(|own| own.id == column)?;
        (column.is_identity() && column.uses_sequence(sequence)).then_some((table, column))
    }

    /// All indexes that users know of, with their tables.
    pub fn indexes(&self) -> impl Iterator<Item = (&Table, Cow<'_, Index>)> {
        self.tables().flat_map(|table| table.visible_indexes().map(move |index| (&**table, index)))
    }

    /// An index that users know of, by its OID.
    pub fn index(&self, oid: u32) -> Option<(&Table, Cow<'_, Index>)> {
        let table = self.table_by_id(*self.parts.get(&oid)?)?;
        Some((table, table.visible_indexes().find(|index| index.id == oid)?))
    }

    /// A constraint of a table or a domain by its OID.
    pub fn constraint(&self, oid: u32) -> Option<(&Table, Constraint<'_>)> {
        if !self.parts.contains_key(&oid) {
            let mut tables = oids::tables_of_not_null(oid).filter_map(|id| self.table_by_id(id));
            return tables.find_map(|table| {
                Some((&**table, table.not_null_constraints().find(|it| oids::constraint(it.id()) == oid)?))
            });
        }
        let table = self.object(*self.parts.get(&oid)?)?.shape()?;
        Some((table, table.constraints().find(|constraint| oids::constraint(constraint.id()) == oid)?))
    }

    /// The constraints with this name in a schema. Those of different tables may share a name.
    pub fn constraints_named(&self, schema: u32, name: &str) -> Vec<Constraint<'_>> {
        let found = self.constraints.range(named(schema, name));
        found.filter_map(|(_, table)| self.table_by_id(*table)?.constraint(name)).collect()
    }

    /// The kind and OID of the relation with this name in a schema. An index comes last, because a primary key may be
    /// named like another relation.
    pub fn relation(&self, schema: u32, name: &str) -> Option<(RelationKind, u32)> {
        let found = self.relations.range(named(schema, name)).map(|((.., oid), kind)| (*kind, *oid));
        found.min_by_key(|(kind, _)| *kind == RelationKind::Index)
    }

    /// The address of a table, a sequence or an index.
    pub fn relation_address(&self, oid: u32) -> Option<Address> {
        match self.object(oid) {
            Some(object) => matches!(object, Object::Table(_) | Object::Sequence(_)).then_some(Address::whole(oid)),
            None => self.index(oid).map(|(table, _)| Address { object: table.id, part: Part::Index(oid) }),
        }
    }

    /// The unqualified name of a table, a sequence or an index.
    pub fn relation_name(&self, oid: u32) -> Option<String> {
        match self.relation_address(oid)?.part {
            Part::Whole => Some(self.object(oid)?.name().to_owned()),
            _ => Some(self.index(oid)?.1.name.clone()),
        }
    }

    /// The schema of a table, a sequence or an index.
    pub fn relation_schema(&self, oid: u32) -> Option<&SchemaName> {
        self.object(self.relation_address(oid)?.object)?.schema()
    }

    /// The name of a relation as stored expressions spell it.
    pub fn stored_name(&self, oid: u32) -> Option<String> {
        Some(stored::relation_literal(&self.relation_schema(oid)?.name, &self.relation_name(oid)?))
    }

    /// The OID of the relation that a string in a stored expression names.
    pub fn stored_relation(&self, literal: &str) -> Option<u32> {
        let (schema, name) = stored::relation_in(literal);
        Some(self.relation(self.schema(&schema)?.id, &name)?.1)
    }

    pub fn comment(&self, address: Address) -> Option<&str> {
        self.object(address.object)?.comments().get(&address.part).map(String::as_str)
    }

    /// The privileges on the database, and its default privileges.
    pub fn acl(&self) -> &DatabaseAcl {
        &self.acl
    }

    /// The privileges on a table or a sequence; for an index, those of its table.
    pub fn acl_of(&self, oid: u32) -> Option<&Acl> {
        Some(self.object(self.relation_address(oid)?.object)?.acl())
    }

    /// All privileges, default privileges included.
    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        let defaults = self.schemas().flat_map(|schema| &schema.defaults).chain(&self.acl.defaults);
        self.objects().map(Object::acl).chain(defaults.map(|(_, acl)| acl)).chain([&self.acl.database])
    }
}
