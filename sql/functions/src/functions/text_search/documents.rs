//! The functions that read a document in text or JSON: `to_tsvector` and `ts_headline`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::analyzer::Analyzer;
use super::headline::headline;
use super::headline_options::Options;
use super::{Context, downcast, text, with_analyzer};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::extended::json::{Json, Jsonb, Kind, Quoted};
use crate::extended::text_search::{Config, Position, TsVector};
use crate::value::Value;

/// The most positions that a lexeme of a parsed document keeps.
const MAX_POSITIONS: usize = 255;

/// More distinct lexemes than this exceed the size limit of a vector.
const MAX_LEXEMES: usize = 1 << 18;

/// Collects the lexemes of one or more texts.
#[derive(Default)]
struct VectorBuilder {
    lexemes: BTreeMap<String, Vec<Position>>,
    position: usize,
}

impl VectorBuilder {
    fn add(&mut self, analyzer: &Analyzer<'_>, text: &str) -> Result<(), Error> {
        let has_lexemes = self.append(analyzer, text)?;
        // The gap keeps a phrase from matching across two texts.
        self.position += usize::from(has_lexemes);
        Ok(())
    }

    /// Continues the last text. Returns whether this one has lexemes.
    fn append(&mut self, analyzer: &Analyzer<'_>, text: &str) -> Result<bool, Error> {
        let mut has_lexemes = false;
        self.position = analyzer.for_each_word(text, self.position, |word| {
            let Some(lexeme) = word.lexeme else { return Ok(()) };
            has_lexemes = true;
            let positions = self.lexemes.entry(lexeme).or_default();
            positions.extend((positions.len() < MAX_POSITIONS).then(|| Position::new(word.position, 0)));
            match self.lexemes.len() > MAX_LEXEMES {
                true => Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "string is too long for tsvector")),
                false => Ok(()),
            }
        })?;
        Ok(has_lexemes)
    }
}

/// The vector of a text.
fn vector_of(analyzer: &Analyzer<'_>, text: &str) -> Result<TsVector, Error> {
    let mut builder = VectorBuilder::default();
    builder.add(analyzer, text)?;
    TsVector::new(builder.lexemes)
}

/// The vector of a document that consists of these texts.
///
/// # Errors
/// 54000.
pub fn vector_of_texts<'t>(
    context: Context<'_>,
    config: Config,
    texts: impl Iterator<Item = &'t str>,
) -> Result<TsVector, Error> {
    let (analyzer, mut builder) = (&Analyzer::of(context, config)?, VectorBuilder::default());
    for text in texts {
        builder.append(analyzer, text)?;
    }
    TsVector::new(builder.lexemes)
}

/// The text of a `json` or `jsonb` value.
fn json_text(value: &Value) -> Result<Cow<'_, str>, Error> {
    if let Some(json) = downcast::<Json>(value) {
        return Ok(json.as_str().into());
    }
    let mut text = String::new();
    value.datum::<Jsonb>()?.root().write(&mut text).map_err(|_| Error::internal("cannot print a jsonb value"))?;
    Ok(text.into())
}

/// Visits the tokens of valid JSON, with strings decoded. The class is `key`, `string`, `numeric`, `boolean`, or empty
/// for `null` and punctuation.
fn for_each_json_token(json: &str, mut visit: impl FnMut(&str, &str) -> Result<(), Error>) -> Result<(), Error> {
    let mut rest = json.trim_ascii_start();
    while let Some(first) = rest.chars().next() {
        check_interrupt()?;
        let mut is_escaped = true;
        let length = match first {
            '"' => rest
                .find(|c| {
                    let ends = c == '"' && !is_escaped;
                    is_escaped = c == '\\' && !is_escaped;
                    ends
                })
                .map(|last| last + 1),
            '{' | '}' | '[' | ']' | ',' | ':' => Some(1),
            _ => rest.find(|c: char| c.is_ascii_whitespace() || ",]}".contains(c)),
        };
        let (token, following) = rest.split_at(length.unwrap_or(rest.len()));
        rest = following.trim_ascii_start();
        match first {
            '"' => visit(if rest.starts_with(':') { "key" } else { "string" }, &Json::new(token)?.root().unquoted()?)?,
            't' | 'f' => visit("boolean", token)?,
            '-' | '0'..='9' => visit("numeric", token)?,
            _ => visit("", token)?,
        }
    }
    Ok(())
}

/// The classes of tokens that the last argument of `jsonb_to_tsvector` selects.
fn selected_classes(filter: &Jsonb) -> Result<Vec<&'static str>, Error> {
    const CLASSES: [&str; 4] = ["string", "numeric", "boolean", "key"];
    let invalid = |message: String| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("Possible values are: \"string\", \"numeric\", \"boolean\", \"key\", and \"all\".")
    };
    let (root, mut classes) = (filter.root(), Vec::new());
    for flag in root.elements().chain((root.kind() != Kind::Array).then_some(root)) {
        let flag = flag.as_str().ok_or_else(|| invalid("flag array element is not a string".to_owned()))?;
        let before = classes.len();
        classes.extend(CLASSES.iter().filter(|it| flag.eq_ignore_ascii_case(it) || flag.eq_ignore_ascii_case("all")));
        if classes.len() == before {
            return Err(invalid(format!("wrong flag in flag array: \"{flag}\"")));
        }
    }
    Ok(classes)
}

/// `to_tsvector([config,] document)` and `jsonb_to_tsvector([config,] document, filter)`
pub(super) fn to_tsvector(context: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let (ref analyzer, arguments) = with_analyzer(context, arguments)?;
    if let Some(text) = arguments[0].as_str() {
        return vector_of(analyzer, text).map(Value::of);
    }
    let classes = arguments.get(1).map_or(Ok(vec!["string"]), |filter| selected_classes(filter.datum()?))?;
    let mut builder = VectorBuilder::default();
    for_each_json_token(&json_text(&arguments[0])?, |class, text| {
        if classes.contains(&class) { builder.add(analyzer, text) } else { Ok(()) }
    })?;
    TsVector::new(builder.lexemes).map(Value::of)
}

/// `ts_headline([config,] document, query [, options])`. In JSON, each string value gets its own headline.
pub(super) fn ts_headline(context: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let (ref analyzer, arguments) = with_analyzer(context, arguments)?;
    let (document, query) = (&arguments[0], arguments[1].datum()?);
    let options = Options::parse(arguments.get(2).map_or(Ok(""), text)?)?;
    if let Some(text) = document.as_str() {
        return headline(analyzer, text, query, &options).map(Value::text);
    }
    let mut out = String::new();
    for_each_json_token(&json_text(document)?, |class, text| {
        match class {
            "string" => Quoted(&headline(analyzer, text, query, &options)?).append_to(&mut out),
            "key" => Quoted(text).append_to(&mut out),
            _ => out.push_str(text),
        }
        super::headline::limit_size(&out)
    })?;
    match downcast::<Json>(document) {
        Some(_) => Json::generated(out).map(Value::of),
        None => Jsonb::new(&out).map(Value::of),
    }
}
