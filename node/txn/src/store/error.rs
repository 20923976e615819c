//! The error of a store and of the key-value engines below it.

use std::path::PathBuf;

use quorate_levels::NEWEST_LEVEL;

/// Why a store cannot be used. The element is then repaired from its peers, and never continues with partial data.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// There is no store where one was expected.
    #[error("there is no element store at {0}")]
    Missing(PathBuf),
    /// The directory holds something else.
    #[error("{path} is not an element store: {cause}")]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// What was found.
        cause: String,
    },
    /// The store was written by another version.
    #[error("the element store {path} has format version {found}, this program reads versions up to {NEWEST_LEVEL}")]
    Version {
        /// The directory.
        path: PathBuf,
        /// The version found.
        found: u32,
    },
    /// A file is damaged, or reading or writing failed; the cause names the file where RocksDB knows it.
    #[error("the element store {path} is damaged or unusable: {cause}")]
    Damaged {
        /// The directory or file.
        path: PathBuf,
        /// What is wrong.
        cause: String,
    },
    /// A record does not follow its format.
    #[error("the element store {path} is damaged: a record of {family} cannot be decoded")]
    Record {
        /// The directory.
        path: PathBuf,
        /// The column family.
        family: &'static str,
    },
    /// This kind of store does not support the operation.
    #[error("{0}")]
    Unsupported(&'static str),
}

impl StoreError {
    /// Whether the files are missing or corrupt, so that only a copy from another element can restore them. Other
    /// failures, such as permissions, a full disk or another process, must not lead to their deletion.
    pub fn is_loss(&self) -> bool {
        match self {
            StoreError::Missing(_) | StoreError::Foreign { .. } => true,
            StoreError::Damaged { cause, .. } if cause.contains("No such file") => true,
            other => other.is_corruption(),
        }
    }

    /// Whether a file exists, but its contents are damaged.
    pub fn is_corruption(&self) -> bool {
        match self {
            StoreError::Record { .. } => true,
            // Matches RocksDB's messages. It also reports any system error while opening a table as corruption; of
            // these, only EIO says anything about the file.
            StoreError::Damaged { cause, .. } if cause.contains("IO error") => {
                cause.contains("Input/output error") && (cause.contains("Corruption") || cause.contains("pread"))
            }
            StoreError::Damaged { cause, .. } => cause.contains("Corruption") && !cause.contains("No such file"),
            _ => false,
        }
    }
}
