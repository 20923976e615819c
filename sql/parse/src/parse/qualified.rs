//! Names that are qualified with a database, such as `app.public.t`.
//!
//! Only the session's own database may be named, and naming it changes nothing. It is therefore removed before the
//! grammar reads the name, which covers relations, columns, functions, types, collations and operators alike and keeps
//! it out of stored expressions: a backup may be restored under another name. A name that still has a database when it
//! is resolved refers to another one.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use super::{fold, is_word};
use crate::error::{Error, SqlState};

/// Removes `database.` from the start of each name with three or more parts.
///
/// In `schema.table.column` a schema that is named like the database is removed too. The binder restores it with
/// [`follows_database`].
pub(super) fn remove_database(tokens: &mut Vec<TokenWithSpan>, database: &str) {
    let starts: Vec<usize> = (0..tokens.len()).filter(|at| starts_with_database(tokens, *at, database)).collect();
    if starts.is_empty() {
        return;
    }
    for &at in &starts {
        // Errors point at the start of the name as it was written. The empty span records the removal.
        tokens[at + 2].span = Span::new(tokens[at].span.start, tokens[at].span.start);
    }
    let mut removed = starts.into_iter().flat_map(|at| [at, at + 1]).peekable();
    let mut indexes = 0..;
    tokens.retain(|_| indexes.next().is_none_or(|index| removed.next_if_eq(&index).is_none()));
}

/// Whether the name of the session's database was written before this identifier.
pub fn follows_database(ident: &Ident) -> bool {
    ident.span.start == ident.span.end && ident.span != Span::empty()
}

/// Whether [`remove_database`] would change `tokens`.
pub(super) fn names_database(tokens: &[TokenWithSpan], database: &str) -> bool {
    (0..tokens.len()).any(|at| starts_with_database(tokens, at, database))
}

fn starts_with_database(tokens: &[TokenWithSpan], at: usize, database: &str) -> bool {
    let (before, [first, dot, second, next_dot, ..]) = tokens.split_at(at) else { return false };
    let (Token::Word(word), Token::Period, Token::Word(_), Token::Period) =
        (&first.token, &dot.token, &second.token, &next_dot.token)
    else {
        return false;
    };
    let is_name_start = before.last().is_none_or(|previous| previous.token != Token::Period);
    is_name_start && !precedes_setting(before) && fold(&word.to_ident(first.span)) == database
}

/// Whether the name of a setting follows, whose dots mean nothing.
fn precedes_setting(tokens: &[TokenWithSpan]) -> bool {
    match tokens {
        [.., set, scope] if is_word(set, "SET") && (is_word(scope, "LOCAL") || is_word(scope, "SESSION")) => true,
        [.., command] => ["SET", "RESET", "SHOW"].iter().any(|word| is_word(command, word)),
        [] => false,
    }
}

/// Checks that a name has at most `max_parts` parts, which is as many as it has with a schema and without a database.
///
/// # Errors
/// 0A000 for a name in another database, 42601 for one with even more parts.
pub fn check_parts(parts: &[String], max_parts: usize) -> Result<(), Error> {
    if parts.len() <= max_parts {
        return Ok(());
    }
    let name = parts.join(".");
    if parts.len() > max_parts + 1 {
        return Err(Error::syntax(format!("improper qualified name (too many dotted names): {name}")));
    }
    let message = format!("cross-database references are not implemented: {name}");
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Connect to that database."))
}

/// Removes the database from a name inside a string, as `regclass`, `regtype` and `regproc` read it.
///
/// # Errors
/// As [`check_parts`], if the name has a database other than `database`.
pub fn without_database<'n>(written: &'n str, database: &str) -> Result<&'n str, Error> {
    let parts = super::identifiers::name_parts(written);
    if parts.len() != 3 || parts[0] != database {
        return check_parts(&parts, 2).map(|()| written);
    }
    let mut quoted = false;
    let rest = written.split_once(|character| {
        quoted ^= character == '"';
        character == '.' && !quoted
    });
    Ok(rest.map_or(written, |(_, rest)| rest.trim_start()))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::parse::{Statement, parse_in};

    #[test]
    fn the_database_is_removed_inside_a_long_list() {
        let many = "(1.5), ".repeat(20_000);
        let parsed = parse_in(&format!("VALUES {many}(app.pg_catalog.abs(2)), {many}(3)"), Some("app")).unwrap();
        let Statement::Query(query) = &*parsed[0].statement else { panic!("no query") };
        let sqlparser::ast::SetExpr::Values(values) = &*query.body else { panic!("no VALUES") };
        let row = crate::parse::long_list::rows(values).nth(20_000).unwrap().unwrap();
        assert_eq!(row[0].to_string(), "pg_catalog.abs(2)");
    }

    #[test]
    fn any_database_name_is_removed_and_no_other() {
        let mut rng = StdRng::seed_from_u64(6);
        for _ in 0..500 {
            let length = rng.random_range(1..6);
            let database: String =
                (0..length).filter_map(|_| ['a', 'B', '\'', '"', '.', ' ', 'ä'].choose(&mut rng)).collect();
            let other = format!("{database}x");
            let name = format!("\"{}\" . public.t", database.replace('"', "\"\""));
            assert_eq!(without_database(&name, &database), Ok("public.t"), "{name}");
            let refusal = without_database(&name, &other).expect_err(&name);
            assert_eq!(refusal.code, SqlState::FEATURE_NOT_SUPPORTED, "{name}");

            let text = format!("LOCK {name}, {name}");
            let parsed = parse_in(&text, Some(&database)).expect(&text);
            let Statement::Lock(lock) = &*parsed[0].statement else { panic!("{text} is LOCK") };
            let names: Vec<_> = lock.tables.iter().map(|table| (table.schema.as_deref(), &*table.name)).collect();
            assert_eq!(names, [(Some("public"), "t"); 2], "{text}");
            assert_eq!(lock.tables[0].position, Some(6), "{text}");
            let refusal = parse_in(&text, Some(&other)).expect_err(&text);
            assert_eq!(refusal.code, SqlState::FEATURE_NOT_SUPPORTED, "{text}");
        }
    }
}
