//! Row-level security policies: `pg_policy` and `pg_policies`.

use super::{Definition, TableContext, array, system_table};
use crate::catalog::{Policy, PolicyCondition, Table};
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&POLICY, &POLICIES];

fn policies<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = (&'a Table, &'a Policy)> + use<'a> {
    sources.tables().flat_map(|table| table.policies.iter().map(move |policy| (&**table, policy)))
}

fn printed(sources: &TableContext<'_>, table: &Table, condition: &PolicyCondition) -> String {
    sources.context.policy_definition(table, condition).unwrap_or_else(|| format!("({})", condition.text))
}

/// 0 stands for PUBLIC.
fn role_oids(sources: &TableContext<'_>, policy: &Policy) -> Value {
    let oids = policy.roles.iter().map(|role| sources.rights.displayed_owner(Some(role)).0);
    array(Type::Oid, oids.chain(policy.roles.is_empty().then_some(0)).map(Value::Oid))
}

fn role_names(policy: &Policy) -> Value {
    let names = policy.roles.iter().map(String::as_str).chain(policy.roles.is_empty().then_some("public"));
    array(Type::Name, std::collections::BTreeSet::from_iter(names).into_iter().map(Value::from))
}

system_table! {
    POLICY = "pg_catalog"."pg_policy"(3256, PerObject(1)),
    |sources| policies(sources),
    |(table, policy)| {
        "oid" "oid" by Oid = Value::Oid(policy.id);
        "polname" "name" = policy.name.as_str();
        "polrelid" "oid" by OwnerOid = Value::Oid(table.id);
        "polcmd" "char" = ["*", "r", "a", "w", "d"][policy.command as usize];
        "polpermissive" "bool" = policy.is_permissive;
        "polroles" "oid[]" = role_oids(sources, policy);
        "polqual" "text" = policy.using.as_ref().map(|it| printed(sources, table, it));
        "polwithcheck" "text" = policy.check.as_ref().map(|it| printed(sources, table, it));
    }
}

system_table! {
    POLICIES = "pg_catalog"."pg_policies"(12018, PerObject(1)),
    |sources| policies(sources),
    |(table, policy)| {
        "schemaname" "name" by SchemaName = &*table.schema.name;
        "tablename" "name" by OwnerName = table.name.as_str();
        "policyname" "name" = policy.name.as_str();
        "permissive" "text" = if policy.is_permissive { "PERMISSIVE" } else { "RESTRICTIVE" };
        "roles" "name[]" = role_names(policy);
        "cmd" "text" = policy.command.word();
        "qual" "text" = policy.using.as_ref().map(|it| printed(sources, table, it));
        "with_check" "text" = policy.check.as_ref().map(|it| printed(sources, table, it));
    }
}
