//! Records the meaning of the names in a text that is to be stored, and binds stored text with that meaning.

use std::collections::BTreeMap;
use std::sync::Arc;

use sqlparser::ast;

use crate::bind::binder::Binder;
use crate::bind::level::Level;
use crate::bind::level::Relation;
use crate::bind::mode::BindMode;
use crate::bind::privileges::{CheckedAs, PrivilegeScope, ReferencedColumns};
use crate::bind::writes::upsert::with_columns_renamed;
use crate::catalog::oids::row_type;
use crate::catalog::{
    Address, Catalog, CatalogType, Constraint, Part, PinnedColumn, PinnedLiteral, PinnedName, PinnedNames, Role,
    Routine, Table, user_type_of,
};
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, to_text};
use crate::parse::ddl::IndexDefinition;
use crate::parse::privileges::Privileges;
use crate::parse::qualify::with_schemas;
use crate::parse::syntax::{self, RewriteEvent};
use crate::parse::{Positions, Statement, TableName, fold, parse_in, stored};
use crate::types::Type;
use crate::virtual_tables::{Resolved, relation_name};

/// Parses the text of a query, as the expression that is its subquery.
pub(super) fn parse_query(text: &str, database: &str) -> Result<(ast::Expr, Arc<Positions>), Error> {
    let parsed = parse_in(text, Some(database))?.pop().ok_or_else(|| Error::syntax("a view needs a query"))?;
    if !parsed.positions.as_of().is_empty() {
        return Err(Error::unsupported("AS OF SYSTEM TIME in a view", "Put it into the query that reads the view."));
    }
    match Arc::into_inner(parsed.statement) {
        Some(Statement::Query(query)) => Ok((ast::Expr::Subquery(query), parsed.positions)),
        _ => {
            let message = "views must not contain SELECT INTO or data-modifying statements";
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
    }
}

/// A stored query, ready for [`Binder::in_stored_query`].
pub(crate) fn stored_query(text: &str, names: &PinnedNames) -> Result<Box<ast::Query>, Error> {
    let (mut expr, positions) = parse_query(text, &names.database)?;
    restore_literals(&mut expr, &positions, names);
    let ast::Expr::Subquery(query) = expr else { return Err(Error::internal("a stored query is no query")) };
    Ok(query)
}

/// Puts the pinned values into parsed text, and OIDs instead of `regclass` literals. Returns the number of pinned
/// literals that it has found.
pub(crate) fn restore_literals(expr: &mut ast::Expr, positions: &Positions, names: &PinnedNames) -> usize {
    stored::replace_relations(expr, &mut |literal| {
        let name = name_in(literal);
        Some(names.relation(name.schema.as_deref(), &name.name)?.oid.to_string())
    });
    let mut found = 0;
    syntax::rewrite(expr, &mut |node| {
        let RewriteEvent::Value(value) = node else { return };
        let position = positions.at(value.span.start);
        if let Ok(at) = names.literals.binary_search_by_key(&position, |literal| Some(literal.position)) {
            value.value = ast::Value::SingleQuotedString(names.literals[at].text.clone());
            found += 1;
        }
    });
    found
}

fn name_in(literal: &str) -> TableName {
    let mut parts = stored::name_parts(literal);
    TableName { name: parts.pop().unwrap_or_default(), schema: parts.pop(), position: None }
}

pub(crate) fn pin(qualifier: Option<&str>, name: &str, oid: u32) -> PinnedName {
    PinnedName { qualifier: qualifier.map(str::to_owned), name: name.to_owned(), oid, ..PinnedName::default() }
}

/// Replaces the `regclass` literals in the text of a statement by OIDs.
pub(crate) fn with_oids(text: &str, names: &PinnedNames) -> Result<String, Error> {
    with_schemas(text, &BTreeMap::new(), |literal| {
        let name = name_in(literal);
        Some(names.relation(name.schema.as_deref(), &name.name)?.oid.to_string())
    })
}

impl Relation {
    /// Gives its columns their aliases, or else the names that they had. Those that were added later get none.
    pub(crate) fn pin_columns(&mut self, pinned: &PinnedName, aliases: &[ast::TableAliasColumnDef]) {
        self.is_pinned = aliases.is_empty();
        for column in self.shown_columns_mut() {
            let index = pinned.columns.iter().position(|it| match column.number {
                0 => it.name == column.name,
                number => i64::from(it.id) + 1 == i64::from(number),
            });
            column.name = match index {
                Some(index) => {
                    aliases.get(index).map_or_else(|| pinned.columns[index].name.clone(), |it| fold(&it.name))
                }
                None => String::new(),
            };
        }
    }
}

impl<'a> Binder<'a> {
    /// Records the relations that the `regclass` literals in the text of a statement name.
    pub(crate) fn record_relation_literals(&mut self, text: &str) -> Result<(), Error> {
        let mut resolved = Ok(());
        with_schemas(text, &BTreeMap::new(), |literal| {
            if let Err(error) = self.resolve(&name_in(literal)) {
                resolved = Err(error);
            }
            None
        })?;
        resolved
    }

    /// The table or view that a statement names to write `table`, with its pinned name.
    fn pinned_target(&self, table: &Table) -> Option<(&'a Table, &PinnedName)> {
        let relations = &self.mode.pinned.as_ref()?.relations;
        let id = self.written_view(table).map_or(table.id, |view| view.layers[0].table.id);
        // Only the body of a routine can write, and it qualifies every relation.
        let pinned = relations.iter().find(|pinned| pinned.oid == id && pinned.qualifier.is_some())?;
        let catalog: &'a Catalog = self.catalog;
        Some((catalog.table_by_id(id)?, pinned))
    }

    /// The relation of a table that is written, under the names by which the text knows it.
    pub(crate) fn written_relation(&mut self, table: &Arc<Table>, alias: Option<String>) -> Relation {
        let has_alias = alias.is_some();
        let mut relation = self.relation_for_read(table, alias, PrivilegeScope::OnlyColumns);
        if let Some((_, pinned)) = self.pinned_target(table) {
            if !has_alias {
                (relation.alias, relation.schema) = (pinned.name.clone(), Some(pinned.schema.clone()));
            }
            relation.pin_columns(pinned, &[]);
        }
        relation
    }

    /// The current name of a column that the text names in a table that it writes.
    pub(crate) fn current_column_name(&self, table: &Table, name: &str) -> Result<String, Error> {
        let Some((named, pinned)) = self.pinned_target(table) else { return Ok(name.to_owned()) };
        let then = pinned.columns.iter().find(|column| column.name == name);
        let now = then.and_then(|then| named.columns.iter().find(|column| column.id == then.id as usize));
        now.map(|column| column.name.clone()).ok_or_else(|| {
            let message = format!("column \"{name}\" of relation \"{}\" does not exist", named.name);
            Error::new(SqlState::UNDEFINED_COLUMN, message)
        })
    }

    /// The target of ON CONFLICT with the current names of its columns.
    pub(crate) fn current_conflict_target(
        &self,
        table: &Table,
        written: &IndexDefinition,
    ) -> Result<IndexDefinition, Error> {
        if self.pinned_target(table).is_none() {
            return Ok(written.clone());
        }
        // A name that was no column's is a keyword such as `current_user`.
        let present = |name: &str| Ok(self.current_column_name(table, name).unwrap_or_else(|_| name.to_owned()));
        with_columns_renamed(written, None, &present)
    }

    /// Pins the columns of the table whose row type this is, if the body of a routine is to be stored.
    pub(crate) fn record_fields_of(&mut self, ty: &Type) -> Result<(), Error> {
        if self.mode.variables.is_some() {
            self.record_row_type(ty, false)?;
        }
        Ok(())
    }

    /// Binds parsed text that is to be stored. Returns the result of `bind`, the meaning of the text's names, and the
    /// objects that it depends on.
    pub(crate) fn pin_names<T>(
        &self,
        mut expr: ast::Expr,
        positions: &Positions,
        bind: impl FnOnce(&mut Binder<'_>, &ast::Expr) -> Result<T, Error>,
    ) -> Result<(T, PinnedNames, Vec<Address>), Error> {
        let mut binder = Binder::new(self.catalog, self.context, positions, &[]);
        binder.mode = BindMode { is_describe_only: true, records_names: true, records_literals: true, ..binder.mode };
        self.context.database().clone_into(&mut binder.recorded.names.database);
        stored::replace_relations(&mut expr, &mut |literal| {
            Some(binder.resolve(&name_in(literal)).ok()??.oid().to_string())
        });
        let bound = bind(&mut binder, &expr)?;
        if !binder.parameters.is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
        }
        let (mut names, mut uses) = (std::mem::take(&mut binder.recorded.names), binder.uses());
        let relations = names.relations.iter().filter(|relation| self.catalog.object(relation.oid).is_some());
        uses.extend(relations.map(|relation| Address::whole(relation.oid)));
        for table in binder.recorded.grouped_by_key.iter().filter_map(|id| self.catalog.table_by_id(*id)) {
            let key =
                table.constraints().find(|it| matches!(it, Constraint::Key(index) if index.role == Role::Primary));
            uses.extend(key.map(|key| Address { object: table.id, part: Part::Constraint(key.id()) }));
        }
        names.routines = self.routine_pins(&uses)?;
        for (position, value) in binder.recorded.literals {
            let (text, ty) = (to_text(&value, &FormatSettings::default()), user_type_of(&value));
            names.literals.push(PinnedLiteral { position, text, user_type: ty.map(|ty| ty.oid()) });
        }
        names.literals.sort_by_key(|literal| literal.position);
        names.literals.dedup_by_key(|literal| literal.position);
        if restore_literals(&mut expr, positions, &names) < names.literals.len() {
            let feature = "storing a query with a very long list of times or enum labels";
            return Err(Error::unsupported(feature, "Put the values into a table."));
        }
        Ok((bound, names, uses))
    }

    /// Every way to write the names of the routines among `uses`.
    fn routine_pins(&self, uses: &[Address]) -> Result<Vec<PinnedName>, Error> {
        let (path, mut pins) = (self.context.search_path()?, Vec::<PinnedName>::new());
        for routine in uses.iter().filter_map(|used| self.catalog.routine(used.object)) {
            for qualifier in [None, Some(&*routine.schema.name)] {
                if pins.iter().any(|known| known.is_written(qualifier, &routine.name)) {
                    continue;
                }
                let found = self.catalog.find_routines(&path, qualifier, &routine.name, &mut Vec::new());
                let used = found.unwrap_or_default().into_iter().filter(|it| uses.contains(&Address::whole(it.id)));
                pins.extend(used.map(|it| pin(qualifier, &it.name, it.id)));
            }
        }
        Ok(pins)
    }

    /// Binds a view's query or a policy at `level`, with its pinned names and the privileges of `role`. It sees no
    /// relation, CTE or variable of the statement.
    pub(crate) fn in_stored_query<T>(
        &mut self,
        level: Level,
        names: &Arc<PinnedNames>,
        role: CheckedAs,
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let mode = BindMode {
            positions: Positions::NONE,
            variables: None,
            inlined: None,
            pinned: Some(names.clone()),
            checked_as: role,
            records_names: false,
            records_literals: false,
            ..self.mode.clone()
        };
        self.in_own_scope(level, mode, bind)
    }

    /// The relation that a name of stored text meant.
    pub(crate) fn pinned_relation(&self, name: &TableName) -> Option<&PinnedName> {
        self.mode.pinned.as_ref()?.relation(name.schema.as_deref(), &name.name)
    }

    /// Records the meaning of a relation's name, if the text is to be stored.
    pub(crate) fn record_relation(&mut self, name: &TableName, found: Option<Resolved>) -> Result<(), Error> {
        let (true, Some(found)) = (self.mode.records_names, found) else { return Ok(()) };
        let (names, qualifier) = (&mut self.recorded.names, name.schema.as_deref());
        // The names of a routine may be recorded during another user's DDL. Its callers need the privilege.
        if self.mode.variables.is_none() {
            self.context.search_path()?.require_usage(self.catalog, qualifier)?;
        }
        if names.relation(qualifier, &name.name).is_some() {
            return Ok(());
        }
        let column = |id: usize, name: &str| PinnedColumn { id: id as u32, name: name.to_owned() };
        let columns = match (found, self.catalog.table_by_id(found.oid())) {
            (Resolved::System(table), _) => table.columns().iter().map(|(name, _)| column(0, name)).collect(),
            (_, Some(table)) => table.columns.iter().map(|it| column(it.id, &it.name)).collect(),
            _ => Vec::new(),
        };
        let schema = relation_name(self.catalog, found.oid()).map_or("", |(schema, _)| schema).to_owned();
        names.relations.push(PinnedName { schema, columns, ..pin(qualifier, &name.name, found.oid()) });
        Ok(())
    }

    /// Pins the columns of the table whose rows a function in FROM returns, if the text is to be stored. The text
    /// depends on those that the result records, or on all if it names them `by_position`.
    pub(crate) fn record_row_type(&mut self, ty: &Type, by_position: bool) -> Result<Option<ReferencedColumns>, Error> {
        let catalog: &'a Catalog = self.catalog;
        let table = catalog.table_by_id(ty.oid() & !row_type(0)).filter(|table| row_type(table.id) == ty.oid());
        let Some(table) = table.filter(|_| self.mode.records_names) else { return Ok(None) };
        let name = TableName { schema: None, name: crate::bind::names::row_type_entry(table.id), position: None };
        self.record_relation(&name, Some(Resolved::Stored(table.kind(), table.id)))?;
        let named = ReferencedColumns::default();
        named.record((0..table.columns.len()).filter(|_| by_position));
        self.require_privilege(table, Privileges::SELECT, PrivilegeScope::Columns(named.clone()));
        Ok(Some(named))
    }

    /// Finds a type by its name. `rows` gets the catalog rows that decided the search.
    pub(crate) fn find_type(
        &mut self,
        schema: Option<&str>,
        name: &str,
        rows: &mut Vec<u32>,
    ) -> Result<CatalogType<'a>, Error> {
        let catalog: &'a Catalog = self.catalog;
        let qualified = self.has_qualified_names().then(|| catalog.stored_type(schema, name)).flatten();
        if let Some(found) = qualified.filter(|_| self.mode.binds_stored_text) {
            return Ok(found);
        }
        let pinned = self.mode.pinned.iter().flat_map(|names| &names.types).find(|it| it.is_written(schema, name));
        if let Some(pinned) = pinned {
            return catalog.type_by_oid(pinned.oid).ok_or_else(|| crate::catalog::undefined_type(schema, name));
        }
        let found = match qualified {
            Some(found) => found,
            None => catalog.find_type(&self.tracked_search_path()?, schema, name, rows)?,
        };
        let names = &mut self.recorded.names;
        if self.mode.records_names && !names.types.iter().any(|known| known.is_written(schema, name)) {
            names.types.push(pin(schema, name, found.oid()));
        }
        Ok(found)
    }

    /// The only routines that a name can mean in text with pinned names, in search order; `None` in other text.
    pub(crate) fn pinned_routines(&self, schema: Option<&str>, name: &str) -> Option<Vec<&'a Arc<Routine>>> {
        let (catalog, names): (&'a Catalog, _) = (self.catalog, self.mode.pinned.as_ref()?);
        let pins = names.routines.iter().filter(|pinned| pinned.is_written(schema, name));
        (!self.mode.binds_stored_text).then(|| pins.filter_map(|pinned| catalog.routine(pinned.oid)).collect())
    }

    /// The fields of a record type that the text can name, each with its index. Stored text knows the row type of a
    /// table as it was.
    pub(crate) fn nameable_fields(&self, ty: &Type) -> Vec<(String, usize)> {
        let of_table = self.mode.pinned.iter().flat_map(|names| &names.relations).find_map(|pinned| {
            let table = self.catalog.table_by_id(pinned.oid)?;
            (row_type(table.id) == ty.oid()).then_some((pinned, table))
        });
        let Some((pinned, table)) = of_table else {
            return ty.fields().unwrap_or_default().iter().map(|field| field.name.clone()).zip(0..).collect();
        };
        let index = |column: &PinnedColumn| table.columns.iter().position(|it| it.id == column.id as usize);
        pinned.columns.iter().filter_map(|column| Some((column.name.clone(), index(column)?))).collect()
    }
}
