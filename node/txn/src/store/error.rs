//! The error of a store and of the key-value engines below it.

use std::path::PathBuf;

use quorate_levels::NEWEST_LEVEL;

/// Why a store cannot be used. The element is then rebuilt from its peers, and never continues with partial data.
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
