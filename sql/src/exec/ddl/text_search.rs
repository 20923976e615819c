//! CREATE, ALTER and DROP for text search configurations and dictionaries.
//!
//! A writer computes a row's old index entries again in order to delete them. So the rules of a configuration cannot
//! change while an index uses it.

use std::sync::Arc;

use quorate_levels::Feature;
use quorate_sql_types::extended::text_search::Config;

use super::Editor;
use super::routines::written_name;
use crate::catalog::{
    Acl, Address, DictionaryTemplate, Index, IndexKey, ObjectDescriptor, Part, SchemaName, Table, TextSearchDefinition,
    TextSearchObject, TokenMapping, UNACCENT, undefined_schema,
};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::functions::{check_dictionary, text_search_oid, token_dictionaries, token_type};
use crate::parse::TableName;
use crate::parse::ddl::{
    ConfigurationSource, DictionaryOptions, MappingChange, TextSearchAction, TextSearchKind, TextSearchStatement,
    is_temporary_schema,
};
use crate::parse::roles::RoleName;
use crate::types::Extended;

/// Whether the expressions of an index may choose their configuration row by row, from a column or from text. The
/// catalog then records no dependency on it.
fn chooses_configuration(table: &Table, index: &Index) -> bool {
    let columns = Vec::from_iter(table.columns.iter().filter(|column| column.ty == Extended::Regconfig.ty()));
    index.keys.iter().filter_map(IndexKey::expression).chain(index.predicate.as_deref()).any(|text| {
        let text = text.to_lowercase();
        let is_literal = |at: usize| text[..at].ends_with("'::") || text[..at].ends_with("' as ");
        text.match_indices("regconfig").any(|(at, _)| !is_literal(at))
            || columns.iter().any(|column| text.contains(&column.name.to_lowercase()))
    })
}

fn undefined(kind: &str, name: &TableName) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("text search {kind} \"{}\" does not exist", written_name(name)))
}

/// The options that have a value.
fn given(options: &DictionaryOptions) -> impl Iterator<Item = (String, String)> {
    options.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
}

impl Editor<'_> {
    pub(super) async fn text_search_statement(&mut self, statement: &TextSearchStatement) -> Result<(), Error> {
        match statement {
            TextSearchStatement::CreateConfiguration { name, source } => {
                self.create_text_search(name, TextSearchDefinition::Configuration(self.initial_mapping(source)?)).await
            }
            TextSearchStatement::CreateDictionary { name, template, options } => {
                let (template, options) = (self.dictionary_template(template)?, Vec::from_iter(given(options)));
                check_dictionary(template, &options)?;
                self.create_text_search(name, TextSearchDefinition::Dictionary(template, options)).await
            }
            TextSearchStatement::Alter(kind, name, action) => {
                self.alter_text_search(&*self.owned_text_search(*kind, name)?, action)
            }
            TextSearchStatement::Drop { kind, names, if_exists, cascade } => {
                let mut ids = Vec::new();
                for name in names {
                    let found = self.text_search_oid(*kind, name);
                    if self.if_exists(*if_exists, found)?.is_some() {
                        ids.push(self.owned_text_search(*kind, name)?.id);
                    }
                }
                ids.iter().try_for_each(|id| self.refuse_if_indexed(*id, None))?;
                self.drop_with_columns(&ids, *cascade).await
            }
        }
    }

    fn text_search_oid(&self, kind: TextSearchKind, name: &TableName) -> Result<u32, Error> {
        let (catalog, schema) = (&self.context.catalog, name.schema.as_deref());
        if let Some(missing) = schema.filter(|schema| catalog.schema_oid(schema).is_none()) {
            return Err(undefined_schema(missing));
        }
        self.context.search_path()?.require_usage(catalog, schema)?;
        text_search_oid(&self.context, kind, schema, &name.name)
    }

    /// A user-defined object. Errors: 42704, 2BP01 for a built-in one, and 42501 unless the user owns it.
    pub(super) fn owned_text_search(
        &self,
        kind: TextSearchKind,
        name: &TableName,
    ) -> Result<Arc<TextSearchObject>, Error> {
        let object = self.context.catalog.text_search_object(self.text_search_oid(kind, name)?).ok_or_else(|| {
            let message = format!("cannot change or drop {} \"{}\" because it is built in", kind.noun(), name.name);
            Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint("Create your own, and change that.")
        })?;
        self.rights.require_owner(&object.acl, kind.noun(), &name.name).map(|()| object.clone())
    }

    pub(super) fn edit_text_search(&mut self, object: &TextSearchObject, change: impl FnOnce(&mut TextSearchObject)) {
        let mut new = object.clone();
        change(&mut new);
        self.store(ObjectDescriptor::TextSearch(new));
    }

    fn initial_mapping(&self, source: &ConfigurationSource) -> Result<TokenMapping, Error> {
        match source {
            ConfigurationSource::Parser(name) => {
                let is_default = name.name == "default" && name.schema.as_deref().is_none_or(|it| it == "pg_catalog");
                if is_default { Ok(TokenMapping::new()) } else { Err(undefined("parser", name)) }
            }
            ConfigurationSource::Copy(name) => {
                let oid = self.text_search_oid(TextSearchKind::Configuration, name)?;
                let built_in = || token_dictionaries(Config(oid)).map(|(token, it)| (token as u8, vec![it])).collect();
                let defined = self.context.catalog.text_search_object(oid).and_then(|object| object.mapping());
                Ok(defined.cloned().unwrap_or_else(built_in))
            }
        }
    }

    fn dictionary_template(&self, name: &TableName) -> Result<DictionaryTemplate, Error> {
        if matches!(&name.name[..], "ispell" | "synonym" | "thesaurus") {
            let hint = "It reads files on the server. The templates simple, snowball and unaccent need none.";
            return Err(Error::unsupported(format_args!("the text search template {}", name.name), hint));
        }
        let is_meant = |template: &DictionaryTemplate| {
            let schema = match template {
                DictionaryTemplate::Unaccent => self.context.catalog.extension(UNACCENT).map(|it| it.schema_name()),
                _ => Some("pg_catalog"),
            };
            template.name() == name.name && schema.is_some_and(|own| name.schema.as_deref().is_none_or(|it| it == own))
        };
        DictionaryTemplate::ALL.into_iter().find(is_meant).ok_or_else(|| undefined("template", name))
    }

    fn text_search_schema(&self, written: Option<&str>) -> Result<SchemaName, Error> {
        let refusal = || Error::unsupported("a text search object in the temporary schema", "Name another schema.");
        if written.is_some_and(is_temporary_schema) {
            return Err(refusal());
        }
        Some(self.creation_schema(written)?).filter(|schema| !is_temporary_schema(&schema.name)).ok_or_else(refusal)
    }

    /// Stores an object under a name that it did not have before. Errors: `code` if the name is taken.
    fn store_under_new_name(&mut self, object: TextSearchObject, code: SqlState) -> Result<(), Error> {
        let (kind, TextSearchObject { schema, name, .. }) = (object.kind(), &object);
        if text_search_oid(&self.context, kind, Some(&schema.name), name).is_ok() {
            let message = format!("{} \"{name}\" already exists in schema \"{}\"", kind.noun(), schema.name);
            return Err(Error::new(code, message));
        }
        self.store(ObjectDescriptor::TextSearch(object));
        Ok(())
    }

    async fn create_text_search(&mut self, name: &TableName, definition: TextSearchDefinition) -> Result<(), Error> {
        let schema = self.text_search_schema(name.schema.as_deref())?;
        self.require_level(Feature::UserTextSearch.level(), "a user-defined text search object")?;
        let id = self.transaction.catalog().new_storage_id().await?;
        let acl = Acl::owned_by(self.rights.existing_role(&RoleName::Current).ok());
        let (name, comments) = (name.name.clone(), Default::default());
        // Scripts catch the violation of the unique index on PostgreSQL's catalog.
        self.store_under_new_name(
            TextSearchObject { id, name, schema, acl, comments, definition },
            SqlState::UNIQUE_VIOLATION,
        )
    }

    fn alter_text_search(&mut self, old: &TextSearchObject, action: &TextSearchAction) -> Result<(), Error> {
        let (before, mut new) = (self.catalog(), old.clone());
        match (action, &mut new.definition) {
            (TextSearchAction::Owner(role), _) => {
                let owner = self.rights.as_owner(role)?;
                return self.edit_acl(old.id, |acl| acl.change_owner(owner));
            }
            (TextSearchAction::Rename(to), _) => {
                self.creation_schema(Some(&old.schema.name))?;
                new.name.clone_from(to);
            }
            (TextSearchAction::SetSchema(to), _) => new.schema = self.text_search_schema(Some(to))?,
            (TextSearchAction::Options(changes), TextSearchDefinition::Dictionary(template, options)) => {
                options.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
                options.extend(given(changes));
                check_dictionary(*template, options)?;
            }
            (TextSearchAction::Mapping(tokens, change), TextSearchDefinition::Configuration(mapping)) => {
                self.change_mapping(mapping, tokens, change)?;
            }
            _ => return Err(Error::internal("a text search object got the action of another kind")),
        }
        if new.definition != old.definition {
            return self.change_rules(new);
        }
        if new.schema != old.schema || matches!(action, TextSearchAction::Rename(_)) {
            self.refuse_if_indexed(old.id, None)?;
            self.store_under_new_name(new, SqlState::DUPLICATE_OBJECT)?;
            self.follow_changes(&before, [old.id])?;
        }
        Ok(())
    }

    fn change_mapping(
        &mut self,
        mapping: &mut TokenMapping,
        names: &[String],
        change: &MappingChange,
    ) -> Result<(), Error> {
        let tokens = names.iter().map(|name| token_type(name)).collect::<Result<Vec<_>, _>>()?;
        let dictionary = |name: &TableName| self.text_search_oid(TextSearchKind::Dictionary, name);
        match change {
            MappingChange::Add(written) | MappingChange::Set(written) => {
                let dictionaries = written.iter().map(dictionary).collect::<Result<Vec<_>, _>>()?;
                for (token, name) in tokens.into_iter().zip(names) {
                    if mapping.insert(token, dictionaries.clone()).is_some() && matches!(change, MappingChange::Add(_))
                    {
                        let message = format!("mapping for token type \"{name}\" already exists");
                        return Err(Error::new(SqlState::UNIQUE_VIOLATION, message).with_hint("Use ALTER MAPPING."));
                    }
                }
            }
            MappingChange::Replace { old, new } => {
                let (old, new) = (dictionary(old)?, dictionary(new)?);
                let named = mapping.iter_mut().filter(|(token, _)| tokens.is_empty() || tokens.contains(token));
                named.flat_map(|(_, oids)| oids).filter(|oid| **oid == old).for_each(|oid| *oid = new);
            }
            MappingChange::Drop { if_exists } => {
                for (token, name) in tokens.into_iter().zip(names) {
                    let message = || format!("mapping for token type \"{name}\" does not exist");
                    let found = mapping.remove(&token).ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, message()));
                    self.if_exists(*if_exists, found)?;
                }
            }
        }
        Ok(())
    }

    /// Stores an object whose results have changed, and makes the statements that depend on it plan again.
    fn change_rules(&mut self, new: TextSearchObject) -> Result<(), Error> {
        let catalog = self.catalog();
        let configurations = catalog.text_search_objects().filter(|it| it.dictionaries().any(|oid| oid == new.id));
        let changed = Vec::from_iter(configurations.map(|it| it.id).chain([new.id]));
        let mut users = changed.iter().flat_map(|id| catalog.dependents(*id)).map(|edge| edge.dependent);
        self.refuse_if_indexed(new.id, users.find(|user| matches!(user.part, Part::Index(_))))?;
        self.store(ObjectDescriptor::TextSearch(new));
        changed.into_iter().try_for_each(|id| self.invalidate_dependents(id))
    }

    /// Fails with 0A000 if there is an index that names the object, or one that may use any configuration.
    fn refuse_if_indexed(&self, id: u32, naming: Option<Address>) -> Result<(), Error> {
        let catalog = self.catalog();
        let choosing = catalog.tables().find_map(|table| {
            let index = table.indexes.iter().find(|index| chooses_configuration(table, index))?;
            Some(Address { object: table.id, part: Part::Index(index.id) })
        });
        let Some(index) = naming.or(choosing) else { return Ok(()) };
        let verb = if naming.is_some() { "uses" } else { "may use" };
        let feature = format!("changing {} while an index {verb} it", self.describe(Address::whole(id)));
        let hint = format!("Drop {}, and create it again after the change.", self.describe(index));
        Err(Error::unsupported(feature, hint))
    }
}
