//! COMMENT ON. A comment is stored in the descriptor of its object, and is removed when its target is dropped.

use quorate_levels::Feature;

use super::Editor;
use super::domains::find_check;
use super::names::of_kind;
use crate::catalog::{
    Address, Comments, Distribution, IndexPlacement, Object, Part, Role, Table, TypeKind, check_key_types,
};
use crate::error::Error;
use crate::parse::ddl::{CommentTarget, TypeName};
use crate::virtual_tables::{Marker, awaits_key, split_marker};

fn has_home_marker(table: &Table) -> bool {
    matches!(Marker::of(table, Part::Whole), Some(Marker::Home(_)))
}

impl Editor<'_> {
    pub(super) async fn comment(&mut self, target: &CommentTarget, text: Option<&str>) -> Result<(), Error> {
        if let CommentTarget::Database(_) = target {
            self.require_level(Feature::DatabaseComments.level(), "COMMENT ON DATABASE")?;
            return self.edit_database(|database| database.comment = text.map(str::to_owned));
        }
        if let CommentTarget::LargeObject(oid) = target {
            return self.comment_on_large_object(*oid, text).await;
        }
        let address = self.address_of(target)?;
        let text = self.apply_marker(target, address, text).await?;
        let catalog = self.catalog();
        if catalog.comment(address) == text {
            return Ok(());
        }
        self.require_descriptors("COMMENT")?;
        let change = |comments: &mut Comments| match text {
            Some(text) => drop(comments.insert(address.part, text.to_owned())),
            None => drop(comments.remove(&address.part)),
        };
        match catalog.object(address.object) {
            Some(Object::Schema(schema)) => self.edit_schema(schema.id, |schema| change(&mut schema.comments)),
            Some(Object::Table(table)) => self.edit(table.id, |table| change(&mut table.comments)),
            Some(Object::Type(_)) => self.edit(address.object, |shape| change(&mut shape.comments)),
            Some(Object::Extension(extension)) => {
                self.edit_extension(extension, |extension| change(&mut extension.comments));
                Ok(())
            }
            Some(Object::Publication(publication)) => {
                self.edit_publication(publication, |publication| change(&mut publication.comments));
                Ok(())
            }
            Some(Object::Collation(collation)) => {
                self.edit_collation(collation, |collation| change(&mut collation.comments));
                Ok(())
            }
            Some(Object::Cast(cast)) => {
                self.edit_cast(cast, |cast| change(&mut cast.comments));
                Ok(())
            }
            Some(Object::TextSearch(object)) => {
                self.edit_text_search(object, |object| change(&mut object.comments));
                Ok(())
            }
            Some(Object::Sequence(sequence)) => {
                self.edit_sequence(sequence.id, |sequence| change(&mut sequence.comments));
                Ok(())
            }
            Some(Object::Routine(routine)) => {
                self.edit_routine(routine, |routine| change(&mut routine.comments));
                Ok(())
            }
            None => Err(Error::internal("the target of a comment has no descriptor")),
        }
    }

    /// Applies the [`Marker`] at the end of a comment, and returns the text to store. Dumps use markers for properties
    /// that PostgreSQL's syntax cannot express, such as a distribution. A table's marker applies only while the table
    /// has no primary key, as during a restore; otherwise the marker is stored as ordinary text.
    async fn apply_marker<'t>(
        &mut self,
        target: &CommentTarget,
        Address { object, part }: Address,
        text: Option<&'t str>,
    ) -> Result<Option<&'t str>, Error> {
        let Some(table) = self.context.catalog.table_by_id(object).cloned() else { return Ok(text) };
        let Some((rest, marker)) = text.and_then(|text| split_marker(&table, text)) else { return Ok(text) };
        let may_be_global = |id| {
            table.index(id).is_some_and(|index| {
                matches!(index.role, Role::Plain | Role::Unique | Role::Exclusion) && !index.building
            })
        };
        let awaits_key = table.primary_key.is_none() && text.is_some_and(|text| awaits_key(&table, text));
        match (&marker, part, target) {
            _ if Marker::of(&table, part).as_ref() == Some(&marker) => {}
            (Marker::Default, Part::Whole, _) if !awaits_key => {}
            (Marker::Default, Part::Index(id), _) if table.indexes.iter().any(|index| index.id == id) => {}
            (Marker::Home(_), ..) if !self.allows(Feature::HomePlacement) || table.is_temporary() => return Ok(text),
            (Marker::Duplicate | Marker::Home(_), Part::Whole, _)
                if table.has_storage() && table.primary_key.is_none() =>
            {
                let mut new = Table::clone(&table);
                if let Marker::Home(slot) = marker {
                    self.pin_to(&mut new, Distribution::RowId);
                    new.home = Some(slot);
                } else {
                    self.pin_to(&mut new, Distribution::Duplicate);
                }
                match &table.view {
                    None => self.rewrite(new, &[]).await?,
                    Some(view) if view.is_populated => return Ok(text),
                    Some(_) => {
                        self.renew_storage(&mut new).await?;
                        self.save(new)?;
                    }
                }
            }
            (Marker::Global, Part::Index(id), CommentTarget::Relation(_, name)) if may_be_global(id) => {
                self.edit(object, |table| {
                    table
                        .indexes
                        .iter_mut()
                        .filter(|index| index.id == id)
                        .for_each(|index| (index.global, index.placement) = (true, None))
                })?;
                self.reindex(name).await?;
            }
            (Marker::Home(_) | Marker::Leading(_), Part::Index(id), CommentTarget::Relation(_, name)) => {
                let index = table.index(id).filter(|index| index.is_placeable() && !index.building);
                let placement = match (marker, index) {
                    _ if !self.allows(Feature::IndexPlacement) || table.is_temporary() || table.is_partitioned() => {
                        None
                    }
                    (Marker::Home(slot), Some(_)) => Some(IndexPlacement::Home(slot)),
                    (Marker::Leading(parts), Some(index)) => {
                        (1..=index.keys.len()).contains(&parts).then_some(IndexPlacement::Hash(parts))
                    }
                    _ => None,
                };
                if placement.is_none() {
                    return Ok(text);
                }
                self.edit(object, |table| {
                    table.indexes.iter_mut().filter(|index| index.id == id).for_each(|it| it.placement = placement)
                })?;
                self.reindex(name).await?;
            }
            _ => return Ok(text),
        }
        Ok(rest)
    }

    /// Applies the hash distribution marker in a table's comment when the table gets its primary key. A dump adds the
    /// key last, so the marker has stayed in the comment until now.
    pub(super) async fn apply_hash_marker(&mut self, table: &mut Table) -> Result<(), Error> {
        let Some(comment) = table.comments.get(&Part::Whole).cloned() else { return Ok(()) };
        // A dump appends the table's marker after the user's own comment. If that marker has been applied already
        // (DUPLICATE or HOME), the rest of the comment is the user's text, even if it looks like a marker.
        if table.distribution == Distribution::Duplicate || has_home_marker(table) || !awaits_key(table, &comment) {
            return Ok(());
        }
        let Some((rest, marker)) = split_marker(table, &comment) else { return Ok(()) };
        if let Marker::Hash(columns) = marker {
            if columns.iter().any(|position| !table.columns[*position].not_null) {
                return Ok(());
            }
            check_key_types("a distribution key", columns.iter().map(|position| &table.columns[*position].ty))?;
            self.extend_row_key(table, &columns).await?;
            self.pin_to(table, Distribution::Hash(columns));
        }
        match rest {
            Some(rest) => table.comments.insert(Part::Whole, rest.to_owned()),
            None => table.comments.remove(&Part::Whole),
        };
        Ok(())
    }

    fn address_of(&self, target: &CommentTarget) -> Result<Address, Error> {
        Ok(match target {
            CommentTarget::Database(_) | CommentTarget::LargeObject(_) => {
                return Err(Error::internal("the target of a comment has no address"));
            }
            CommentTarget::Schema(name) => Address::whole(self.owned_schema(name)?.id),
            CommentTarget::Type(name) => Address::whole(self.owned_type(name)?.shape.id),
            CommentTarget::DomainConstraint(domain, name) => {
                let domain = &self.owned_type(domain)?.shape;
                Address { object: domain.id, part: Part::Constraint(domain.checks[find_check(domain, name)?].id) }
            }
            CommentTarget::Extension(name) => Address::whole(self.owned_extension(name)?.id),
            CommentTarget::Publication(name) => Address::whole(self.owned_publication(name)?.id),
            CommentTarget::Collation(name) => Address::whole(self.owned_collation(name)?.id),
            CommentTarget::Cast(types) => Address::whole(self.owned_cast(types)?.id),
            CommentTarget::TextSearch(kind, name) => Address::whole(self.owned_text_search(*kind, name)?.id),
            CommentTarget::Routine(name) => Address::whole(self.owned_routine(name)?.id),
            CommentTarget::Trigger(table, name) => {
                let table = self.table(self.find_table_or_view(table)?);
                Address { object: table.id, part: Part::Trigger(table.find_trigger(name)?.id) }
            }
            CommentTarget::Policy(table, name) => {
                let table = self.table(self.find_table(table)?);
                Address { object: table.id, part: Part::Policy(table.find_policy(name)?.id) }
            }
            CommentTarget::Relation(kind, name) => {
                let oid = of_kind(*kind, name, self.find(name)?)?;
                self.context.catalog.relation_address(oid).unwrap_or(Address::whole(oid))
            }
            CommentTarget::Column(table, name) => {
                let id = self.find_table_or_view(table).or_else(|error| {
                    let written = TypeName { name: table.clone(), is_domain: false };
                    match self.find_type(&written) {
                        Ok(found) if found.kind == TypeKind::Composite => {
                            self.owned_type(&written).map(|it| it.shape.id)
                        }
                        _ => Err(error),
                    }
                })?;
                let table = self.table(id);
                Address { object: table.id, part: Part::Column(table.columns[table.find_column(name)?].id) }
            }
            CommentTarget::Constraint(table, name) => {
                let table = self.table(self.find_table(table)?);
                Address { object: table.id, part: Part::Constraint(table.find_constraint(name)?.id()) }
            }
        })
    }
}
