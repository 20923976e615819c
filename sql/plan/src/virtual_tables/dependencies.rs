//! `pg_depend`, `pg_shdepend` and `pg_description`, which identify objects and their parts in the same way.

use super::constraints::CONSTRAINT;
use super::extension_members::members;
use super::markers::Marker;
use super::relations::{CLASS, DEFAULTS};
use super::schemas::NAMESPACE;
use super::types::TYPE;
use super::user_types::EXTENSION;
use super::{Definition, TableContext, system_table};
use crate::catalog::{Address, Catalog, CatalogType, Dependency, DependencyKind, Object, Part, TypeKind, oids};
use crate::parse::ddl::RoutineKind;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&DEPEND, &SHARED_DEPEND, &DESCRIPTION, &SHARED_DESCRIPTION];

/// An address in PostgreSQL's terms.
struct Identity {
    /// The OID of the system table that lists it.
    class: u32,
    oid: u32,
    /// The number of a column, or 0.
    column: i32,
}

fn identity(catalog: &Catalog, Address { object, part }: Address) -> Identity {
    let (table, oid, column) = match (part, catalog.object(object)) {
        (_, Some(Object::Schema(schema))) => (&NAMESPACE, schema.oid(), 0),
        (_, Some(Object::Extension(_))) => (&EXTENSION, object, 0),
        (_, Some(Object::Publication(_))) => (&super::replication::PUBLICATION, object, 0),
        (Part::Membership(oid), _) => (&super::replication::PUBLISHED_RELATION, oid, 0),
        (Part::Whole | Part::Default(_), Some(Object::Type(_))) => (&TYPE, object, 0),
        (_, Some(Object::Routine(it))) if it.kind == RoutineKind::Operator => (&super::operators::OPERATOR, object, 0),
        (_, Some(Object::Routine(_))) => (&super::procedures::PROCEDURE, object, 0),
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

/// Leaves out a policy's use of a table if it also uses one of the table's columns, as PostgreSQL does.
fn without_implied(edges: impl IntoIterator<Item = Dependency>) -> Vec<Dependency> {
    let mut edges = Vec::from_iter(edges);
    let is_by_column =
        |edge: &&Dependency| matches!((edge.dependent.part, edge.referenced.part), (Part::Policy(_), Part::Column(_)));
    let by_column = edges.iter().filter(is_by_column);
    let implied = Vec::from_iter(by_column.map(|edge| (edge.dependent, Address::whole(edge.referenced.object))));
    edges.retain(|edge| {
        !matches!(edge.kind, DependencyKind::Normal) || !implied.contains(&(edge.dependent, edge.referenced))
    });
    edges
}

/// A row of `pg_depend`: the dependent, the referenced object, and `deptype`.
type Edge = (Identity, Identity, &'static str);

fn whole(table: &Definition, oid: u32) -> Identity {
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

fn dependencies<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = Edge> + 'a {
    let catalog = sources.catalog;
    // PostgreSQL's identity columns have no default.
    let is_shown = |edge: &Dependency| match (edge.dependent.part, catalog.table_by_id(edge.dependent.object)) {
        (Part::Default(id), Some(table)) => !table.column_by_id(id).is_identity(),
        _ => true,
    };
    let edges = sources.objects().flat_map(|object| without_implied(catalog.dependencies(object))).filter(is_shown);
    let edges = edges.map(|edge| {
        let kind = match edge.kind {
            DependencyKind::Normal => "n",
            DependencyKind::Automatic => "a",
            DependencyKind::Internal => "i",
        };
        (identity(catalog, edge.dependent), identity(catalog, edge.referenced), kind)
    });
    let members = members(sources).map(|(it, extension)| (whole(it.class, it.oid), whole(&EXTENSION, extension), "e"));
    edges.chain(sources.objects().flat_map(internal_edges)).chain(members)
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

/// The owners of tables and views, and the roles of policies, each with its `deptype`. PostgreSQL records no
/// dependency on the first superuser.
fn role_dependencies(sources: &TableContext<'_>) -> Vec<(Identity, u32, &'static str)> {
    let mut rows = Vec::new();
    for table in sources.tables() {
        let part = |part| identity(sources.catalog, Address { object: table.id, part });
        rows.push((part(Part::Whole), sources.rights.displayed_owner(table.acl.owner.as_deref()).0, "o"));
        for policy in &table.policies {
            for role in &policy.roles {
                rows.push((part(Part::Policy(policy.id)), sources.rights.displayed_owner(Some(role.as_str())).0, "r"));
            }
        }
    }
    rows.retain(|(_, role, _)| *role != oids::USER);
    rows
}

system_table! {
    SHARED_DEPEND = "pg_catalog"."pg_shdepend"(1214), |sources| role_dependencies(sources), |(object, role, kind)| {
        "dbid" "oid" = Value::Oid(sources.context.database_oid());
        "classid" "oid" = Value::Oid(object.class);
        "objid" "oid" = Value::Oid(object.oid);
        "objsubid" "int4" = object.column;
        "refclassid" "oid" = Value::Oid(super::roles::AUTHID.class());
        "refobjid" "oid" = Value::Oid(role);
        "deptype" "char" = kind;
    }
}

fn comments<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (Identity, String)> + use<'a> {
    let catalog = sources.catalog;
    sources.objects().flat_map(move |object| {
        let mut comments = object.comments().clone();
        if let Object::Table(table) = object {
            for part in [Part::Whole].into_iter().chain(table.indexes.iter().map(|index| Part::Index(index.id))) {
                if let Some(marker) = Marker::shown(table, part) {
                    comments.insert(part, marker.append_to(table.comments.get(&part).map(String::as_str), table));
                }
            }
        }
        comments.into_iter().map(move |(part, text)| (identity(catalog, Address { object: object.id(), part }), text))
    })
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
