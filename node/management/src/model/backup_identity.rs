//! The identity by which backups know a database. Unlike its name, it never changes and is never reused.
//!
//! A standby has the identity of its primary, so their backups form one series whichever of them is the primary.

use std::fmt;

use uuid::Uuid;

use super::database::Database;
use super::ids::{DatabaseNumber, Millis, NAME_BYTES_MAX};
use super::state::Model;

/// Separates the name from the ID in a folder's name.
const SEPARATOR: &str = "--";

/// A database of any grid. Its text form is stored in every manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DatabaseIdentity {
    pub(crate) created_ms: Millis,
    pub(crate) grid: Uuid,
    pub(crate) number: DatabaseNumber,
}

impl fmt::Display for DatabaseIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.grid, self.number, self.created_ms)
    }
}

impl DatabaseIdentity {
    /// The identity of a database of this model.
    #[must_use]
    pub fn of(model: &Model, database: &Database) -> Self {
        if let Some(inherited) = database.backups.identity.as_deref().and_then(Self::parse) {
            return inherited;
        }
        let grid = model.grid.as_ref().map(|grid| grid.uuid).unwrap_or_default();
        Self { created_ms: database.created_ms, grid, number: database.number }
    }

    /// Reads the text form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (grid, rest) = text.split_once('/')?;
        let (number, created_ms) = rest.split_once('/')?;
        Some(Self { created_ms: created_ms.parse().ok()?, grid: grid.parse().ok()?, number: number.parse().ok()? })
    }

    /// The short form that operators see and type.
    pub(crate) fn id(&self) -> String {
        short_id(self.grid, self.number)
    }

    /// A folder that no other database uses. It is a valid database name, because `gridRestore` reads only those.
    pub(crate) fn unique_folder(&self, name: &str) -> String {
        let suffix = format!("{SEPARATOR}{}", self.id());
        String::from_iter(name.chars().take(NAME_BYTES_MAX - suffix.len())) + &suffix
    }
}

/// See [`DatabaseIdentity::id`].
pub(crate) fn short_id(grid: Uuid, number: DatabaseNumber) -> String {
    format!("{:08x}-{number}", grid.as_fields().0)
}

/// The name of the database for which a folder was made.
pub(crate) fn name_in_folder(folder: &str) -> &str {
    let is_id = |(grid, number): (&str, &str)| {
        grid.len() == 8 && u32::from_str_radix(grid, 16).is_ok() && number.parse::<DatabaseNumber>().is_ok()
    };
    match folder.rsplit_once(SEPARATOR) {
        Some((name, id)) if id.split_once('-').is_some_and(is_id) => name,
        _ => folder,
    }
}
