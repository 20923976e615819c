//! The meaning of a stored expression, apart from the names that its text uses.
//!
//! The catalog keeps expressions as text, which must mean the same after any DDL. A [`BoundText`] is made in the
//! catalog from before a change. It knows each column by its id, each routine and type by its OID, and each enum label
//! by its value, and writes the expression again for the catalog after the change.

use std::collections::BTreeMap;

use crate::bind::binder::Binder;
use crate::bind::name_scope::Clause;
use crate::bind::outputs::Reference;
use crate::bind::writes::triggers::trigger_level;
use crate::cast::CastContext;
use crate::catalog::definition::qualified_name;
use crate::catalog::{Catalog, ExpressionKind, Object, Table, text_in_new_version, user_type_of};
use crate::error::Error;
use crate::format::{FormatSettings, to_text};
use crate::keywords::quote_ident;
use crate::parse::type_references::{Name, with_names};
use crate::parse::{Positions, stored};
use crate::types::{Extended, Type};

/// A stored expression, bound in some catalog.
pub struct BoundText<'a> {
    catalog: &'a Catalog,
    owner: &'a Table,
    kind: &'a ExpressionKind,
    text: String,
    /// By their positions in `text`.
    references: BTreeMap<u32, Reference>,
}

impl<'a> Binder<'a> {
    /// Records a reference, if the text is bound in order to store or rewrite it.
    pub(crate) fn record_reference(&mut self, position: Option<u32>, reference: impl FnOnce() -> Reference) {
        if let Some(position) = position.filter(|_| self.mode.records_literals) {
            self.recorded.references.push((position, reference()));
        }
    }

    /// Binds a stored expression of `owner`. If that fails, as for a definition that an earlier release has damaged,
    /// the result has only the references that the syntax shows: columns, relations and types.
    pub fn bound_text<'t>(&self, owner: &'t Table, kind: &'t ExpressionKind, text: &str) -> BoundText<'t>
    where
        'a: 't,
    {
        let references = self.references_in(owner, kind, text).unwrap_or_default();
        BoundText { catalog: self.catalog, owner, kind, text: text.to_owned(), references }
    }

    fn references_in(
        &self,
        owner: &Table,
        kind: &ExpressionKind,
        text: &str,
    ) -> Result<BTreeMap<u32, Reference>, Error> {
        // Calls and field selections have parentheses, and literals quotes.
        if !text.contains(['(', '[', '\'']) {
            return Ok(BTreeMap::new());
        }
        let positions = Positions::new(text);
        let mut binder = Binder::new(self.catalog, self.context, &positions, &[]);
        binder.level = match kind {
            ExpressionKind::TriggerCondition => trigger_level(owner),
            _ => self.for_table(owner, Clause::Check).level,
        };
        (binder.mode.records_literals, binder.mode.binds_stored_text) = (true, true);
        let typed = binder.stored(text)?;
        if let ExpressionKind::Value(ty) = kind {
            binder.coerce(typed, ty, CastContext::Assignment)?;
        }
        let literals = binder.recorded.literals.into_iter().filter(|(_, value)| user_type_of(value).is_some());
        Ok(literals.map(|(at, value)| (at, Reference::Literal(value))).chain(binder.recorded.references).collect())
    }
}

/// The current name of the column that was called `name` in `was`, if it has another.
fn renamed_column(was: &Table, now: &Table, name: &str) -> Option<String> {
    let id = was.columns[was.column(name)?].id;
    now.columns.iter().find(|column| column.id == id && column.name != name).map(|column| column.name.clone())
}

/// A type as stored text names it in a cast.
pub(super) fn cast_name(catalog: &Catalog, oid: u32) -> Option<String> {
    match catalog.type_by_oid(oid) {
        Some(found) => Some(found.stored_name() + if found.is_array { "[]" } else { "" }),
        None => {
            let ty = Type::from_oid(oid)?;
            let is_bit = *ty.element().unwrap_or(&ty) == Extended::Bit.ty();
            // Without quotes, `bit` means `bit(1)`.
            Some(if is_bit { ty.to_string().replace("bit", "\"bit\"") } else { ty.to_string() })
        }
    }
}

impl BoundText<'_> {
    /// The ids of the routines that it calls, in the order of the text.
    pub fn calls(&self) -> Vec<u32> {
        let id = |reference: &Reference| if let Reference::Call(id, _) = reference { Some(*id) } else { None };
        self.references.values().filter_map(id).collect()
    }

    /// Its text with the names and labels of `after`. Text that needs no change is returned as it is. With
    /// `has_exact_calls`, arguments are cast to their parameters' types, so that no other overload fits better.
    pub fn text_in(&self, after: &Catalog, has_exact_calls: bool) -> String {
        let replacements: BTreeMap<u32, String> =
            self.references.iter().filter_map(|(at, it)| Some((*at, self.replacement(it, after)?))).collect();
        let cast = |at: u32, argument: usize| match self.references.get(&at) {
            Some(Reference::Call(_, types)) if has_exact_calls => cast_name(self.catalog, (*types.get(argument)?)?),
            _ => None,
        };
        let text = match replacements.is_empty() && !has_exact_calls {
            true => self.text.clone(),
            false => stored::with_casts_and_replacements(&self.text, &cast, &|at| replacements.get(&at).cloned()),
        };
        let text = stored::with_relations(&text, |literal| after.stored_name(self.catalog.stored_relation(literal)?));
        let text = with_names(&text, |Name { is_function, schema, name }| {
            let old = self.catalog.stored_type(schema, name).filter(|_| !is_function)?;
            Some(after.type_by_oid(old.oid())?.stored_name()).filter(|new| *new != old.stored_name())
        });
        match after.table_by_id(self.owner.id) {
            Some(now) => self.with_own_names(text, now),
            None => text,
        }
    }

    /// The text for a reference in `after`, if it differs.
    fn replacement(&self, reference: &Reference, after: &Catalog) -> Option<String> {
        match reference {
            Reference::Call(id, _) => {
                let name = |catalog: &Catalog| catalog.routine(*id).map(|it| qualified_name(&it.schema.name, &it.name));
                name(after).filter(|new| Some(new) != name(self.catalog).as_ref())
            }
            Reference::Field(ty, field) => {
                let Object::Table(was) = self.catalog.type_by_oid(*ty)?.object else { return None };
                renamed_column(was, after.table_by_id(was.id)?, field).map(|name| quote_ident(&name))
            }
            Reference::Object(object) => object.new_literal(self.catalog, after),
            Reference::Literal(value) => {
                let ty = user_type_of(value)?;
                let new = text_in_new_version(value, &ty, &after.current_type(&ty));
                new.filter(|new| *new != to_text(value, &FormatSettings::default()))
            }
        }
    }

    /// `text` with the names that its table and that table's columns have `now`.
    fn with_own_names(&self, mut text: String, now: &Table) -> String {
        let was = self.owner;
        let new_name = |name: &str| renamed_column(was, now, name);
        let has_new_names = was.columns.iter().zip(&now.columns).any(|(was, now)| was.name != now.name);
        if *self.kind == ExpressionKind::TriggerCondition {
            return if has_new_names { stored::with_row_fields(&text, &new_name) } else { text };
        }
        if (&was.name, &was.schema, was.row_name()) != (&now.name, &now.schema, now.row_name()) {
            text = stored::with_row_of(&text, was.row_name(), &now.name, now.row_name().is_none());
        }
        // While a column hid the row, the name of the table meant that column.
        let row = was.row_name().and(now.row_name());
        if has_new_names { stored::with_columns(&text, row, &mut |name| new_name(name)) } else { text }
    }
}
