//! Values of `cstring`: the argument of a type's input function, and the result of its output function.

use bytes::{BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::Error;
use crate::format::{FormatSettings, utf8};
use crate::types::{Extended, Type};
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(&[Extended::Cstring], Codec::of::<Cstring>())];

/// The text form of a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cstring(pub String);

impl Datum for Cstring {
    fn ty(&self) -> Type {
        Extended::Cstring.ty()
    }

    fn memory(&self) -> usize {
        size_of_val(self) + self.0.len()
    }
}

impl Encoding for Cstring {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        Ok(Cstring(text.to_owned()))
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(self.0.as_bytes());
    }

    fn receive(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        Ok(Cstring(utf8(bytes)?.to_owned()))
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_slice(self.0.as_bytes());
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
