//! The identity and access level of a caller, and how a forwarded request carries them.

use serde_json::json;
use tonic::Request;
use tonic::metadata::MetadataValue;

use crate::model::keys::Credential;

/// The metadata key of a forwarded request for the original caller and its credential. The forwarding instance may not
/// know yet that the credential is invalid.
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
    /// Everything, also on behalf of an operator.
    Instance,
}

/// The caller at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The caller's name and address, for display.
    pub name: String,
    /// Its access level.
    pub access_level: AccessLevel,
    /// The credential that it presented, if any.
    pub credential: Option<Credential>,
}

/// Adds the original caller to a forwarded request.
pub(super) fn on_behalf_of<Q>(original: &Request<Q>, copy: &mut Request<Q>) {
    if let Some(caller) = original.extensions().get::<Caller>() {
        let named = json!([caller.name, caller.credential]).to_string();
        copy.metadata_mut().insert_bin(ON_BEHALF_OF, MetadataValue::from_bytes(named.as_bytes()));
    }
}
