//! Temporary files for the SQL engine's own sorts and spools, within the same disk budget as those of queries.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use datafusion::execution::disk_manager::DiskManager;
use datafusion::execution::spill_file::{self, SpillWriter};
use quorate_budget::Charge;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::exec::relational::{SpillFile, SpillPurpose};

use crate::error::{from_engine, is_out_of_disk, out_of_disk};

pub(crate) struct TemporaryFile {
    disk: Arc<DiskManager>,
    writer: Box<dyn SpillWriter>,
    reader: File,
    purpose: SpillPurpose,
    /// Dropping it deletes the file and returns its bytes to the budget.
    _file: Arc<dyn spill_file::SpillFile>,
}

impl TemporaryFile {
    pub(crate) fn create(disk: Arc<DiskManager>, purpose: SpillPurpose) -> Result<TemporaryFile, Error> {
        let file = disk.create_tmp_file("sorting").map_err(from_engine)?;
        let path = file.path().ok_or_else(|| Error::internal("a temporary file has no path"))?;
        let reader = File::open(path).map_err(failed("open"))?;
        Ok(TemporaryFile { disk, writer: file.open_writer().map_err(from_engine)?, reader, purpose, _file: file })
    }
}

impl SpillFile for TemporaryFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let share = if self.purpose == SpillPurpose::BulkLoad { 2 } else { 1 };
        if self.disk.used_disk_space() + bytes.len() as u64 > self.disk.max_temp_directory_size() / share {
            return Err(out_of_disk());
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
        if is_out_of_disk(&error) {
            return out_of_disk();
        }
        Error::new(SqlState::IO_ERROR, format!("could not {action} a temporary file: {error}"))
            .with_hint("Check the disk of the data directory, and run the statement again.")
    }
}
