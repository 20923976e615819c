//! Values of `pg_lsn`.

use bytes::{BufMut, BytesMut};
pub use quorate_replication::Lsn;

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::format::input::exactly;
use crate::types::{Extended, Type};
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(&[Extended::Lsn], Codec::of::<Lsn>())];

impl Datum for Lsn {
    fn ty(&self) -> Type {
        Extended::Lsn.ty()
    }
}

impl Encoding for Lsn {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        Lsn::parse(text).map_err(|_| {
            let message = format!("invalid input syntax for type pg_lsn: \"{text}\"");
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
        })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(self.to_string().as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Ok(Lsn(u64::from_be_bytes(exactly(bytes, ty)?)))
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u64(self.0);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
