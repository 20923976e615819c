//! Files are named after their tables. Characters that may be special to a file system are percent-encoded.

use std::fs::{self, File};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;

use crate::Error;

/// How rows are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// As COPY does, with a header.
    Csv,
    /// CSV with a byte order mark, in which an apostrophe marks text that a spreadsheet would convert or evaluate.
    SpreadsheetCsv,
    /// Compressed with zstd.
    Parquet,
}

impl Format {
    fn extension(self) -> &'static str {
        match self {
            Format::Csv | Format::SpreadsheetCsv => "csv",
            Format::Parquet => "parquet",
        }
    }
}

pub(crate) fn name(table: &str, format: Format) -> String {
    let spelt = |letter: char| match letter {
        '_' | '-' | ' ' => letter.to_string(),
        _ if letter.is_ascii() && !letter.is_ascii_alphanumeric() => format!("%{:02X}", u32::from(letter)),
        _ => letter.to_string(),
    };
    format!("{}.{}", table.chars().map(spelt).collect::<String>(), format.extension())
}

/// The table and format of a file. The text between the first dot and the extension is ignored, so that a table can
/// have several files.
fn table_of(path: &Path) -> Option<(String, Format)> {
    let extension = path.extension()?.to_ascii_lowercase();
    let format = [Format::Csv, Format::Parquet].into_iter().find(|format| extension == format.extension())?;
    let (stem, _) = path.file_name()?.to_str()?.split_once('.').filter(|(stem, _)| !stem.is_empty())?;
    Some((percent_decode_str(stem).decode_utf8().ok()?.into_owned(), format))
}

/// See [`crate::import`]. `belongs` tells whether a table is the named one, or a partition of it.
pub(crate) fn find(
    from: &Path,
    named: &[String],
    belongs: impl Fn(&str, &str) -> bool,
) -> Result<Vec<(String, PathBuf, Format)>, Error> {
    let invalid = |why: String| Err(Error::Invalid(why).for_file(from));
    let about = |error: std::io::Error| Error::from(error).for_file(from);
    if !fs::metadata(from).map_err(about)?.is_dir() {
        return match (table_of(from), named) {
            (None, _) => invalid("the file name must end with .csv or .parquet".to_owned()),
            (Some((table, format)), []) => Ok(vec![(table, from.to_owned(), format)]),
            (Some((_, format)), [table]) => Ok(vec![(table.clone(), from.to_owned(), format)]),
            _ => invalid("a single file can be imported into only one table".to_owned()),
        };
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(from).map_err(about)? {
        let path = entry.map_err(about)?.path();
        let wanted =
            table_of(&path).filter(|(table, _)| named.is_empty() || named.iter().any(|name| belongs(table, name)));
        found.extend(wanted.map(|(table, format)| (table, path, format)));
    }
    found.sort_by(|one, other| one.1.cmp(&other.1));
    let has_both = |(table, _, format): &&(String, PathBuf, Format)| {
        found.iter().any(|(other, _, other_format)| other == table && other_format != format)
    };
    if let Some((table, ..)) = found.iter().find(has_both) {
        return invalid(format!(
            "table {table:?} has both CSV and Parquet files here; specify the file, or move one away"
        ));
    }
    match named.iter().find(|table| found.iter().all(|(other, ..)| !belongs(other, table))) {
        Some(missing) => invalid(format!("there is no file for table {missing:?}")),
        None if found.is_empty() => invalid("the directory has no .csv or .parquet file".to_owned()),
        None => Ok(found),
    }
}

/// Files that are being written, under names that imports ignore. They are removed when this is dropped.
pub(crate) struct TempFiles {
    directory: PathBuf,
    paths: Vec<PathBuf>,
    temp_paths: Vec<PathBuf>,
    last: Option<File>,
}

impl TempFiles {
    /// Makes the directory, and refuses names that are taken there.
    pub(crate) fn new(directory: &Path, names: impl Iterator<Item = String>) -> Result<TempFiles, Error> {
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
        created.map_err(|error| Error::from(error).for_file(directory))?;
        let paths = Vec::from_iter(names.map(|name| directory.join(name)));
        if let Some(taken) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
            return Err(Error::Invalid("the file already exists; remove it, or choose another directory".into())
                .for_file(taken));
        }
        Ok(TempFiles { directory: directory.to_owned(), paths, temp_paths: Vec::new(), last: None })
    }

    /// Creates the temporary file for this number, and returns it with its final path.
    pub(crate) fn create(&mut self, number: usize) -> Result<(PathBuf, File), Error> {
        let path = self.paths[number].clone();
        let temp_path = path.with_added_extension(format!("{}.part", std::process::id()));
        let about = |error: std::io::Error| Error::from(error).for_file(&path);
        // One is open at a time, however many tables there are.
        self.sync_last()?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(&temp_path).map_err(about)?;
        self.temp_paths.push(temp_path);
        self.last = Some(file.try_clone().map_err(about)?);
        Ok((path, file))
    }

    /// Durably renames all files to their final names.
    pub(crate) fn finish(mut self) -> Result<(), Error> {
        self.sync_last()?;
        for (temp_path, path) in self.temp_paths.iter().zip(&self.paths) {
            fs::rename(temp_path, path).map_err(|error| Error::from(error).for_file(path))?;
        }
        Ok(File::open(&self.directory)?.sync_all()?)
    }

    fn sync_last(&mut self) -> Result<(), Error> {
        Ok(self.last.take().map_or(Ok(()), |file| file.sync_all())?)
    }
}

impl Drop for TempFiles {
    fn drop(&mut self) {
        self.temp_paths.iter().for_each(|temp_path| drop(fs::remove_file(temp_path)));
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn any_table_name_round_trips_through_a_safe_file_name() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let letters = (0..rng.random_range(1..8)).map(|_| "./\\%2F\n\"aä ".chars().choose(&mut rng).unwrap());
            let table: String = letters.collect();
            let path = Path::new("d").join(name(&table, Format::Csv));
            assert_eq!((path.parent(), table_of(&path)), (Some(Path::new("d")), Some((table, Format::Csv))));
        }
        assert_eq!(table_of(Path::new("sale.0001.PARQUET")), Some(("sale".to_owned(), Format::Parquet)));
        assert_eq!(table_of(Path::new("._sale.csv")), None);
    }
}
