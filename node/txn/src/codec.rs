//! Primitives for the on-disk and log formats: big-endian integers, varints, and length-prefixed byte strings. Decoding
//! slices the input instead of copying it, and never panics on damaged input.

use bytes::{Buf as _, Bytes};

use crate::clock::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the encoding is damaged or of another version")]
pub(crate) struct DecodeError;

/// Appends a varint: seven bits a byte, the lowest first.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value as u8) | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(crate) fn put_option(out: &mut Vec<u8>, bytes: Option<&Bytes>) {
    match bytes {
        None => out.push(0),
        Some(bytes) => {
            out.push(1);
            put_bytes(out, bytes);
        }
    }
}

/// Appends a timestamp, big-endian.
pub(crate) fn put_timestamp(out: &mut Vec<u8>, at: Timestamp) {
    out.extend_from_slice(&at.0.to_be_bytes());
}

/// Decodes the output of the `put_*` functions, front to back.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    rest: Bytes,
}

impl Reader {
    pub(crate) fn new(input: Bytes) -> Self {
        Reader { rest: input }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn rest(self) -> Bytes {
        self.rest
    }

    pub(crate) fn byte(&mut self) -> Result<u8, DecodeError> {
        self.rest.try_get_u8().map_err(|_| DecodeError)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, DecodeError> {
        self.rest.try_get_u64().map_err(|_| DecodeError)
    }

    pub(crate) fn timestamp(&mut self) -> Result<Timestamp, DecodeError> {
        self.u64().map(Timestamp)
    }

    pub(crate) fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                return Err(DecodeError);
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        u32::try_from(self.varint()?).map_err(|_| DecodeError)
    }

    pub(crate) fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let length = usize::try_from(self.varint()?).map_err(|_| DecodeError)?;
        self.take(length)
    }

    pub(crate) fn option(&mut self) -> Result<Option<Bytes>, DecodeError> {
        match self.byte()? {
            0 => Ok(None),
            1 => self.bytes().map(Some),
            _ => Err(DecodeError),
        }
    }

    /// Reads a count, followed by that many items.
    pub(crate) fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let count = usize::try_from(self.varint()?).map_err(|_| DecodeError)?;
        // Each item takes at least one byte. This check keeps a damaged count from causing a huge allocation.
        if count > self.rest.len() {
            return Err(DecodeError);
        }
        (0..count).map(|_| item(self)).collect()
    }

    /// Appends the next `length` bytes to `out`.
    pub(crate) fn append_to(&mut self, out: &mut Vec<u8>, length: usize) -> Result<(), DecodeError> {
        out.extend_from_slice(self.rest.get(..length).ok_or(DecodeError)?);
        self.rest.advance(length);
        Ok(())
    }

    fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        if length > self.rest.len() {
            return Err(DecodeError);
        }
        Ok(self.rest.split_to(length))
    }
}

/// Appends a count, followed by the items.
pub(crate) fn put_list<T>(out: &mut Vec<u8>, items: &[T], mut item: impl FnMut(&mut Vec<u8>, &T)) {
    put_varint(out, items.len() as u64);
    for each in items {
        item(out, each);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn primitives_round_trip() {
        let mut out = Vec::new();
        for value in [0, 127, 128, 300, u64::MAX] {
            put_varint(&mut out, value);
        }
        put_bytes(&mut out, b"key");
        put_option(&mut out, None);
        put_option(&mut out, Some(&Bytes::from_static(b"")));
        put_timestamp(&mut out, Timestamp(7));
        put_list(&mut out, &[1u64, 2], |out, v| put_varint(out, *v));
        let mut reader = Reader::new(out.into());
        for value in [0, 127, 128, 300, u64::MAX] {
            assert_eq!(reader.varint(), Ok(value));
        }
        assert_eq!(reader.bytes().unwrap(), "key");
        assert_eq!(reader.option(), Ok(None));
        assert_eq!(reader.option(), Ok(Some(Bytes::new())));
        assert_eq!(reader.timestamp(), Ok(Timestamp(7)));
        assert_eq!(reader.list(Reader::varint), Ok(vec![1, 2]));
        assert!(reader.is_empty());
    }

    #[test]
    fn damaged_input_fails_without_allocating() {
        assert_eq!(
            Reader::new(Bytes::from_static(b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff")).varint(),
            Err(DecodeError)
        );
        assert_eq!(Reader::new(Bytes::from_static(b"\x05abc")).bytes(), Err(DecodeError));
        assert_eq!(Reader::new(Bytes::from_static(b"\xff\xff\xff\xff\x0fx")).list(Reader::byte), Err(DecodeError));
        assert_eq!(Reader::new(Bytes::from_static(b"\x02")).option(), Err(DecodeError));
    }
}
