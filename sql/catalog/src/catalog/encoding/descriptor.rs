//! The descriptor: the extensible on-disk format of every kind of object, from feature level 3 on.

mod messages;
mod partitions;
mod publications;
mod routines;

use prost::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::positional::take;
use super::{DESCRIPTOR, PLACED_DESCRIPTOR};
use crate::catalog::{
    Acl, AclItem, Check, Column, Comments, Distribution, Extension, ForeignKey, Index, IndexKey, LabelEntry, Labels,
    NewPlacement, ObjectDescriptor, Part, PrimaryKey, Publication, Reference, Routine, Schema, SchemaName, Sequence,
    SequenceParams, ShadowTable, Table, TextSearchObject, TypeDefinition, TypeKind, UserCast, UserCollation,
};
use crate::collation::{Collation, KeyOrder};
use crate::error::Error;
use crate::parse::ddl::Indexed;
use crate::types::{EnumLabel, Type};
use messages::Body;

pub(super) fn encode_schema(schema: &Schema) -> Vec<u8> {
    let default = |(kind, acl): &(_, Acl)| messages::DefaultAcl { kind: pack(kind), acl: Some(acl_message(acl)) };
    let body = Body::Schema(messages::Schema { defaults: schema.defaults.iter().map(default).collect() });
    encode(schema.id, None, &schema.name, &schema.acl, &schema.comments, body)
}

pub(super) fn encode_table(table: &Table) -> Vec<u8> {
    let body = Body::Table(Box::new(table_message(table)));
    let mut row = encode(table.id, Some(&table.schema), &table.name, &table.acl, &table.comments, body);
    if table.needs_home_placement() {
        row[0] = PLACED_DESCRIPTOR;
    }
    row
}

pub(super) fn encode_sequence(sequence: &Sequence) -> Vec<u8> {
    let SequenceParams { increment, min, max, cycle, cache } = sequence.params;
    let body = Body::Sequence(messages::Sequence {
        ty: pack(&sequence.ty),
        start: sequence.start,
        increment,
        min,
        max,
        cycle,
        cache,
        version: sequence.version,
        owner_table: sequence.owner.map(|(table, _)| table),
        owner_column: sequence.owner.map_or(0, |(_, column)| narrow(column)),
        counter_high: (sequence.counter >> 64) as u64,
        counter_low: sequence.counter as u64,
        is_unlogged: sequence.is_unlogged,
        first: sequence.first.0,
        first_is_taken: sequence.first.1,
    });
    encode(sequence.id, Some(&sequence.schema), &sequence.name, &sequence.acl, &sequence.comments, body)
}

pub(super) fn encode_type(TypeDefinition { shape, kind }: &TypeDefinition) -> Vec<u8> {
    let label = |LabelEntry { label, number, sort_order }: &LabelEntry| messages::Label {
        name: label.name.clone(),
        sort_key: label.sort_key.clone(),
        number: *number,
        sort_order: *sort_order,
    };
    let body = match kind {
        TypeKind::Enum(labels) => Body::Enum(messages::Enum { labels: labels.iter().map(label).collect() }),
        TypeKind::Composite => Body::Composite(Box::new(table_message(shape))),
        TypeKind::Domain => Body::Domain(Box::new(table_message(shape))),
        TypeKind::Range(multirange) => {
            Body::Range(Box::new(messages::Range { shape: Some(table_message(shape)), multirange: *multirange }))
        }
        TypeKind::Multirange => Body::Multirange(Box::new(table_message(shape))),
    };
    encode(shape.id, Some(&shape.schema), &shape.name, &shape.acl, &shape.comments, body)
}

pub(super) fn encode_extension(Extension { id, name, schema, acl, comments }: &Extension) -> Vec<u8> {
    encode(*id, schema.as_ref(), name, acl, comments, Body::Extension(messages::Extension {}))
}

pub(super) fn encode_routine(routine: &Routine) -> Vec<u8> {
    let body = Body::Routine(Box::new(routines::routine_message(routine)));
    encode(routine.id, Some(&routine.schema), &routine.name, &routine.acl, &routine.comments, body)
}

pub(super) fn encode_publication(publication: &Publication) -> Vec<u8> {
    let body = Body::Publication(publications::publication_message(publication));
    encode(publication.id, None, &publication.name, &publication.acl, &publication.comments, body)
}

pub(super) fn encode_collation(
    UserCollation { id, name, schema, acl, comments, locale, tag }: &UserCollation,
) -> Vec<u8> {
    let body = Body::Collation(messages::UserCollation { locale: locale.clone(), tag: tag.clone() });
    encode(*id, Some(schema), name, acl, comments, body)
}

pub(super) fn encode_cast(UserCast { id, acl, comments, definition }: &UserCast) -> Vec<u8> {
    encode(*id, None, "", acl, comments, Body::Cast(pack(definition)))
}

pub(super) fn encode_text_search(it: &TextSearchObject) -> Vec<u8> {
    encode(it.id, Some(&it.schema), &it.name, &it.acl, &it.comments, Body::TextSearch(pack(&it.definition)))
}

fn encode(id: u32, schema: Option<&SchemaName>, name: &str, acl: &Acl, comments: &Comments, body: Body) -> Vec<u8> {
    let descriptor = messages::Descriptor {
        id,
        schema: schema.map_or(0, |schema| schema.id),
        schema_name: schema.map(|schema| schema.name.to_string()).unwrap_or_default(),
        name: name.to_owned(),
        acl: Some(acl_message(acl)),
        comments: comments.iter().map(comment_message).collect(),
        body: Some(body),
    };
    [vec![DESCRIPTOR], descriptor.encode_to_vec()].concat()
}

/// Reads the bytes after the format byte. Errors: XX001.
pub(super) fn decode(bytes: &[u8]) -> Result<ObjectDescriptor, Error> {
    let messages::Descriptor { id, schema, schema_name, name, acl, comments, body } =
        messages::Descriptor::decode(bytes).map_err(|error| damaged(&error.to_string()))?;
    let schema = SchemaName { id: schema, name: schema_name.into() };
    let (acl, comments) = (read_acl(acl)?, comments.into_iter().map(read_comment).collect::<Result<_, _>>()?);
    Ok(match body.ok_or_else(|| damaged("the kind of object is unknown"))? {
        Body::Schema(stored) => {
            let defaults = read_all(stored.defaults, |default| Ok((unpack(&default.kind)?, read_acl(default.acl)?)))?;
            ObjectDescriptor::Schema(Schema { id, name: name.into(), acl, defaults, comments })
        }
        Body::Table(stored) => {
            ObjectDescriptor::Table(Table { id, name, acl, schema, comments, ..read_table(*stored)? })
        }
        Body::Enum(stored) => {
            let entry = |messages::Label { name, sort_key, number, sort_order }| LabelEntry {
                label: EnumLabel { name, sort_key },
                number,
                sort_order,
            };
            let kind = TypeKind::Enum(Labels(stored.labels.into_iter().map(entry).collect()));
            ObjectDescriptor::Type(TypeDefinition {
                shape: Table { acl, schema, comments, ..Table::new(id, &name) },
                kind,
            })
        }
        Body::Composite(stored) => {
            let shape = Table { id, name, acl, schema, comments, ..read_table(*stored)? };
            ObjectDescriptor::Type(TypeDefinition { shape, kind: TypeKind::Composite })
        }
        Body::Domain(stored) => {
            let shape = Table { id, name, acl, schema, comments, ..read_table(*stored)? };
            ObjectDescriptor::Type(TypeDefinition { shape, kind: TypeKind::Domain })
        }
        Body::Range(stored) => {
            let shape = Table { id, name, acl, schema, comments, ..read_one_column(stored.shape.unwrap_or_default())? };
            ObjectDescriptor::Type(TypeDefinition { shape, kind: TypeKind::Range(stored.multirange) })
        }
        Body::Multirange(stored) => {
            let shape = Table { id, name, acl, schema, comments, ..read_one_column(*stored)? };
            ObjectDescriptor::Type(TypeDefinition { shape, kind: TypeKind::Multirange })
        }
        Body::Routine(stored) => {
            ObjectDescriptor::Routine(Box::new(routines::read_routine(*stored, id, name, schema, acl, comments)?))
        }
        Body::Publication(stored) => ObjectDescriptor::Publication(Publication {
            id,
            name,
            acl,
            comments,
            ..publications::read_publication(stored)
        }),
        Body::Collation(messages::UserCollation { locale, tag }) => {
            ObjectDescriptor::Collation(UserCollation { id, name, schema, acl, comments, locale, tag })
        }
        Body::Cast(stored) => ObjectDescriptor::Cast(UserCast { id, acl, comments, definition: unpack(&stored)? }),
        Body::TextSearch(stored) => {
            let definition = unpack(&stored)?;
            ObjectDescriptor::TextSearch(TextSearchObject { id, name, schema, acl, comments, definition })
        }
        Body::Extension(_) => {
            let schema = Some(schema).filter(|schema| schema.id != 0);
            ObjectDescriptor::Extension(Extension { id, name, schema, acl, comments })
        }
        Body::Sequence(stored) => {
            let messages::Sequence { increment, min, max, cycle, cache, .. } = stored;
            ObjectDescriptor::Sequence(Sequence {
                id,
                name,
                ty: unpack(&stored.ty)?,
                start: stored.start,
                params: SequenceParams { increment, min, max, cycle, cache },
                version: stored.version,
                owner: stored.owner_table.map(|table| (table, stored.owner_column as usize)),
                counter: u128::from(stored.counter_high) << 64 | u128::from(stored.counter_low),
                first: (stored.first, stored.first_is_taken),
                is_unlogged: stored.is_unlogged,
                acl,
                schema,
                comments,
            })
        }
    })
}

fn damaged(cause: &str) -> Error {
    Error::corrupted(format!("could not decode a catalog row: {cause}"))
}

fn pack(value: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(value, Vec::new()).expect("enums and types always serialize")
}

fn unpack<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, Error> {
    take(&mut bytes)
}

/// Column ids and positions are below [`crate::catalog::MAX_COLUMNS`].
fn narrow(column: usize) -> u32 {
    column as u32
}

fn narrow_all(columns: &[usize]) -> Vec<u32> {
    columns.iter().copied().map(narrow).collect()
}

fn widen_all(columns: &[u32]) -> Vec<usize> {
    columns.iter().map(|column| *column as usize).collect()
}

fn read_all<M, T>(stored: Vec<M>, read: impl Fn(M) -> Result<T, Error>) -> Result<Vec<T>, Error> {
    stored.into_iter().map(read).collect()
}

fn acl_message(acl: &Acl) -> messages::Acl {
    let grant = |granted: &AclItem| messages::Grant {
        to: granted.grantee.clone(),
        column: granted.column.map(narrow),
        privileges: pack(&granted.privileges),
        grantable: (!granted.grantable.is_empty()).then(|| pack(&granted.grantable)),
        by: granted.grantor.clone(),
    };
    let withheld = (!acl.withheld.is_empty()).then(|| pack(&acl.withheld));
    messages::Acl { owner: acl.owner.clone(), grants: acl.grants.iter().map(grant).collect(), withheld }
}

fn read_acl(stored: Option<messages::Acl>) -> Result<Acl, Error> {
    let messages::Acl { owner, grants, withheld } = stored.unwrap_or_default();
    let grants = read_all(grants, |messages::Grant { to, column, privileges, grantable, by }| {
        let grantable = grantable.map(|packed| unpack(&packed)).transpose()?.unwrap_or_default();
        Ok(AclItem {
            grantee: to,
            column: column.map(|column| column as usize),
            privileges: unpack(&privileges)?,
            grantable,
            grantor: by,
        })
    })?;
    Ok(Acl { owner, grants, withheld: withheld.map(|packed| unpack(&packed)).transpose()?.unwrap_or_default() })
}

/// The kind and id under which a part is stored.
fn part_tag(part: Part) -> (u32, u32) {
    match part {
        Part::Whole => (0, 0),
        Part::Column(id) => (1, narrow(id)),
        Part::Default(id) => (2, narrow(id)),
        Part::Index(id) => (3, id),
        Part::Constraint(id) => (4, id),
        Part::Trigger(id) => (5, id),
        Part::Policy(id) => (6, id),
        Part::Query => (7, 0),
        Part::Membership(id) => (8, id),
        Part::LargeObject(oid) => (9, oid),
    }
}

fn part_of(kind: u32, id: u32) -> Result<Part, Error> {
    Ok(match kind {
        0 => Part::Whole,
        1 => Part::Column(id as usize),
        2 => Part::Default(id as usize),
        3 => Part::Index(id),
        4 => Part::Constraint(id),
        5 => Part::Trigger(id),
        6 => Part::Policy(id),
        7 => Part::Query,
        8 => Part::Membership(id),
        9 => Part::LargeObject(id),
        _ => return Err(damaged("the kind of a part is unknown")),
    })
}

fn comment_message((part, text): (&Part, &String)) -> messages::Comment {
    let (part_kind, part_id) = part_tag(*part);
    messages::Comment { part_kind, part_id, text: text.clone() }
}

fn read_comment(stored: messages::Comment) -> Result<(Part, String), Error> {
    Ok((part_of(stored.part_kind, stored.part_id)?, stored.text))
}

fn table_message(table: &Table) -> messages::Table {
    let column = |column: &Column| messages::Column {
        id: narrow(column.id),
        name: column.name.clone(),
        domain: column.domain,
        options: column.options.clone(),
        collation: column.collation.as_deref().map(str::to_owned),
        not_null: column.not_null,
        default_text: column.default.clone(),
        missing: column.missing.clone(),
        generated: pack(&column.generated),
        semantics: pack(&column.semantics),
    };
    let reference = |Reference { child, foreign_key, referenced, is_unenforced }: &Reference| messages::Reference {
        is_unenforced: *is_unenforced,
        child: *child,
        foreign_key: *foreign_key,
        referenced: narrow_all(referenced),
    };
    messages::Table {
        storage_id: table.storage_id,
        version: table.version,
        columns: table.columns.iter().map(column).collect(),
        layout: table.layout.iter().map(pack).collect(),
        key_name: table.primary_key.as_ref().map(|key| key.name.clone()),
        key_columns: narrow_all(table.key_columns()),
        hash_columns: narrow_all(table.hash_columns()),
        is_duplicated: table.distribution == Distribution::Duplicate,
        home: table.home.map(u32::from),
        is_pinned: table.is_pinned,
        indexes: table.indexes.iter().map(index_message).collect(),
        checks: table.checks.iter().map(check_message).collect(),
        foreign_keys: table.foreign_keys.iter().map(foreign_key_message).collect(),
        references: table.references.iter().map(reference).collect(),
        shadow_table: table.shadow_table.as_ref().map(shadow_table_message),
        view: table.view.as_deref().map(routines::view_message),
        triggers: table.triggers.iter().map(routines::trigger_message).collect(),
        policies: table.policies.iter().map(routines::policy_message).collect(),
        row_security: table.row_security,
        forces_row_security: table.forces_row_security,
        is_unlogged: table.is_unlogged,
        options: table.options.clone(),
        disabled_foreign_keys: table.disabled_foreign_keys.clone(),
        uses: table.uses.iter().map(routines::edge_message).collect(),
        partitioning: table.partitioning.as_deref().map(partitions::partitioning_message),
        parent: table.parent.as_ref().map(partitions::parent_message),
        not_null_names: table.not_null_names.clone(),
        replica_identity: (table.replica_identity != Default::default()).then(|| pack(&table.replica_identity)),
        memberships: table.memberships.iter().map(publications::membership_message).collect(),
        is_captured: table.is_captured,
        inheritance: Some(table.inheritance.clone()).filter(|it| *it != Default::default()),
    }
}

/// Without the properties that every object has.
fn read_table(stored: messages::Table) -> Result<Table, Error> {
    let layout: Vec<Type> = read_all(stored.layout, |ty| unpack(&ty))?;
    let columns = read_all(stored.columns, |column| {
        Ok(Column {
            id: column.id as usize,
            name: column.name,
            domain: column.domain,
            options: column.options,
            collation: column.collation.map(Into::into),
            ty: layout.get(column.id as usize).cloned().ok_or_else(|| damaged("a column has no type"))?,
            not_null: column.not_null,
            default: column.default_text,
            missing: column.missing,
            generated: unpack(&column.generated)?,
            semantics: unpack(&column.semantics)?,
        })
    })?;
    let reference = |messages::Reference { child, foreign_key, referenced, is_unenforced }| Reference {
        is_unenforced,
        child,
        foreign_key,
        referenced: widen_all(&referenced),
    };
    Ok(Table {
        storage_id: stored.storage_id,
        version: stored.version,
        columns,
        layout,
        primary_key: stored.key_name.map(|name| PrimaryKey { name, columns: widen_all(&stored.key_columns) }),
        distribution: read_distribution(&stored.hash_columns, stored.is_duplicated),
        home: read_home(stored.home)?,
        is_pinned: stored.is_pinned,
        indexes: read_all(stored.indexes, read_index)?,
        checks: read_all(stored.checks, read_check)?,
        foreign_keys: read_all(stored.foreign_keys, read_foreign_key)?,
        references: stored.references.into_iter().map(reference).collect(),
        shadow_table: stored.shadow_table.map(read_shadow_table).transpose()?,
        view: stored.view.map(routines::read_view).transpose()?.map(Into::into),
        triggers: read_all(stored.triggers, routines::read_trigger)?,
        policies: read_all(stored.policies, routines::read_policy)?,
        row_security: stored.row_security,
        forces_row_security: stored.forces_row_security,
        is_unlogged: stored.is_unlogged,
        options: stored.options,
        disabled_foreign_keys: stored.disabled_foreign_keys,
        uses: read_all(stored.uses, routines::read_edge)?,
        partitioning: stored.partitioning.map(partitions::read_partitioning).transpose()?.map(Into::into),
        parent: stored.parent.map(partitions::read_parent),
        not_null_names: stored.not_null_names,
        replica_identity: stored.replica_identity.as_deref().map(unpack).transpose()?.unwrap_or_default(),
        memberships: stored.memberships.into_iter().map(publications::read_membership).collect(),
        is_captured: stored.is_captured,
        inheritance: stored.inheritance.unwrap_or_default(),
        ..Table::new(0, "")
    })
}

/// The shape of a range or multirange type.
fn read_one_column(stored: messages::Table) -> Result<Table, Error> {
    if stored.columns.len() == 1 { read_table(stored) } else { Err(damaged("a range type has no subtype")) }
}

fn read_distribution(hash_columns: &[u32], is_duplicated: bool) -> Distribution {
    match hash_columns {
        _ if is_duplicated => Distribution::Duplicate,
        [] => Distribution::RowId,
        columns => Distribution::Hash(widen_all(columns)),
    }
}

fn read_home(slot: Option<u32>) -> Result<Option<u16>, Error> {
    slot.map(u16::try_from).transpose().map_err(|_| damaged("the home is no slot"))
}

fn placement_message(placement: &NewPlacement) -> messages::Placement {
    let NewPlacement { distribution, home, is_pinned, is_automatic } = placement;
    messages::Placement {
        hash_columns: if let Distribution::Hash(columns) = distribution { narrow_all(columns) } else { Vec::new() },
        is_duplicated: *distribution == Distribution::Duplicate,
        home: home.map(u32::from),
        is_pinned: *is_pinned,
        is_automatic: *is_automatic,
    }
}

fn read_placement(stored: messages::Placement) -> Result<NewPlacement, Error> {
    let distribution = read_distribution(&stored.hash_columns, stored.is_duplicated);
    let messages::Placement { home, is_pinned, is_automatic, .. } = stored;
    Ok(NewPlacement { distribution, home: read_home(home)?, is_pinned, is_automatic })
}

fn index_message(index: &Index) -> messages::Index {
    messages::Index {
        id: index.id,
        storage_id: index.storage_id,
        name: index.name.clone(),
        role: pack(&index.role),
        unique: index.unique,
        nulls_not_distinct: index.nulls_not_distinct,
        timing: pack(&index.timing),
        global: index.global,
        include: narrow_all(&index.include),
        predicate: index.predicate.clone(),
        building: index.building,
        semantics: pack(&index.semantics),
        replaces: index.replaces,
        method: (index.method != Default::default()).then(|| pack(&index.method)),
        exclusion: (!index.exclusion.is_empty()).then(|| pack(&index.exclusion)),
        temporal_role: index.temporal_role.as_ref().map(pack),
        placement: index.placement.as_ref().map(pack),
        has_interval_keys: index.has_interval_keys,
        keys: index.keys.iter().map(key_message).collect(),
    }
}

fn read_index(stored: messages::Index) -> Result<Index, Error> {
    Ok(Index {
        id: stored.id,
        storage_id: stored.storage_id,
        name: stored.name,
        role: unpack(&stored.role)?,
        unique: stored.unique,
        nulls_not_distinct: stored.nulls_not_distinct,
        timing: unpack(&stored.timing)?,
        global: stored.global,
        include: widen_all(&stored.include),
        predicate: stored.predicate,
        building: stored.building,
        is_newer_than_snapshot: false,
        semantics: unpack(&stored.semantics)?,
        replaces: stored.replaces,
        method: stored.method.as_deref().map(unpack).transpose()?.unwrap_or_default(),
        exclusion: stored.exclusion.as_deref().map(unpack).transpose()?.unwrap_or_default(),
        temporal_role: stored.temporal_role.as_deref().map(unpack).transpose()?,
        placement: stored.placement.as_deref().map(unpack).transpose()?,
        has_interval_keys: stored.has_interval_keys,
        keys: read_all(stored.keys, read_key)?,
        statistics: None,
    })
}

fn order_message(order: &KeyOrder) -> Option<messages::KeyOrder> {
    let stored = order.collation.as_ref().map(|it| (it.name.to_string(), it.version.to_string()));
    let (name, version) = stored.unwrap_or_default();
    (*order != KeyOrder::default()).then(|| messages::KeyOrder { written: order.written.clone(), name, version })
}

fn read_order(stored: Option<messages::KeyOrder>) -> KeyOrder {
    let messages::KeyOrder { written, name, version } = stored.unwrap_or_default();
    KeyOrder {
        written,
        collation: (!name.is_empty()).then(|| Collation { name: name.into(), version: version.into() }),
    }
}

fn key_message(key: &IndexKey) -> messages::IndexKey {
    messages::IndexKey {
        ty: pack(&key.ty),
        descending: key.descending,
        nulls_first: key.nulls_first,
        class: key.class.clone(),
        order: order_message(&key.order),
        column: key.column().map_or(0, narrow),
        expression: key.expression().map(str::to_owned),
    }
}

fn read_key(stored: messages::IndexKey) -> Result<IndexKey, Error> {
    Ok(IndexKey {
        ty: unpack(&stored.ty)?,
        descending: stored.descending,
        nulls_first: stored.nulls_first,
        class: stored.class,
        order: read_order(stored.order),
        indexed: stored.expression.map_or(Indexed::Column(stored.column as usize), Indexed::Expression),
    })
}

fn check_message(check: &Check) -> messages::Check {
    messages::Check {
        id: check.id,
        name: check.name.clone(),
        expression: check.expression.clone(),
        valid: check.valid,
        is_unenforced: check.is_unenforced,
        semantics: pack(&check.semantics),
    }
}

fn read_check(stored: messages::Check) -> Result<Check, Error> {
    Ok(Check {
        id: stored.id,
        name: stored.name,
        expression: stored.expression,
        valid: stored.valid,
        is_unenforced: stored.is_unenforced,
        semantics: unpack(&stored.semantics)?,
    })
}

fn foreign_key_message(foreign_key: &ForeignKey) -> messages::ForeignKey {
    messages::ForeignKey {
        id: foreign_key.id,
        name: foreign_key.name.clone(),
        columns: narrow_all(&foreign_key.columns),
        parent: foreign_key.parent,
        referenced: narrow_all(&foreign_key.referenced),
        index: foreign_key.index,
        match_full: foreign_key.match_full,
        on_update: pack(&foreign_key.on_update),
        on_delete: pack(&foreign_key.on_delete),
        set_on_delete: narrow_all(&foreign_key.set_on_delete),
        timing: pack(&foreign_key.timing),
        valid: foreign_key.valid,
        is_unenforced: foreign_key.is_unenforced,
    }
}

fn read_foreign_key(stored: messages::ForeignKey) -> Result<ForeignKey, Error> {
    Ok(ForeignKey {
        id: stored.id,
        name: stored.name,
        columns: widen_all(&stored.columns),
        parent: stored.parent,
        referenced: widen_all(&stored.referenced),
        index: stored.index,
        match_full: stored.match_full,
        on_update: unpack(&stored.on_update)?,
        on_delete: unpack(&stored.on_delete)?,
        set_on_delete: widen_all(&stored.set_on_delete),
        timing: unpack(&stored.timing)?,
        valid: stored.valid,
        is_unenforced: stored.is_unenforced,
    })
}

fn shadow_table_message(shadow_table: &ShadowTable) -> messages::ShadowTable {
    messages::ShadowTable {
        storage_id: shadow_table.storage_id,
        column: narrow(shadow_table.column),
        ty: pack(&shadow_table.ty),
        using: shadow_table.using.clone(),
        semantics: pack(&shadow_table.semantics),
        placement: shadow_table.placement.as_ref().map(placement_message),
        indexes: shadow_table.indexes.iter().map(index_message).collect(),
    }
}

fn read_shadow_table(stored: messages::ShadowTable) -> Result<ShadowTable, Error> {
    Ok(ShadowTable {
        storage_id: stored.storage_id,
        column: stored.column as usize,
        ty: unpack(&stored.ty)?,
        using: stored.using,
        placement: stored.placement.map(read_placement).transpose()?,
        semantics: unpack(&stored.semantics)?,
        indexes: read_all(stored.indexes, read_index)?,
    })
}

#[cfg(test)]
mod tests;
