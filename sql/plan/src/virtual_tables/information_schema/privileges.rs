//! Privileges and role memberships in `information_schema`.

use std::collections::BTreeSet;

use super::{specific_name, standard_tables, yes};
use crate::catalog::{Acl, Column, Routine, Table, TypeDefinition, TypeKind};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::virtual_tables::routines::routines;
use crate::virtual_tables::{Definition, TableContext, collations, roles, system_table};

pub(in crate::virtual_tables) const TABLES: &[&Definition] = &[
    &TABLE_PRIVILEGES,
    &TABLE_GRANTS,
    &COLUMN_PRIVILEGES,
    &COLUMN_GRANTS,
    &ROUTINE_PRIVILEGES,
    &ROUTINE_GRANTS,
    &TYPE_PRIVILEGES,
    &TYPE_GRANTS,
    &USAGE_PRIVILEGES,
    &USAGE_GRANTS,
    &ENABLED_ROLES,
    &APPLICABLE_ROLES,
    &ADMINISTRABLE_ROLES,
];

const PUBLIC: &str = "PUBLIC";

/// Each view lists the grants from and to the current role. Those named `…_privileges` add the grants to PUBLIC.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    EnabledRoles,
    WithPublic,
}

/// One privilege that one role has granted to another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Grant<'a> {
    grantor: &'a str,
    grantee: &'a str,
    privilege: &'static str,
    is_grantable: bool,
}

impl Grant<'_> {
    fn concerns(&self, sources: &TableContext<'_>, audience: Audience) -> bool {
        (audience == Audience::WithPublic && self.grantee == PUBLIC)
            || sources.is_enabled(self.grantor)
            || sources.is_enabled(self.grantee)
    }
}

/// The grants of the `wanted` privileges on an object, and on its column with this id. The owner's come first.
fn grants<'a>(
    sources: &'a TableContext<'_>,
    acl: &'a Acl,
    wanted: Privileges,
    column: Option<usize>,
    audience: Audience,
) -> Vec<Grant<'a>> {
    let owner = sources.owner(Some(acl)).1;
    let acts_as_owner = |role| sources.rights.for_role(role).is_ok_and(|rights| rights.owns(acl));
    let items = acl.grants.iter().filter(|it| it.column.is_none() || it.column == column).map(|it| {
        let is_owner = it.grantee.as_deref().is_some_and(acts_as_owner);
        let grantable = if is_owner { it.privileges } else { it.grantable };
        (it.grantor.as_deref().unwrap_or(owner), it.grantee.as_deref().unwrap_or(PUBLIC), it.privileges, grantable)
    });
    let all = [(owner, owner, wanted.without(acl.withheld), wanted)].into_iter().chain(items);
    let each = all.flat_map(|(grantor, grantee, privileges, grantable)| {
        privileges.intersection(wanted).names().map(move |name| Grant {
            grantor,
            grantee,
            privilege: name.0,
            is_grantable: grantable.names().any(|it| it == name),
        })
    });
    let mut seen = BTreeSet::new();
    each.filter(|grant| grant.concerns(sources, audience) && seen.insert(*grant)).collect()
}

fn on_tables<'a>(sources: &'a TableContext<'_>, audience: Audience) -> impl Iterator<Item = (&'a Table, Grant<'a>)> {
    standard_tables(sources).flat_map(move |table| {
        let all = grants(sources, &table.acl, ObjectKind::Table.privileges(), None, audience);
        all.into_iter().map(move |grant| (&**table, grant))
    })
}

fn on_columns<'a>(
    sources: &'a TableContext<'_>,
    audience: Audience,
) -> impl Iterator<Item = (&'a Table, &'a Column, Grant<'a>)> {
    let columns = standard_tables(sources).flat_map(|table| table.columns.iter().map(move |it| (&**table, it)));
    columns.flat_map(move |(table, column)| {
        let all = grants(sources, &table.acl, ObjectKind::Column.privileges(), Some(column.id), audience);
        all.into_iter().map(move |grant| (table, column, grant))
    })
}

fn on_routines<'a>(
    sources: &'a TableContext<'_>,
    audience: Audience,
) -> impl Iterator<Item = (&'a Routine, Grant<'a>)> {
    routines(sources).flat_map(move |routine| {
        grants(sources, &routine.acl, Privileges::EXECUTE, None, audience).into_iter().map(move |it| (routine, it))
    })
}

/// The grants on composite types. Every role may use the row type of a table.
fn on_types<'a>(sources: &'a TableContext<'_>, audience: Audience) -> Vec<(&'a Table, Grant<'a>)> {
    let mut found = Vec::new();
    for TypeDefinition { shape, .. } in
        sources.type_definitions().map(|it| &**it).filter(|it| it.kind == TypeKind::Composite)
    {
        found.extend(grants(sources, &shape.acl, Privileges::USAGE, None, audience).into_iter().map(|it| (shape, it)));
    }
    for table in sources.tables() {
        let grantor = sources.owner(Some(&table.acl)).1;
        let to = |grantee| Grant { grantor, grantee, privilege: "USAGE", is_grantable: grantee == grantor };
        let both = [to(grantor), to(PUBLIC)].into_iter().filter(|it| it.concerns(sources, audience));
        found.extend(both.map(|grant| (&**table, grant)));
    }
    found
}

/// The schema, name and kind of each collation, domain and sequence, with a grant of USAGE.
fn usages<'a>(sources: &'a TableContext<'_>, audience: Audience) -> Vec<([&'a str; 3], Grant<'a>)> {
    let domains = sources.type_definitions().filter(|it| it.kind == TypeKind::Domain).map(|it| &it.shape);
    let domains = domains.map(|it| ([&*it.schema.name, it.name.as_str(), "DOMAIN"], &it.acl));
    let sequences = sources.sequences().filter(|it| sources.catalog.identity_of(it).is_none());
    let sequences = sequences.map(|it| ([&*it.schema.name, it.name.as_str(), "SEQUENCE"], &it.acl));
    let mut found = Vec::new();
    for (object, acl) in domains.chain(sequences) {
        found.extend(grants(sources, acl, Privileges::USAGE, None, audience).into_iter().map(|it| (object, it)));
    }
    for collation in collations::collations(sources) {
        let grantor = sources.owner(collation.acl).1;
        let grant = Grant { grantor, grantee: PUBLIC, privilege: "USAGE", is_grantable: false };
        found.extend(
            grant.concerns(sources, audience).then_some(([collation.schema.1, collation.name, "COLLATION"], grant)),
        );
    }
    found
}

/// Each membership of a role whose privileges the current role has: member, role, and the admin option.
fn memberships<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a str, &'a str, bool)> {
    let members = sources.rights.roles.iter().filter(|(name, _)| sources.is_enabled(name));
    members.flat_map(|(member, it)| it.member_of.iter().map(|(role, admin)| (member.as_str(), role.as_str(), *admin)))
}

/// `table_privileges` and `role_table_grants`.
macro_rules! table_grants {
    ($name:ident = $table:literal($oid:literal), $audience:expr) => {
        system_table! {
            $name = "information_schema".$table($oid, PerObject(7)),
            |sources| on_tables(sources, $audience),
            |(table, grant)| {
                "grantor" "name" = grant.grantor;
                "grantee" "name" = grant.grantee;
                "table_catalog" "name" = sources.database;
                "table_schema" "name" by SchemaName = &*table.schema.name;
                "table_name" "name" by OwnerName = table.name.as_str();
                "privilege_type" "varchar" = grant.privilege;
                "is_grantable" "varchar" = yes(grant.is_grantable);
                "with_hierarchy" "varchar" = yes(grant.privilege == "SELECT");
            }
        }
    };
}

table_grants!(TABLE_PRIVILEGES = "table_privileges"(13130), Audience::WithPublic);
table_grants!(TABLE_GRANTS = "role_table_grants"(13131), Audience::EnabledRoles);

/// `column_privileges` and `role_column_grants`.
macro_rules! column_grants {
    ($name:ident = $table:literal($oid:literal), $audience:expr) => {
        system_table! {
            $name = "information_schema".$table($oid, PerObject(24)),
            |sources| on_columns(sources, $audience),
            |(table, column, grant)| {
                "grantor" "name" = grant.grantor;
                "grantee" "name" = grant.grantee;
                "table_catalog" "name" = sources.database;
                "table_schema" "name" by SchemaName = &*table.schema.name;
                "table_name" "name" by OwnerName = table.name.as_str();
                "column_name" "name" = column.name.as_str();
                "privilege_type" "varchar" = grant.privilege;
                "is_grantable" "varchar" = yes(grant.is_grantable);
            }
        }
    };
}

column_grants!(COLUMN_PRIVILEGES = "column_privileges"(13285), Audience::WithPublic);
column_grants!(COLUMN_GRANTS = "role_column_grants"(13344), Audience::EnabledRoles);

/// `routine_privileges` and `role_routine_grants`.
macro_rules! routine_grants {
    ($name:ident = $table:literal($oid:literal), $audience:expr) => {
        system_table! {
            $name = "information_schema".$table($oid, PerObject(1)),
            |sources| on_routines(sources, $audience),
            |(routine, grant)| {
                "grantor" "name" = grant.grantor;
                "grantee" "name" = grant.grantee;
                "specific_catalog" "name" = sources.database;
                "specific_schema" "name" = &*routine.schema.name;
                "specific_name" "name" = specific_name(routine);
                "routine_catalog" "name" = sources.database;
                "routine_schema" "name" = &*routine.schema.name;
                "routine_name" "name" = routine.name.as_str();
                "privilege_type" "varchar" = grant.privilege;
                "is_grantable" "varchar" = yes(grant.is_grantable);
            }
        }
    };
}

routine_grants!(ROUTINE_PRIVILEGES = "routine_privileges"(13353), Audience::WithPublic);
routine_grants!(ROUTINE_GRANTS = "role_routine_grants"(13358), Audience::EnabledRoles);

/// `udt_privileges` and `role_udt_grants`.
macro_rules! type_grants {
    ($name:ident = $table:literal($oid:literal), $audience:expr) => {
        system_table! {
            $name = "information_schema".$table($oid, PerObject(2)),
            |sources| on_types(sources, $audience),
            |(ty, grant)| {
                "grantor" "name" = grant.grantor;
                "grantee" "name" = grant.grantee;
                "udt_catalog" "name" = sources.database;
                "udt_schema" "name" = &*ty.schema.name;
                "udt_name" "name" = ty.name.as_str();
                "privilege_type" "varchar" = "TYPE USAGE";
                "is_grantable" "varchar" = yes(grant.is_grantable);
            }
        }
    };
}

type_grants!(TYPE_PRIVILEGES = "udt_privileges"(13445), Audience::WithPublic);
type_grants!(TYPE_GRANTS = "role_udt_grants"(13450), Audience::EnabledRoles);

/// `usage_privileges` and `role_usage_grants`.
macro_rules! usage_grants {
    ($name:ident = $table:literal($oid:literal), $audience:expr) => {
        system_table! {
            $name = "information_schema".$table($oid, PerObject(1)),
            |sources| usages(sources, $audience),
            |([schema, name, kind], grant)| {
                "grantor" "name" = grant.grantor;
                "grantee" "name" = grant.grantee;
                "object_catalog" "name" = sources.database;
                "object_schema" "name" = schema;
                "object_name" "name" = name;
                "object_type" "varchar" = kind;
                "privilege_type" "varchar" = grant.privilege;
                "is_grantable" "varchar" = yes(grant.is_grantable);
            }
        }
    };
}

usage_grants!(USAGE_PRIVILEGES = "usage_privileges"(13454), Audience::WithPublic);
usage_grants!(USAGE_GRANTS = "role_usage_grants"(13459), Audience::EnabledRoles);

system_table! {
    ENABLED_ROLES = "information_schema"."enabled_roles"(13325),
    |sources| roles::roles(sources).filter(|(name, _)| sources.is_enabled(name)),
    |(name, _)| {
        "role_name" "name" = name;
    }
}

system_table! {
    APPLICABLE_ROLES = "information_schema"."applicable_roles"(13236),
    |sources| memberships(sources),
    |(member, role, admin)| {
        "grantee" "name" = member;
        "role_name" "name" = role;
        "is_grantable" "varchar" = yes(admin);
    }
}

system_table! {
    ADMINISTRABLE_ROLES = "information_schema"."administrable_role_authorizations"(13241),
    |sources| memberships(sources).filter(|(.., admin)| *admin),
    |(member, role, _)| {
        "grantee" "name" = member;
        "role_name" "name" = role;
        "is_grantable" "varchar" = yes(true);
    }
}
