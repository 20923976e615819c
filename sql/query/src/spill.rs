//! Temporary files for the SQL engine's own sorts, within the same disk budget as those of queries.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use datafusion::execution::disk_manager::DiskManager;
use datafusion::execution::spill_file::{self, SpillWriter};
use quorate_budget::Charge;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::exec::relational::SpillFile;

use crate::error::from_engine;

pub(crate) struct TemporaryFile {
    disk: Arc<DiskManager>,
    writer: Box<dyn SpillWriter>,
    reader: File,
    /// Dropping it deletes the file and returns its bytes to the budget.
    _file: Arc<dyn spill_file::SpillFile>,
}

impl TemporaryFile {
    pub(crate) fn create(disk: Arc<DiskManager>) -> Result<TemporaryFile, Error> {
        let file = disk.create_tmp_file("sorting").map_err(from_engine)?;
        let path = file.path().ok_or_else(|| Error::internal("a temporary file has no path"))?;
        let reader = File::open(path).map_err(failed("open"))?;
        Ok(TemporaryFile { disk, writer: file.open_writer().map_err(from_engine)?, reader, _file: file })
    }
}

impl SpillFile for TemporaryFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        // The other half is for storing the sorted records, and for queries, which fail if they cannot spill.
        if self.disk.used_disk_space() + bytes.len() as u64 > self.disk.max_temp_directory_size() / 2 {
            return Err(Error::new(SqlState::DISK_FULL, "not enough disk space for the temporary file of a sort"));
        }
        self.writer.write_all(bytes).map_err(failed("write"))?;
        Charge::current().add_spilled(bytes.len() as u64);
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Error> {
        self.reader.read_exact_at(buffer, offset).map_err(failed("read"))
    }
}

fn failed(action: &str) -> impl FnOnce(std::io::Error) -> Error {
    move |error| {
        Error::new(SqlState::IO_ERROR, format!("could not {action} a temporary file: {error}"))
            .with_hint("Check the disk of the data directory, and run the statement again.")
    }
}
