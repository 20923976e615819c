//! CREATE, ALTER and DROP COLLATION.

use std::sync::Arc;

use quorate_levels::Feature;

use super::Editor;
use crate::catalog::{Acl, Address, ObjectDescriptor, UserCollation};
use crate::collation::{ICU_SUFFIX, language_tag, require_icu_collation, undefined_collation};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{CollationAction, CollationSource, CollationStatement, is_temporary_schema};
use crate::parse::roles::RoleName;
use crate::parse::{TableName, is_built_in_collation, is_byte_order};

impl Editor<'_> {
    pub(super) async fn collation_statement(&mut self, statement: &CollationStatement) -> Result<(), Error> {
        match statement {
            CollationStatement::Create { name, if_not_exists, source } => {
                self.create_collation(name, *if_not_exists, source).await
            }
            CollationStatement::Alter(name, action) => self.alter_collation(&*self.owned_collation(name)?, action),
            CollationStatement::Drop { names, if_exists, cascade } => {
                let mut ids = Vec::new();
                for name in names {
                    ids.extend(self.if_exists(*if_exists, self.owned_collation(name))?.map(|collation| collation.id));
                }
                self.drop_with_columns(&ids, *cascade).await
            }
        }
    }

    /// A user-defined collation. Errors: 42704, and 42501 unless the user owns it.
    pub(super) fn owned_collation(&self, name: &TableName) -> Result<Arc<UserCollation>, Error> {
        let is_in_schema = |it: &&Arc<UserCollation>| name.schema.as_deref().is_none_or(|own| *own == *it.schema.name);
        let found = self.context.catalog.collation(&name.name).filter(is_in_schema);
        let collation = found.ok_or_else(|| undefined_collation(&name.name))?;
        self.rights.require_owner(&collation.acl, "collation", &name.name).map(|()| collation.clone())
    }

    pub(super) fn edit_collation(&mut self, collation: &UserCollation, change: impl FnOnce(&mut UserCollation)) {
        let mut new = collation.clone();
        change(&mut new);
        self.store(ObjectDescriptor::Collation(new));
    }

    fn require_unused_collation_name(&self, name: &str) -> Result<(), Error> {
        let hint = match self.context.catalog.collation(name) {
            Some(other) => {
                format!("It is in schema \"{}\". The name must be unique in the database.", other.schema.name)
            }
            None if is_built_in_collation(name) => "Such names belong to the built-in collations.".to_owned(),
            None if name.contains('#') => return Err(Error::unsupported("a collation with # in its name", "")),
            None => return Ok(()),
        };
        Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("collation \"{name}\" already exists")).with_hint(hint))
    }

    fn locale_of(&self, source: &CollationSource) -> Result<String, Error> {
        match source {
            CollationSource::IcuLocale(locale) => Ok(locale.clone()),
            CollationSource::Copy(name) if is_byte_order(name) => {
                Err(Error::unsupported("a copy of a collation that sorts by bytes", "Use COLLATE \"C\"."))
            }
            CollationSource::Copy(name) => match self.context.catalog.collation(name) {
                Some(other) => Ok(other.locale.clone()),
                None => require_icu_collation(name).map(|()| name.trim_end_matches(ICU_SUFFIX).to_owned()),
            },
        }
    }

    async fn create_collation(
        &mut self,
        name: &TableName,
        if_not_exists: bool,
        source: &CollationSource,
    ) -> Result<(), Error> {
        let schema = self.creation_schema(name.schema.as_deref())?;
        if is_temporary_schema(&schema.name) {
            return Err(Error::unsupported("a collation in the temporary schema", "Name another schema."));
        }
        if if_not_exists && self.context.catalog.collation(&name.name).is_some_and(|it| it.schema == schema) {
            self.notice("42710", format!("collation \"{}\" already exists, skipping", name.name));
            return Ok(());
        }
        self.require_unused_collation_name(&name.name)?;
        let locale = self.locale_of(source)?;
        let tag = language_tag(&locale);
        require_icu_collation(&format!("{tag}{ICU_SUFFIX}"))?;
        if tag.contains('#') {
            return Err(undefined_collation(&locale));
        }
        self.require_level(Feature::UserCollations.level(), "CREATE COLLATION")?;
        let id = self.transaction.catalog().new_storage_id().await?;
        let acl = Acl::owned_by(self.rights.existing_role(&RoleName::Current).ok());
        let (name, comments) = (name.name.clone(), Default::default());
        self.store(ObjectDescriptor::Collation(UserCollation { id, name, schema, acl, comments, locale, tag }));
        Ok(())
    }

    fn alter_collation(&mut self, collation: &UserCollation, action: &CollationAction) -> Result<(), Error> {
        match action {
            CollationAction::Rename(to) => {
                self.require_unused_collation_name(to)?;
                // Columns, keys and stored text have its name.
                if let Some(user) = self.context.catalog.dependents(collation.id).first() {
                    let hint = format!("{} uses it.", self.describe(user.dependent));
                    let feature =
                        format!("renaming {} while it is in use", self.describe(Address::whole(collation.id)));
                    return Err(Error::unsupported(feature, hint));
                }
                self.edit_collation(collation, |it| it.name.clone_from(to));
            }
            CollationAction::Owner(role) => {
                let owner = self.rights.as_owner(role)?;
                self.edit_collation(collation, |it| it.acl.change_owner(owner));
            }
            CollationAction::SetSchema(to) if is_temporary_schema(to) => {
                return Err(Error::unsupported("a collation in the temporary schema", "Name another schema."));
            }
            CollationAction::SetSchema(to) => {
                let schema = self.creation_schema(Some(to))?;
                self.edit_collation(collation, |it| it.schema = schema);
            }
            CollationAction::RefreshVersion => self.notice("00000", "version has not changed".to_owned()),
        }
        Ok(())
    }
}
