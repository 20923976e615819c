//! `regconfig`: the OID of a text search configuration. Only the names of the built-in ones are known here.

use bytes::{BufMut, BytesMut};

use crate::error::{Error, SqlState};
use crate::extended::Encoding;
use crate::format::FormatSettings;
use crate::format::input::exactly;
use crate::types::{Extended, Type};
use crate::value::Datum;

/// The OIDs are those of PostgreSQL 15, and are stored.
const OFFERED: &[(u32, &str)] = &[
    (3748, "simple"),
    (13152, "arabic"),
    (13160, "danish"),
    (13162, "dutch"),
    (13164, "english"),
    (13166, "finnish"),
    (13168, "french"),
    (13170, "german"),
    (13172, "greek"),
    (13176, "hungarian"),
    (13182, "italian"),
    (13188, "norwegian"),
    (13190, "portuguese"),
    (13192, "romanian"),
    (13194, "russian"),
    (13198, "spanish"),
    (13200, "swedish"),
    (13202, "tamil"),
    (13204, "turkish"),
];

/// PostgreSQL's other configurations.
const UNSUPPORTED: &[&str] =
    &["armenian", "basque", "catalan", "hindi", "indonesian", "irish", "lithuanian", "nepali", "serbian", "yiddish"];

/// A value of type `regconfig`. As in PostgreSQL it may hold any OID, which is checked when it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Config(pub u32);

impl Config {
    /// All built-in configurations, in the order of their OIDs.
    pub fn all() -> impl Iterator<Item = Config> {
        OFFERED.iter().map(|(oid, _)| Config(*oid))
    }

    /// The built-in configuration with this name, which may be quoted and qualified.
    ///
    /// # Errors
    /// 0A000 for a language that only PostgreSQL has, and 42704 for other unknown names.
    pub fn named(written: &str) -> Result<Config, Error> {
        let identifier = |part: &str| match part.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(quoted) => quoted.to_owned(),
            None => part.trim().to_ascii_lowercase(),
        };
        let full = written.split('.').map(identifier).collect::<Vec<_>>().join(".");
        let name = full.strip_prefix("pg_catalog.").unwrap_or(&full);
        if let Some((oid, _)) = OFFERED.iter().find(|(_, offered)| *offered == name) {
            return Ok(Config(*oid));
        }
        let hint =
            format!("The configurations are {}.", Config::all().map(Config::name).collect::<Vec<_>>().join(", "));
        let subject = format!("text search configuration \"{full}\"");
        Err(match UNSUPPORTED.contains(&name) {
            true => Error::unsupported(subject, hint),
            false => Error::new(SqlState::UNDEFINED_OBJECT, format!("{subject} does not exist")).with_hint(hint),
        })
    }

    /// `pg_ts_config.oid`
    pub fn oid(self) -> u32 {
        self.0
    }

    /// The name, or an empty string if no built-in configuration has this OID.
    pub fn name(self) -> &'static str {
        OFFERED.iter().find(|(oid, _)| *oid == self.0).map_or("", |(_, name)| name)
    }
}

impl Datum for Config {
    fn ty(&self) -> Type {
        Extended::Regconfig.ty()
    }
}

impl Encoding for Config {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        if text == "-" { Ok(Config(0)) } else { text.parse().map(Config).or_else(|_| Config::named(text)) }
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        match (self.name(), self.0) {
            (_, 0) => out.put_u8(b'-'),
            ("", oid) => out.put_slice(oid.to_string().as_bytes()),
            (name, _) => out.put_slice(name.as_bytes()),
        }
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Ok(Config(u32::from_be_bytes(exactly(bytes, ty)?)))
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
