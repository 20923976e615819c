//! The identity and access level of a caller, and how a forwarded request carries them.

use serde_json::json;
use tonic::Request;
use tonic::metadata::MetadataValue;

use crate::model::keys::Credential;

/// In a forwarded request: who gave it, and its proof. The instance that was asked may be behind with what counts.
pub(super) const ON_BEHALF_OF: &str = "quorate-caller-bin";

/// The access level of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessLevel {
    /// Nothing.
    None,
    /// Read-only calls.
    Viewer,
    /// Everything.
    Operator,
    /// Everything, also in the name of an operator.
    Instance,
}

/// The caller at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Caller {
    /// For people: who, and from where.
    pub name: String,
    /// Its access level.
    pub access_level: AccessLevel,
    /// How it has shown that, if at all.
    pub credential: Option<Credential>,
}

/// Has a request that is passed on say who gave it.
pub(super) fn on_behalf_of<Q>(original: &Request<Q>, copy: &mut Request<Q>) {
    if let Some(caller) = original.extensions().get::<Caller>() {
        let named = json!([caller.name, caller.credential]).to_string();
        copy.metadata_mut().insert_bin(ON_BEHALF_OF, MetadataValue::from_bytes(named.as_bytes()));
    }
}
