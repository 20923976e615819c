//! Roles, their members, and privileges. No table shows a verifier.

use std::collections::BTreeMap;

use super::{Definition, TableContext, array, system_table, text_array};
use crate::catalog::{Acl, GridRole, oids};
use crate::error::Error;
use crate::parse::privileges::ObjectKind;
use crate::settings::display_name;
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] =
    &[&ROLES, &AUTHID, &USER, &SHADOW, &GROUP, &MEMBERS, &ROLE_SETTINGS, &DEFAULT_ACL];

pub(super) fn roles<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a str, GridRole)> {
    let rights = sources.rights;
    let login = rights.first_superuser() == rights.session_user;
    let first = GridRole {
        oid: oids::USER,
        superuser: true,
        creates_roles: true,
        creates_databases: true,
        bypasses_row_security: true,
        replicates: true,
        login,
        inherits: true,
        ..GridRole::default()
    };
    let others = rights.roles.iter().map(|(name, role)| (name.as_str(), role.clone()));
    let database_owner = GridRole { oid: oids::DATABASE_OWNER, inherits: true, ..GridRole::default() };
    [(rights.first_superuser(), first), (oids::DATABASE_OWNER_NAME, database_owner)].into_iter().chain(others)
}

/// The settings of a role for all databases, if it has any.
fn own_settings(role: &GridRole) -> Option<Vec<String>> {
    let all = role.settings.iter().map(|(name, value)| format!("{}={value}", display_name(name)));
    (!role.settings.is_empty()).then(|| all.collect())
}

system_table! {
    ROLES = "pg_catalog"."pg_roles"(12000), |sources| roles(sources), |(name, role)| {
        "rolname" "name" = name;
        "rolsuper" "bool" = role.superuser;
        "rolinherit" "bool" = role.inherits;
        "rolcreaterole" "bool" = role.creates_roles;
        "rolcreatedb" "bool" = role.creates_databases;
        "rolcanlogin" "bool" = role.login;
        "rolreplication" "bool" = role.replicates;
        "rolconnlimit" "int4" = role.connection_limit.map_or(-1, u32::cast_signed);
        "rolpassword" "text" = "********";
        "rolvaliduntil" "timestamptz" = role.valid_until.map(Value::TimestampTz);
        "rolbypassrls" "bool" = role.bypasses_row_security;
        "rolconfig" "text[]" = own_settings(&role).map(text_array);
        "oid" "oid" = Value::Oid(role.oid);
    }
}

system_table! {
    AUTHID = "pg_catalog"."pg_authid"(1260), |sources| roles(sources), |(name, role)| {
        "oid" "oid" = Value::Oid(role.oid);
        "rolname" "name" = name;
        "rolsuper" "bool" = role.superuser;
        "rolinherit" "bool" = role.inherits;
        "rolcreaterole" "bool" = role.creates_roles;
        "rolcreatedb" "bool" = role.creates_databases;
        "rolcanlogin" "bool" = role.login;
        "rolreplication" "bool" = role.replicates;
        "rolbypassrls" "bool" = role.bypasses_row_security;
        "rolconnlimit" "int4" = role.connection_limit.map_or(-1, u32::cast_signed);
        "rolpassword" "text" = Value::Null;
        "rolvaliduntil" "timestamptz" = role.valid_until.map(Value::TimestampTz);
    }
}

/// `pg_user` and `pg_shadow`.
macro_rules! users {
    ($name:ident = $table:literal($oid:literal), $password:expr) => {
        system_table! {
            $name = "pg_catalog".$table($oid), |sources| roles(sources).filter(|(_, role)| role.login), |(name, role)| {
                "usename" "name" = name;
                "usesysid" "oid" = Value::Oid(role.oid);
                "usecreatedb" "bool" = role.creates_databases;
                "usesuper" "bool" = role.superuser;
                "userepl" "bool" = role.replicates;
                "usebypassrls" "bool" = role.bypasses_row_security;
                "passwd" "text" = $password;
                "valuntil" "timestamptz" = role.valid_until.map(Value::TimestampTz);
                "useconfig" "text[]" = own_settings(&role).map(text_array);
            }
        }
    };
}

users!(USER = "pg_user"(12014), "********");
users!(SHADOW = "pg_shadow"(12005), Value::Null);

system_table! {
    GROUP = "pg_catalog"."pg_group"(12010), |sources| roles(sources).filter(|(_, role)| !role.login), |(name, role)| {
        "groname" "name" = name;
        "grosysid" "oid" = Value::Oid(role.oid);
        "grolist" "oid[]" = {
            let members = sources.rights.roles.iter().map(|(_, it)| it).filter(|it| it.member_of.contains_key(name));
            array(Type::Oid, members.map(|member| Value::Oid(member.oid)))
        };
    }
}

system_table! {
    MEMBERS = "pg_catalog"."pg_auth_members"(1261),
    |sources| sources.rights.roles.iter().flat_map(|(_, member)| member.member_of.iter().map(move |of| (member, of))),
    |(member, (role, admin))| {
        "roleid" "oid" = Value::Oid(sources.rights.displayed_owner(Some(role)).0);
        "member" "oid" = Value::Oid(member.oid);
        "grantor" "oid" = Value::Oid(oids::USER);
        "admin_option" "bool" = *admin;
        "oid" "oid" = Value::Oid(oids::function(format!("{} {role}", member.oid).as_bytes()));
        "inherit_option" "bool" = member.inherits;
        "set_option" "bool" = true;
    }
}

/// The settings that sessions of this database start with, by the OID of their role; 0 stands for all roles.
fn role_settings(sources: &TableContext<'_>) -> Result<BTreeMap<(u32, u32), Vec<String>>, Error> {
    let of_roles = sources.rights.roles.all.values().filter_map(|role| Some(((0, role.oid), own_settings(role)?)));
    let mut by_role = BTreeMap::from_iter(of_roles);
    for default in sources.gateways.session_defaults()? {
        let role = match default.role.as_deref().map(|name| (name, sources.rights.displayed_owner(Some(name)))) {
            None => 0,
            Some((name, (oid, shown))) if name == shown => oid,
            // The role was dropped.
            Some(_) => continue,
        };
        by_role.entry((sources.context.database_oid(), role)).or_default().push(format!(
            "{}={}",
            display_name(&default.name),
            default.value
        ));
    }
    Ok(by_role)
}

system_table! {
    ROLE_SETTINGS = "pg_catalog"."pg_db_role_setting"(2964), |sources| role_settings(sources)?, |((database, role), settings)| {
        "setdatabase" "oid" = Value::Oid(database);
        "setrole" "oid" = Value::Oid(role);
        "setconfig" "text[]" = text_array(settings);
    }
}

/// The default privileges, each with its OID, and that of its schema or 0.
pub(super) fn defaults<'a>(
    sources: &TableContext<'a>,
) -> impl Iterator<Item = (u32, (u32, &'a (ObjectKind, Acl)))> + use<'a> {
    let schemas = sources.catalog.schemas();
    let in_schemas = schemas.flat_map(|schema| schema.defaults.iter().map(|default| (schema.oid(), default)));
    let global =
        sources.catalog.acl().defaults.iter().filter(|(kind, acl)| *acl != Acl::initial(*kind, acl.owner.clone()));
    (1..).zip(global.map(|default| (0, default)).chain(in_schemas.filter(|(_, (_, acl))| !acl.grants.is_empty())))
}

/// The defaults of a schema only add to those of the database, so they have no item for the owner.
fn default_items(sources: &TableContext<'_>, schema: u32, kind: ObjectKind, acl: &Acl) -> Value {
    let owner = sources.owner(Some(acl)).1;
    match schema {
        0 => TableContext::explicit_acl_items(acl, owner, kind),
        _ => text_array(acl.items(owner, Ok(kind)).into_iter().skip(1).collect()),
    }
}

system_table! {
    DEFAULT_ACL = "pg_catalog"."pg_default_acl"(826),
    |sources| defaults(sources),
    |(oid, (schema, (kind, acl)))| {
        "oid" "oid" = Value::Oid(oid);
        "defaclrole" "oid" = Value::Oid(sources.owner(Some(acl)).0);
        "defaclnamespace" "oid" = Value::Oid(schema);
        "defaclobjtype" "char" = match kind {
            ObjectKind::Table => "r",
            ObjectKind::Schema => "n",
            ObjectKind::Function => "f",
            _ => "S",
        };
        "defaclacl" "text[]" = default_items(sources, schema, *kind, acl);
    }
}
