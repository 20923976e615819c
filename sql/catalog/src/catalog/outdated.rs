//! Schema objects whose stored results may differ from today's, because a later feature level corrected them.

use crate::corrections::Correction;

/// An index, a check constraint or a generated column that contains a corrected operation and predates the correction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutdatedObject {
    pub table: String,
    pub kind: OutdatedKind,
    pub name: String,
    pub correction: Correction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutdatedKind {
    /// With its id.
    Index(u32),
    Check,
    GeneratedColumn,
}

impl OutdatedKind {
    pub fn name(self) -> &'static str {
        match self {
            OutdatedKind::Index(_) => "index",
            OutdatedKind::Check => "check constraint",
            OutdatedKind::GeneratedColumn => "generated column",
        }
    }

    /// The consequence and the remedy, for the operator.
    pub fn advice(self) -> &'static str {
        match self {
            OutdatedKind::Index(_) => {
                "Queries do not use it until it is rebuilt, which happens after the upgrade is finalized. If it stays \
                 listed, run REINDEX INDEX to see the cause."
            }
            OutdatedKind::Check => {
                "Existing rows may violate it. After the upgrade is finalized, drop the constraint and add it again."
            }
            OutdatedKind::GeneratedColumn => {
                "Existing rows keep the old result until they are updated. After the upgrade is finalized, update all \
                 rows, or drop the column and add it again."
            }
        }
    }
}
