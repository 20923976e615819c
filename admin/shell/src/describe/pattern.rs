//! psql's patterns for names: `[DATABASE.][SCHEMA.]NAME`.
//!
//! Outside double quotes, letters are folded to lower case, `*` and `?` are wildcards, and the other operators of
//! regular expressions work, except `.` and `$`.

use crate::error::Error;

/// Regular expressions for whole names.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Pattern {
    pub schema: Option<String>,
    pub name: String,
}

impl Pattern {
    /// A pattern may name the current `database`, but no other.
    pub(crate) fn parse(text: &str, database: &str) -> Result<Pattern, Error> {
        let (mut qualifiers, mut regex, mut plain) = (Vec::new(), String::new(), String::new());
        let (mut characters, mut is_quoted) = (text.chars().peekable(), false);
        while let Some(c) = characters.next() {
            match c {
                '"' if !is_quoted || characters.next_if_eq(&'"').is_none() => is_quoted = !is_quoted,
                '.' if !is_quoted => qualifiers.push((std::mem::take(&mut regex), std::mem::take(&mut plain))),
                '*' if !is_quoted => regex.push_str(".*"),
                '?' if !is_quoted => regex.push('.'),
                c => {
                    let c = if is_quoted { c } else { c.to_ascii_lowercase() };
                    let is_literal = is_quoted || c == '$' || (c == '[' && characters.peek() == Some(&']'));
                    regex.extend((is_literal && "|*+?()[]{}.^$\\".contains(c)).then_some('\\'));
                    regex.push(c);
                    plain.push(c);
                }
            }
        }
        let whole = |regex: &str| format!("^({regex})$");
        let schema = match qualifiers.as_slice() {
            [] => None,
            [(schema, _)] => Some(whole(schema)),
            [(_, named), (schema, _)] if named == database => Some(whole(schema)),
            [_, _] => return Err(Error::Invalid(format!("{text} is in another database; connect to it with \\c"))),
            _ => return Err(Error::Invalid(format!("{text} has too many dots; write SCHEMA.NAME"))),
        };
        Ok(Pattern { schema, name: whole(&regex) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::describe::matches_query;

    #[test]
    fn quotes_keep_case_and_operators() {
        let pattern = Pattern::parse("demo.S?.\"Odd.\"\"Name\"*", "demo").unwrap();
        assert_eq!((pattern.schema.as_deref(), pattern.name.as_str()), (Some("^(s.)$"), "^(Odd\\.\"Name.*)$"));
        assert!(Pattern::parse("a.b.c", "demo").is_err());
    }

    #[test]
    fn names_cannot_break_out_of_the_query() {
        let query = matches_query(&Pattern::parse("\"x' OR 'a'='a\"", "demo").unwrap()).unwrap();
        assert!(query.contains("'^(x'' OR ''a''=''a)$'"), "{query}");
    }
}
