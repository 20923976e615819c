//! Publications, replica identities, and the flags that make writers log their changes.
//!
//! A table stores its own entries in publications, so that their row filters follow its columns like its checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Acl, Catalog, Comments, DatabaseAcl, Index, IndexKey, Membership, Object, ObjectDescriptor, Role, Table};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{ReplicaIdentity, Timing};

/// The kinds of changes that a publication has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishedActions {
    pub insert: bool,
    pub update: bool,
    pub delete: bool,
    pub truncate: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    pub id: u32,
    pub name: String,
    pub acl: Acl,
    pub comments: Comments,
    pub has_all_tables: bool,
    /// The ids of its schemas, each with the OID of its entry. A schema may have been dropped since.
    pub schemas: BTreeMap<u32, u32>,
    pub actions: PublishedActions,
    /// `publish_via_partition_root`.
    pub is_via_root: bool,
}

impl Membership {
    /// The ids of the columns of `table` in its row filter.
    pub fn filter_columns(&self, table: &Table) -> Vec<usize> {
        let names = self.filter.iter().flat_map(|filter| table.columns_in(filter));
        names.filter_map(|name| Some(table.columns[table.column(&name)?].id)).collect()
    }

    pub(super) fn used_columns(&self, table: &Table) -> BTreeSet<usize> {
        self.columns.iter().copied().chain(self.filter_columns(table)).collect()
    }
}

/// The way in which one publication has the changes of a table.
#[derive(Clone, Copy)]
pub struct PublishedAs<'c> {
    /// The table that the changes name: the table itself, or an ancestor of a partition.
    pub table: &'c Arc<Table>,
    /// The number of levels by which that lies above the table.
    pub height: usize,
    /// The entry whose column list and row filter apply.
    pub membership: Option<&'c Membership>,
}

impl Table {
    /// Whether it is an ordinary or partitioned table that is neither temporary nor unlogged.
    pub fn is_publishable(&self) -> bool {
        self.view.is_none() && !self.is_temporary() && !self.is_unlogged && !self.is_internal()
    }

    /// The index of its replica identity.
    pub fn identity_index(&self) -> Option<std::borrow::Cow<'_, Index>> {
        let is_chosen = |index: &Index| match self.replica_identity {
            ReplicaIdentity::Default => index.declared_role() == Role::Primary,
            ReplicaIdentity::Index(id) => index.id == id,
            ReplicaIdentity::Full | ReplicaIdentity::Nothing => false,
        };
        self.visible_indexes().find(|index| is_chosen(index) && index.timing == Timing::NotDeferrable)
    }

    /// The positions of the columns of its replica identity in ascending order; `None` if it has none.
    pub fn identity_columns(&self) -> Option<Vec<usize>> {
        if self.replica_identity == ReplicaIdentity::Full {
            return Some((0..self.columns.len()).collect());
        }
        let index = self.identity_index()?;
        let positions = index.keys.iter().filter_map(IndexKey::column).map(|id| self.position(id));
        Some(BTreeSet::from_iter(positions).into_iter().collect())
    }

    pub fn membership_in(&self, publication: u32) -> Option<&Membership> {
        self.memberships.iter().find(|membership| membership.publication == publication)
    }
}

impl Catalog {
    /// Errors: 42704.
    pub fn find_publication(&self, name: &str) -> Result<&Arc<Publication>, Error> {
        let found = self.publications.get(name).and_then(|id| self.publication_by_id(*id));
        found.ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist")))
    }

    pub fn publication_by_id(&self, id: u32) -> Option<&Arc<Publication>> {
        if let Object::Publication(publication) = self.object(id)? { Some(publication) } else { None }
    }

    pub fn has_publications(&self) -> bool {
        !self.publications.is_empty()
    }

    /// In the order of their names.
    pub fn publications(&self) -> impl Iterator<Item = &Arc<Publication>> {
        self.publications.values().filter_map(|id| self.publication_by_id(*id))
    }

    /// The tables that a publication names.
    pub fn members_of(&self, publication: u32) -> impl Iterator<Item = &Arc<Table>> {
        self.dependent_objects(publication).filter_map(|object| self.table_by_id(object.id()))
    }

    /// `None` if a publication lacks the changes of a table. A partitioned table has changes only through its root.
    pub fn published_as<'c>(&'c self, publication: &Publication, table: &'c Arc<Table>) -> Option<PublishedAs<'c>> {
        let has_whole =
            |table: &Table| publication.has_all_tables || publication.schemas.contains_key(&table.schema.id);
        let is_included = |table: &Table| has_whole(table) || table.membership_in(publication.id).is_some();
        let lineage = [table].into_iter().chain(self.ancestors_of(table)).enumerate();
        let topmost = lineage.filter(|(_, table)| is_included(table)).last()?;
        let (height, named) = if publication.is_via_root { topmost } else { (0, table) };
        let membership = named.membership_in(publication.id).filter(|_| !has_whole(named));
        let has_changes = table.is_publishable() && (publication.is_via_root || !table.is_partitioned());
        has_changes.then_some(PublishedAs { table: named, height, membership })
    }

    /// The tables under whose names a publication has changes, as in `pg_publication_tables`.
    pub fn published_tables<'c>(&'c self, publication: &'c Publication) -> impl Iterator<Item = PublishedAs<'c>> {
        self.tables().filter_map(|table| self.published_as(publication, table)).filter(|it| it.height == 0)
    }

    /// Whether transactions log their changes for replication slots.
    pub fn captures_changes(&self) -> bool {
        self.acl().captures_changes
    }

    /// The catalog in which changes are captured, or are not; `None` if nothing needs to change for that.
    pub fn with_capture(&self, captures_changes: bool) -> Option<Catalog> {
        let database = (self.captures_changes() != captures_changes)
            .then(|| ObjectDescriptor::Acl(DatabaseAcl { captures_changes, ..self.acl().clone() }));
        let tables = self.tables().filter_map(|table| {
            let is_captured = captures_changes && table.is_publishable();
            let changed = || Table { is_captured, version: table.version + 1, ..Table::clone(table) };
            (table.is_captured != is_captured).then(|| ObjectDescriptor::Table(changed()))
        });
        database.into_iter().chain(tables).fold(None, |new, row| Some(new.as_ref().unwrap_or(self).with(row)))
    }
}
