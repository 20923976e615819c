//! PostgreSQL's options for physical storage. None has an effect here, and only some are recorded for dumps.

use sqlparser::tokenizer::Token;

use super::{ParseError, Reader};
use crate::error::{Error, SqlState};

/// The storage parameters of tables and indexes.
const RELATION_PARAMETERS: &[&str] = &[
    "autosummarize",
    "autovacuum_analyze_scale_factor",
    "autovacuum_analyze_threshold",
    "autovacuum_enabled",
    "autovacuum_freeze_max_age",
    "autovacuum_freeze_min_age",
    "autovacuum_freeze_table_age",
    "autovacuum_multixact_freeze_max_age",
    "autovacuum_multixact_freeze_min_age",
    "autovacuum_multixact_freeze_table_age",
    "autovacuum_vacuum_cost_delay",
    "autovacuum_vacuum_cost_limit",
    "autovacuum_vacuum_insert_scale_factor",
    "autovacuum_vacuum_insert_threshold",
    "autovacuum_vacuum_scale_factor",
    "autovacuum_vacuum_threshold",
    "buffering",
    "deduplicate_items",
    "fastupdate",
    "fillfactor",
    "gin_pending_list_limit",
    "log_autovacuum_min_duration",
    "oids",
    "pages_per_range",
    "parallel_workers",
    "toast_tuple_target",
    "user_catalog_table",
    "vacuum_cleanup_index_scale_factor",
    "vacuum_index_cleanup",
    "vacuum_truncate",
];
const COLUMN_PARAMETERS: &[&str] = &["n_distinct", "n_distinct_inherited"];

/// Names with their new values; `None` resets one.
type OptionChanges = Vec<(String, Option<String>)>;

fn invalid(message: String) -> ParseError {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).into()
}

impl Reader<'_> {
    /// `[WITH (name [= value], …)]`, discarded.
    pub(super) fn storage_parameters(&mut self) -> Result<(), ParseError> {
        self.table_parameters().map(drop)
    }

    /// `[WITH (name [= value], …)]`
    pub(super) fn table_parameters(&mut self) -> Result<OptionChanges, ParseError> {
        if self.word("WITH") { self.parameters(false) } else { Ok(Vec::new()) }
    }

    /// The list of WITH, SET or RESET, without `oids` and the parameters of the TOAST table.
    fn parameters(&mut self, is_reset: bool) -> Result<OptionChanges, ParseError> {
        let parameter = |reader: &mut Self| {
            let is_toast = reader.peek_word("toast");
            let name = reader.parameter_name()?;
            if is_reset {
                return Ok((!is_toast).then_some((name, None)));
            }
            if !RELATION_PARAMETERS.contains(&name.as_str()) {
                return Err(invalid(format!("unrecognized parameter \"{name}\"")));
            }
            let has_value = reader.parser.consume_token(&Token::Eq);
            if name == "oids" {
                return match !has_value || reader.boolean()? {
                    true => Err(Error::unsupported("WITH OIDS", "Use an identity column.").into()),
                    false => Ok(None),
                };
            }
            let value = if has_value { reader.setting_value()? } else { "true".to_owned() };
            Ok((!is_toast).then_some((name, Some(value))))
        };
        Ok(self.in_parentheses(|reader| reader.list(parameter))?.into_iter().flatten().collect())
    }

    /// `[toast.]name`
    fn parameter_name(&mut self) -> Result<String, ParseError> {
        let name = self.identifier()?;
        if name == "toast" && self.parser.consume_token(&Token::Period) { self.identifier() } else { Ok(name) }
    }

    /// `SET (…)` or `RESET (…)`, if it comes next.
    pub(super) fn parameter_action(&mut self) -> Result<Option<OptionChanges>, ParseError> {
        if self.parser.peek_nth_token_ref(1).token != Token::LParen {
            return Ok(None);
        }
        let is_reset = self.word("RESET");
        (is_reset || self.word("SET")).then(|| self.parameters(is_reset)).transpose()
    }

    /// The name after `words`, if those come next. 42704 unless it is the `only` object of its kind.
    fn only_object(&mut self, words: &[&str], kind: &str, only: &str) -> Result<bool, ParseError> {
        if !self.words(words) {
            return Ok(false);
        }
        match self.identifier()? {
            name if name == only => Ok(true),
            name => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist"))
                .with_hint(format!("The only {kind} is {only}."))
                .into()),
        }
    }

    /// The tablespace after `words`, if those come next.
    pub(super) fn tablespace(&mut self, words: &[&str]) -> Result<bool, ParseError> {
        self.only_object(words, "tablespace", "pg_default")
    }

    /// The table access method after `words`, if those come next.
    pub(super) fn access_method(&mut self, words: &[&str]) -> Result<bool, ParseError> {
        self.only_object(words, "access method", "heap")
    }

    /// The index options of a primary key or a unique constraint.
    pub(super) fn constraint_storage(&mut self) -> Result<(), ParseError> {
        self.storage_parameters()?;
        self.tablespace(&["USING", "INDEX", "TABLESPACE"]).map(drop)
    }

    /// `STORAGE mode` or `COMPRESSION method`, if it comes next.
    pub(super) fn column_storage(&mut self) -> Result<bool, ParseError> {
        let (kind, known): (_, &[&str]) = if self.word("STORAGE") {
            ("storage type", &["plain", "external", "extended", "main", "default"])
        } else if self.word("COMPRESSION") {
            ("compression method", &["pglz", "lz4", "default"])
        } else {
            return Ok(false);
        };
        let name = self.identifier()?;
        if known.contains(&name.as_str()) { Ok(true) } else { Err(invalid(format!("invalid {kind} \"{name}\""))) }
    }

    /// True for SET UNLOGGED and false for SET LOGGED, if one comes next.
    pub(super) fn logging_action(&mut self) -> Option<bool> {
        if self.words(&["SET", "UNLOGGED"]) { Some(true) } else { self.words(&["SET", "LOGGED"]).then_some(false) }
    }

    /// `SET (…)` or `RESET (…)` of a column, if it comes next. RESET gives no values.
    pub(super) fn column_parameters(&mut self) -> Result<Option<OptionChanges>, ParseError> {
        if self.parser.peek_nth_token_ref(1).token != Token::LParen {
            return Ok(None);
        }
        let is_reset = self.word("RESET");
        if !is_reset && !self.word("SET") {
            return Ok(None);
        }
        let option = |reader: &mut Self| {
            let name = reader.parameter_name()?;
            if is_reset {
                return Ok((name, None));
            }
            if !COLUMN_PARAMETERS.contains(&name.as_str()) {
                return Err(invalid(format!("unrecognized parameter \"{name}\"")));
            }
            let value =
                if reader.parser.consume_token(&Token::Eq) { reader.setting_value()? } else { "true".to_owned() };
            match value.parse::<f64>() {
                Ok(-1.0..=f64::MAX) => Ok((name, Some(value))),
                Ok(_) => Err(invalid(format!("value {value} out of bounds for option \"{name}\""))),
                Err(_) => Err(invalid(format!("invalid value for floating point option \"{name}\": {value}"))),
            }
        };
        self.in_parentheses(|reader| reader.list(option)).map(Some)
    }

    /// An action of ALTER TABLE, INDEX or SEQUENCE on storage, if one comes next.
    pub(super) fn storage_action(&mut self) -> Result<bool, ParseError> {
        Ok(self.words(&["SET", "WITHOUT", "OIDS"])
            || self.words(&["SET", "WITHOUT", "CLUSTER"])
            || self.tablespace(&["SET", "TABLESPACE"])?
            || self.access_method(&["SET", "ACCESS", "METHOD"])?
            || self.parameter_action()?.is_some())
    }

    /// An action of ALTER COLUMN on storage or statistics, if one comes next.
    pub(super) fn column_storage_action(&mut self) -> Result<bool, ParseError> {
        if self.words(&["SET", "STATISTICS"]) {
            return match self.bigint()? {
                target @ ..-1 => Err(invalid(format!("statistics target {target} is too low"))),
                _ => Ok(true),
            };
        }
        if self.word("SET") {
            if self.column_storage()? {
                return Ok(true);
            }
            self.parser.prev_token();
        }
        Ok(false)
    }
}
