//! Relations and their columns: `pg_class`, `pg_attribute` and related tables.

use super::statistics::RelationSize;
use super::{Definition, TableContext, collations, partitions, system_table, text_array, types};
use crate::catalog::{Column, Distribution, SchemaName, Table, TypeKind, View, oids, system_schema};
use crate::parse::ddl::{Generated, RelationKind};
use crate::parse::privileges::ObjectKind;
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&CLASS, &ATTRIBUTE, &DEFAULTS, &PG_TABLES, &QUORATE_TABLES];

const SEQUENCE_COLUMNS: [(&str, Type); 3] =
    [("last_value", Type::Int64), ("log_cnt", Type::Int64), ("is_called", Type::Bool)];

/// A row of `pg_class`.
struct Relation<'a> {
    oid: u32,
    name: String,
    schema: u32,
    kind: &'static str,
    columns: usize,
    storage: u32,
    size: RelationSize,
    table: Option<&'a Table>,
    acl: Option<&'a crate::catalog::Acl>,
    is_unlogged: bool,
}

pub(super) fn has_indexes(table: &Table) -> bool {
    table.visible_indexes().next().is_some()
}

/// Foreign keys are triggers in PostgreSQL, and psql looks for them only where there are any.
fn has_triggers(table: &Table) -> bool {
    !table.foreign_keys.is_empty() || !table.references.is_empty() || !table.triggers.is_empty()
}

impl Relation<'_> {
    fn persistence(&self) -> &'static str {
        match self.is_unlogged {
            _ if self.schema == crate::catalog::temporary::SCHEMA_ID => "t",
            true => "u",
            false => "p",
        }
    }

    fn view(&self) -> Option<&View> {
        self.table?.view.as_deref()
    }

    fn method(&self, sources: &TableContext<'_>) -> u32 {
        match self.kind {
            "r" | "m" => oids::HEAP,
            "i" | "I" => sources.catalog.index(self.oid).map_or(oids::BTREE, |(_, index)| index.method.kind.oid()),
            _ => 0,
        }
    }
}

/// Tables of `pg_catalog` count as tables, those of `information_schema` as views.
pub(super) fn kind_of(schema: &str) -> &'static str {
    if schema == "information_schema" { "v" } else { "r" }
}

fn composite_types<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = &'a Table> + use<'a> {
    sources.type_definitions().filter(|it| it.kind == TypeKind::Composite).map(|it| &it.shape)
}

fn relations<'a>(sources: &'a TableContext<'_>) -> Vec<Relation<'a>> {
    let stored = |schema: &SchemaName, oid, name: &str, kind, columns, storage| Relation {
        oid,
        name: name.to_owned(),
        schema: schema.oid(),
        kind,
        columns,
        storage,
        size: RelationSize::UNKNOWN,
        table: None,
        acl: None,
        is_unlogged: false,
    };
    let mut found = Vec::new();
    for table in sources.tables() {
        let (kind, storage) = match table.kind() {
            RelationKind::View => ("v", 0),
            RelationKind::MaterializedView => ("m", table.storage_id),
            _ if table.is_partitioned() => ("p", 0),
            _ => ("r", table.storage_id),
        };
        found.push(Relation {
            table: Some(table),
            is_unlogged: table.is_unlogged,
            size: if table.has_storage() { RelationSize::of(sources, table, None) } else { RelationSize::UNKNOWN },
            acl: Some(&table.acl),
            ..stored(&table.schema, table.id, &table.name, kind, table.layout.len(), storage)
        });
        found.extend(table.visible_indexes().map(|index| Relation {
            size: RelationSize::of(sources, table, Some(&index)),
            is_unlogged: table.is_unlogged,
            acl: Some(&table.acl),
            ..stored(
                &table.schema,
                index.id,
                &index.name,
                if table.is_partitioned() { "I" } else { "i" },
                index.keys.len() + index.include.len(),
                oids::index(index.storage_id),
            )
        }));
    }
    found.extend(sources.sequences().map(|sequence| Relation {
        acl: Some(&sequence.acl),
        is_unlogged: sequence.is_unlogged,
        ..stored(&sequence.schema, sequence.id, &sequence.name, "S", SEQUENCE_COLUMNS.len(), sequence.id)
    }));
    found.extend(composite_types(sources).map(|shape| Relation {
        acl: Some(&shape.acl),
        ..stored(&shape.schema, shape.id, &shape.name, "c", shape.columns.len(), 0)
    }));
    found.extend(sources.system_tables().map(|table| Relation {
        oid: table.relation_oid(sources.catalog),
        name: table.name.to_owned(),
        schema: system_schema(table.schema).unwrap_or(oids::PG_CATALOG),
        kind: kind_of(table.schema),
        columns: table.columns().count(),
        storage: 0,
        size: RelationSize::UNKNOWN,
        table: None,
        acl: None,
        is_unlogged: false,
    }));
    found
}

system_table! {
    CLASS = "pg_catalog"."pg_class"(1259, PerObject(2)), |sources| relations(sources), |relation| {
        "oid" "oid" by Oid = Value::Oid(relation.oid);
        "relname" "name" by Name = relation.name.as_str();
        "relnamespace" "oid" by SchemaOid = Value::Oid(relation.schema);
        "reltype" "oid" = Value::Oid(match relation.table {
            Some(table) => oids::row_type(table.id),
            None if relation.kind == "c" => relation.oid,
            None => 0,
        });
        "reloftype" "oid" = Value::Oid(relation.table.and_then(Table::of_type).unwrap_or(0));
        "relowner" "oid" = Value::Oid(sources.owner(relation.acl).0);
        "relam" "oid" = Value::Oid(relation.method(sources));
        "relfilenode" "oid" = Value::Oid(relation.storage);
        "reltablespace" "oid" = Value::Oid(0);
        "relpages" "int4" = relation.size.pages;
        "reltuples" "float4" = relation.size.tuples;
        "relallvisible" "int4" = 0;
        "reltoastrelid" "oid" = Value::Oid(0);
        "relhasindex" "bool" = relation.table.is_some_and(has_indexes);
        "relisshared" "bool" = false;
        "relpersistence" "char" = relation.persistence();
        "relkind" "char" = relation.kind;
        "relnatts" "int2" = number(relation.columns);
        "relchecks" "int2" = number(relation.table.map_or(0, |table| table.checks.len()));
        "relhasrules" "bool" = matches!(relation.kind, "v" | "m");
        "relhastriggers" "bool" = relation.table.is_some_and(has_triggers);
        "relhassubclass" "bool" = partitions::has_partitions(sources, relation.oid);
        "relrowsecurity" "bool" = relation.table.is_some_and(|table| table.row_security);
        "relforcerowsecurity" "bool" = relation.table.is_some_and(|table| table.forces_row_security);
        "relispopulated" "bool" = relation.kind != "m" || relation.view().is_some_and(|view| view.is_populated);
        "relreplident" "char" = relation.table
            .filter(|table| table.has_storage() || table.is_partitioned()).map_or("n", |table| table.replica_identity.letter());
        "relispartition" "bool" = partitions::is_partition(sources, relation.oid);
        "relrewrite" "oid" = Value::Oid(0);
        "relfrozenxid" "oid" = Value::Oid(0);
        "relminmxid" "oid" = Value::Oid(0);
        "relacl" "text[]" = match relation.kind {
            "r" | "p" | "v" | "m" => sources.acl_items(relation.acl, Ok(ObjectKind::Table)),
            "S" => sources.acl_items(relation.acl, Ok(ObjectKind::Sequence)),
            _ => Value::Null,
        };
        "reloptions" "text[]" = super::text_array(match sources.catalog.index(relation.oid) {
            Some((_, index)) => index.method.options.iter().map(|(name, value)| format!("{name}={value}")).collect(),
            None => relation.view()
                .map(View::options).or_else(|| Some(relation.table?.options.clone())).unwrap_or_default(),
        });
        "relpartbound" "text" =
            relation.table.and_then(|table| sources.catalog.partition_bound_text(table, sources.context.format()));
        "relallfrozen" "int4" = 0;
    }
}

/// A row of `pg_attribute`.
struct Attribute<'a> {
    relation: u32,
    name: String,
    number: usize,
    ty: Type,
    /// Of a stored table.
    column: Option<&'a Column>,
    /// For a key of an index: the column that it holds, and its collation.
    indexed: Option<(Option<&'a Column>, Value)>,
    is_dropped: bool,
    is_of_sequence: bool,
}

impl Attribute<'_> {
    fn collation(&self, sources: &TableContext<'_>) -> Value {
        let own = self.column.and_then(|column| column.collation.as_deref());
        let of_column =
            || Value::Oid(own.map_or(types::collation(&self.ty), |it| collations::oid(sources.catalog, it)));
        self.indexed.as_ref().map_or_else(of_column, |(_, collation)| collation.clone())
    }

    fn declared_type(&self) -> (u32, i32) {
        self.column
            .or_else(|| self.indexed.as_ref()?.0)
            .map_or_else(|| (self.ty.oid(), self.ty.modifier()), types::declared_type)
    }
}

fn numbered<'a>(
    relation: u32,
    columns: impl IntoIterator<Item = (impl Into<String>, Type)>,
) -> impl Iterator<Item = Attribute<'a>> {
    (1..).zip(columns).map(move |(number, (name, ty))| Attribute {
        relation,
        name: name.into(),
        number,
        ty,
        column: None,
        indexed: None,
        is_dropped: false,
        is_of_sequence: false,
    })
}

fn attributes<'a>(sources: &'a TableContext<'_>) -> Vec<Attribute<'a>> {
    let mut found = Vec::new();
    for table in sources.tables().map(|table| &**table).chain(composite_types(sources)) {
        let mut columns = table.columns.iter().peekable();
        found.extend((1..).zip(&table.layout).map(|(number, ty)| {
            let column = columns.next_if(|column| column.id + 1 == number);
            let name = column.map_or_else(|| format!("........pg.dropped.{number}........"), |own| own.name.clone());
            Attribute {
                relation: table.id,
                name,
                number,
                ty: ty.clone(),
                column,
                indexed: None,
                is_dropped: column.is_none(),
                is_of_sequence: false,
            }
        }));
        for index in table.visible_indexes().map(crate::catalog::Index::as_written) {
            found.extend(numbered(index.id, index.attributes(table)).map(|attribute| {
                let indexed = index.keys.get(attribute.number - 1).map(|key| {
                    (key.column().map(|id| table.column_by_id(id)), collations::of_key(sources.catalog, table, key))
                });
                Attribute { indexed, ..attribute }
            }));
        }
    }
    let of_sequences = sources.sequences().flat_map(|sequence| numbered(sequence.id, SEQUENCE_COLUMNS));
    found.extend(of_sequences.map(|attribute| Attribute { is_of_sequence: true, ..attribute }));
    found.extend(
        sources.system_tables().flat_map(|table| numbered(table.relation_oid(sources.catalog), table.columns())),
    );
    found
}

system_table! {
    ATTRIBUTE = "pg_catalog"."pg_attribute"(1249, PerObject(8)), |sources| attributes(sources), |attribute| {
        "attrelid" "oid" by OwnerOid = Value::Oid(attribute.relation);
        "attname" "name" = attribute.name.as_str();
        "atttypid" "oid" = Value::Oid(if attribute.is_dropped { 0 } else { attribute.declared_type().0 });
        "attstattarget" "int4" = if attribute.is_dropped { 0 } else { -1 };
        "attlen" "int2" = attribute.ty.length();
        "attnum" "int2" = number(attribute.number);
        "attndims" "int4" = i32::from(attribute.ty.element().is_some());
        "attcacheoff" "int4" = -1;
        "atttypmod" "int4" = attribute.declared_type().1;
        "attbyval" "bool" = types::by_value(&attribute.ty);
        "attalign" "char" = types::alignment(&attribute.ty);
        "attstorage" "char" = types::storage(&attribute.ty);
        "attcompression" "char" = "";
        "attnotnull" "bool" = attribute.is_of_sequence || attribute.column.is_some_and(|column| column.not_null);
        "atthasdef" "bool" = attribute.column.is_some_and(|column| column.displayed_default().is_some());
        "atthasmissing" "bool" = attribute.column.and_then(|column| column.missing.as_deref()).is_some();
        "attidentity" "char" = match attribute.column.and_then(|column| column.generated) {
            Some(Generated::IdentityAlways) => "a",
            Some(Generated::IdentityByDefault) => "d",
            _ => "",
        };
        "attgenerated" "char" = attribute.column.and_then(Column::generation).map_or("", |_| "s");
        "attisdropped" "bool" = attribute.is_dropped;
        "attislocal" "bool" = partitions::column_origin(sources, attribute.relation, attribute.column).0;
        "attinhcount" "int4" = partitions::column_origin(sources, attribute.relation, attribute.column).1;
        "attcollation" "oid" = attribute.collation(sources);
        "attacl" "text[]" = sources.catalog.table_by_id(attribute.relation).map(|table| {
            sources.acl_items(Some(&table.acl), Err(attribute.number - 1))
        });
        "attoptions" "text[]" = attribute.column
            .filter(|column| !column.options.is_empty()).map(|column| text_array(column.options.clone()));
        "attfdwoptions" "text[]" = Value::Null;
        "attmissingval" "text" = attribute.column.and_then(|column| column.missing.as_deref());
    }
}

fn defaults<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (u32, usize, String)> + 'a {
    sources.tables().flat_map(|table| {
        table.columns.iter().filter_map(|column| Some((table.id, column.id + 1, sources.default_of(table, column)?)))
    })
}

system_table! {
    DEFAULTS = "pg_catalog"."pg_attrdef"(2604, PerObject(1)), |sources| defaults(sources), |(table, column, default)| {
        "oid" "oid" by Oid = Value::Oid(oids::default(table, u32::try_from(column).unwrap_or(0)));
        "adrelid" "oid" by OwnerOid = Value::Oid(table);
        "adnum" "int2" = number(column);
        "adbin" "text" = default;
    }
}

system_table! {
    PG_TABLES = "pg_catalog"."pg_tables"(12033, PerObject(1)),
    |sources| sources.tables().filter(|table| table.view.is_none()), |table| {
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "tablename" "name" by Name = table.name.as_str();
        "tableowner" "name" = sources.owner(Some(&table.acl)).1;
        "tablespace" "name" = Value::Null;
        "hasindexes" "bool" = has_indexes(table);
        "hasrules" "bool" = false;
        "hastriggers" "bool" = has_triggers(table);
        "rowsecurity" "bool" = table.row_security;
    }
}

system_table! {
    QUORATE_TABLES = "pg_catalog"."quorate_tables"(19999, PerObject(1)),
    |sources| sources.tables().filter(|table| table.has_storage()), |table| {
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "tablename" "name" by Name = table.name.as_str();
        "oid" "oid" by Oid = Value::Oid(table.id);
        "storage_id" "oid" = Value::Oid(table.storage_id);
        "primary_key" "text" = table.primary_key.as_ref().map(|_| names(table, &table.declared_key()));
        "distribution" "text" = match &table.distribution {
            _ if table.home == Some(crate::catalog::HOME_SLOT) => "HOME".to_owned(),
            _ if table.home.is_some() => format!("HOME ({})", table.home.unwrap_or_default()),
            Distribution::Hash(columns) => format!("HASH ({})", names(table, columns)),
            Distribution::RowId => "ROW".to_owned(),
            Distribution::Duplicate => "DUPLICATE".to_owned(),
        };
    }
}

fn names(table: &Table, columns: &[usize]) -> String {
    columns.iter().map(|column| table.columns[*column].name.as_str()).collect::<Vec<_>>().join(", ")
}

pub(super) fn number(count: usize) -> Value {
    Value::Int16(i16::try_from(count).unwrap_or(i16::MAX))
}
