//! Temporary files in memory, for tests and simulations.

use std::io;
use std::sync::Arc;

use crate::{SpillFile, SpillSpace};

/// A space whose files are in memory.
pub struct MemorySpace {
    file_capacity: usize,
}

impl MemorySpace {
    /// A space that reports a full disk when a file would exceed this many bytes.
    pub fn with_capacity(file_capacity: usize) -> Arc<dyn SpillSpace> {
        Arc::new(MemorySpace { file_capacity })
    }
}

struct MemoryFile {
    bytes: Vec<u8>,
    capacity: usize,
}

impl SpillSpace for MemorySpace {
    fn create_file(self: Arc<Self>) -> io::Result<Box<dyn SpillFile>> {
        Ok(Box::new(MemoryFile { bytes: Vec::new(), capacity: self.file_capacity }))
    }
}

impl SpillFile for MemoryFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes.len() + bytes.len() > self.capacity {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.bytes.get(offset..));
        io::Read::read_exact(&mut rest.unwrap_or_default(), buffer)
    }
}
