//! Character encodings of clients, COPY streams and the conversion functions.
//!
//! The server's encoding is always UTF-8. Every other supported encoding has one byte a character and agrees with
//! ASCII, so a stream can be converted in pieces cut anywhere, and delimiters and terminators keep their bytes.

use std::borrow::Cow;
use std::sync::OnceLock;

use bytes::{BufMut, BytesMut};

use crate::error::{Error, SqlState};

/// PostgreSQL's name and number of each supported encoding, its WHATWG label, and its other names in PostgreSQL.
const DEFINITIONS: [(&str, i32, &str, &[&str]); 29] = [
    ("UTF8", 6, "", &["unicode"]),
    ("SQL_ASCII", 0, "", &[]),
    ("LATIN1", 8, "windows-1252", &["iso88591"]),
    ("LATIN2", 9, "iso-8859-2", &["iso88592"]),
    ("LATIN3", 10, "iso-8859-3", &["iso88593"]),
    ("LATIN4", 11, "iso-8859-4", &["iso88594"]),
    ("LATIN5", 12, "windows-1254", &["iso88599"]),
    ("LATIN6", 13, "iso-8859-10", &["iso885910"]),
    ("LATIN7", 14, "iso-8859-13", &["iso885913"]),
    ("LATIN8", 15, "iso-8859-14", &["iso885914"]),
    ("LATIN9", 16, "iso-8859-15", &["iso885915"]),
    ("LATIN10", 17, "iso-8859-16", &["iso885916"]),
    ("WIN1256", 18, "windows-1256", &["windows1256"]),
    ("WIN1258", 19, "windows-1258", &["windows1258", "abc", "tcvn", "tcvn5712", "vscii"]),
    ("WIN866", 20, "ibm866", &["windows866", "alt"]),
    ("WIN874", 21, "windows-874", &["windows874"]),
    ("KOI8R", 22, "koi8-r", &["koi8"]),
    ("WIN1251", 23, "windows-1251", &["windows1251", "win"]),
    ("WIN1252", 24, "windows-1252", &["windows1252"]),
    ("ISO_8859_5", 25, "iso-8859-5", &[]),
    ("ISO_8859_6", 26, "iso-8859-6", &[]),
    ("ISO_8859_7", 27, "iso-8859-7", &[]),
    ("ISO_8859_8", 28, "iso-8859-8", &[]),
    ("WIN1250", 29, "windows-1250", &["windows1250"]),
    ("WIN1253", 30, "windows-1253", &["windows1253"]),
    ("WIN1254", 31, "windows-1254", &["windows1254"]),
    ("WIN1255", 32, "windows-1255", &["windows1255"]),
    ("WIN1257", 33, "windows-1257", &["windows1257"]),
    ("KOI8U", 34, "koi8-u", &[]),
];

/// The beginnings of the names of PostgreSQL's other multibyte encodings.
const MULTIBYTE: [&str; 11] =
    ["big5", "euc", "gb", "johab", "mskanji", "mule", "shiftjis", "sjis", "uhc", "win9", "windows9"];

/// The characters of the bytes from 0x80.
struct Table {
    chars: [Option<char>; 128],
    /// Sorted by character.
    bytes: Vec<(char, u8)>,
}

impl Table {
    fn new(name: &str, label: &str) -> Table {
        let encoding = encoding_rs::Encoding::for_label(label.as_bytes());
        let chars: [Option<char>; 128] = std::array::from_fn(|at| {
            let byte = 0x80 + at as u8;
            // WHATWG gives some unassigned bytes a meaning, and merges encodings that PostgreSQL tells apart.
            match (name, byte) {
                (_, ..0xa0) if name.starts_with("LATIN") => Some(char::from(byte)),
                ("WIN1255", 0xca) => None,
                ("KOI8U", 0xae) => Some('╝'),
                ("KOI8U", 0xbe) => Some('╬'),
                _ => {
                    let found = encoding?.decode_without_bom_handling_and_without_replacement(&[byte])?.chars().next();
                    found.filter(|c| !(name.starts_with("WIN") && c.is_control()))
                }
            }
        });
        let mut bytes: Vec<_> = chars.iter().zip(0x80..=0xff).filter_map(|(c, byte)| Some(((*c)?, byte))).collect();
        bytes.sort_unstable();
        Table { chars, bytes }
    }

    fn byte_of(&self, c: char) -> Option<u8> {
        if c.is_ascii() {
            return Some(c as u8);
        }
        self.bytes.binary_search_by_key(&c, |pair| pair.0).ok().map(|at| self.bytes[at].1)
    }
}

/// A character encoding. The default is UTF-8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Charset(u8);

impl Charset {
    /// The server's encoding.
    pub const UTF8: Charset = Charset(0);
    /// Bytes without a declared meaning. They are never converted, so text must be valid UTF-8.
    pub const SQL_ASCII: Charset = Charset(1);

    /// The encoding of this name, of which only letters and digits count. `None` if PostgreSQL has none either.
    ///
    /// # Errors
    /// 0A000 for multibyte encodings other than UTF-8.
    pub fn named(name: &str) -> Result<Option<Charset>, Error> {
        let simplified = |name: &str| name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "");
        let key = simplified(name);
        let found = DEFINITIONS.iter().position(|(own, .., others)| simplified(own) == key || others.contains(&&*key));
        if found.is_none() && MULTIBYTE.iter().any(|family| key.starts_with(family)) {
            let hint = "Use UTF8 or a single-byte encoding such as LATIN1 or WIN1252.";
            return Err(Error::unsupported(format_args!("the encoding \"{name}\""), hint));
        }
        Ok(found.map(|at| Charset(at as u8)))
    }

    /// The supported encoding that has this number in PostgreSQL.
    pub fn numbered(number: i64) -> Option<Charset> {
        DEFINITIONS.iter().position(|definition| i64::from(definition.1) == number).map(|at| Charset(at as u8))
    }

    /// Its name in PostgreSQL.
    pub fn name(self) -> &'static str {
        DEFINITIONS[usize::from(self.0)].0
    }

    /// Its number in PostgreSQL.
    pub fn number(self) -> i32 {
        DEFINITIONS[usize::from(self.0)].1
    }

    /// Whether its bytes differ from the server's.
    #[inline]
    pub fn converts(self) -> bool {
        self.0 > Charset::SQL_ASCII.0
    }

    fn table(self) -> &'static Table {
        static TABLES: [OnceLock<Table>; DEFINITIONS.len()] = [const { OnceLock::new() }; DEFINITIONS.len()];
        let (name, _, label, _) = DEFINITIONS[usize::from(self.0)];
        TABLES[usize::from(self.0)].get_or_init(|| Table::new(name, label))
    }

    /// Converts to UTF-8. Bytes that need no conversion are not validated.
    ///
    /// # Errors
    /// 22P05 for an unassigned byte.
    #[inline]
    pub fn decode(self, data: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
        if !self.converts() || data.is_ascii() {
            return Ok(Cow::Borrowed(data));
        }
        let (text, error) = self.decode_prefix(data);
        error.map_or(Ok(Cow::Owned(text.into_bytes())), Err)
    }

    /// The text before the first unassigned byte, and the error for that byte. Only for an encoding that converts.
    pub fn decode_prefix(self, data: &[u8]) -> (String, Option<Error>) {
        let (table, mut text) = (self.table(), String::with_capacity(data.len()));
        for &byte in data {
            match byte.checked_sub(0x80).map_or(Some(char::from(byte)), |at| table.chars[usize::from(at)]) {
                Some(c) => text.push(c),
                None => return (text, Some(untranslatable(&[byte], self, Charset::UTF8))),
            }
        }
        (text, None)
    }

    /// Converts from UTF-8.
    ///
    /// # Errors
    /// 22P05 for a character that the encoding lacks.
    pub fn encode(self, text: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
        if !self.converts() || text.is_ascii() {
            return Ok(Cow::Borrowed(text));
        }
        let table = self.table();
        let byte = |c| table.byte_of(c).ok_or_else(|| untranslatable(c.to_string().as_bytes(), Charset::UTF8, self));
        String::from_utf8_lossy(text).chars().map(byte).collect::<Result<_, _>>().map(Cow::Owned)
    }

    /// Converts from UTF-8, with a question mark for each character that the encoding lacks.
    pub fn encode_lossy(self, text: &[u8]) -> Cow<'_, [u8]> {
        if !self.converts() {
            return Cow::Borrowed(text);
        }
        String::from_utf8_lossy(text).chars().map(|c| self.table().byte_of(c).unwrap_or(b'?')).collect()
    }

    /// Converts the UTF-8 text at `out[from..]` in place. Errors: as [`Charset::encode`].
    #[inline]
    pub fn encode_tail(self, from: usize, out: &mut BytesMut) -> Result<(), Error> {
        if self.converts()
            && let Cow::Owned(converted) = self.encode(&out[from..])?
        {
            out.truncate(from);
            out.put_slice(&converted);
        }
        Ok(())
    }
}

#[cold]
fn untranslatable(sequence: &[u8], from: Charset, to: Charset) -> Error {
    let shown: Vec<String> = sequence.iter().map(|byte| format!("0x{byte:02x}")).collect();
    let (shown, from, to) = (shown.join(" "), from.name(), to.name());
    let message =
        format!("character with byte sequence {shown} in encoding \"{from}\" has no equivalent in encoding \"{to}\"");
    Error::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
}
