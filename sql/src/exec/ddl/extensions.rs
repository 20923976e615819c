//! CREATE and DROP EXTENSION, for the extensions that are built in.

use std::sync::Arc;

use super::Editor;
use crate::catalog::{AVAILABLE_EXTENSIONS, Acl, Extension, ObjectDescriptor, PLPGSQL, Part};
use crate::error::{Error, SqlState};
use crate::parse::ddl::is_temporary_schema;
use crate::parse::privileges::Privileges;
use crate::parse::roles::RoleName;

impl Editor<'_> {
    /// An installed extension. Errors: 42704, and 42501 unless the user owns it.
    pub(super) fn owned_extension(&self, name: &str) -> Result<Arc<Extension>, Error> {
        let missing = || Error::new(SqlState::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"));
        let extension = self.context.catalog.extension(name).ok_or_else(missing)?;
        self.rights.require_owner(&extension.acl, "extension", name).map(|()| extension.clone())
    }

    pub(super) fn edit_extension(&mut self, extension: &Extension, change: impl FnOnce(&mut Extension)) {
        let mut new = extension.clone();
        change(&mut new);
        self.store(ObjectDescriptor::Extension(new));
    }

    pub(super) async fn create_extension(
        &mut self,
        name: &str,
        if_not_exists: bool,
        schema: Option<&str>,
        version: Option<&str>,
    ) -> Result<(), Error> {
        if self.context.catalog.extension(name).is_some() {
            let message = format!("extension \"{name}\" already exists");
            if !if_not_exists {
                return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
            }
            self.notice("42710", format!("{message}, skipping"));
            return Ok(());
        }
        let available = Extension::available(name).ok_or_else(|| {
            let names = AVAILABLE_EXTENSIONS.map(|extension| extension.name).join(", ");
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("extension \"{name}\" is not available"))
                .with_hint(format!("The built-in extensions are {names}."))
        })?;
        if let Some(version) = version.filter(|version| *version != available.version) {
            let message = format!("extension \"{name}\" has no version \"{version}\"");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint(format!("The built-in version is {}.", available.version)));
        }
        if !self.rights.has(&self.context.catalog.acl().database, Privileges::CREATE, |_| false) {
            let message = format!("permission denied to create extension \"{name}\"");
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                .with_hint("Must have CREATE privilege on current database to create this extension."));
        }
        let schema = match schema {
            Some("pg_catalog") | None if name == PLPGSQL => None,
            Some(_) if name == PLPGSQL => {
                let message = format!("extension \"{name}\" must be installed in schema \"pg_catalog\"");
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            Some("pg_catalog") if self.rights.is_superuser => None,
            written => Some(self.creation_schema(written)?),
        };
        if schema.as_ref().is_some_and(|schema| is_temporary_schema(&schema.name)) {
            return Err(Error::unsupported("an extension in the temporary schema", "Name another with WITH SCHEMA."));
        }
        self.require_descriptors("CREATE EXTENSION")?;
        self.require_level(available.feature_level, &format!("extension \"{name}\""))?;
        let extension = Extension {
            id: self.transaction.catalog().new_storage_id().await?,
            name: name.to_owned(),
            schema,
            acl: Acl::owned_by(self.rights.existing_role(&RoleName::Current).ok()),
            comments: [(Part::Whole, available.comment.to_owned())].into(),
        };
        if let Some(schema) = &extension.schema {
            extension.provided_types().try_for_each(|kind| self.require_unused_type_name(schema, kind.name()))?;
        }
        self.store(ObjectDescriptor::Extension(extension));
        Ok(())
    }

    pub(super) async fn drop_extensions(
        &mut self,
        names: &[String],
        if_exists: bool,
        cascade: bool,
    ) -> Result<(), Error> {
        let mut ids = Vec::new();
        for name in names {
            ids.extend(self.if_exists(if_exists, self.owned_extension(name))?.map(|extension| extension.id));
        }
        self.drop_with_columns(&ids, cascade).await
    }
}
