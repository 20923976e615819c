//! The options of `\pset`, which decide how results are shown.

use crate::error::Error;
use crate::variables::boolean;

/// The names of the options, for completion and errors.
pub(crate) const OPTIONS: &str = "csv_fieldsep expanded fieldsep footer format null pager title tuples_only";
/// The names of the formats.
pub(crate) const FORMATS: &str = "aligned csv json unaligned";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Aligned,
    Unaligned,
    Csv,
    /// One object for each row and line.
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expanded {
    Off,
    On,
    /// Only for a table that is wider than the screen.
    Auto,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pager {
    Off,
    /// Only for a result that does not fit the screen.
    On,
    Always,
}

#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub format: Format,
    /// One value a line.
    pub expanded: Expanded,
    /// No title, headings or footer.
    pub tuples_only: bool,
    /// Whether the row count is shown.
    pub has_footer: bool,
    pub title: Option<String>,
    /// Shown for NULL.
    pub null: String,
    pub field_separator: String,
    pub csv_separator: u8,
    pub pager: Pager,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout {
            format: Format::Aligned,
            expanded: Expanded::Off,
            tuples_only: false,
            has_footer: true,
            title: None,
            null: String::new(),
            field_separator: "|".to_owned(),
            csv_separator: b',',
            pager: Pager::On,
        }
    }
}

impl Layout {
    /// Sets an option, or toggles it if there is no value. Returns the confirmation for the user.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>) -> Result<String, Error> {
        let switch = |is_on: bool| value.map_or(Ok(!is_on), |value| boolean(name, value));
        let has_value = |word: &str| value.is_some_and(|value| value.eq_ignore_ascii_case(word));
        let on = |is_on: bool| if is_on { "on" } else { "off" };
        Ok(match name {
            "format" => {
                let formats = [Format::Aligned, Format::Csv, Format::Json, Format::Unaligned];
                let mut formats = FORMATS.split(' ').zip(formats);
                let found = match value.map(str::to_ascii_lowercase) {
                    Some(value) => formats.find(|(name, _)| !value.is_empty() && name.starts_with(&value)),
                    None => formats.find(|(_, format)| *format == self.format),
                };
                let unknown = || Error::Invalid(format!("the format must be one of: {}", FORMATS.replace(' ', ", ")));
                let (name, format) = found.ok_or_else(unknown)?;
                self.format = format;
                format!("Output format is {name}.")
            }
            "expanded" | "x" if has_value("auto") => {
                self.expanded = Expanded::Auto;
                "Expanded display is used automatically.".to_owned()
            }
            "expanded" | "x" => {
                self.expanded = if switch(self.expanded != Expanded::Off)? { Expanded::On } else { Expanded::Off };
                format!("Expanded display is {}.", on(self.expanded == Expanded::On))
            }
            "tuples_only" | "t" => {
                self.tuples_only = switch(self.tuples_only)?;
                format!("Tuples only is {}.", on(self.tuples_only))
            }
            "footer" => {
                self.has_footer = switch(self.has_footer)?;
                format!("Default footer is {}.", on(self.has_footer))
            }
            "pager" if has_value("always") => {
                self.pager = Pager::Always;
                "Pager is always used.".to_owned()
            }
            "pager" => {
                self.pager = if switch(self.pager != Pager::Off)? { Pager::On } else { Pager::Off };
                if self.pager == Pager::On { "Pager is used for long output." } else { "Pager usage is off." }
                    .to_owned()
            }
            "title" => {
                self.title = value.map(str::to_owned);
                value.map_or_else(|| "Title is unset.".to_owned(), |title| format!("Title is \"{title}\"."))
            }
            "null" => {
                self.null = value.unwrap_or(&self.null).to_owned();
                format!("Null display is \"{}\".", self.null)
            }
            "fieldsep" => {
                self.field_separator = value.unwrap_or(&self.field_separator).to_owned();
                format!("Field separator is \"{}\".", self.field_separator)
            }
            "csv_fieldsep" => {
                self.csv_separator = match value.map(str::as_bytes) {
                    None => self.csv_separator,
                    Some([byte]) if !b"\"\r\n".contains(byte) => *byte,
                    Some(_) => {
                        let message = "csv_fieldsep must be one ASCII character, and no quote or line end";
                        return Err(Error::Invalid(message.to_owned()));
                    }
                };
                format!("Field separator for CSV is \"{}\".", char::from(self.csv_separator))
            }
            _ => {
                let known = OPTIONS.replace(' ', ", ");
                return Err(Error::Invalid(format!(
                    "the output option \"{name}\" is not supported; there are {known}"
                )));
            }
        })
    }

    /// Applies `NAME=VALUE` or `NAME`.
    pub(crate) fn assign(&mut self, assignment: &str) -> Result<(), Error> {
        let (name, value) = assignment.split_once('=').map_or((assignment, None), |(name, value)| (name, Some(value)));
        self.set(name, value).map(drop)
    }
}
