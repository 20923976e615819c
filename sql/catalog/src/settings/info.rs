//! Settings as `pg_settings` shows them.
//!
//! Programs parse a value by the type and the unit beside it, so these are PostgreSQL's, even where a setting is kept
//! as plain text here.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::SettingsSnapshot;
use super::definitions::{Kind, all, needs_superuser};
use super::units::in_unit;

/// How PostgreSQL describes one of its settings.
#[derive(Clone, Copy)]
struct Description {
    category: &'static str,
    kind: &'static str,
    /// The unit of a number, or the values of an enumeration with commas between them.
    detail: Option<&'static str>,
}

static POSTGRES: LazyLock<HashMap<&str, Description>> = LazyLock::new(|| {
    let (mut all, mut category) = (HashMap::new(), "");
    for line in include_str!("postgres.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.splitn(3, ' ');
        if let Some(heading) = line.strip_prefix('[') {
            category = heading.trim_end_matches(']');
        } else if let (Some(name), Some(kind)) = (words.next(), words.next()) {
            all.insert(name, Description { category, kind, detail: words.next() });
        }
    }
    all
});

/// A row of `pg_settings`.
pub struct SettingInfo {
    /// As SHOW spells it.
    pub name: String,
    /// Its value; for one with a unit, the number of those.
    pub value: String,
    /// Such as `ms` or `8kB`.
    pub unit: Option<&'static str>,
    /// A short description.
    pub description: &'static str,
    /// `internal` if it cannot be changed, else who may change it: `superuser` or `user`.
    pub context: &'static str,
    /// `bool`, `integer`, `real`, `enum` or `string`.
    pub kind: &'static str,
    /// Its section in PostgreSQL's manual.
    pub category: &'static str,
    /// Its value in a new session.
    pub default: Option<String>,
    /// The least value, of integers.
    pub min: Option<String>,
    /// The greatest value, of integers.
    pub max: Option<String>,
    /// The values, of enumerations.
    pub enum_values: Vec<&'static str>,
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
            let postgres = POSTGRES.get(definition.name).copied();
            let (unit, enum_values) = match (postgres, definition.kind) {
                (Some(Description { kind: "enum", detail: Some(all), .. }), _) if words.is_empty() => {
                    (None, all.split(',').collect())
                }
                (Some(Description { kind: "integer" | "real", detail, .. }), _) => (detail, Vec::new()),
                (Some(Description { kind: "bool", .. }), _) => (None, Vec::new()),
                (None, Kind::Milliseconds) => (Some("ms"), Vec::new()),
                (None, Kind::Kilobytes) => (Some("kB"), Vec::new()),
                _ => (None, words.to_vec()),
            };
            let shown = |text: &str| unit.and_then(|unit| in_unit(text, unit)).unwrap_or_else(|| text.to_owned());
            SettingInfo {
                name: definition.name.to_owned(),
                unit,
                description: definition.description,
                context: match definition.kind {
                    Kind::ReadOnly => "internal",
                    _ if needs_superuser(definition.name, self.0.enforced.is_some()) => "superuser",
                    _ => "user",
                },
                kind: postgres.map_or(kind, |it| it.kind),
                category: match postgres {
                    Some(it) => it.category,
                    None if definition.kind == Kind::ReadOnly => "Preset Options",
                    None => "Client Connection Defaults",
                },
                default: Some(shown(definition.default)),
                min: bounds.map(|(least, _)| least.to_string()),
                max: bounds.map(|(_, greatest)| greatest.to_string()),
                enum_values,
                is_default: value == definition.default,
                value: shown(&value),
            }
        });
        let own = self.0.texts.iter().filter(|(name, _)| name.contains('.') && super::find(name).is_none()).map(
            |(name, value)| SettingInfo {
                name: name.clone(),
                value: value.clone(),
                unit: None,
                description: "",
                context: "user",
                kind: "string",
                category: "Customized Options",
                default: None,
                min: None,
                max: None,
                enum_values: Vec::new(),
                is_default: false,
            },
        );
        definition.chain(own).collect()
    }
}
