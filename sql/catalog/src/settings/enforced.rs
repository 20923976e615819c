//! The settings that take effect only if the grid enforces them.
//!
//! Earlier releases accepted any text for them from any role, and upgraded grids may have stored such values. So they
//! are checked only where they are enforced, and an invalid stored value counts as the default.

use std::time::Duration;

use super::units::{kilobytes, milliseconds, print_megabytes, print_milliseconds};

pub(super) const NAMES: [&str; 3] = ["log_statement", "log_min_duration_statement", "temp_file_limit"];

/// The values of `log_statement`. Each includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogStatement {
    #[default]
    None,
    Ddl,
    Mod,
    All,
}

/// The parsed values. The default is the same as not enforcing them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EnforcedSettings {
    pub log_statement: LogStatement,
    /// `log_min_duration_statement`.
    pub log_duration: Option<Duration>,
    /// In bytes.
    pub temp_file_limit: Option<u64>,
}

impl EnforcedSettings {
    /// Sets one of [`NAMES`], and returns its value as SHOW prints it. An invalid value changes nothing.
    pub(super) fn set(&mut self, name: &str, text: &str) -> Option<String> {
        let is_off = text.trim() == "-1";
        match name {
            "log_statement" => {
                let word = text.to_lowercase();
                self.log_statement = match &*word {
                    "none" => LogStatement::None,
                    "ddl" => LogStatement::Ddl,
                    "mod" => LogStatement::Mod,
                    "all" => LogStatement::All,
                    _ => return None,
                };
                return Some(word);
            }
            "log_min_duration_statement" if is_off => self.log_duration = None,
            "log_min_duration_statement" => {
                let time = milliseconds(text)?;
                self.log_duration = Some(Duration::from_millis(time));
                return Some(print_milliseconds(time));
            }
            _ if is_off => self.temp_file_limit = None,
            _ => {
                let size = kilobytes(text).filter(|size| (0..=i32::MAX.into()).contains(size))?;
                self.temp_file_limit = Some(size.unsigned_abs() << 10);
                return Some(if size % 1024 == 0 { print_megabytes(size / 1024) } else { format!("{size}kB") });
            }
        }
        Some("-1".to_owned())
    }
}
