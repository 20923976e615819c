//! Operators and their families: `pg_operator`, `pg_opfamily` and `pg_amop`.
//!
//! Operators come from the function registry, and families from the rows of `pg_opclass`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use super::extension_members::schema_of_member;
use super::operator_classes::classes;
use super::{Definition, TableContext, system_table};
use crate::catalog::{Composition, OperatorClass, oids};
use crate::error::Error;
use crate::functions::regproc;
use crate::functions::{ListedOperator, listed_operators, support_function};
use crate::parse::ddl::AccessMethod;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&OPERATOR, &FAMILY, &FAMILY_OPERATORS];

/// The families that are not named after their first class.
const FAMILY_NAMES: [(u32, &str); 11] = [
    (434, "datetime_ops"),
    (1970, "float_ops"),
    (1971, "float_ops"),
    (1974, "network_ops"),
    (1975, "network_ops"),
    (1976, "integer_ops"),
    (1977, "integer_ops"),
    (1994, "text_ops"),
    (1995, "text_ops"),
    (3550, "network_ops"),
    (3794, "network_ops"),
];

/// The families whose operators are `~<~` and its kind.
const PATTERN_FAMILIES: [u32; 2] = [2095, 2097];

/// The first OID of the rows of `pg_amop`, as in PostgreSQL.
const FIRST_MEMBER_OID: u32 = 10_000;

/// A row of `pg_operator`.
struct Operator<'a> {
    oid: u32,
    name: &'a str,
    schema: u32,
    owner: u32,
    /// The OIDs of the types of the left and the right operand, and of the result.
    types: [u32; 3],
    built_in: Option<&'static ListedOperator>,
    function: Value,
}

fn operators<'a>(sources: &'a TableContext<'_>) -> Result<Vec<Operator<'a>>, Error> {
    let built_in = listed_operators().iter().filter(|it| it.is_installed(sources.catalog));
    let mut all = Vec::from_iter(built_in.map(|it| Operator {
        oid: it.oid(),
        name: it.name,
        schema: schema_of_member(sources, it.extension),
        owner: oids::USER,
        types: [it.left, it.right, it.result],
        built_in: Some(it),
        function: support_function(""),
    }));
    for it in super::routines::with_operators(sources) {
        if let (Some(Composition::Operator(function)), [left, right]) = (&it.composition, &it.input_oids()[..]) {
            all.push(Operator {
                oid: it.id,
                name: &it.name,
                schema: it.schema.oid(),
                owner: sources.owner(Some(&it.acl)).0,
                types: [*left, *right, it.result.oid()],
                built_in: None,
                function: regproc(sources.context, function.oid)?,
            });
        }
    }
    Ok(all)
}

impl Operator<'_> {
    fn is_built_in_equality(&self) -> bool {
        self.built_in.is_some() && self.name == "="
    }

    fn commutator_and_negator(&self) -> (u32, u32) {
        static LISTED: LazyLock<BTreeSet<u32>> =
            LazyLock::new(|| listed_operators().iter().map(ListedOperator::oid).collect());
        let (commutator, negator) = self.built_in.and_then(ListedOperator::commutator_and_negator).unwrap_or_default();
        (if LISTED.contains(&commutator) { commutator } else { 0 }, negator)
    }
}

system_table! {
    OPERATOR = "pg_catalog"."pg_operator"(2617),
    |sources| operators(sources)?, |operator| {
        "oid" "oid" = Value::Oid(operator.oid);
        "oprname" "name" = operator.name;
        "oprnamespace" "oid" = Value::Oid(operator.schema);
        "oprowner" "oid" = Value::Oid(operator.owner);
        "oprkind" "char" = if operator.types[0] == 0 { "l" } else { "b" };
        "oprcanmerge" "bool" = operator.is_built_in_equality();
        "oprcanhash" "bool" = operator.is_built_in_equality();
        "oprleft" "oid" = Value::Oid(operator.types[0]);
        "oprright" "oid" = Value::Oid(operator.types[1]);
        "oprresult" "oid" = Value::Oid(operator.types[2]);
        "oprcom" "oid" = Value::Oid(operator.commutator_and_negator().0);
        "oprnegate" "oid" = Value::Oid(operator.commutator_and_negator().1);
        "oprcode" "regproc" = operator.function.clone();
        "oprrest" "regproc" = support_function("");
        "oprjoin" "regproc" = support_function("");
    }
}

struct Family {
    /// Its first class.
    class: OperatorClass,
    /// The OIDs of the input types of its classes.
    types: Vec<u32>,
}

/// The families by their OIDs.
fn families(sources: &TableContext<'_>) -> BTreeMap<u32, Family> {
    let mut families = BTreeMap::new();
    for class in classes(sources) {
        families.entry(class.family).or_insert(Family { class, types: Vec::new() }).types.push(class.input);
    }
    families
}

system_table! {
    FAMILY = "pg_catalog"."pg_opfamily"(2753), |sources| families(sources), |(oid, family)| {
        "oid" "oid" = Value::Oid(oid);
        "opfmethod" "oid" = Value::Oid(family.class.method.oid());
        "opfname" "name" =
            FAMILY_NAMES.into_iter().find(|(known, _)| *known == oid).map_or(family.class.name, |it| it.1);
        "opfnamespace" "oid" = Value::Oid(schema_of_member(sources, family.class.extension));
        "opfowner" "oid" = Value::Oid(oids::USER);
    }
}

fn strategy(family: u32, operator: &ListedOperator) -> Option<i16> {
    match operator.name {
        name if name != "=" && PATTERN_FAMILIES.contains(&family) => {
            let name = name.strip_prefix('~')?.strip_suffix('~')?;
            ListedOperator { name, ..*operator }.btree_strategy()
        }
        _ => operator.btree_strategy(),
    }
}

/// The operators of the B-tree families, each with its family and strategy.
fn family_operators(sources: &TableContext<'_>) -> Vec<(u32, &'static ListedOperator, i16)> {
    let mut found = Vec::new();
    for (oid, family) in families(sources).into_iter().filter(|(_, family)| family.class.method == AccessMethod::Btree)
    {
        let operators = listed_operators().iter();
        let own = operators.filter(|it| family.types.contains(&it.left) && family.types.contains(&it.right));
        found.extend(own.filter_map(|operator| Some((oid, operator, strategy(oid, operator)?))));
    }
    found
}

system_table! {
    FAMILY_OPERATORS = "pg_catalog"."pg_amop"(2602),
    |sources| (FIRST_MEMBER_OID..).zip(family_operators(sources)),
    |(oid, (family, operator, strategy))| {
        "oid" "oid" = Value::Oid(oid);
        "amopfamily" "oid" = Value::Oid(family);
        "amoplefttype" "oid" = Value::Oid(operator.left);
        "amoprighttype" "oid" = Value::Oid(operator.right);
        "amopstrategy" "int2" = Value::Int16(strategy);
        "amoppurpose" "char" = "s";
        "amopopr" "oid" = Value::Oid(operator.oid());
        "amopmethod" "oid" = Value::Oid(oids::BTREE);
        "amopsortfamily" "oid" = Value::Oid(0);
    }
}
