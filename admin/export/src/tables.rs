//! Reads table definitions from the catalog.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::Error;

/// A column that is not generated.
#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    /// The underlying type of a domain; otherwise `type_oid`.
    pub(crate) base_oid: u32,
    pub(crate) is_not_null: bool,
    /// PostgreSQL's `atttypmod`.
    pub(crate) modifier: i32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    oid: u32,
    /// As operators and file names spell it: `schema.table`, or the table alone in `public`.
    pub(crate) name: String,
    /// Qualified and quoted, so that the search path does not matter.
    pub(crate) sql_name: String,
    pub(crate) columns: Vec<Column>,
    /// The tables that its foreign keys reference.
    parents: Vec<u32>,
    /// A partitioned table stores no rows itself.
    is_partitioned: bool,
    /// The OIDs and names of the partitioned tables above it.
    ancestors: Vec<(u32, String)>,
}

/// Quotes any name as a SQL identifier.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// All tables, including partitioned ones.
pub(crate) async fn read(client: &Client) -> Result<Vec<Table>, Error> {
    let columns =
        "SELECT c.oid, c.relname::text, a.attname::text, a.atttypid, a.atttypmod, n.nspname::text, a.attnotnull,
        c.relkind = 'p'
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid
        WHERE n.nspname NOT IN ('pg_catalog', 'information_schema') AND (c.relkind = 'r' OR c.relkind = 'p')
        AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated <> 's' ORDER BY a.attnum";
    let mut domains = BTreeMap::<u32, u32>::new();
    for row in client.query("SELECT oid, typbasetype FROM pg_type WHERE typtype = 'd'", &[]).await? {
        domains.insert(row.try_get(0)?, row.try_get(1)?);
    }
    let mut tables = BTreeMap::<u32, Table>::new();
    for row in client.query(columns, &[]).await? {
        let table = tables.entry(row.try_get(0)?).or_default();
        let (schema, name): (&str, &str) = (row.try_get(5)?, row.try_get(1)?);
        (table.oid, table.sql_name) = (row.try_get(0)?, format!("{}.{}", quoted(schema), quoted(name)));
        table.name = if schema == "public" { name.to_owned() } else { format!("{schema}.{name}") };
        table.is_partitioned = row.try_get(7)?;
        let type_oid = row.try_get(3)?;
        table.columns.push(Column {
            name: row.try_get(2)?,
            type_oid,
            base_oid: std::iter::successors(Some(type_oid), |oid| domains.get(oid).copied()).last().unwrap_or(type_oid),
            is_not_null: row.try_get(6)?,
            modifier: row.try_get(4)?,
        });
    }
    for row in client.query("SELECT conrelid, confrelid FROM pg_constraint WHERE contype = 'f'", &[]).await? {
        let (child, parent): (u32, u32) = (row.try_get(0)?, row.try_get(1)?);
        tables.entry(child).and_modify(|table| table.parents.push(parent));
    }
    let mut above = BTreeMap::<u32, (u32, String)>::new();
    if tables.values().any(|table| table.is_partitioned) {
        for row in client.query("SELECT inhrelid, inhparent FROM pg_inherits", &[]).await? {
            let (partition, parent): (u32, u32) = (row.try_get(0)?, row.try_get(1)?);
            let partitioned = tables.get(&parent).filter(|table| table.is_partitioned);
            above.extend(partitioned.map(|table| (partition, (parent, table.name.clone()))));
        }
    }
    for table in tables.values_mut() {
        table.ancestors = std::iter::successors(above.get(&table.oid), |(oid, _)| above.get(oid)).cloned().collect();
    }
    Ok(tables.into_values().collect())
}

/// The tables to export: the named ones or all, with each partitioned table replaced by its leaf partitions.
pub(crate) fn leaves(all: Vec<Table>, named: &[String]) -> Result<Vec<Table>, Error> {
    let is_wanted = |table: &Table| named.is_empty() || named.iter().any(|name| table.belongs_to(name));
    let mut tables = select(all, named, is_wanted)?;
    tables.retain(|table| !table.is_partitioned);
    Ok(tables)
}

/// The wanted tables, sorted by name. All that are `named` must be among them.
pub(crate) fn select(
    mut tables: Vec<Table>,
    named: &[String],
    is_wanted: impl Fn(&Table) -> bool,
) -> Result<Vec<Table>, Error> {
    tables.retain(is_wanted);
    tables.sort_by(|one, other| one.name.cmp(&other.name));
    if let Some([one, other]) = tables.windows(2).find(|pair| pair[0].name == pair[1].name) {
        let (name, one, other) = (&one.name, &one.sql_name, &other.sql_name);
        return Err(Error::Invalid(format!("{name:?} means both table {one} and table {other}; rename one of them")));
    }
    match named.iter().find(|name| tables.iter().all(|table| table.name != **name)) {
        Some(missing) => Err(Error::Invalid(format!("the database has no table {missing:?}"))),
        None => Ok(tables),
    }
}

/// Orders parents before their children, as far as cycles allow.
pub(crate) fn parents_first(mut left: Vec<Table>) -> Vec<Table> {
    let (mut ordered, mut waiting) = (Vec::new(), BTreeSet::from_iter(left.iter().map(|table| table.oid)));
    while !left.is_empty() {
        let is_free =
            |table: &Table| table.parents.iter().all(|parent| *parent == table.oid || !waiting.contains(parent));
        let next = left.remove(left.iter().position(is_free).unwrap_or(0));
        waiting.remove(&next.oid);
        ordered.push(next);
    }
    ordered
}

impl Table {
    /// Whether it is the table with this name, or one of its partitions.
    pub(crate) fn belongs_to(&self, name: &str) -> bool {
        self.name == name || self.ancestors.iter().any(|(_, ancestor)| ancestor == name)
    }

    /// The column that a file means. Other tools change the case of names, pad them, or write spaces for underscores.
    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        let fold = |name: &str| name.trim().to_lowercase().replace([' ', '-'], "_");
        let find = |is_meant: &dyn Fn(&str) -> bool| self.columns.iter().find(|column| is_meant(&column.name));
        find(&|own| own == name).or_else(|| find(&|own| own.eq_ignore_ascii_case(name.trim()))).or_else(|| {
            let folded = fold(name);
            find(&|own| fold(own) == folded)
        })
    }

    /// The type of the column that a file means.
    pub(crate) fn type_of(&self, name: &str) -> Option<Type> {
        Type::from_oid(self.column(name)?.base_oid)
    }

    #[cfg(test)]
    pub(crate) fn with_columns(columns: &[(&str, Type)]) -> Table {
        let column = |(name, ty): &(&str, Type)| Column {
            name: (*name).to_owned(),
            type_oid: ty.oid(),
            base_oid: ty.oid(),
            is_not_null: false,
            modifier: -1,
        };
        Table { columns: columns.iter().map(column).collect(), ..Table::default() }
    }

    /// Advances the sequences that its columns own, or those of the partitioned tables above it, past its values.
    pub(crate) async fn advance_sequences(&self, client: &Client) -> Result<(), Error> {
        let owned = "SELECT s.seqrelid::regclass::text, a.attname::text, s.seqincrement > 0, s.seqmin, s.seqmax
            FROM pg_sequence s JOIN pg_depend d ON d.objid = s.seqrelid JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
            WHERE d.refobjid = $1 AND d.deptype IN ('a', 'i') AND a.atttypid IN (20, 21, 23)";
        let mut sequences = client.query(owned, &[&self.oid]).await?;
        for (ancestor, _) in &self.ancestors {
            sequences.extend(client.query(owned, &[ancestor]).await?);
        }
        for row in sequences {
            let (sequence, column): (&str, _) = (row.try_get(0)?, quoted(row.try_get(1)?));
            let (furthest, beyond) = if row.try_get(2)? { ("max", "greatest") } else { ("min", "least") };
            let (table, least, most): (_, i64, i64) = (&self.sql_name, row.try_get(3)?, row.try_get(4)?);
            let taken =
                format!("SELECT {furthest}({column}) AS n FROM {table} WHERE {column} BETWEEN {least} AND {most}");
            // Even if the sequence is already beyond them, the ranges that gateways have cached may not be.
            let advance = format!(
                "SELECT setval($1::text, {beyond}(n, last_value)) FROM ({taken}) AS taken, {sequence} WHERE n IS NOT NULL"
            );
            client.execute(&advance, &[&sequence]).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partitioned_table_is_exported_through_its_leaves() {
        let table = |name: &str, is_partitioned: bool, ancestors: &[&str]| Table {
            name: name.to_owned(),
            is_partitioned,
            ancestors: ancestors.iter().map(|name| (0, (*name).to_owned())).collect(),
            ..Table::default()
        };
        let all = vec![
            table("sale", true, &[]),
            table("new", true, &["sale"]),
            table("may", false, &["new", "sale"]),
            table("old", false, &["sale"]),
            table("shop", false, &[]),
        ];
        let names = |named: &[String]| {
            Vec::from_iter(leaves(all.clone(), named).unwrap().into_iter().map(|table| table.name)).join(" ")
        };
        assert_eq!(names(&[]), "may old shop");
        assert_eq!(names(&["sale".to_owned()]), "may old");
        assert_eq!(names(&["new".to_owned(), "may".to_owned()]), "may");
    }
}
