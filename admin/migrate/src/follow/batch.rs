//! The net effect of many changes to one table, and the statements that bring it about in the target.
//!
//! Each stored row that was changed is deleted, and its last version is then inserted. A batch thus takes a few
//! statements however many changes it has, and no intermediate state can violate a unique constraint.

use std::collections::HashMap;

use quorate_replication::Malformed;
use quorate_replication::pgoutput::{Cell, Change};

use super::catalog::StoredTable;
use crate::error::Error;
use crate::rows::{refused_row, shortened};
use crate::session::{Session, identifier, literal};

/// The keys in one DELETE.
const KEYS_PER_DELETE: usize = 1000;

/// The values that identify a row, as a line of COPY's text format without its end.
type Key = Vec<u8>;

/// A row that is to be inserted.
struct NewRow {
    cells: Vec<Cell>,
    /// The stored row that has its unchanged values.
    origin: Option<Key>,
}

/// A column of a unique key.
struct KeyColumn {
    position: usize,
    /// The type to which its texts are cast.
    base_type: String,
    equality: String,
}

pub(super) struct Batch {
    /// Qualified and quoted, like the columns.
    table: String,
    columns: Vec<String>,
    /// Without a unique key, a row is identified by all its values.
    unique_key: Vec<KeyColumn>,
    /// The stored rows to delete: the values of a key, and the number of rows with it.
    deleted: HashMap<Key, (Vec<Cell>, usize)>,
    inserted: HashMap<Key, Vec<NewRow>>,
}

fn write_cell(cell: &Cell, line: &mut Vec<u8>) {
    let Cell::Text(text) = cell else { return line.extend(b"\\N") };
    for byte in text {
        match b"\\\x08\x0C\n\r\t\x0B".iter().position(|special| special == byte) {
            Some(at) => line.extend([b'\\', b"\\bfnrtv"[at]]),
            None => line.push(*byte),
        }
    }
}

fn line_of(cells: &[Cell]) -> Key {
    let mut line = Vec::new();
    for cell in cells {
        write_cell(cell, &mut line);
        line.push(b'\t');
    }
    line.pop();
    line
}

fn fields(line: &[u8]) -> Vec<&[u8]> {
    line.strip_suffix(b"\n").unwrap_or(line).split(|byte| *byte == b'\t').collect()
}

/// An array of texts as a literal.
fn array_of<'a>(cells: impl Iterator<Item = &'a Cell>) -> String {
    let element = |cell: &Cell| match cell {
        Cell::Text(text) => format!("\"{}\"", String::from_utf8_lossy(text).replace('\\', r"\\").replace('"', "\\\"")),
        _ => "NULL".to_owned(),
    };
    format!("{}::pg_catalog.text[]", literal(&format!("{{{}}}", Vec::from_iter(cells.map(element)).join(","))))
}

/// Replaces unchanged values by those of an earlier version of the row, where that has them.
fn fill(cells: &mut [Cell], earlier: &[Cell]) {
    for (cell, earlier) in cells.iter_mut().zip(earlier) {
        // The old row of a change has NULL outside its identity, and an unchanged value is never NULL.
        if *cell == Cell::Unchanged && *earlier != Cell::Null {
            *cell = earlier.clone();
        }
    }
}

impl Batch {
    /// For changes with these `columns`. `identity` is the source's replica identity, or `None` for the whole row.
    /// Returns `None` if the target's `table` lacks a column.
    pub(super) fn new(table: &StoredTable, columns: &[&str], identity: Option<&[&str]>) -> Option<Batch> {
        let stored = columns.iter().map(|name| table.column(name)).collect::<Option<Vec<_>>>()?;
        let key = identity.map_or_else(|| table.primary_key(), <[_]>::to_vec);
        let key_column = |name: &&str| {
            let position = columns.iter().position(|column| column == name)?;
            let column = stored[position];
            Some(KeyColumn { position, base_type: column.base_type.clone(), equality: column.equality.clone() })
        };
        Some(Batch {
            table: table.name.clone(),
            columns: columns.iter().map(|name| identifier(name)).collect(),
            // A generated column of the primary key is not sent.
            unique_key: key.iter().map(key_column).collect::<Option<_>>().unwrap_or_default(),
            deleted: HashMap::new(),
            inserted: HashMap::new(),
        })
    }

    pub(super) fn table(&self) -> &str {
        &self.table
    }

    fn key_cells(&self, row: &[Cell]) -> Result<Vec<Cell>, Malformed> {
        if row.len() != self.columns.len() {
            return Err(Malformed);
        }
        let cells = match self.unique_key.is_empty() {
            true => row.to_vec(),
            false => self.unique_key.iter().map(|column| row[column.position].clone()).collect(),
        };
        if cells.contains(&Cell::Unchanged) { Err(Malformed) } else { Ok(cells) }
    }

    /// Removes a row, and returns its version in this batch, or else a reference to the stored one.
    fn remove(&mut self, row: &[Cell]) -> Result<NewRow, Malformed> {
        let cells = self.key_cells(row)?;
        let key = line_of(&cells);
        if let Some(version) = self.inserted.get_mut(&key).and_then(Vec::pop) {
            return Ok(version);
        }
        self.deleted.entry(key.clone()).or_insert((cells, 0)).1 += 1;
        Ok(NewRow { cells: Vec::new(), origin: Some(key) })
    }

    pub(super) fn add(&mut self, change: Change) -> Result<(), Malformed> {
        let row = match change {
            Change::Insert { new } => NewRow { cells: new, origin: None },
            Change::Delete { old } => return self.remove(&old).map(drop),
            Change::Update { old, mut new } => {
                let earlier = self.remove(old.as_ref().unwrap_or(&new))?;
                fill(&mut new, &old.unwrap_or_default());
                fill(&mut new, &earlier.cells);
                NewRow { cells: new, origin: earlier.origin }
            }
        };
        self.inserted.entry(line_of(&self.key_cells(&row.cells)?)).or_default().push(row);
        Ok(())
    }

    /// Writes the batch in the target's open transaction, and empties it. The session has the default search path.
    pub(super) async fn flush(&mut self, target: &mut Session) -> Result<(), Error> {
        let rows = Vec::from_iter(std::mem::take(&mut self.inserted).into_values().flatten());
        let stored = if self.deleted.is_empty() {
            Ok(HashMap::new())
        } else if self.unique_key.is_empty() {
            self.delete_by_values(target).await.map(|()| HashMap::new())
        } else {
            self.delete_by_key(&rows, target).await
        };
        let stored = stored.map_err(|error| self.refused(error, &[]))?;
        if let Some((key, _)) = self.deleted.drain().find(|(_, (_, missing))| *missing > 0) {
            let key = shortened(&key).replace('\t', ", ");
            let cause = format!(
                "the row ({key}) was changed in the source, but the copy lacks it. No other client may write to \
                 the copy"
            );
            return Err(Error::TableDiffers { table: self.table.clone(), cause });
        }
        if rows.is_empty() { Ok(()) } else { self.insert(&copy_data(&rows, &stored)?, target).await }
    }

    /// Runs the statements of an update, in a transaction that the caller rolls back. `row` is a stored row, if any.
    pub(super) async fn try_update(mut self, row: Option<Vec<Cell>>, target: &mut Session) -> Result<(), Error> {
        match row {
            // Deleting it would scan the table.
            Some(new) if self.unique_key.is_empty() => self.add(Change::Insert { new })?,
            Some(new) => self.add(Change::Update { old: None, new })?,
            None => {
                if !self.unique_key.is_empty() {
                    self.remove(&vec![Cell::Null; self.columns.len()])?;
                    self.delete_by_key(&[], target).await?;
                }
                return self.insert(&[], target).await;
            }
        }
        self.flush(target).await
    }

    async fn insert(&self, data: &[u8], target: &mut Session) -> Result<(), Error> {
        let columns = if self.columns.is_empty() { String::new() } else { format!("({})", self.columns.join(", ")) };
        let copy = format!("COPY {} {columns} FROM STDIN", self.table);
        target.execute(&copy, Some(data)).await.map(drop).map_err(|error| self.refused(error, data))
    }

    /// Adds the table to a lasting error, and the row if the error names one in the `data` of a COPY.
    fn refused(&self, error: Error, data: &[u8]) -> Error {
        if error.is_temporary() {
            return error;
        }
        let describe = |row: &[u8]| {
            let fields = fields(row);
            let key = self.unique_key.iter().filter_map(|column| fields.get(column.position));
            let values = match self.unique_key.is_empty() {
                true => shortened(row).replace('\t', ", "),
                false => Vec::from_iter(key.map(|value| shortened(value))).join(", "),
            };
            format!(", row ({values})")
        };
        let row = refused_row(&error, data).map(describe).unwrap_or_default();
        Error::ChangeRefused { table: self.table.clone(), row, cause: Box::new(error) }
    }

    /// Returns the deleted rows, with only those values that `rows` lack.
    ///
    /// A join with arrays is one lookup for each key on both servers, however many columns the key has.
    async fn delete_by_key(&mut self, rows: &[NewRow], target: &mut Session) -> Result<HashMap<Key, Vec<u8>>, Error> {
        let is_wanted = |at: usize| rows.iter().any(|row| row.cells[at] == Cell::Unchanged);
        let returned = |(at, name)| if is_wanted(at) { format!("stored.{name}, ") } else { "NULL, ".to_owned() };
        let returned = String::from_iter(self.columns.iter().enumerate().map(returned));
        let condition = |(at, KeyColumn { position, base_type, equality }): (usize, &KeyColumn)| {
            format!("stored.{} {equality} wanted.key{at}::{base_type}", self.columns[*position])
        };
        let condition = Vec::from_iter(self.unique_key.iter().enumerate().map(condition)).join(" AND ");
        let names = String::from_iter((0..self.unique_key.len()).map(|at| format!(", key{at}")));
        let mut stored = HashMap::new();
        for chunk in Vec::from_iter(&mut self.deleted).chunks_mut(KEYS_PER_DELETE) {
            let numbers = Vec::from_iter((0..chunk.len()).map(|number| number.to_string())).join(",");
            let array = |at: usize| array_of(chunk.iter().map(|(_, (cells, _))| &cells[at]));
            let arrays = Vec::from_iter((0..self.unique_key.len()).map(array)).join(", ");
            let delete = format!(
                "DELETE FROM ONLY {} AS stored USING unnest('{{{numbers}}}'::int[], {arrays}) \
                 AS wanted (number{names}) WHERE {condition} RETURNING {returned}wanted.number",
                self.table
            );
            target.send(&format!("COPY ({delete}) TO STDOUT")).await?;
            while let Some(line) = target.next_copy_row().await? {
                let number = fields(&line).pop().and_then(|field| str::from_utf8(field).ok()?.parse::<usize>().ok());
                let (key, (_, missing)) = number.and_then(|number| chunk.get_mut(number)).ok_or(Malformed)?;
                *missing = missing.saturating_sub(1);
                stored.insert((*key).clone(), line.to_vec());
            }
        }
        Ok(stored)
    }

    /// Scans the table, and compares values as text: some types have no equality, and in others it ignores details.
    async fn delete_by_values(&mut self, target: &mut Session) -> Result<(), Error> {
        let (columns, mut addresses) = (String::from_iter(self.columns.iter().map(|it| format!(", {it}"))), Vec::new());
        target.use_empty_search_path().await?;
        target.send(&format!("COPY (SELECT ctid{columns} FROM ONLY {}) TO STDOUT", self.table)).await?;
        while let Some(line) = target.next_copy_row().await? {
            let fields = fields(&line);
            if let Some((_, missing @ 1..)) = self.deleted.get_mut(&fields[1..].join(&b'\t')) {
                *missing -= 1;
                addresses.push(literal(&String::from_utf8_lossy(fields[0])));
            }
        }
        target.use_default_search_path().await?;
        for chunk in addresses.chunks(KEYS_PER_DELETE) {
            target.query(&format!("DELETE FROM ONLY {} WHERE ctid IN ({})", self.table, chunk.join(", "))).await?;
        }
        Ok(())
    }
}

/// The rows in COPY's text format. Their unchanged values come from the `stored` lines.
fn copy_data(rows: &[NewRow], stored: &HashMap<Key, Vec<u8>>) -> Result<Vec<u8>, Malformed> {
    let mut data = Vec::new();
    for row in rows {
        let earlier = row.origin.as_ref().and_then(|key| stored.get(key)).map(|line| fields(line)).unwrap_or_default();
        for (at, cell) in row.cells.iter().enumerate() {
            data.extend((at > 0).then_some(b'\t'));
            match cell {
                Cell::Unchanged => data.extend(*earlier.get(at).ok_or(Malformed)?),
                cell => write_cell(cell, &mut data),
            }
        }
        data.push(b'\n');
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn text(text: impl ToString) -> Cell {
        Cell::Text(text.to_string().into())
    }

    fn batch_with_key() -> Batch {
        Batch {
            table: "t".to_owned(),
            columns: vec![String::new(); 2],
            unique_key: vec![KeyColumn { position: 0, base_type: String::new(), equality: String::new() }],
            deleted: HashMap::new(),
            inserted: HashMap::new(),
        }
    }

    #[test]
    fn special_characters_are_escaped_as_copy_does() {
        assert_eq!(line_of(&[text("a\\\t\n\x0B"), Cell::Null, text("")]), b"a\\\\\\t\\n\\v\t\\N\t");
    }

    #[test]
    fn a_batch_has_the_effect_of_its_changes() {
        let mut random = StdRng::seed_from_u64(2);
        let lines = |table: &BTreeMap<u8, u32>| {
            HashMap::from_iter(table.iter().map(|(id, n)| (line_of(&[text(id)]), line_of(&[text(id), text(n)]))))
        };
        let mut table = BTreeMap::new();
        for _ in 0..500 {
            let (stored, mut batch) = (lines(&table), batch_with_key());
            for _ in 0..random.random_range(0..12) {
                let (id, other, n) = (random.random_range(0..6), random.random_range(0..6), random.random());
                let old = vec![text(id), Cell::Null];
                let change = match table.remove(&id) {
                    None => {
                        table.insert(id, n);
                        Change::Insert { new: vec![text(id), text(n)] }
                    }
                    Some(_) if n % 4 == 0 => Change::Delete { old },
                    Some(kept) => {
                        let to = if table.contains_key(&other) { id } else { other };
                        table.insert(to, if n % 4 == 1 { n } else { kept });
                        let new = vec![text(to), if n % 4 == 1 { text(n) } else { Cell::Unchanged }];
                        Change::Update { old: (to != id).then_some(old), new }
                    }
                };
                batch.add(change).unwrap();
            }
            assert!(batch.deleted.iter().all(|(key, (_, count))| stored.contains_key(key) && *count == 1));
            let data = copy_data(&Vec::from_iter(batch.inserted.into_values().flatten()), &stored).unwrap();
            let kept = stored.iter().filter(|(key, _)| !batch.deleted.contains_key(*key)).map(|(_, line)| &line[..]);
            let mut found = Vec::from_iter(kept.chain(data.split(|byte| *byte == b'\n').filter(|it| !it.is_empty())));
            let mut expected = Vec::from_iter(lines(&table).into_values());
            found.sort_unstable();
            expected.sort_unstable();
            assert_eq!(found, expected);
        }
    }
}
