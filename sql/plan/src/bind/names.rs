//! Resolves the names of relations while a statement is bound, and decides whether they still mean the same later.
//!
//! A cached plan depends on the search path, on the role, and on the absence of its names earlier on the path.

use std::sync::Arc;

use sqlparser::ast;

use super::binder::Binder;
use super::level::ambiguous_table;
use super::row_security::PolicyUse;
use crate::catalog::{Catalog, ObjectDescriptor, Rights, SearchPath, Table};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::parse::{TableName, stored};
use crate::virtual_tables::{Resolved, relation_name, resolve, search};

/// The search path of stored queries, in which all but built-in names are pinned.
const PINNED_PATH: &str = "pg_catalog, pg_temp";

/// The name resolution that a plan relies on.
#[derive(Clone, Debug, Default)]
pub struct NameLookups {
    /// `None` if no name was resolved.
    session: Option<Session>,
    /// The unqualified names, each with the OID that it meant.
    found: Vec<(String, Option<u32>)>,
    /// The catalog rows that change if one of those names appears earlier on the path. A gateway's catalog may be
    /// stale, so the transaction must compare them.
    rows: Vec<u32>,
    /// The catalog rows of the types and extensions that it names, and those that decided how their names resolved.
    type_rows: Vec<(u32, Option<ObjectDescriptor>)>,
    pub(crate) policies: PolicyUse,
    /// Whether its regular expressions have Rust's syntax; `None` if none of them follows the setting.
    pub(crate) has_rust_regex: Option<bool>,
    /// Set in a routine whose binding depends on the semantics: an outdated index may call the routine too.
    pub(crate) semantics: Option<crate::corrections::Semantics>,
}

#[derive(Clone)]
struct Session {
    search_path: String,
    rights: Arc<Rights>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} with search_path {}", self.rights.user, self.search_path)
    }
}

impl NameLookups {
    /// The ids of the catalog rows that the transaction must compare.
    pub fn rows(&self) -> impl Iterator<Item = u32> {
        self.rows.iter().copied().chain(self.type_rows.iter().map(|(id, _)| *id))
    }

    /// Whether the search path and the role's privileges are the same.
    pub(crate) fn is_valid_for_session(&self, path: &SearchPath<'_>) -> bool {
        self.policies.is_valid_for(&path.rights)
            && self.session.as_ref().is_none_or(|Session { search_path, rights }| {
                let now = &path.rights;
                let is_alike = || {
                    (&rights.user, rights.is_superuser, &rights.inherited)
                        == (&now.user, now.is_superuser, &now.inherited)
                };
                search_path == path.setting && (Arc::ptr_eq(rights, now) || is_alike())
            })
    }

    /// Whether the search has the same course in another catalog.
    pub(crate) fn is_valid_for_catalog(&self, catalog: &Catalog, path: &SearchPath<'_>) -> bool {
        let mut rows = Vec::new();
        self.found.iter().all(|(name, oid)| search(catalog, path, name, &mut rows).map(Resolved::oid) == *oid)
            && rows == self.rows
            && self.type_rows.iter().all(|(id, row)| catalog.descriptor(*id) == *row)
    }
}

impl<'a> Binder<'a> {
    /// The session's search path; the plan relies on it.
    pub(crate) fn tracked_search_path(&mut self) -> Result<SearchPath<'a>, Error> {
        let path = self.context.search_path()?;
        if self.mode.pinned.is_some() {
            return Ok(SearchPath { setting: PINNED_PATH, ..path });
        }
        let session = || Session { search_path: path.setting.to_owned(), rights: path.rights.clone() };
        self.dependencies.names.session.get_or_insert_with(session);
        Ok(path)
    }

    /// Makes the plan rely on these catalog rows.
    pub(crate) fn depend_on_rows(&mut self, ids: impl IntoIterator<Item = u32>) {
        for id in ids {
            if self.dependencies.names.type_rows.iter().all(|(known, _)| *known != id) {
                self.dependencies.names.type_rows.push((id, self.catalog.descriptor(id)));
            }
        }
    }

    /// The relation that a name means; the plan relies on the result.
    pub(crate) fn resolve(&mut self, name: &TableName) -> Result<Option<Resolved>, Error> {
        if self.pinned_relation(name).is_some() {
            return self.resolve_in(self.catalog, name);
        }
        let found = self.resolve_on_path(name)?;
        self.record_relation(name, found).map(|()| found)
    }

    /// The relation that a name means in any catalog. The plan does not rely on the result.
    pub(crate) fn resolve_in(&self, catalog: &Catalog, name: &TableName) -> Result<Option<Resolved>, Error> {
        let path = self.context.search_path()?;
        Ok(match self.pinned_relation(name) {
            Some(pinned) => relation_name(catalog, pinned.oid)
                .and_then(|(schema, name)| resolve(catalog, &path, Some(schema), &name)),
            None => resolve(catalog, &path, name.schema.as_deref(), &name.name),
        })
    }

    fn resolve_on_path(&mut self, name: &TableName) -> Result<Option<Resolved>, Error> {
        let (path, lookups) = (self.tracked_search_path()?, &mut self.dependencies.names);
        if name.schema.is_some() {
            return Ok(resolve(self.catalog, &path, name.schema.as_deref(), &name.name));
        }
        let found = search(self.catalog, &path, &name.name, &mut lookups.rows);
        if lookups.found.iter().all(|(known, _)| *known != name.name) {
            lookups.found.push((name.name.clone(), found.map(Resolved::oid)));
        }
        if let Some((schema, _)) = self.mode.variables.and(found).and_then(|it| relation_name(self.catalog, it.oid())) {
            self.found_on_path(name.position, schema);
        }
        Ok(found)
    }

    /// The index in FROM of the relation that `name.*` means.
    ///
    /// # Errors
    /// 42P01 if there is none, 42P09 if tables of several schemas have the name.
    pub(crate) fn relation_of_wildcard(&self, name: &ast::ObjectName) -> Result<usize, Error> {
        let wanted = TableName::of_column(name, self.mode.positions)?.in_database(self.context.database());
        let mut ordinals = self.level.relations.iter().enumerate().filter(|(_, relation)| {
            relation.alias == wanted.name && (wanted.schema.is_none() || relation.schema == wanted.schema)
        });
        let error = match (ordinals.next(), ordinals.next()) {
            (Some((ordinal, _)), None) => return Ok(ordinal),
            (Some(_), Some(_)) => ambiguous_table(&wanted.name),
            (None, _) => self.no_from_entry(&wanted.name),
        };
        Err(error.located(wanted.position))
    }

    /// As [`Binder::relation_of_wildcard`], but enclosing queries are searched too. The first number is the depth of
    /// the relation's query, from 0 for the outermost.
    pub(crate) fn level_of_wildcard(&self, name: &ast::ObjectName) -> Result<(usize, usize), Error> {
        let error = match self.relation_of_wildcard(name) {
            Err(error) if error.code == SqlState::UNDEFINED_TABLE => error,
            found => return Ok((self.outer.len(), found?)),
        };
        let wanted = TableName::of_column(name, self.mode.positions)?.in_database(self.context.database());
        let found = self.outer.iter().enumerate().rev().find_map(|(depth, level)| {
            let is_named = |n: &usize| {
                let relation = &level.relations[*n];
                relation.alias == wanted.name && (wanted.schema.is_none() || relation.schema == wanted.schema)
            };
            Some((depth, level.nameable(true).find(is_named)?))
        });
        found.ok_or(error)
    }

    /// 42P01 for a qualifier that means no visible relation.
    pub(crate) fn no_from_entry(&self, table: &str) -> Error {
        let is_there = self.level.relations.iter().any(|relation| relation.alias == table);
        let problem = if is_there { "invalid reference to" } else { "missing" };
        Error::new(SqlState::UNDEFINED_TABLE, format!("{problem} FROM-clause entry for table \"{table}\""))
    }

    /// Replaces the names of relations in a stored expression by their OIDs, so that neither the search path nor USAGE
    /// on their schemas matters.
    pub(crate) fn pin_relations(&self, expr: &mut ast::Expr) {
        if self.mode.binds_stored_text {
            stored::replace_relations(expr, &mut |literal| Some(self.catalog.stored_relation(literal)?.to_string()));
        }
    }

    /// An expression as the session wrote it, with its relations and types named as stored text names them.
    pub fn with_stored_names(&self, text: &str) -> String {
        stored::with_relations(&self.with_stored_type_names(text), |written| {
            let oid = written.parse().ok().or_else(|| self.context.relation_oid(written).ok()?)?;
            relation_name(self.catalog, oid).map(|(schema, name)| stored::relation_literal(schema, &name))
        })
    }

    /// A stored expression with its relations named as the session would write them.
    pub fn with_visible_names(&self, text: &str) -> String {
        let relation = |literal: &str| self.context.relation_name(self.catalog.stored_relation(literal)?);
        self.with_visible_collations(stored::with_relations(text, relation))
    }

    pub(crate) fn with_visible_collations(&self, text: String) -> String {
        match self.context.search_path() {
            Ok(path) => self.catalog.with_visible_collations(text, &path),
            Err(_) => text,
        }
    }
}

/// The table that a statement names, for callers that make no plan.
///
/// # Errors
/// 42P01 and 42809, with the position.
pub fn find_table<'c>(
    catalog: &'c Catalog,
    context: &dyn EvalContext,
    name: &TableName,
) -> Result<&'c Arc<Table>, Error> {
    as_table(catalog, resolve(catalog, &context.search_path()?, name.schema.as_deref(), &name.name), name)
}

/// The table that a name was resolved to. Errors: 42P01, 42809.
pub(crate) fn as_table<'c>(
    catalog: &'c Catalog,
    found: Option<Resolved>,
    name: &TableName,
) -> Result<&'c Arc<Table>, Error> {
    let Some(Resolved::Stored(_, oid)) = found else { return Err(no_table(name)) };
    catalog.table_by_id(oid).ok_or_else(|| {
        Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", name.name)).located(name.position)
    })
}

/// `relation "t" does not exist`.
pub fn no_table(name: &TableName) -> Error {
    let written = match &name.schema {
        Some(schema) => format!("{schema}.{}", name.name),
        None => name.name.clone(),
    };
    Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{written}\" does not exist")).located(name.position)
}

/// The name under which a stored text records a table whose row type it uses. No identifier is this long, so the entry
/// hides no name of the text.
pub fn row_type_entry(table: u32) -> String {
    format!("{table:064}")
}
