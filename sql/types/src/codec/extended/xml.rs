//! Values of `xml`: well-formed XML content, kept as it was written.
//!
//! No entity is expanded and nothing external is read, so the check takes linear time.

use bytes::{BufMut, BytesMut};
use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, utf8};
use crate::types::{Extended, Type};
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(&[Extended::Xml], Codec::of::<Xml>())];

/// The text of an XML document or fragment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Xml(String);

/// The kind of a well-formed XML value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// One element, with nothing but comments, declarations and white space around it.
    Document,
    /// Any other content.
    Fragment,
}

fn is_name(name: &str) -> bool {
    let name = name.as_bytes();
    let may_begin = |byte: &u8| byte.is_ascii_alphabetic() || !byte.is_ascii() || b"_:".contains(byte);
    name.first().is_some_and(may_begin)
        && name.iter().all(|it| may_begin(it) || it.is_ascii_digit() || b"-.".contains(it))
}

fn is_character(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..)
}

/// Whether the text between `&` and `;` is valid. A document type may define any name.
fn is_reference(name: &str, has_document_type: bool) -> bool {
    let character = |digits: &[u8], radix| {
        let digits = std::str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
        char::from_u32(u32::from_str_radix(digits, radix).ok()?)
    };
    match name.as_bytes() {
        b"lt" | b"gt" | b"amp" | b"apos" | b"quot" => true,
        [b'#', b'x', digits @ ..] => character(digits, 16).is_some_and(is_character),
        [b'#', digits @ ..] => character(digits, 10).is_some_and(is_character),
        _ => has_document_type && is_name(name),
    }
}

/// The reader accepts an attribute directly after the closing quote of another.
fn are_attributes_separated(tag: &str) -> bool {
    let mut quote = None;
    tag.as_bytes().windows(2).all(|pair| match (quote, pair[0]) {
        (Some(open), byte) if open == byte => {
            quote = None;
            pair[1].is_ascii_whitespace()
        }
        (None, byte @ (b'"' | b'\'')) => {
            quote = Some(byte);
            true
        }
        _ => true,
    })
}

/// The number of attributes is not limited, so duplicates are found by sorting.
fn is_tag(tag: &BytesStart<'_>, has_document_type: bool) -> bool {
    let mut names = Vec::new();
    for attribute in tag.attributes().with_checks(false) {
        let Ok(attribute) = attribute else { return false };
        let mut references = attribute.value.split('&').skip(1);
        let is_valid = |rest: &str| rest.split_once(';').is_some_and(|(name, _)| is_reference(name, has_document_type));
        if !is_name(attribute.key.0) || attribute.value.contains('<') || !references.all(is_valid) {
            return false;
        }
        names.push(attribute.key.0);
    }
    names.sort_unstable();
    is_name(tag.name().0) && are_attributes_separated(tag) && names.windows(2).all(|pair| pair[0] != pair[1])
}

/// Checks that a text is well-formed. The error describes the first fault.
///
/// # Errors
/// 2200N.
pub fn form_of(text: &str) -> Result<Form, Error> {
    let invalid = |detail: String| Error::new(SqlState::new("2200N"), "invalid XML content").with_detail(detail);
    if let Some(character) = text.chars().find(|character| !is_character(*character)) {
        return Err(invalid(format!("XML cannot contain the character U+{:04X}.", u32::from(character))));
    }
    let mut reader = Reader::from_str(text);
    reader.config_mut().check_comments = true;
    let (mut depth, mut roots, mut has_outer_text, mut has_document_type) = (0_usize, 0_usize, false, false);
    loop {
        let start = reader.buffer_position();
        let event = reader.read_event().map_err(|error| invalid(format!("At byte {start}: {error}.")))?;
        let is_outside = depth == 0;
        let is_valid = match &event {
            Event::Start(tag) | Event::Empty(tag) => {
                roots += usize::from(is_outside);
                depth += usize::from(matches!(event, Event::Start(_)));
                is_tag(tag, has_document_type)
            }
            Event::End(_) => depth.checked_sub(1).map(|outer| depth = outer).is_some(),
            Event::Text(text) => {
                has_outer_text |= is_outside && !text.trim_ascii().is_empty();
                !text.contains("]]>")
            }
            Event::CData(_) | Event::GeneralRef(_) => {
                has_outer_text |= is_outside;
                !matches!(&event, Event::GeneralRef(name) if !is_reference(name, has_document_type))
            }
            Event::Decl(declaration) => {
                let is_standalone_valid =
                    declaration.standalone().is_none_or(|it| it.is_ok_and(|it| matches!(&*it, "yes" | "no")));
                start == 0 && declaration.version().is_ok() && is_standalone_valid
            }
            Event::DocType(_) => !std::mem::replace(&mut has_document_type, true) && roots == 0 && !has_outer_text,
            Event::PI(instruction) => {
                is_name(instruction.target()) && !instruction.target().eq_ignore_ascii_case("xml")
            }
            Event::Comment(_) => true,
            Event::Eof if !is_outside => return Err(invalid("An element is not closed.".to_owned())),
            Event::Eof if roots == 1 && !has_outer_text => return Ok(Form::Document),
            Event::Eof if has_document_type => return Err(invalid("A document needs one root element.".to_owned())),
            Event::Eof => return Ok(Form::Fragment),
        };
        if !is_valid {
            return Err(invalid(format!("The markup at byte {start} is not well-formed.")));
        }
    }
}

impl Xml {
    /// A value of any well-formed content.
    ///
    /// # Errors
    /// 2200N.
    pub fn new(text: String) -> Result<Xml, Error> {
        form_of(&text).map(|_| Xml(text))
    }

    /// The text as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The version and the `standalone` of its XML declaration, and the text after that.
    fn declaration(&self) -> Option<(String, Option<String>, &str)> {
        let mut reader = Reader::from_str(self.0.starts_with("<?xml").then_some(&self.0)?);
        let Ok(Event::Decl(declaration)) = reader.read_event() else { return None };
        let rest = self.0.get(usize::try_from(reader.buffer_position()).ok()?..)?;
        Some((
            declaration.version().ok()?.into(),
            declaration.standalone().and_then(Result::ok).map(String::from),
            rest,
        ))
    }

    /// The text without an XML declaration.
    pub fn content(&self) -> &str {
        self.declaration().map_or(&self.0, |(.., rest)| rest)
    }
}

impl Datum for Xml {
    fn ty(&self) -> Type {
        Extended::Xml.ty()
    }

    fn memory(&self) -> usize {
        size_of_val(self) + self.0.len()
    }
}

impl Encoding for Xml {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        Xml::new(text.to_owned())
    }

    /// The client's encoding may differ from the declared one, so PostgreSQL prints only the rest of a declaration.
    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        let rest = match self.declaration() {
            None => &self.0,
            Some((version, None, rest)) if version == "1.0" => rest.strip_prefix('\n').unwrap_or(rest),
            Some((version, standalone, rest)) => {
                let standalone = standalone.map(|it| format!(" standalone=\"{it}\"")).unwrap_or_default();
                out.put_slice(format!("<?xml version=\"{version}\"{standalone}?>").as_bytes());
                rest
            }
        };
        out.put_slice(rest.as_bytes());
    }

    fn receive(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        Xml::new(utf8(bytes)?.to_owned())
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        self.write_text(&FormatSettings::default(), out);
        Ok(())
    }

    fn load(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        Ok(Xml(utf8(bytes)?.to_owned()))
    }

    fn store(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.extend_from_slice(self.0.as_bytes());
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::load(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
