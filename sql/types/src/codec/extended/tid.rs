//! Values of `tid`, the type of `ctid`.

use bytes::{Buf, BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::format::input::exactly;
use crate::types::{Extended, Type};
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(&[Extended::Tid], Codec::of::<Tid>())];

/// A row identifier, written `(block,offset)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tid {
    /// The first number.
    pub block: u32,
    /// The second number.
    pub offset: u16,
}

impl Datum for Tid {
    fn ty(&self) -> Type {
        Extended::Tid.ty()
    }
}

impl Encoding for Tid {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        // PostgreSQL ignores the text around the parentheses, and clients rely on that.
        let read = || {
            let (block, offset) = text.split_once('(')?.1.split_once(')')?.0.split_once(',')?;
            Some(Tid { block: block.trim_start().parse().ok()?, offset: offset.trim_start().parse().ok()? })
        };
        read().ok_or_else(|| {
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid input syntax for type tid: \"{text}\""))
        })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(format!("({},{})", self.block, self.offset).as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let mut bytes = &exactly::<6>(bytes, ty)?[..];
        Ok(Tid { block: bytes.get_u32(), offset: bytes.get_u16() })
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u32(self.block);
        out.put_u16(self.offset);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
