//! `pg_depend` and `pg_description`, which identify objects and their parts in the same way.

use std::collections::BTreeSet;

use super::constraints::CONSTRAINT;
use super::extension_members::members;
use super::markers::Marker;
use super::operator_classes::CLASSES;
use super::partitions::parent_constraint;
use super::procedures::LANGUAGE;
use super::procedures::PROCEDURE;
use super::relations::{CLASS, DEFAULTS};
use super::schemas::NAMESPACE;
use super::types::{TYPE, declared_type};
use super::user_types::EXTENSION;
use super::user_types::PLPGSQL_OID;
use super::{Definition, TableContext, system_table};
use crate::catalog::{
    Address, Catalog, CatalogType, Constraint, Dependency, DependencyKind, IndexKey, Object, OperatorClass, Part,
    SignatureType, Table, TypeKind, oids,
};
use crate::catalog::{PLPGSQL, large_objects};
use crate::functions::overloads;
use crate::parse::ddl::{Indexed, Language, RoutineKind};
use crate::parse::type_references::{Name, with_names};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&DEPEND, &DESCRIPTION, &SHARED_DESCRIPTION];

/// An address in PostgreSQL's terms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    /// The OID of the system table that lists it.
    pub class: u32,
    pub oid: u32,
    /// The number of a column, or 0.
    pub column: i32,
}

pub(super) fn identity(catalog: &Catalog, Address { object, part }: Address) -> Identity {
    let (table, oid, column) = match (part, catalog.object(object)) {
        (Part::LargeObject(oid), _) => return Identity { class: large_objects::CLASS, oid, column: 0 },
        (_, Some(Object::Schema(schema))) => (&NAMESPACE, schema.oid(), 0),
        (_, Some(Object::Extension(_))) => (&EXTENSION, object, 0),
        (_, Some(Object::Publication(_))) => (&super::replication::PUBLICATION, object, 0),
        (_, Some(Object::Collation(_))) => (&super::collations::COLLATION, object, 0),
        (_, Some(Object::Cast(_))) => (&super::casts::CAST, object, 0),
        (_, Some(Object::TextSearch(it))) if it.mapping().is_some() => (&super::text_search::CONFIG, object, 0),
        (_, Some(Object::TextSearch(_))) => (&super::text_search::DICTIONARY, object, 0),
        (Part::Membership(oid), _) => (&super::replication::PUBLISHED_RELATION, oid, 0),
        (Part::Whole | Part::Default(_), Some(Object::Type(_))) => (&TYPE, object, 0),
        (_, Some(Object::Routine(it))) if it.kind == RoutineKind::Operator => (&super::operators::OPERATOR, object, 0),
        (_, Some(Object::Routine(_))) => (&PROCEDURE, object, 0),
        (Part::Trigger(oid), _) => (&super::triggers::TRIGGER, oid, 0),
        (Part::Policy(oid), _) => (&super::policies::POLICY, oid, 0),
        (Part::Query, _) => (&super::views::REWRITE, oids::view_rule(object), 0),
        (Part::Whole, _) => (&CLASS, object, 0),
        (Part::Column(id), _) => (&CLASS, object, id as i32 + 1),
        (Part::Default(id), _) => (&DEFAULTS, oids::default(object, id as u32 + 1), 0),
        (Part::Index(oid), _) => (&CLASS, oid, 0),
        (Part::Constraint(id), _) => (&CONSTRAINT, oids::constraint(id), 0),
    };
    Identity { class: table.class(), oid, column }
}

/// Leaves out the use of a table by an object that also uses one of the table's columns, as PostgreSQL does.
fn without_implied(mut edges: Vec<Dependency>) -> Vec<Dependency> {
    let is_by_column =
        |edge: &&Dependency| edge.kind == DependencyKind::Normal && matches!(edge.referenced.part, Part::Column(_));
    let by_column = edges.iter().filter(is_by_column);
    let implied = BTreeSet::from_iter(by_column.map(|edge| (edge.dependent, Address::whole(edge.referenced.object))));
    edges.retain(|edge| edge.kind != DependencyKind::Normal || !implied.contains(&(edge.dependent, edge.referenced)));
    edges
}

/// A row of `pg_depend`: the dependent, the referenced object, and `deptype`.
type Edge = (Identity, Identity, &'static str);

pub(super) fn whole(table: &Definition, oid: u32) -> Identity {
    Identity { class: table.class(), oid, column: 0 }
}

/// The edges between the rows that one object has in `pg_class` and `pg_type`.
fn internal_edges(object: &Object) -> Vec<Edge> {
    let Some(ty) = CatalogType::of(object) else { return Vec::new() };
    let mut edges = vec![(whole(&TYPE, ty.array().oid()), whole(&TYPE, ty.oid()), "i")];
    match object {
        Object::Table(table) => edges.push((whole(&TYPE, ty.oid()), whole(&CLASS, table.id), "i")),
        Object::Type(definition) if definition.kind == TypeKind::Composite => {
            edges.push((whole(&CLASS, ty.oid()), whole(&TYPE, ty.oid()), "i"));
        }
        Object::Type(_) => {}
        _ => edges.clear(),
    }
    edges
}

/// The declared type of the column or domain at `part`.
fn declared_at(object: &Object, part: Part) -> Option<u32> {
    let column = match (object, part) {
        (Object::Type(definition), Part::Whole) => definition.domain_value()?,
        (_, Part::Column(id)) => object.shape()?.columns.iter().find(|column| column.id == id)?,
        _ => return None,
    };
    Some(declared_type(column).0)
}

/// The stored expressions of a part.
fn texts_at(shape: &Table, part: Part) -> Vec<&str> {
    match part {
        Part::Default(id) => Vec::from_iter(shape.column_by_id(id).default.as_deref()),
        Part::Constraint(id) => shape.checks.iter().filter(|it| it.id == id).map(|it| &*it.expression).collect(),
        Part::Index(id) => {
            let index = shape.index(id);
            let keys = index.into_iter().flat_map(|index| index.keys.iter().filter_map(IndexKey::expression));
            keys.chain(index.and_then(|index| index.predicate.as_deref())).collect()
        }
        _ => Vec::new(),
    }
}

/// The rows that an edge refers to. The catalog records the object that provides a type or a function, where
/// PostgreSQL names the type or the function itself. To tools, any edge to an extension marks one of its members.
fn targets(catalog: &Catalog, object: &Object, edge: &Dependency) -> Vec<Identity> {
    let (provider, part) = (edge.referenced.object, edge.dependent.part);
    let mut types = Vec::from_iter(declared_at(object, part));
    if let Object::Routine(routine) = object {
        types.extend(routine.parameters.iter().map(|it| &it.ty).chain([&routine.result]).map(SignatureType::oid));
    }
    if let Object::Cast(cast) = object {
        types.extend(<[u32; 2]>::from(cast.types()));
    }
    let mut found = Vec::new();
    let extension = if let Some(Object::Extension(it)) = catalog.object(provider) { Some(it) } else { None };
    for text in extension.and(object.shape()).map(|shape| texts_at(shape, part)).unwrap_or_default() {
        with_names(text, |Name { is_function, schema, name }| {
            if is_function {
                let own = overloads(name).iter().find(|it| it.extension() == extension.map(|it| &*it.name));
                found.extend(own.map(|function| whole(&PROCEDURE, function.oid())));
            } else {
                types.extend(catalog.stored_type(schema, name).map(CatalogType::oid));
            }
            None
        });
    }
    types.retain(|oid| {
        edge.referenced.part == Part::Whole && catalog.type_by_oid(*oid).is_some_and(|it| it.object.id() == provider)
    });
    found.extend(types.into_iter().map(|oid| whole(&TYPE, oid)));
    if found.is_empty() && extension.is_none() {
        found.push(identity(catalog, edge.referenced));
    }
    found
}

/// The edges that PostgreSQL records for the parts of a table or a domain, and that dropping does not need here.
fn further_edges(sources: &TableContext<'_>, shape: &Table) -> Vec<Edge> {
    let catalog = sources.catalog;
    let own = |part| identity(catalog, Address { object: shape.id, part });
    let mut edges = Vec::new();
    for constraint in shape.constraints() {
        let from = own(Part::Constraint(constraint.id()));
        match &constraint {
            Constraint::Check(_) if catalog.type_definition(shape.id).is_some() => {
                edges.push((from, own(Part::Whole), "a"))
            }
            Constraint::Check(_) => {
                edges.extend(constraint.columns(shape).into_iter().map(|id| (from, own(Part::Column(id)), "n")));
            }
            Constraint::Trigger(it) => {
                edges.extend([(from, own(Part::Whole), "a"), (from, own(Part::Trigger(it.id)), "i")])
            }
            _ => {
                let parent = parent_constraint(sources, shape, &constraint).map(|oid| whole(&CONSTRAINT, oid));
                edges
                    .extend(parent.into_iter().flat_map(|parent| [(from, parent, "P"), (from, own(Part::Whole), "S")]));
            }
        }
    }
    for index in shape.visible_indexes() {
        let from = own(Part::Index(index.id));
        if !index.is_constraint() && index.keys.iter().all(|key| key.column().is_none()) && index.include.is_empty() {
            edges.push((from, own(Part::Whole), "a"));
        }
        if let Some(parent) = shape.inherited_from(index.id) {
            edges.extend([(from, whole(&CLASS, parent), "P"), (from, own(Part::Whole), "S")]);
        }
        let classes = index.keys.iter().filter_map(|key| OperatorClass::of_key(index.method.kind, key));
        edges.extend(classes.filter(|class| class.extension.is_some()).map(|it| (from, whole(&CLASSES, it.oid), "n")));
    }
    for (column, text) in shape.columns.iter().filter_map(|column| Some((column, column.generation()?))) {
        let used = shape.columns_in(text).into_iter().filter_map(|name| Some(shape.columns[shape.column(&name)?].id));
        edges.extend(used.map(|id| (own(Part::Default(column.id)), own(Part::Column(id)), "n")));
    }
    for key in shape.partitioning.iter().flat_map(|partitioning| &partitioning.keys) {
        if let Indexed::Column(id) = key.source {
            edges.push((own(Part::Column(id)), own(Part::Whole), "i"));
        }
    }
    edges
}

fn edges_of(sources: &TableContext<'_>, object: &Object) -> Vec<Edge> {
    let catalog = sources.catalog;
    // PostgreSQL's identity columns have no default.
    let is_shown = |edge: &&Dependency| match (edge.dependent.part, catalog.table_by_id(edge.dependent.object)) {
        (Part::Default(id), Some(table)) => !table.column_by_id(id).is_identity(),
        _ => true,
    };
    let mut edges = Vec::new();
    for edge in without_implied(catalog.dependencies(object)).iter().filter(is_shown) {
        let kind = match edge.kind {
            DependencyKind::Normal => "n",
            DependencyKind::Automatic => "a",
            DependencyKind::Internal => "i",
        };
        let from = identity(catalog, edge.dependent);
        edges.extend(targets(catalog, object, edge).into_iter().map(|to| (from, to, kind)));
    }
    edges.extend(object.shape().into_iter().flat_map(|shape| further_edges(sources, shape)));
    let mut seen = BTreeSet::new();
    edges.retain(|edge| seen.insert(*edge));
    edges
}

fn dependencies<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = Edge> + 'a {
    let edges = sources.objects().flat_map(|object| edges_of(sources, object));
    let members = members(sources).map(|(it, extension)| (whole(it.class, it.oid), whole(&EXTENSION, extension), "e"));
    let plpgsql = sources.catalog.extension(PLPGSQL).map_or(PLPGSQL_OID, |extension| extension.id);
    let language = (whole(&LANGUAGE, Language::Plpgsql.oid()), whole(&EXTENSION, plpgsql), "e");
    let is_selected = sources.selects_built_in(language.0.oid) || sources.selects_built_in(plpgsql);
    edges.chain(sources.objects().flat_map(internal_edges)).chain(members).chain(is_selected.then_some(language))
}

system_table! {
    DEPEND = "pg_catalog"."pg_depend"(2608, PerObject(5)),
    |sources| dependencies(sources),
    |(object, referenced, kind)| {
        "classid" "oid" = Value::Oid(object.class);
        "objid" "oid" by Oid = Value::Oid(object.oid);
        "objsubid" "int4" = object.column;
        "refclassid" "oid" = Value::Oid(referenced.class);
        "refobjid" "oid" by ReferencedOid = Value::Oid(referenced.oid);
        "refobjsubid" "int4" = referenced.column;
        "deptype" "char" = kind;
    }
}

fn comments<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (Identity, String)> + use<'a> {
    let catalog = sources.catalog;
    let of_objects = sources.objects().flat_map(move |object| {
        let mut comments = object.comments().clone();
        if let Object::Table(table) = object {
            for part in [Part::Whole].into_iter().chain(table.indexes.iter().map(|index| Part::Index(index.id))) {
                if let Some(marker) = Marker::shown(table, part) {
                    comments.insert(part, marker.append_to(table.comments.get(&part).map(String::as_str), table));
                }
            }
        }
        comments.into_iter().map(move |(part, text)| (identity(catalog, Address { object: object.id(), part }), text))
    });
    let of_large_objects = catalog.schema(large_objects::SCHEMA).into_iter().flat_map(move |schema| {
        let identity = move |part| identity(catalog, Address { object: schema.id, part });
        schema.comments.iter().map(move |(part, text)| (identity(*part), text.clone()))
    });
    let selected = sources.selected_built_ins();
    of_objects.chain(of_large_objects.filter(move |(it, _)| selected.is_none_or(|oids| oids.contains(&it.oid))))
}

system_table! {
    DESCRIPTION = "pg_catalog"."pg_description"(2609, PerObject(1)), |sources| comments(sources), |(object, text)| {
        "objoid" "oid" by Oid = Value::Oid(object.oid);
        "classoid" "oid" = Value::Oid(object.class);
        "objsubid" "int4" = object.column;
        "description" "text" = text;
    }
}

system_table! {
    SHARED_DESCRIPTION = "pg_catalog"."pg_shdescription"(2396),
    |sources| sources.catalog.acl().comment.as_deref(), |text| {
        "objoid" "oid" = Value::Oid(sources.context.database_oid());
        "classoid" "oid" = Value::Oid(1262);
        "description" "text" = text;
    }
}
