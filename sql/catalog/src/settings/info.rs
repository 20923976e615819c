//! Settings as `pg_settings` shows them.

use super::SettingsSnapshot;
use super::definitions::{Kind, all, needs_superuser};

/// A row of `pg_settings`.
pub struct SettingInfo {
    /// As SHOW spells it.
    pub name: String,
    /// Its value, as SHOW prints it.
    pub value: String,
    /// A short description.
    pub description: &'static str,
    /// `internal` if it cannot be changed, else who may change it: `superuser` or `user`.
    pub context: &'static str,
    /// `bool`, `integer`, `real`, `enum` or `string`.
    pub kind: &'static str,
    /// Its section in PostgreSQL's manual.
    pub category: &'static str,
    /// Its value in a new session.
    pub default: Option<&'static str>,
    /// The least value, of integers.
    pub min: Option<String>,
    /// The greatest value, of integers.
    pub max: Option<String>,
    /// The values, of enumerations.
    pub enum_values: &'static [&'static str],
    /// Whether it has the value of a new session.
    pub is_default: bool,
}

impl SettingsSnapshot {
    /// All settings, for `pg_settings`.
    pub fn pg_settings(&self) -> Vec<SettingInfo> {
        let definition = all().map(|definition| {
            let value = self.get(definition.name).unwrap_or_default();
            let (kind, bounds, words) = match definition.kind {
                Kind::Bool => ("bool", None, &[][..]),
                Kind::Int(least, greatest) => ("integer", Some((least, greatest)), &[][..]),
                Kind::Real(least, greatest) => ("real", Some((least.into(), greatest.into())), &[][..]),
                Kind::Milliseconds | Kind::Kilobytes => ("integer", Some((0, i64::from(i32::MAX))), &[][..]),
                Kind::Megabytes => ("integer", Some((-1, i64::from(i32::MAX))), &[][..]),
                Kind::Seconds => ("integer", Some((0, super::definitions::SECONDS_MAX.into())), &[][..]),
                Kind::Enum(words) => ("enum", None, words),
                Kind::Text | Kind::TextSearchConfig | Kind::Name | Kind::Format | Kind::Encoding | Kind::ReadOnly => {
                    ("string", None, &[][..])
                }
            };
            SettingInfo {
                name: definition.name.to_owned(),
                description: definition.description,
                context: match definition.kind {
                    Kind::ReadOnly => "internal",
                    _ if needs_superuser(definition.name) => "superuser",
                    _ => "user",
                },
                kind,
                category: if definition.kind == Kind::ReadOnly {
                    "Preset Options"
                } else {
                    "Client Connection Defaults"
                },
                default: Some(definition.default),
                min: bounds.map(|(least, _)| least.to_string()),
                max: bounds.map(|(_, greatest)| greatest.to_string()),
                enum_values: words,
                is_default: value == definition.default,
                value,
            }
        });
        let own = self.0.texts.iter().filter(|(name, _)| name.contains('.') && super::find(name).is_none()).map(
            |(name, value)| SettingInfo {
                name: name.clone(),
                value: value.clone(),
                description: "",
                context: "user",
                kind: "string",
                category: "Customized Options",
                default: None,
                min: None,
                max: None,
                enum_values: &[],
                is_default: false,
            },
        );
        definition.chain(own).collect()
    }
}
