//! The relations between a range type, the type of its bounds and its multirange type, whether built in or not.

use std::sync::Arc;

use super::{Type, UserKind, UserType};

/// The longest name of a type, in bytes.
const NAME_BYTES: usize = 63;

/// The name that the multirange type of a range type gets unless another is chosen.
pub fn default_multirange_name(range: &str) -> String {
    const SUFFIX: &str = "_multirange";
    let shortened = |name: &str, bytes: usize| name[..name.floor_char_boundary(bytes)].to_owned();
    match range.contains("range") {
        true => shortened(&range.replacen("range", "multirange", 1), NAME_BYTES),
        false => shortened(range, NAME_BYTES - SUFFIX.len()) + SUFFIX,
    }
}

impl Type {
    /// The type of a range's bounds.
    pub fn range_subtype(&self) -> Option<Type> {
        match self {
            Type::User(user) => match &user.kind {
                UserKind::Range { subtype, .. } => Some(subtype.clone()),
                _ => None,
            },
            _ => self.extended()?.range_subtype(),
        }
    }

    /// The multirange type of a range type. That of a user-defined range has its default name, since only the catalog
    /// knows the present one.
    pub fn multirange(&self) -> Option<Type> {
        let Type::User(user) = self else { return Some(self.extended()?.multirange()?.ty()) };
        let UserKind::Range { multirange: (oid, array_oid), .. } = user.kind else { return None };
        let (schema, name) = (user.schema.clone(), default_multirange_name(&user.name));
        Some(Type::User(Arc::new(UserType { oid, array_oid, schema, name, kind: UserKind::Multirange(self.clone()) })))
    }

    /// The range type of a multirange type.
    pub fn member_range(&self) -> Option<Type> {
        match self {
            Type::User(user) => match &user.kind {
                UserKind::Multirange(range) => Some(range.clone()),
                _ => None,
            },
            _ => Some(self.extended()?.member_range()?.ty()),
        }
    }

    /// The type of the bounds of a range or a multirange.
    pub fn bound_type(&self) -> Option<Type> {
        self.range_subtype().or_else(|| self.member_range()?.range_subtype())
    }
}
