//! The trait that gives a type its external forms, and its type-erased counterpart.

use bytes::BytesMut;

use crate::error::Error;
use crate::format::FormatSettings;
use crate::types::{Extended, Type};
use crate::value::{Datum, Value};

/// The external forms of a [`Datum`]. Readers get the type, because one Rust type may serve several SQL types. They
/// ignore its modifier.
pub trait Encoding: Datum + Sized {
    /// Reads the text format.
    ///
    /// # Errors
    /// PostgreSQL's error for invalid input, usually 22P02.
    fn parse(text: &str, ty: &Type, settings: &FormatSettings) -> Result<Self, Error>;

    /// Appends the text format.
    fn write_text(&self, settings: &FormatSettings, out: &mut BytesMut);

    /// Reads PostgreSQL's binary format, as sent by a client.
    ///
    /// # Errors
    /// 22P03 and others for invalid input.
    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error>;

    /// Appends PostgreSQL's binary format.
    ///
    /// # Errors
    /// Only those of encoding the values that it contains.
    fn send(&self, out: &mut BytesMut) -> Result<(), Error>;

    /// Reads the on-disk format.
    ///
    /// # Errors
    /// For corrupt bytes.
    fn load(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    /// Appends the on-disk format, which must load as exactly the same value.
    ///
    /// # Errors
    /// Only those of encoding the values that it contains.
    fn store(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        let mut bytes = BytesMut::new();
        self.send(&mut bytes)?;
        out.extend_from_slice(&bytes);
        Ok(())
    }

    /// Reads a sort key, giving a value equal to the one that wrote it.
    ///
    /// # Errors
    /// For corrupt bytes.
    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error>;

    /// Appends a sort key: bytes that order as `Ord` does, and are equal for equal values. This is an on-disk format.
    /// The key need not be self-delimiting.
    ///
    /// # Errors
    /// Only those of encoding the values that it contains.
    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error>;
}

type Read = fn(&[u8], &Type) -> Result<Value, Error>;
type Write<Buffer> = fn(&Value, &mut Buffer) -> Result<(), Error>;

/// An [`Encoding`] without its Rust type.
pub(crate) struct Codec {
    pub parse: fn(&str, &Type, &FormatSettings) -> Result<Value, Error>,
    pub write_text: fn(&Value, &FormatSettings, &mut BytesMut) -> Result<(), Error>,
    pub receive: Read,
    pub send: Write<BytesMut>,
    pub load: Read,
    pub store: Write<Vec<u8>>,
    pub read_key: Read,
    pub write_key: Write<Vec<u8>>,
}

impl Codec {
    pub(super) const fn of<T: Encoding>() -> Codec {
        Codec {
            parse: |text, ty, settings| T::parse(text, ty, settings).map(Value::of),
            write_text: |value, settings, out| value.datum::<T>().map(|datum| datum.write_text(settings, out)),
            receive: |bytes, ty| T::receive(bytes, ty).map(Value::of),
            send: |value, out| value.datum::<T>()?.send(out),
            load: |bytes, ty| T::load(bytes, ty).map(Value::of),
            store: |value, out| value.datum::<T>()?.store(out),
            read_key: |bytes, ty| T::read_key(bytes, ty).map(Value::of),
            write_key: |value, out| value.datum::<T>()?.write_key(out),
        }
    }
}

/// The codecs of one module, each with the types that it serves.
pub(super) type Codecs = &'static [(&'static [Extended], Codec)];
