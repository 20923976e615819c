//! The messages of publications, and of their entries in tables.

use super::{narrow_all, widen_all};
use crate::catalog::{Membership, Publication, PublishedActions};

/// The body of a publication.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PublicationMessage {
    #[prost(bool, tag = "1")]
    has_all_tables: bool,
    #[prost(btree_map = "uint32, uint32", tag = "2")]
    schemas: std::collections::BTreeMap<u32, u32>,
    #[prost(bool, tag = "3")]
    is_via_root: bool,
    #[prost(bool, tag = "4")]
    insert: bool,
    #[prost(bool, tag = "5")]
    update: bool,
    #[prost(bool, tag = "6")]
    delete: bool,
    #[prost(bool, tag = "7")]
    truncate: bool,
}

/// A table's entry in a publication.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct MembershipMessage {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    publication: u32,
    #[prost(uint32, repeated, tag = "3")]
    columns: Vec<u32>,
    #[prost(string, optional, tag = "4")]
    filter: Option<String>,
}

pub(super) fn publication_message(publication: &Publication) -> PublicationMessage {
    let Publication { has_all_tables, is_via_root, .. } = *publication;
    let PublishedActions { insert, update, delete, truncate } = publication.actions;
    let schemas = publication.schemas.clone();
    PublicationMessage { has_all_tables, schemas, is_via_root, insert, update, delete, truncate }
}

/// Without the properties that every object has.
pub(super) fn read_publication(stored: PublicationMessage) -> Publication {
    let PublicationMessage { has_all_tables, schemas, is_via_root, insert, update, delete, truncate } = stored;
    let actions = PublishedActions { insert, update, delete, truncate };
    Publication { has_all_tables, schemas, is_via_root, actions, ..Publication::default() }
}

pub(super) fn membership_message(Membership { id, publication, columns, filter }: &Membership) -> MembershipMessage {
    MembershipMessage { id: *id, publication: *publication, columns: narrow_all(columns), filter: filter.clone() }
}

pub(super) fn read_membership(MembershipMessage { id, publication, columns, filter }: MembershipMessage) -> Membership {
    Membership { id, publication, columns: widen_all(&columns), filter }
}
