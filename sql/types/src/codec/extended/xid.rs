//! Values of `xid`, the type of `xmin`.

use bytes::{BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::format::input::exactly;
use crate::types::{Extended, Type};
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(&[Extended::Xid], Codec::of::<Xid>())];

/// The version of a row: a number that stands for the transaction which wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Xid(pub u32);

impl Xid {
    /// The version of rows that were stored without one. No transaction has this number or a lower one.
    pub const FROZEN: Xid = Xid(2);
}

impl Datum for Xid {
    fn ty(&self) -> Type {
        Extended::Xid.ty()
    }
}

impl Encoding for Xid {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        text.trim().parse().map(Xid).map_err(|_| {
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid input syntax for type xid: \"{text}\""))
        })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(self.0.to_string().as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Ok(Xid(u32::from_be_bytes(exactly(bytes, ty)?)))
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u32(self.0);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
