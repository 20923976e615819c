//! CREATE, ALTER and DROP SCHEMA.

use super::Change;
use crate::error::Error;
use crate::parse::privileges::Owned;
use crate::parse::{Reader, Stop};

impl Reader<'_> {
    /// The rest of a statement that begins with `first` and SCHEMA, with its command tag.
    pub(in crate::parse) fn schema_statement(&mut self, first: &str) -> Result<(&'static str, Change), Stop> {
        Ok(match first {
            "CREATE" => ("CREATE SCHEMA", self.create_schema()?),
            "ALTER" => ("ALTER SCHEMA", self.alter_schema()?),
            _ => {
                let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(Self::identifier)?);
                ("DROP SCHEMA", Change::DropSchemas { names, if_exists, cascade: self.cascade() })
            }
        })
    }

    fn create_schema(&mut self) -> Result<Change, Stop> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let name = (!self.sees("AUTHORIZATION")).then(|| self.identifier()).transpose()?;
        let owner = self.word("AUTHORIZATION").then(|| self.role_name()).transpose()?;
        if self.sees("CREATE") || self.sees("GRANT") {
            let hint = "End CREATE SCHEMA with a semicolon, and create the objects in separate statements.";
            return Err(Error::unsupported("CREATE SCHEMA with schema elements", hint).into());
        }
        Ok(Change::CreateSchema { name, if_not_exists, owner })
    }

    fn alter_schema(&mut self) -> Result<Change, Stop> {
        let name = self.identifier()?;
        if self.words(&["RENAME", "TO"]) {
            Ok(Change::RenameSchema { name, to: self.identifier()? })
        } else if self.words(&["OWNER", "TO"]) {
            Ok(Change::Owner(Owned::Schema(name), self.role_name()?))
        } else {
            self.unexpected()
        }
    }
}
