//! `pg_depend`: what goes with what. Tools find the sequence of a column by it.

use super::constraints::{CONSTRAINT, link_of};
use super::relations::{CLASS, DEFAULTS};
use super::{Definition, system_table};
use crate::catalog::{Catalog, Constraint, Table, oids};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&DEPEND];

/// The table of the system that lists it, its OID, and the number of a column of it or 0.
type Object = (&'static Definition, u32, i32);

fn column(table: &Table, id: usize) -> Object {
    (&CLASS, table.id, table.position(id) as i32 + 1)
}

/// What depends, on what, and how: `n`ormally, `a`utomatically dropped with it, or as an `i`nternal part.
fn dependencies(catalog: &Catalog) -> Vec<(Object, Object, &'static str)> {
    let relation = |oid| (&CLASS, oid, 0);
    let mut all = Vec::new();
    for sequence in catalog.sequences() {
        let how = if catalog.identity_of(sequence).is_some() { "i" } else { "a" };
        all.extend(
            sequence
                .owner
                .and_then(|(table, id)| Some((relation(sequence.id), column(catalog.table_by_id(table)?, id), how))),
        );
    }
    for table in catalog.tables() {
        for (number, own) in (1..).zip(&table.columns).filter(|(_, own)| !own.is_identity()) {
            let Some(text) = &own.default else { continue };
            let default = (&DEFAULTS, oids::default(table.id, number), 0);
            all.push((default, column(table, own.id), if own.generated.is_some() { "i" } else { "a" }));
            let drawn = crate::parse::stored::sequences(text).into_iter().filter_map(|name| catalog.sequence(&name));
            all.extend(drawn.map(|sequence| (default, relation(sequence.id), "n")));
        }
    }
    for (table, index) in catalog.indexes().filter(|(_, index)| !index.is_constraint()) {
        let used = table.columns.iter().enumerate().filter(|(position, _)| index.uses(table, *position));
        all.extend(used.map(|(_, used)| (relation(index.id), column(table, used.id), "a")));
    }
    for (table, constraint) in catalog.constraints() {
        let own = (&CONSTRAINT, oids::constraint(constraint.id()), 0);
        all.extend(constraint.columns(table).into_iter().map(|id| (own, column(table, id), "a")));
        if let Constraint::Key(index) = &constraint {
            all.push((relation(index.id), own, "i"));
        }
        if let Some(link) = link_of(catalog, table, &constraint) {
            all.push((own, relation(link.visible_index().0), "n"));
            all.extend(link.key.referenced.iter().map(|id| (own, column(link.parent, *id), "n")));
        }
    }
    all
}

system_table! {
    DEPEND = "pg_catalog"."pg_depend"(2608),
    |sources| dependencies(sources.catalog),
    |(object, referenced, how)| {
        "classid" "oid" = Value::Oid(oids::system_table(object.0.oid));
        "objid" "oid" = Value::Oid(object.1);
        "objsubid" "int4" = object.2;
        "refclassid" "oid" = Value::Oid(oids::system_table(referenced.0.oid));
        "refobjid" "oid" = Value::Oid(referenced.1);
        "refobjsubid" "int4" = referenced.2;
        "deptype" "char" = how;
    }
}
