//! Saves the rows that a superseded primary never shipped, as one CSV file for each table.
//!
//! The grid reverts those rows next, so each export gets a new directory, and is on disk when it returns.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use quorate_proto::admin as pb;

use super::standby::{request, send};
use super::{SCAN_TIMEOUT, note};
use crate::client::{Failure, Grid};
use crate::printable;

/// File systems allow 255 bytes in a name.
const NAME_BYTES_MAX: usize = 200;

/// A name without characters that have a meaning in paths. Different names stay different.
fn escaped(name: &str) -> String {
    let escape = |letter: char| match letter.is_alphanumeric() || "_-.".contains(letter) {
        true => letter.to_string(),
        false => format!("%{:X}%", u32::from(letter)),
    };
    let escaped: String = name.chars().map(escape).collect();
    if escaped.len() <= NAME_BYTES_MAX {
        return escaped;
    }
    let start: String = escaped.chars().take(NAME_BYTES_MAX / 4).collect();
    format!("{start}-{:016x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(name))
}

fn file_of(directory: &Path, table: &str) -> PathBuf {
    directory.join(format!("{}.csv", escaped(table)))
}

fn append(directory: &Path, rows: &pb::UnshippedRows, is_first: bool) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).create_new(is_first).open(file_of(directory, &rows.table))?;
    if is_first {
        file.write_all(rows.header.as_bytes())?;
    }
    file.write_all(rows.csv.as_bytes())
}

pub(super) async fn export(grid: &Grid, database: &str, parent: &Path) -> Result<(), Failure> {
    let time = chrono::Utc::now().format("%Y%m%dT%H%M%S%.3fZ");
    let directory = parent.join(format!("{}-{time}", escaped(database)));
    let failed = |error: io::Error| {
        Failure::Other(format!("cannot write to {}: {error}; the database is unchanged", directory.display()))
    };
    fs::create_dir_all(parent).and_then(|()| DirBuilder::new().mode(0o700).create(&directory)).map_err(failed)?;
    let (grid, mut counts, mut cursor) = (grid.unescaped(), BTreeMap::<String, u64>::new(), Vec::new());
    loop {
        let page = send(&grid, pb::DbStandbyRequest { cursor, ..request(database, "export") }, SCAN_TIMEOUT).await?;
        page.notes.iter().for_each(|text| note(&printable::text(text)));
        for rows in page.unshipped {
            append(&directory, &rows, !counts.contains_key(&rows.table)).map_err(failed)?;
            *counts.entry(rows.table).or_default() += rows.rows;
        }
        cursor = page.cursor;
        if cursor.is_empty() {
            break;
        }
    }
    let mut paths = counts.keys().map(|table| file_of(&directory, table)).chain([directory.clone(), parent.to_owned()]);
    paths.try_for_each(|path| File::open(path)?.sync_all()).map_err(failed)?;
    let total: u64 = counts.values().sum();
    note(&printable::text(&format!("Unshipped rows saved in {}: {total}", directory.display())));
    counts.iter().for_each(|(table, rows)| note(&printable::text(&format!("  {table}: {rows}"))));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_name_cannot_leave_the_directory() {
        assert_eq!(file_of(Path::new("out"), "../a/b%"), Path::new("out/..%2F%a%2F%b%25%.csv"));
        assert_eq!(file_of(Path::new("out"), "shop.größe"), Path::new("out/shop.größe.csv"));
    }

    #[test]
    fn long_names_fit_a_file_system_and_stay_different() {
        let [first, second] = ["a", "b"].map(|last| escaped(&("/".repeat(120) + last)));
        assert!(first.len() <= NAME_BYTES_MAX && first != second, "{first}");
    }
}
