//! COMMENT ON. A comment is stored in the descriptor of its object, and goes when its target is dropped.

use super::Editor;
use super::names::of_kind;
use crate::catalog::{Address, Comments, Object, Part};
use crate::error::Error;
use crate::parse::ddl::CommentTarget;

impl Editor<'_> {
    /// Sets a comment, or removes it.
    pub(super) fn comment(&mut self, target: &CommentTarget, text: Option<&str>) -> Result<(), Error> {
        let (address, catalog) = (self.address_of(target)?, self.catalog());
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

    fn address_of(&self, target: &CommentTarget) -> Result<Address, Error> {
        Ok(match target {
            CommentTarget::Schema(name) => Address::whole(self.own_schema(name)?.id),
            CommentTarget::Type(name) => Address::whole(self.own_type(name)?.shape.id),
            CommentTarget::Extension(name) => Address::whole(self.own_extension(name)?.id),
            CommentTarget::Routine(name) => Address::whole(self.own_routine(name)?.id),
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
                let table = self.table(self.find_table_or_view(table)?);
                Address { object: table.id, part: Part::Column(table.columns[table.find_column(name)?].id) }
            }
            CommentTarget::Constraint(table, name) => {
                let table = self.table(self.find_table(table)?);
                Address { object: table.id, part: Part::Constraint(table.find_constraint(name)?.id()) }
            }
        })
    }
}
