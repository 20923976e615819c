//! Foreign keys that reference a partitioned table. Each referenced key is looked up in the leaf that it belongs in.
//!
//! The foreign key names the partitioned table. Every table below it lists the foreign key among its incoming
//! references, so changing a leaf's row affects the referencing rows just as it would in an unpartitioned table.

use std::collections::BTreeMap;

use crate::catalog::{Catalog, ForeignKey, Link, Table};
use crate::error::Error;
use crate::value::Row;

/// The referenced keys that belong in one leaf.
pub(crate) struct LeafKeys<'c> {
    child: &'c Table,
    leaf: &'c Table,
    /// The foreign key as if it referenced the leaf.
    key: ForeignKey,
    pub(crate) values: Vec<Row>,
}

impl LeafKeys<'_> {
    pub(crate) fn link(&self) -> Result<Link<'_>, Error> {
        let index = self.leaf.index_to_reference(&self.key.referenced).ok_or_else(|| {
            Error::corrupted(format!(
                "partition \"{}\" has no index for foreign key \"{}\"",
                self.leaf.name, self.key.name
            ))
        })?;
        Ok(Link { child: self.child, key: &self.key, parent: self.leaf, index })
    }
}

/// Groups referenced keys by their leaves. Also returns the keys that belong in no leaf.
pub(super) fn by_leaf<'c>(
    catalog: &'c Catalog,
    link: Link<'c>,
    all: Vec<Row>,
) -> Result<(Vec<LeafKeys<'c>>, Vec<Row>), Error> {
    let (mut groups, mut unroutable) = (BTreeMap::<u32, (&Table, Vec<Row>)>::new(), Vec::new());
    for values in all {
        match catalog.referenced_leaf(link, &values)? {
            Some(leaf) => groups.entry(leaf.id).or_insert((leaf, Vec::new())).1.push(values),
            None => unroutable.push(values),
        }
    }
    let keys = groups.into_values().map(|(leaf, values)| {
        let referenced = leaf.column_ids_of(link.parent, &link.key.referenced)?;
        Ok(LeafKeys { child: link.child, leaf, key: ForeignKey { referenced, ..link.key.clone() }, values })
    });
    Ok((keys.collect::<Result<_, Error>>()?, unroutable))
}
