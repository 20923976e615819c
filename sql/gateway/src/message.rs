//! Messages from the client: framing and decoding.
//!
//! Every read is checked against the end of its message, and names and texts are borrowed from it.
//!
//! A malformed message is 08P01. The session can continue after a malformed body, but a framing error ends it.

use std::borrow::Cow;

use bytes::{Buf, Bytes, BytesMut};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::format::Charset;

/// The size limit of messages that carry no text or data, excluding the type byte.
const SMALL_MESSAGE_BYTES_MAX: usize = 10_000;

/// One message: its type byte and its body.
#[derive(Debug)]
pub struct Frame {
    /// Type byte.
    pub kind: u8,
    /// Body.
    pub body: Bytes,
}

/// Removes the next complete message from `input`. Returns `None` if more bytes are needed. `bytes_max` limits messages
/// that carry text or data.
///
/// # Errors
/// An unknown type or an impossible length: the stream cannot be followed any further.
pub fn next_frame(input: &mut BytesMut, bytes_max: usize) -> Result<Option<Frame>, Error> {
    let Some(&kind) = input.first() else { return Ok(None) };
    let limit = match kind {
        b'Q' | b'P' | b'B' | b'F' | b'd' => bytes_max,
        b'C' | b'D' | b'E' | b'H' | b'S' | b'X' | b'c' | b'f' | b'p' => SMALL_MESSAGE_BYTES_MAX,
        _ => return Err(violation(format!("invalid frontend message type {kind}"))),
    };
    let Some(length) = input.get(1..5) else { return Ok(None) };
    let length = i32::from_be_bytes(length.try_into().expect("four bytes"));
    let length = usize::try_from(length)
        .ok()
        .filter(|&length| length >= 4)
        .ok_or_else(|| violation("invalid message length"))?;
    if length > limit {
        if limit == SMALL_MESSAGE_BYTES_MAX {
            return Err(violation("invalid message length"));
        }
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("message of {length} bytes exceeds the limit of {limit}"),
        )
        .with_hint("Send the data in several statements, or use COPY."));
    }
    if input.len() < length + 1 {
        // Reserve space for the whole message at once, instead of doubling the buffer repeatedly.
        if length >= quorate_budget::SMALL && input.capacity() <= length {
            quorate_budget::admit(length)?;
        }
        input.reserve(length + 1 - input.len());
        return Ok(None);
    }
    let mut frame = input.split_to(length + 1);
    frame.advance(5);
    Ok(Some(Frame { kind, body: frame.freeze() }))
}

/// Whether `input` starts with a complete Sync message.
pub fn sync_follows(input: &[u8]) -> bool {
    input.starts_with(&[b'S', 0, 0, 0, 4])
}

/// A protocol violation (08P01).
#[cold]
pub fn violation(message: impl Into<String>) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, message)
}

/// Reads the fields of one message.
#[derive(Debug)]
pub struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Begins at the start of a body.
    pub fn new(body: &'a [u8]) -> Fields<'a> {
        Fields { rest: body }
    }

    /// `count` bytes.
    pub fn bytes(&mut self, count: usize) -> Result<&'a [u8], Error> {
        let (taken, rest) =
            self.rest.split_at_checked(count).ok_or_else(|| violation("insufficient data left in message"))?;
        self.rest = rest;
        Ok(taken)
    }

    /// One byte.
    pub fn u8(&mut self) -> Result<u8, Error> {
        Ok(self.bytes(1)?[0])
    }

    /// A count: the protocol's Int16, unsigned.
    pub fn u16(&mut self) -> Result<u16, Error> {
        Ok(u16::from_be_bytes(self.bytes(2)?.try_into().expect("two bytes")))
    }

    /// Int32.
    pub fn i32(&mut self) -> Result<i32, Error> {
        Ok(i32::from_be_bytes(self.bytes(4)?.try_into().expect("four bytes")))
    }

    /// A zero-terminated string.
    pub fn text(&mut self) -> Result<&'a str, Error> {
        let end = self.rest.iter().position(|&byte| byte == 0).ok_or_else(|| violation("invalid string in message"))?;
        let text = self.bytes(end + 1)?;
        utf8(&text[..end])
    }

    /// Fails if unread bytes remain.
    pub fn end(&self) -> Result<(), Error> {
        if self.rest.is_empty() { Ok(()) } else { Err(violation("invalid message format")) }
    }
}

/// Decodes UTF-8. Fails with 22021 if it is invalid.
pub fn utf8(bytes: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(bytes).map_err(|error| {
        let wrong = &bytes[error.valid_up_to()..];
        let shown: Vec<String> =
            wrong.iter().take(error.error_len().unwrap_or(wrong.len())).map(|byte| format!("0x{byte:02x}")).collect();
        Error::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" ")),
        )
    })
}

/// The body of a message with its first `strings` strings converted from the client's encoding to UTF-8.
#[inline]
pub fn in_utf8(body: &[u8], strings: usize, charset: Charset) -> Result<Cow<'_, [u8]>, Error> {
    if !charset.converts() {
        return Ok(Cow::Borrowed(body));
    }
    let length = body.split_inclusive(|byte| *byte == 0).take(strings).map(<[u8]>::len).sum();
    let (text, rest) = body.split_at(length);
    Ok(match charset.decode(text)? {
        Cow::Borrowed(_) => Cow::Borrowed(body),
        Cow::Owned(text) => Cow::Owned([&text, rest].concat()),
    })
}

/// `Parse`.
#[derive(Debug)]
pub struct Parse<'a> {
    /// Name of the statement, empty for the unnamed one.
    pub name: &'a str,
    /// The statement's text.
    pub sql: &'a str,
    /// The types of the leading parameters; 0 means unspecified.
    pub type_oids: Vec<u32>,
}

impl<'a> Parse<'a> {
    /// Decodes a body.
    pub fn decode(body: &'a [u8]) -> Result<Parse<'a>, Error> {
        let mut fields = Fields::new(body);
        let (name, sql) = (fields.text()?, fields.text()?);
        let count = fields.u16()?;
        let type_oids =
            fields.bytes(usize::from(count) * 4)?.as_chunks().0.iter().map(|oid| u32::from_be_bytes(*oid)).collect();
        fields.end()?;
        Ok(Parse { name, sql, type_oids })
    }
}

/// The wire formats of a list of values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Formats {
    /// All are text.
    #[default]
    Text,
    /// All are binary.
    Binary,
    /// One format per value; true is binary.
    Each(Box<[bool]>),
}

/// Reads the format codes of a Bind, two bytes each. No code means text for all values, and a single code applies to
/// all. Otherwise there is one per value.
fn format_codes<'a>(fields: &mut Fields<'a>) -> Result<&'a [u8], Error> {
    let count = usize::from(fields.u16()?);
    fields.bytes(count * 2)
}

impl Formats {
    /// The formats of `count` values, or `None` if the number of codes does not match. A code that applies to no value
    /// is not validated.
    fn new(codes: &[u8], count: usize) -> Result<Option<Formats>, Error> {
        let binary = |code: &[u8]| match i16::from_be_bytes([code[0], code[1]]) {
            0 => Ok(false),
            1 => Ok(true),
            code => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unsupported format code: {code}"))),
        };
        Ok(match codes.len() / 2 {
            0 => Some(Formats::Text),
            1 if count == 0 => Some(Formats::Text),
            1 => Some(if binary(codes)? { Formats::Binary } else { Formats::Text }),
            given if given == count => {
                Some(Formats::Each(codes.as_chunks::<2>().0.iter().map(|code| binary(code)).collect::<Result<_, _>>()?))
            }
            _ => None,
        })
    }

    /// Whether value number `at` is binary.
    pub fn is_binary(&self, at: usize) -> bool {
        match self {
            Formats::Text => false,
            Formats::Binary => true,
            Formats::Each(each) => each.get(at).copied().unwrap_or(false),
        }
    }
}

/// A `Bind` message, decoded incrementally so that the parameter count can be checked before the values are read.
#[derive(Debug)]
pub struct Bind<'a> {
    /// Name of the portal, empty for the unnamed one.
    pub portal: &'a str,
    /// Name of the statement.
    pub statement: &'a str,
    /// The formats of the parameters.
    pub parameter_formats: Formats,
    /// Number of parameters.
    pub parameter_count: usize,
    fields: Fields<'a>,
}

impl<'a> Bind<'a> {
    /// Decodes the fields that precede the parameter values.
    pub fn decode(body: &'a [u8]) -> Result<Bind<'a>, Error> {
        let mut fields = Fields::new(body);
        let (portal, statement) = (fields.text()?, fields.text()?);
        Bind::with_parameters(portal, statement, fields)
    }

    /// Decodes a FunctionCall up to its arguments, which have the form of a Bind's. Returns the function's OID too.
    pub fn decode_function_call(body: &'a [u8]) -> Result<(u32, Bind<'a>), Error> {
        let mut fields = Fields::new(body);
        Ok((fields.i32()?.cast_unsigned(), Bind::with_parameters("", "", fields)?))
    }

    /// Reads the format of a FunctionCall's result, which follows the arguments.
    pub fn function_result_format(mut self) -> Result<Formats, Error> {
        let code = self.fields.bytes(2)?;
        self.fields.end()?;
        Ok(Formats::new(code, 1)?.unwrap_or_default())
    }

    fn with_parameters(portal: &'a str, statement: &'a str, mut fields: Fields<'a>) -> Result<Bind<'a>, Error> {
        let codes = format_codes(&mut fields)?;
        let parameter_count = usize::from(fields.u16()?);
        let parameter_formats = Formats::new(codes, parameter_count)?.ok_or_else(|| {
            let formats = codes.len() / 2;
            violation(format!("bind message has {formats} parameter formats but {parameter_count} parameters"))
        })?;
        Ok(Bind { portal, statement, parameter_formats, parameter_count, fields })
    }

    /// The next parameter's bytes, or `None` for NULL. Must be called `parameter_count` times.
    pub fn parameter(&mut self) -> Result<Option<&'a [u8]>, Error> {
        match self.fields.i32()? {
            -1 => Ok(None),
            length => {
                let length = usize::try_from(length).map_err(|_| violation("invalid length of a parameter"))?;
                self.fields.bytes(length).map(Some)
            }
        }
    }

    /// Reads the result formats, which follow the parameters. `columns` is `None` for a statement that returns no rows,
    /// which accepts any formats.
    pub fn result_formats(mut self, columns: Option<usize>) -> Result<Formats, Error> {
        let codes = format_codes(&mut self.fields)?;
        self.fields.end()?;
        let Some(columns) = columns else { return Ok(Formats::Text) };
        Formats::new(codes, columns)?.ok_or_else(|| {
            violation(format!("bind message has {} result formats but query has {columns} columns", codes.len() / 2))
        })
    }
}

/// The target of a Describe or Close message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    /// A prepared statement.
    Statement(&'a str),
    /// A portal.
    Portal(&'a str),
}

impl<'a> Target<'a> {
    /// Decodes the body of Describe or Close.
    pub fn decode(body: &'a [u8]) -> Result<Target<'a>, Error> {
        let mut fields = Fields::new(body);
        let kind = fields.u8()?;
        let name = fields.text()?;
        fields.end()?;
        match kind {
            b'S' => Ok(Target::Statement(name)),
            b'P' => Ok(Target::Portal(name)),
            kind => Err(violation(format!("invalid message subtype {kind}"))),
        }
    }
}

/// Decodes Execute into the portal's name and the row limit, if any.
pub fn decode_execute(body: &[u8]) -> Result<(&str, Option<usize>), Error> {
    let mut fields = Fields::new(body);
    let name = fields.text()?;
    let rows = fields.i32()?;
    fields.end()?;
    // Zero and below: no limit.
    Ok((name, usize::try_from(rows).ok().filter(|&rows| rows > 0)))
}

/// Decodes a body that is one string: Query, CopyFail.
pub fn decode_text(body: &[u8]) -> Result<&str, Error> {
    let mut fields = Fields::new(body);
    let text = fields.text()?;
    fields.end()?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(bytes: &[u8]) -> Result<Option<Frame>, Error> {
        next_frame(&mut BytesMut::from(bytes), 100)
    }

    #[test]
    fn a_frame_is_returned_only_when_complete() {
        let mut input = BytesMut::from(&b"Q\0\0\0\x06a\0S\0\0\0\x04"[..]);
        let first = next_frame(&mut input, 100).expect("valid").expect("whole");
        assert_eq!((first.kind, first.body.as_ref()), (b'Q', b"a\0".as_slice()));
        assert!(sync_follows(&input));
        assert_eq!(next_frame(&mut input, 100).expect("valid").expect("whole").kind, b'S');
        assert!(next_frame(&mut input, 100).expect("valid").is_none());
        for partial in [&b"Q"[..], b"Q\0\0\0", b"Q\0\0\0\x06a"] {
            assert!(frame(partial).expect("valid").is_none());
        }
    }

    #[test]
    fn broken_frames_are_refused() {
        for (bytes, code) in [
            (&b"!\0\0\0\x04"[..], SqlState::PROTOCOL_VIOLATION),
            (b"Q\0\0\0\x03", SqlState::PROTOCOL_VIOLATION),
            (b"Q\xff\xff\xff\xff", SqlState::PROTOCOL_VIOLATION),
            (b"S\0\x01\0\0", SqlState::PROTOCOL_VIOLATION),
            (b"Q\0\0\0\x65", SqlState::PROGRAM_LIMIT_EXCEEDED),
        ] {
            assert_eq!(frame(bytes).expect_err("broken").code, code, "{bytes:?}");
        }
        assert!(frame(b"Q\0\0\0\x64").expect("at the limit").is_none());
    }

    #[test]
    fn short_and_long_bodies_are_violations() {
        let body = b"name\0select\0\0\x01\0\0\0\x17";
        assert_eq!(Parse::decode(body).expect("valid").type_oids, [23]);
        for cut in 0..body.len() {
            assert_eq!(Parse::decode(&body[..cut]).expect_err("cut").code, SqlState::PROTOCOL_VIOLATION, "{cut}");
        }
        let mut long = body.to_vec();
        long.push(0);
        assert_eq!(Parse::decode(&long).expect_err("long").code, SqlState::PROTOCOL_VIOLATION);
    }

    #[test]
    fn bind_gives_parameters_and_formats() {
        let body = b"p\0s\0\0\x02\0\0\0\x01\0\x02\0\0\0\x01x\xff\xff\xff\xff\0\x01\0\x01";
        let read = |body: &[u8]| {
            let mut bind = Bind::decode(body)?;
            let count = bind.parameter_count;
            let parameters =
                (0..count).map(|_| Ok(bind.parameter()?.map(<[u8]>::to_vec))).collect::<Result<Vec<_>, Error>>()?;
            Ok::<_, Error>((parameters, bind.result_formats(Some(3))?))
        };
        let bind = Bind::decode(body).expect("valid");
        assert_eq!((bind.portal, bind.statement), ("p", "s"));
        assert!(!bind.parameter_formats.is_binary(0) && bind.parameter_formats.is_binary(1));
        assert_eq!(read(body).expect("valid"), (vec![Some(b"x".to_vec()), None], Formats::Binary));
        for cut in 0..body.len() {
            assert_eq!(read(&body[..cut]).expect_err("cut").code, SqlState::PROTOCOL_VIOLATION, "{cut}");
        }
    }

    /// As in PostgreSQL: no code, one for all values, or one per value. Without values, one code is accepted but two
    /// are not.
    #[test]
    fn formats_are_for_all_values_or_for_each() {
        let formats = |codes: &[u8], values| {
            let codes: Vec<u8> = codes.iter().flat_map(|code| [0, *code]).collect();
            Formats::new(&codes, values).map_err(|error| error.code)
        };
        let each = |binary: &[bool]| Ok(Some(Formats::Each(binary.into())));
        assert_eq!([formats(&[], 0), formats(&[], 2), formats(&[0], 2)], [const { Ok(Some(Formats::Text)) }; 3]);
        assert_eq!(formats(&[1], 2), Ok(Some(Formats::Binary)));
        assert_eq!(formats(&[7], 0), Ok(Some(Formats::Text)));
        assert_eq!(formats(&[1, 0], 2), each(&[true, false]));
        assert_eq!([formats(&[1, 1], 0), formats(&[1, 1], 1), formats(&[1, 1], 3)], [const { Ok(None) }; 3]);
        assert_eq!([formats(&[7], 1), formats(&[0, 7], 2)], [const { Err(SqlState::INVALID_PARAMETER_VALUE) }; 2]);
    }

    #[test]
    fn invalid_utf8_is_reported() {
        let error = decode_text(b"select '\xff'\0").expect_err("no UTF-8");
        assert_eq!(error.code, SqlState::CHARACTER_NOT_IN_REPERTOIRE);
        assert!(error.message.ends_with(": 0xff"), "{}", error.message);
    }
}
