//! Values of enums.
//!
//! A value is stored and compared by its label's sort key, so adding or renaming a label rewrites no row.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use bytes::BytesMut;

use super::{Codec, Encoding};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::types::{EnumLabel, Type};
use crate::value::Datum;

pub(super) const CODEC: Codec = Codec::of::<EnumValue>();

/// One label of an enum.
#[derive(Clone)]
pub struct EnumValue {
    ty: Type,
    position: usize,
}

impl EnumValue {
    /// All values of an enum, in order.
    pub fn all(ty: &Type) -> impl DoubleEndedIterator<Item = EnumValue> {
        (0..labels(ty).len()).map(|position| EnumValue { ty: ty.clone(), position })
    }

    /// The label.
    pub fn label(&self) -> &EnumLabel {
        &labels(&self.ty)[self.position]
    }
}

fn labels(ty: &Type) -> &[EnumLabel] {
    ty.enum_labels().unwrap_or_default()
}

impl std::fmt::Debug for EnumValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}::{}", self.label().name, self.ty)
    }
}

impl PartialEq for EnumValue {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for EnumValue {}

impl PartialOrd for EnumValue {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for EnumValue {
    fn cmp(&self, other: &Self) -> Ordering {
        self.label().sort_key.cmp(&other.label().sort_key)
    }
}

impl Hash for EnumValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.label().sort_key.hash(state);
    }
}

impl Datum for EnumValue {
    fn ty(&self) -> Type {
        self.ty.clone()
    }
}

impl Encoding for EnumValue {
    fn parse(text: &str, ty: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let position = labels(ty).iter().position(|label| label.name == text).ok_or_else(|| {
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid input value for enum {ty}: \"{text}\""))
        })?;
        Ok(EnumValue { ty: ty.clone(), position })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.extend_from_slice(self.label().name.as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::parse(crate::format::utf8(bytes)?, ty, &FormatSettings::default())
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.extend_from_slice(self.label().name.as_bytes());
        Ok(())
    }

    fn load(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let position = labels(ty)
            .binary_search_by(|label| label.sort_key[..].cmp(bytes))
            .map_err(|_| Error::corrupted(format!("a stored value is not a label of enum {ty}")))?;
        Ok(EnumValue { ty: ty.clone(), position })
    }

    fn store(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.extend_from_slice(&self.label().sort_key);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::load(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
