//! `pg_shdepend`: the roles that own the objects of the session's database, hold privileges on them, or are named by
//! their policies.

use std::collections::BTreeSet;

use super::dependencies::{Identity, identity, whole};
use super::roles::{AUTHID, DEFAULT_ACL, defaults};
use super::{Definition, TableContext, system_table};
use crate::catalog::{Acl, Address, Object, Part, Schema, oids};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&SHARED_DEPEND];

/// Each object with a role and the `deptype`. PostgreSQL records no dependency on its built-in roles.
fn role_dependencies(sources: &TableContext<'_>) -> BTreeSet<(Identity, u32, &'static str)> {
    let oid = |role: &str| sources.rights.displayed_owner(Some(role)).0;
    let of_acl = |acl: &Acl, at: &dyn Fn(Option<usize>) -> Identity| {
        let owner = sources.owner(Some(acl)).0;
        let named =
            acl.grants.iter().flat_map(|it| it.grantee.iter().chain(&it.grantor).map(|role| (it.column, oid(role))));
        let others = named.filter(|(_, role)| *role != owner).map(|(column, role)| (at(column), role, "a"));
        Vec::from_iter(others.chain([(at(None), owner, "o")]))
    };
    let mut rows = BTreeSet::new();
    for object in sources.objects() {
        let part = |part| identity(sources.catalog, Address { object: object.id(), part });
        let mut found = of_acl(object.acl(), &|column| part(column.map_or(Part::Whole, Part::Column)));
        // The initial schema belongs to `pg_database_owner`.
        found.retain(|(.., kind)| object.id() != Schema::INITIAL || *kind != "o");
        rows.extend(found);
        if let Object::Table(table) = object {
            for policy in &table.policies {
                rows.extend(policy.roles.iter().map(|role| (part(Part::Policy(policy.id)), oid(role), "r")));
            }
        }
    }
    for (id, (_, (_, acl))) in defaults(sources) {
        rows.extend(of_acl(acl, &|_| whole(&DEFAULT_ACL, id)));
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
        "refclassid" "oid" = Value::Oid(AUTHID.class());
        "refobjid" "oid" = Value::Oid(role);
        "deptype" "char" = kind;
    }
}
