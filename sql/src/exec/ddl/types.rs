//! Changes the types of columns. All changes of a statement are applied together, each computed from the old row.

use super::Editor;
use crate::bind::name_scope::Clause;
use crate::catalog::{Address, Column, Part, Table, check_key_types};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::keywords::quote_ident;
use crate::logical::expression::Expr;
use crate::parse::ddl::{Indexed, SequenceOptions, TypeChange};
use crate::parse::stored;
use crate::parse::type_references::stored_name;
use crate::types::Type;

/// Whether every stored value of type `from` is also a valid stored value of type `to`.
fn widens(from: &Type, to: &Type) -> bool {
    match (from, to) {
        (Type::Text | Type::Varchar(_), Type::Text | Type::Varchar(None)) | (Type::Numeric(_), Type::Numeric(None)) => {
            true
        }
        (Type::Varchar(Some(from)), Type::Varchar(Some(to))) => from <= to,
        (Type::Numeric(Some(from)), Type::Numeric(Some(to))) => from.0 <= to.0 && from.1 == to.1,
        _ => from == to,
    }
}

/// Whether rows can be converted one by one while other transactions write the table. The column must not be an
/// identity or part of a primary or foreign key, unless its encoded keys stay the same (`keys_stay`).
fn may_use_shadow_table(table: &Table, position: usize, keys_stay: bool) -> bool {
    let column = &table.columns[position];
    let mut linked =
        table.foreign_keys.iter().map(|key| &key.columns).chain(table.references.iter().map(|key| &key.referenced));
    let is_keyed =
        table.key_columns().contains(&position) || column.is_identity() || linked.any(|ids| ids.contains(&column.id));
    (keys_stay || !is_keyed) && table.indexes.iter().all(|index| !index.building && !index.is_checked_by_scan())
}

/// Whether `value` is the column itself, or a cast of it to `ty`.
fn is_cast(value: &Expr, position: usize, ty: &Type) -> bool {
    let bare = match value {
        Expr::Cast(cast) if cast.0.to == *ty => &cast.1,
        other => other,
    };
    matches!(bare, Expr::Column(used) if *used == position)
}

/// The expression that computes the column's new value from the old row.
fn conversion(change: &TypeChange) -> String {
    change.using.clone().unwrap_or_else(|| quote_ident(&change.column))
}

impl Editor<'_> {
    pub(super) async fn change_types(&mut self, id: u32, changes: &[TypeChange]) -> Result<(), Error> {
        let (old, mut table) = (self.table(id), self.table(id));
        let mut converted =
            changes.iter().map(|change| self.retype(&old, &mut table, change)).collect::<Result<Vec<_>, _>>()?;
        self.check_column_expressions(&table)?;
        check_key_types("a primary key", table.key_columns().iter().map(|column| &table.columns[*column].ty))?;
        self.keep_operand_types(&old, &mut table)?;
        table.indexes =
            table.indexes.iter().map(|index| self.typed_index(&table, index.clone())).collect::<Result<_, _>>()?;
        let orders = |table: &Table| {
            Vec::from_iter(table.indexes.iter().flat_map(|index| &index.keys).map(|key| key.order.clone()))
        };
        let keeps_orders = orders(&old) == orders(&table);
        converted.retain(|(position, value)| {
            let (was, new) = (&old.columns[*position], &table.columns[*position]);
            let has_new_domain = new.domain.is_some() && new.domain != was.domain;
            // The results of checks and index expressions may depend on the collation.
            has_new_domain
                || !keeps_orders
                || new.collation != was.collation
                || !(is_cast(value, *position, &new.ty) && widens(&was.ty, &new.ty))
        });
        if let ([change], [(position, value)]) = (changes, &converted[..]) {
            let (from, to) = (&old.columns[*position].ty, &table.columns[*position].ty);
            // An online rewrite copies the rows into a shadow table, which records neither a domain nor a collation.
            let has_domain = old.columns[*position].domain.or(table.columns[*position].domain).is_some();
            let keeps_collation =
                keeps_orders && old.columns[*position].collation == table.columns[*position].collation;
            // All integer types have the same key encoding.
            let keys_stay =
                is_cast(value, *position, to) && from.is_integer() && to.is_integer() && from.length() < to.length();
            let is_convertible = value.is_immutable()
                && !has_domain
                && keeps_collation
                && may_use_shadow_table(&old, *position, keys_stay);
            // An online rewrite evaluates expressions without a transaction.
            let must_await = value.must_await()
                || (self.context.catalog.has_routines()
                    && self.context.binder().target(old.clone().into())?.must_await);
            if is_convertible && !must_await && self.should_build_online(&old).await? {
                let using = self.context.binder().with_stored_names(&conversion(change));
                return self.rewrite_online(table, *position, &using).await;
            }
        }
        if converted.is_empty() {
            return self.save(table);
        }
        for (position, _) in &converted {
            if let Some(sequence) = self.identity_sequence(&old, &old.columns[*position]) {
                self.alter_sequence(
                    sequence,
                    &SequenceOptions { ty: Some(table.columns[*position].ty.clone()), ..Default::default() },
                )
                .await?;
            }
        }
        let touched = |ids: &[usize]| converted.iter().any(|(position, _)| ids.contains(&old.columns[*position].id));
        let keys = foreign_keys_using(&old, &touched);
        let indexes = old.indexes.iter().filter(|index| converted.iter().any(|(i, _)| index.uses(&old, *i)));
        // Deferred checks hold values of the old types.
        if keys
            .iter()
            .map(|(_, key)| *key)
            .chain(indexes.map(|index| index.id))
            .any(|id| self.context.deferred().is_pending(id))
        {
            let message = format!("cannot ALTER TABLE \"{}\" because it has pending trigger events", old.name);
            return Err(
                Error::new(SqlState::OBJECT_IN_USE, message).with_hint("Run SET CONSTRAINTS ALL IMMEDIATE first.")
            );
        }
        self.rewrite(table, &converted).await?;
        for (child, key) in keys {
            self.check_foreign_key(child, key).await?;
        }
        Ok(())
    }

    /// Gives a column of `table` its new type. Returns its position, and the expression that converts a row of `old`.
    fn retype(&self, old: &Table, table: &mut Table, change: &TypeChange) -> Result<(usize, Expr), Error> {
        let TypeChange { column: name, ty, collation, using } = change;
        let position = old.find_column(name)?;
        let (ty, domain) = &self.column_type(ty)?;
        if !ty.is_storable() {
            return Err(Error::new(
                SqlState::INVALID_TABLE_DEFINITION,
                format!("column \"{name}\" has pseudo-type {ty}"),
            ));
        }
        if table.columns[position] != old.columns[position] {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("cannot alter type of column \"{name}\" twice"),
            ));
        }
        if old.columns.iter().filter_map(Column::generation).any(|text| old.columns_in(text).contains(name)) {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot alter type of a column used by a generated column",
            ));
        }
        let column = Address { object: old.id, part: Part::Column(old.columns[position].id) };
        if let Some(user) = self.users_of_column(column).first() {
            let kind = match user.part {
                Part::Trigger(_) => "in a trigger definition",
                Part::Policy(_) => "in a policy definition",
                Part::Membership(_) => "by a publication WHERE clause",
                Part::Query => "by a view or rule",
                _ => "by a function or procedure",
            };
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("cannot alter type of a column used {kind}"),
            )
            .with_detail(format!("{} depends on column \"{name}\"", self.describe(*user))));
        }
        table.columns[position].domain = *domain;
        table.columns[position].collation = self.column_collation(collation.as_deref(), ty, *domain)?;
        (table.columns[position].ty, table.layout[old.columns[position].id]) = (ty.clone(), ty.clone());
        // Unless DateStyle is ISO, the conversion depends on this session's settings. It is then bound like an UPDATE's
        // SET expression, not like a generated column.
        let is_iso = self.context.format.date_output == crate::format::DateStyle::Iso;
        match self
            .context
            .binder()
            .for_table(old, if is_iso { Clause::Generation } else { Clause::Set })
            .stored_value(&self.context.binder().with_stored_names(&conversion(change)), &table.columns[position])
        {
            Err(error) if using.is_none() => {
                Err(Error::new(error.code, format!("column \"{name}\" cannot be cast automatically to type {ty}"))
                    .with_hint(format!("You might need to specify \"USING {}::{ty}\".", conversion(change))))
            }
            Err(error) => Err(error),
            Ok(value) => {
                self.retype_default(&old.columns[position], &mut table.columns[position]).map(|()| (position, value))
            }
        }
    }

    /// Writes the types of literals and the implicit casts into those checks and indexes of `table` whose text would
    /// get other ones from the new column types. As in PostgreSQL, only the operators are resolved again.
    fn keep_operand_types(&self, old: &Table, table: &mut Table) -> Result<(), Error> {
        let is_text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(_));
        let is_alike =
            |(was, new): (&Column, &Column)| was.ty.same_base(&new.ty) || (is_text(&was.ty) && is_text(&new.ty));
        if old.columns.iter().zip(&table.columns).all(is_alike) {
            return Ok(());
        }
        // Other date styles print abbreviations of time zones, which may be read as other zones.
        let context = StatementContext { format: self.context.format.with_iso_dates(), ..self.context.clone() };
        let (binder, new) = (context.binder(), table.clone());
        let checks = table.checks.iter_mut().map(|check| (Clause::Check, &mut check.expression));
        let of_indexes = table.indexes.iter_mut().flat_map(|index| {
            let keys = index.keys.iter_mut().filter_map(|key| match &mut key.indexed {
                Indexed::Expression(text) => Some(text),
                Indexed::Column(_) => None,
            });
            keys.chain(&mut index.predicate).map(|text| (Clause::Index, text))
        });
        for (clause, text) in checks.chain(of_indexes) {
            if let Some(typed) = binder.deparse(old, text, None, false)
                // Without strings and casts there is nothing to keep, and ON CONFLICT matches the written form best.
                && (typed.contains('\'') || typed.contains("::") || text.contains('\''))
                && binder.deparse(&new, text, None, false).as_ref() != Some(&typed)
            {
                *text = binder.to_store(old, clause, &typed)?;
            }
        }
        Ok(())
    }

    /// Adapts a default to its column's new type. The expression keeps its old type, and its value is cast.
    fn retype_default(&self, was: &Column, column: &mut Column) -> Result<(), Error> {
        let Some(text) = was.default.as_ref().filter(|_| was.generated.is_none() && !was.ty.same_base(&column.ty))
        else {
            return Ok(());
        };
        let (Column { name, ty, .. }, old) = (&*column, stored_name(&was.ty.base()));
        let text = if stored::is_bare_literal(text) { format!("{text}::{old}") } else { text.clone() };
        let pinned =
            stored::with_relations(&text, |name| Some(self.context.catalog.stored_relation(name)?.to_string()));
        match self.context.binder().default_expression(&pinned, name, ty) {
            Err(error) if error.code == SqlState::DATATYPE_MISMATCH => {
                let message = format!("default for column \"{name}\" cannot be cast automatically to type {ty}");
                return Err(
                    Error::new(error.code, message).with_hint("Drop the default first, and set another afterwards.")
                );
            }
            bound => drop(bound?),
        }
        column.default = Some(text);
        Ok(())
    }
}

/// The foreign keys from and to a table that use a `touched` column of it, as pairs of table id and constraint id.
pub(super) fn foreign_keys_using(old: &Table, touched: &dyn Fn(&[usize]) -> bool) -> Vec<(u32, u32)> {
    let as_child = old.foreign_keys.iter().filter(|key| touched(&key.columns)).map(|key| (old.id, key.id));
    let as_parent =
        old.references.iter().filter(|key| touched(&key.referenced)).map(|key| (key.child, key.foreign_key));
    as_child.chain(as_parent).collect()
}
