//! Converts the text inside values in binary format between UTF-8 and a client's encoding.
//!
//! The conversion works on encoded bytes, so that the codecs, which also serve storage, know only UTF-8.

use std::borrow::Cow;

use bytes::{Buf, BufMut, BytesMut};

use super::Charset;
use super::input::invalid;
use crate::error::Error;
use crate::types::{Category, Extended, Type};

type ConvertText<'a> = &'a dyn Fn(&[u8]) -> Result<Cow<'_, [u8]>, Error>;

#[derive(Clone, Copy)]
struct Convert<'a> {
    text: ConvertText<'a>,
    /// Whether the OIDs in the data give the types of undeclared fields. A client could nest those without a limit.
    trusts_oids: bool,
}

impl Charset {
    /// A client's value in binary format, with its text in UTF-8.
    ///
    /// # Errors
    /// 22P05 for an unassigned byte, 22P03 for a truncated array or record.
    #[inline]
    pub fn decode_in_binary<'a>(self, bytes: &'a [u8], ty: &Type) -> Result<Cow<'a, [u8]>, Error> {
        if self.converts() {
            convert_value(bytes, ty, Convert { text: &|text| self.decode(text), trusts_oids: false })
        } else {
            Ok(Cow::Borrowed(bytes))
        }
    }

    /// Converts the text inside the value in binary format at `out[from..]` in place.
    ///
    /// # Errors
    /// 22P05 for a character that the encoding lacks.
    #[inline]
    pub fn encode_binary_tail(self, ty: &Type, from: usize, out: &mut BytesMut) -> Result<(), Error> {
        if self.converts()
            && let Cow::Owned(converted) =
                convert_value(&out[from..], ty, Convert { text: &|text| self.encode(text), trusts_oids: true })?
        {
            out.truncate(from);
            out.put_slice(&converted);
        }
        Ok(())
    }
}

/// Whether the binary format is the value's text, at most behind a version byte in the range of ASCII.
fn is_sent_as_text(ty: &Type) -> bool {
    match ty {
        Type::InternalChar => false,
        Type::Unknown | Type::Name => true,
        Type::Extended(
            Extended::Json | Extended::Jsonb | Extended::JsonPath | Extended::Refcursor | Extended::Cstring,
            _,
        ) => true,
        Type::Extended(Extended::Ltree | Extended::Lquery | Extended::LtxtQuery, _) => true,
        _ => matches!(ty.category(), Category::String | Category::Enum),
    }
}

fn convert_value<'a>(bytes: &'a [u8], ty: &Type, convert: Convert<'_>) -> Result<Cow<'a, [u8]>, Error> {
    if is_sent_as_text(ty) {
        return (convert.text)(bytes);
    }
    let (mut rest, mut out) = (bytes, Vec::new());
    if let Type::Array(element) = ty {
        // The number of dimensions, flags and element type; then a length and a lower bound for each dimension.
        let dimensions = take(&mut rest, 12)?.get_u32();
        take(&mut rest, (dimensions as usize).saturating_mul(8))?;
        out.put_slice(&bytes[..bytes.len() - rest.len()]);
        while !rest.is_empty() {
            convert_item(&mut rest, element, convert, &mut out)?;
        }
    } else if ty.is_record() {
        out.put_slice(take(&mut rest, 4)?);
        let mut fields = ty.fields().unwrap_or_default().iter();
        while !rest.is_empty() {
            let mut oid = take(&mut rest, 4)?;
            out.put_slice(oid);
            let ty = fields
                .next()
                .map(|field| field.ty.clone())
                .or_else(|| Type::from_oid(oid.get_u32()).filter(|_| convert.trusts_oids));
            convert_item(&mut rest, &ty.unwrap_or(Type::Bytea), convert, &mut out)?;
        }
    } else if ty.extended() == Some(Extended::Hstore) {
        out.put_slice(take(&mut rest, 4)?);
        while !rest.is_empty() {
            convert_item(&mut rest, &Type::Text, convert, &mut out)?;
        }
    } else if matches!(ty.extended(), Some(Extended::TsVector | Extended::TsQuery)) {
        let feature = format_args!("the binary format of {} in this client encoding", ty.plain_name());
        return Err(Error::unsupported(feature, "Use the text format, or the client encoding UTF8."));
    } else {
        return Ok(Cow::Borrowed(bytes));
    }
    Ok(Cow::Owned(out))
}

/// An array's element or a record's field, with its length.
fn convert_item(rest: &mut &[u8], ty: &Type, convert: Convert<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
    match take(rest, 4)?.get_i32() {
        -1 => out.put_i32(-1),
        length => {
            let item = convert_value(take(rest, length as u32 as usize)?, ty, convert)?;
            out.put_u32(item.len() as u32);
            out.put_slice(&item);
        }
    }
    Ok(())
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], Error> {
    rest.split_off(..count).ok_or_else(|| invalid("insufficient data left in message"))
}
