//! `has_table_privilege` and similar functions. The first argument may be a role. Roles and objects are given by name
//! or by OID.

use std::sync::Arc;

use super::catalog::{is_tablespace, object_exists, oid};
use crate::catalog::{Acl, Catalog, Rights, oids, system_table_acl, undefined_schema};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::undefined_relation;
use crate::parse::ddl::Language;
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::value::Value;

type Context<'a> = &'a dyn EvalContext;

/// Runs `check` on the last `N` arguments, with the rights of the role given before them or else the current role.
pub(super) fn check_for_role<const N: usize>(
    context: Context<'_>,
    arguments: &[Value],
    check: impl FnOnce(&Rights, &Catalog, &[Value; N]) -> Result<Option<bool>, Error>,
) -> Result<Value, Error> {
    let (role, rest) = arguments.split_last_chunk().ok_or_else(|| Error::internal("arguments were counted wrong"))?;
    let mut rights = context.rights()?;
    if let [role] = role {
        rights = Arc::new(rights.for_role(name_of_role(&rights, role))?);
    }
    let check = context.catalog().map_or(Ok(Some(true)), |catalog| check(&rights, catalog, rest))?;
    Ok(if rights.is_superuser { Value::Bool(true) } else { check.into() })
}

fn name_of_role<'a>(rights: &'a Rights, role: &'a Value) -> &'a str {
    role.as_str().or_else(|| rights.name_of(oid(role))).unwrap_or("public")
}

/// Whether the role has any of the privileges in a comma-separated list.
pub(super) fn has(
    rights: &Rights,
    acl: &Acl,
    kind: ObjectKind,
    list: &Value,
    counts: impl Fn(usize) -> bool,
) -> Result<Option<bool>, Error> {
    has_among(kind.valid_privileges(), list, |privilege, to_grant| match kind {
        _ if to_grant => rights.may_grant(acl, privilege, &counts),
        ObjectKind::Schema => rights.has_on_schema(acl, privilege),
        _ => rights.has(acl, privilege, &counts),
    })
}

/// As [`has`], for an object that can have the `valid` privileges. The flag of `holds` means WITH GRANT OPTION.
fn has_among(valid: Privileges, list: &Value, holds: impl Fn(Privileges, bool) -> bool) -> Result<Option<bool>, Error> {
    let mut has_any = false;
    for word in list.as_str().unwrap_or_default().split(',').map(|word| word.trim().to_ascii_uppercase()) {
        let to_grant = word.strip_suffix(" WITH GRANT OPTION");
        let privilege = Privileges::named(to_grant.unwrap_or(&word)).filter(|named| valid.has_any(*named));
        let unknown =
            || Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized privilege type: \"{word}\""));
        let privilege = privilege.ok_or_else(unknown)?;
        has_any |= holds(privilege, to_grant.is_some());
    }
    Ok(Some(has_any))
}

fn relation_oid(context: Context<'_>, relation: &Value) -> Result<u32, Error> {
    relation
        .as_str()
        .map_or(Ok(oid(relation)), |name| context.relation_oid(name)?.ok_or_else(|| undefined_relation(name)))
}

/// Checks a privilege on a relation. Returns NULL for an unknown OID.
fn on_relation(
    (context, rights, catalog): (Context<'_>, &Rights, &Catalog),
    (kind, relation): (ObjectKind, &Value),
    list: &Value,
    counts: impl Fn(usize) -> bool,
) -> Result<Option<bool>, Error> {
    let id = relation_oid(context, relation)?;
    match catalog.acl_of(id) {
        Some(acl) => has(rights, acl, kind, list, counts),
        None => {
            context.relation_name(id).map_or(Ok(None), |name| has(rights, &system_table_acl(&name), kind, list, counts))
        }
    }
}

pub(super) fn on_table(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, catalog, [table, list]| {
        on_relation((context, rights, catalog), (ObjectKind::Table, table), list, |_| false)
    })
}

/// `row_security_active(table)`
pub(super) fn row_security_active(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    let (id, rights) = (relation_oid(context, &a[0])?, context.rights()?);
    let table = context.catalog().and_then(|catalog| catalog.table_by_id(id));
    Ok(Value::Bool(table.is_some_and(|table| table.enforces_policies(&rights))))
}

pub(super) fn on_sequence(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, catalog, [name, list]| {
        on_relation((context, rights, catalog), (ObjectKind::Sequence, name), list, |_| false)
    })
}

pub(super) fn on_any_column(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, catalog, [table, list]| {
        on_relation((context, rights, catalog), (ObjectKind::Column, table), list, |_| true)
    })
}

pub(super) fn on_column(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, catalog, [relation, column, list]| {
        let id = match (catalog.table_by_id(relation_oid(context, relation)?), column.as_str()) {
            (Some(table), Some(name)) => Some(table.columns[table.find_column(name)?].id),
            (Some(table), None) => table.columns.iter().map(|own| own.id).find(|id| id + 1 == oid(column) as usize),
            (None, _) => None,
        };
        on_relation((context, rights, catalog), (ObjectKind::Column, relation), list, |granted| Some(granted) == id)
    })
}

pub(super) fn on_schema(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, catalog, [schema, list]| {
        let oid = schema
            .as_str()
            .map_or(Ok(oid(schema)), |name| catalog.schema_oid(name).ok_or_else(|| undefined_schema(name)))?;
        let of_system = Acl::granted_to_public(Privileges::USAGE);
        let acl = catalog.schema_by_oid(oid).map_or(&of_system, |schema| &schema.acl);
        catalog.schema_name(oid).map_or(Ok(None), |_| has(rights, acl, ObjectKind::Schema, list, |_| false))
    })
}

pub(super) fn on_type(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, catalog, [ty, list]| {
        let oid = ty.as_str().map_or(Ok(oid(ty)), |name| super::user_types::type_oid(context, name))?;
        let definition = catalog.type_by_oid(oid).and_then(|found| found.definition());
        let of_others = Acl::granted_to_public(Privileges::USAGE);
        has(rights, definition.map_or(&of_others, |it| &it.shape.acl), ObjectKind::Type, list, |_| false)
    })
}

pub(super) fn on_language(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |_, _, [language, list]| {
        let known = [(oids::INTERNAL, "internal"), (Language::Sql.oid(), "sql"), (Language::Plpgsql.oid(), "plpgsql")];
        let exists = object_exists("language", &known, language)?;
        Ok(has_among(Privileges::USAGE, list, |_, to_grant| !to_grant)?.filter(|_| exists))
    })
}

/// As in PostgreSQL, only superusers have CREATE on the default tablespace, and using it needs no privilege.
pub(super) fn on_tablespace(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |_, _, [tablespace, list]| {
        let exists = is_tablespace(tablespace)?;
        Ok(has_among(Privileges::CREATE, list, |_, _| false)?.filter(|_| exists))
    })
}

/// Returns NULL for another database, because its privileges are stored in its own catalog.
pub(super) fn on_database(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, catalog, [database, list]| {
        let is_own =
            database.as_str().map_or(oid(database) == context.database_oid(), |name| name == context.database());
        if is_own { has(rights, &catalog.acl().database, ObjectKind::Database, list, |_| false) } else { Ok(None) }
    })
}

/// `pg_has_role([user,] role, 'MEMBER' | 'USAGE')`
pub(super) fn of_role(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, _, [role, list]| {
        let (role, list) = (name_of_role(rights, role), list.as_str().unwrap_or_default().to_ascii_uppercase());
        let above = rights.roles.memberships_of(&rights.user, false);
        let holds = |word: &str| match word.trim() {
            "MEMBER" => above.contains(role),
            "USAGE" => rights.inherited.contains(role),
            word => word.ends_with(" OPTION") && rights.roles.administers(&rights.user, role),
        };
        Ok(Some(list.split(',').any(holds)))
    })
}
