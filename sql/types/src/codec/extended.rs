//! The values of extended types and enums, and the table of their codecs.

pub mod bits;
pub mod citext;
pub mod cstring;
pub mod enums;
pub mod hstore;
pub mod json;
pub mod lsn;
pub mod ltree;
pub mod money;
pub mod multirange;
pub mod network;
pub mod point;
pub mod range;
pub mod refcursor;
pub mod reg;
pub mod text_search;
pub mod tid;
pub mod timetz;
pub mod vector;
pub mod xid;
pub mod xml;

mod encoding;

pub use encoding::Encoding;

use self::encoding::{Codec, Codecs};
use crate::error::Error;
use crate::types::{Category, Type};

const CODECS: &[Codecs] = &[
    json::CODECS,
    network::CODECS,
    bits::CODECS,
    timetz::CODECS,
    range::CODECS,
    reg::CODECS,
    citext::CODECS,
    hstore::CODECS,
    tid::CODECS,
    xid::CODECS,
    lsn::CODECS,
    refcursor::CODECS,
    cstring::CODECS,
    text_search::CODECS,
    vector::CODECS,
    ltree::CODECS,
    money::CODECS,
    point::CODECS,
    xml::CODECS,
    multirange::CODECS,
];

/// The codec of an extended type, an enum, or a user-defined range or multirange.
pub(crate) fn codec(ty: &Type) -> Result<&'static Codec, Error> {
    let found = match ty {
        Type::Extended(kind, _) => {
            CODECS.iter().copied().flatten().find(|(kinds, _)| kinds.contains(kind)).map(|(_, codec)| codec)
        }
        _ if ty.enum_labels().is_some() => Some(&enums::CODEC),
        _ if ty.category() == Category::Range => range::CODECS.first().map(|(_, codec)| codec),
        _ if ty.category() == Category::Multirange => multirange::CODECS.first().map(|(_, codec)| codec),
        _ => None,
    };
    found.ok_or_else(|| Error::unsupported(format_args!("type {}", ty.plain_name()), ""))
}
