//! The shell's variables, and their substitution: `:name`, `:'name'`, `:"name"` and `:{?name}`.
//!
//! Invariants: a quoted reference gives one constant or one name, whatever the value. A variable that controls the
//! shell never holds an invalid value.

use std::collections::BTreeMap;

use crate::error::Error;
use crate::lexer::is_name_byte;

/// The variables that control the shell, each with its values besides Booleans, and whether it takes Booleans.
const CONTROLS: &[(&str, &[&str], bool)] = &[
    ("AUTOCOMMIT", &[], true),
    ("ECHO", &["none", "errors", "queries", "all"], false),
    ("ON_ERROR_ROLLBACK", &["interactive"], true),
    ("ON_ERROR_STOP", &[], true),
    ("QUIET", &[], true),
    ("VERBOSITY", &["default", "verbose", "terse", "sqlstate"], false),
];

/// Turning these on would change which statements psql runs.
const UNSUPPORTED: &[&str] = &["SINGLELINE", "SINGLESTEP"];

/// The replacement for a reference to a variable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Substitution<'a> {
    /// `:name`: the value is input, like the text around it.
    Plain { name: &'a str, value: &'a str },
    /// The value must not be scanned again.
    Quoted(String),
}

#[derive(Debug, Default)]
pub(crate) struct Variables(BTreeMap<String, String>);

/// A string constant that is right with any `standard_conforming_strings`.
pub(crate) fn literal(text: &str) -> String {
    let prefix = if text.contains('\\') { " E" } else { "" };
    format!("{prefix}'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// psql's Booleans: `on`, `off`, `1`, `0`, and any prefix of `true`, `false`, `yes` or `no`.
pub(crate) fn boolean(subject: &str, text: &str) -> Result<bool, Error> {
    let word = text.to_ascii_lowercase();
    let abbreviates = |words: [&str; 2]| !word.is_empty() && words.iter().any(|whole| whole.starts_with(&word));
    match word.as_str() {
        "on" | "1" => Ok(true),
        "of" | "off" | "0" => Ok(false),
        _ if abbreviates(["true", "yes"]) => Ok(true),
        _ if abbreviates(["false", "no"]) => Ok(false),
        _ => Err(Error::Invalid(format!("{subject}: \"{text}\" is neither \"on\" nor \"off\""))),
    }
}

impl Variables {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| boolean(name, value).unwrap_or(false))
    }

    pub(crate) fn has_value(&self, name: &str, value: &str) -> bool {
        self.get(name).is_some_and(|own| own.eq_ignore_ascii_case(value))
    }

    /// Whether a variable controls the shell, so that a query's result must not set it.
    pub(crate) fn is_control(name: &str) -> bool {
        CONTROLS.iter().any(|(control, ..)| *control == name)
    }

    /// Sets a variable to a value from the user.
    pub(crate) fn set(&mut self, name: &str, mut value: &str) -> Result<(), Error> {
        if name.is_empty() || !name.bytes().all(is_name_byte) {
            return Err(Error::Invalid(format!("invalid variable name \"{name}\"; use letters, digits and _")));
        }
        if UNSUPPORTED.contains(&name) && !matches!(boolean(name, value), Ok(false)) {
            return Err(Error::Invalid(format!("{name} is not supported; remove it, or use psql")));
        }
        match CONTROLS.iter().find(|(control, ..)| *control == name) {
            Some((_, words, _)) if words.iter().any(|word| word.eq_ignore_ascii_case(value)) => {}
            Some((_, _, true)) if value.is_empty() => value = "on",
            Some((_, _, true)) => _ = boolean(name, value)?,
            Some((_, words, false)) => {
                return Err(Error::Invalid(format!("{name}: \"{value}\" is not one of {}", words.join(", "))));
            }
            None => {}
        }
        self.0.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    /// Sets a variable to a value that the shell has chosen.
    pub(crate) fn record(&mut self, name: &'static str, value: impl Into<String>) {
        self.0.insert(name.to_owned(), value.into());
    }

    pub(crate) fn unset(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Resolves the reference that follows a colon, and returns its length too. `None` if there is no reference, or if
    /// its variable is not set: the text then stays as it is.
    pub(crate) fn substitute<'a>(&'a self, text: &str) -> Option<(usize, Substitution<'a>)> {
        let forms = [("'", "'"), ("\"", "\""), ("{?", "}"), ("", "")];
        let (opening, closing) = forms.into_iter().find(|(opening, _)| text.starts_with(opening))?;
        let rest = &text[opening.len()..];
        let (name, after) = rest.split_at(rest.bytes().take_while(|byte| is_name_byte(*byte)).count());
        if name.is_empty() || !after.starts_with(closing) {
            return None;
        }
        let substitution = match (opening, self.0.get_key_value(name)) {
            ("{?", found) => Substitution::Quoted(if found.is_some() { "TRUE" } else { "FALSE" }.to_owned()),
            (_, None) => return None,
            ("'", Some((_, value))) => Substitution::Quoted(literal(value)),
            ("\"", Some((_, value))) => Substitution::Quoted(format!("\"{}\"", value.replace('"', "\"\""))),
            (_, Some((name, value))) => Substitution::Plain { name, value },
        };
        Some((opening.len() + name.len() + closing.len(), substitution))
    }
}
