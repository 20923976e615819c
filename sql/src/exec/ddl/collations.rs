//! The collations of columns, and of the keys of indexes and range partitions.
//!
//! In a database with a default collation, a key follows the collation of its column or expression. In other databases,
//! a key is in byte order unless its definition has COLLATE. Rows are always stored in the byte order of their primary
//! key, so a collated primary key has an index of its own.

use std::sync::Arc;

use quorate_levels::Feature;

use super::Editor;
use crate::bind::expressions::collation::{recorded_collation, with_case_rules};
use crate::bind::name_scope::Clause;
use crate::catalog::{Index, Table};
use crate::collation::{Collation, KeyOrder, require_icu_collation};
use crate::error::Error;
use crate::keywords::quote_ident;
use crate::parse::ddl::Indexed;
use crate::parse::{is_byte_order, shown_collation};
use crate::types::Type;

impl Editor<'_> {
    /// The collation to record for a column: the one in its COLLATE clause, or else that of its domain.
    pub(super) fn column_collation(
        &self,
        declared: Option<&str>,
        ty: &Type,
        domain: Option<u32>,
    ) -> Result<Option<Arc<str>>, Error> {
        let of_domain = || self.context.catalog.domain_chain(domain?).next()?.domain_value()?.collation.as_deref();
        let shown = declared.or_else(of_domain).map(shown_collation);
        let internal = shown.map(|name| self.context.catalog.internal_collation(name)).transpose()?;
        let written = internal.as_deref();
        let recorded = recorded_collation(written, ty, self.allows_descriptors())?;
        if self.context.database.feature_level() < Feature::CaseRules.level() {
            return Ok(recorded);
        }
        Ok(recorded.zip(written).map(|(name, written)| with_case_rules(name, written, &self.context.catalog)))
    }

    /// The order of a key with `COLLATE name`. Its `collation` is resolved later.
    pub(super) fn declared_order(&self, name: Option<String>) -> Result<KeyOrder, Error> {
        let name = name.map(|name| self.context.catalog.internal_collation(&name)).transpose()?;
        if let Some(name) = name.as_deref().filter(|name| !is_byte_order(name)) {
            require_icu_collation(name)?;
            self.require_level(Feature::Collations.level(), "an ICU collation in a key")?;
        }
        let has_effect = |name: &String| !is_byte_order(name) || self.context.database.default_collation().is_some();
        Ok(KeyOrder { written: name.filter(has_effect), collation: None })
    }

    /// The ICU collation that orders a key's values, and the key's type.
    fn collation_of(
        &self,
        table: &Table,
        key: &Indexed<usize>,
        order: &KeyOrder,
    ) -> Result<Option<(Arc<str>, Type)>, Error> {
        if order.written.is_none() && self.context.database.default_collation().is_none() {
            return Ok(None);
        }
        let text = match key {
            Indexed::Column(id) => quote_ident(&table.column_by_id(*id).name),
            Indexed::Expression(text) => text.clone(),
        };
        let mut binder = self.context.binder().for_table(table, Clause::Index);
        let value = binder.stored(&text).and_then(|value| binder.resolve_unknown(value))?;
        Ok(binder.order_of_key(&value, order.written.as_deref())?.map(|name| (name, value.ty)))
    }

    /// Whether queries order the values of a key by an ICU collation.
    pub(super) fn is_collated(&self, table: &Table, key: &Indexed<usize>, order: &KeyOrder) -> Result<bool, Error> {
        Ok(self.collation_of(table, key, order)?.is_some())
    }

    /// The collation in which a key is stored; `None` for byte order. Only `text` and `varchar` can have one.
    pub(super) fn key_collation(
        &self,
        table: &Table,
        key: &Indexed<usize>,
        order: &KeyOrder,
    ) -> Result<Option<Collation>, Error> {
        let found = self.collation_of(table, key, order)?.filter(|(_, ty)| matches!(ty, Type::Text | Type::Varchar(_)));
        Ok(found.map(|(name, _)| Collation::current(name)))
    }

    /// Adds an index for a new primary key if the key is collated. The caller must rewrite the table.
    pub(super) async fn collate_primary_key(&mut self, table: &mut Table) -> Result<(), Error> {
        let is_needed = self.context.database.default_collation().is_some();
        let Some(row_index) = table.row_index().filter(|_| is_needed) else { return Ok(()) };
        let index = self.typed_index(table, row_index)?;
        if index.keys.iter().any(|part| part.order.collation.is_some()) {
            let id = self.transaction.catalog().new_storage_id().await?;
            table.indexes.insert(0, Index { id, storage_id: id, ..index });
        }
        Ok(())
    }
}
