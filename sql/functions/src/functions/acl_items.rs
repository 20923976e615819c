//! Functions on access privileges in the form of PostgreSQL's `aclitem`, `grantee=letters/grantor`, which is text here.

use super::FunctionSig;
use super::catalog::oid;
use super::registry::definition::{Definition, function, typed};
use crate::catalog::oids;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::keywords::quote_ident;
use crate::types::Type;
use crate::value::{Array, Value};

pub(super) const DEFINITIONS: &[Definition] = &[
    function("acldefault(\"char\", oid) -> text[]", default_items).stable(),
    typed(
        "aclexplode(acl text[]) -> setof (grantor oid, grantee oid, privilege_type text, is_grantable bool)",
        explode,
    )
    .stable(),
];

/// In the order in which PostgreSQL prints them.
const PRIVILEGES: [(char, &str); 14] = [
    ('a', "INSERT"),
    ('r', "SELECT"),
    ('w', "UPDATE"),
    ('d', "DELETE"),
    ('D', "TRUNCATE"),
    ('x', "REFERENCES"),
    ('t', "TRIGGER"),
    ('X', "EXECUTE"),
    ('U', "USAGE"),
    ('C', "CREATE"),
    ('T', "TEMPORARY"),
    ('c', "CONNECT"),
    ('s', "SET"),
    ('A', "ALTER SYSTEM"),
];

/// `acldefault(kind, owner)`: the privileges that a NULL in a catalog's ACL column stands for.
fn default_items(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let (of_public, of_owner) = match arguments[0].as_str().unwrap_or_default() {
        "c" => ("", ""),
        "r" => ("", "arwdDxt"),
        "s" => ("", "rwU"),
        "d" => ("Tc", "CTc"),
        "f" => ("X", "X"),
        "l" | "T" => ("U", "U"),
        "L" => ("", "rw"),
        "n" => ("", "UC"),
        "p" => ("", "sA"),
        "t" => ("", "C"),
        "F" | "S" => ("", "U"),
        kind => {
            let message = format!("unrecognized object type abbreviation: {kind}");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
    };
    let owner = oid(&arguments[1]);
    let owner = context.rights()?.name_of(owner).map_or_else(|| owner.to_string(), quote_ident);
    let items = [("", of_public), (&owner[..], of_owner)].into_iter().filter(|(_, letters)| !letters.is_empty());
    Ok(Array::new(Type::Text, items.map(|(to, letters)| format!("{to}={letters}/{owner}").into()).collect()).into())
}

/// Splits a role's name, which may be quoted or empty, from the start of a text.
fn split_role(text: &str) -> Option<(String, &str)> {
    let Some(mut rest) = text.strip_prefix('"') else {
        let (name, rest) = text.split_at(text.find('=').unwrap_or(text.len()));
        return Some((name.to_owned(), rest));
    };
    let mut name = String::new();
    loop {
        let (part, after) = rest.split_once('"')?;
        name += part;
        let Some(after) = after.strip_prefix('"') else { return Some((name, after)) };
        name.push('"');
        rest = after;
    }
}

/// The grantee, the letters and the grantor.
fn parse_item(item: &str) -> Option<(String, &str, String)> {
    let (grantee, rest) = split_role(item)?;
    let (letters, rest) = rest.strip_prefix('=')?.split_once('/')?;
    let (grantor, rest) = split_role(rest)?;
    let is_known = |letter| letter == '*' || PRIVILEGES.iter().any(|(known, _)| *known == letter);
    (rest.is_empty() && !grantor.is_empty() && letters.chars().all(is_known)).then_some((grantee, letters, grantor))
}

/// `aclexplode(acl)`: a row for each privilege of each item. Grantee 0 is PUBLIC.
fn explode(context: &dyn EvalContext, function: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let rights = context.rights()?;
    let role = |name: &str| match rights.displayed_owner(Some(name)) {
        _ if name.is_empty() => Ok(Value::Oid(0)),
        _ if name == oids::DATABASE_OWNER_NAME => Ok(Value::Oid(oids::DATABASE_OWNER)),
        (oid, shown) if shown == name => Ok(Value::Oid(oid)),
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))),
    };
    let mut rows = Vec::new();
    for item in arguments[0].as_array()?.values() {
        let item = item.as_str().unwrap_or_default();
        let (grantee, letters, grantor) = parse_item(item).ok_or_else(|| {
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid ACL item \"{item}\""))
                .with_hint("An item has the form grantee=privileges/grantor.")
        })?;
        for (letter, word) in PRIVILEGES.into_iter().filter(|(letter, _)| letters.contains(*letter)) {
            let is_grantable = letters.contains(&format!("{letter}*"));
            rows.push(vec![role(&grantor)?, role(&grantee)?, word.into(), is_grantable.into()]);
        }
    }
    Ok(function.rows(rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_role_name_is_read_back() {
        const ALPHABET: [char; 6] = ['a', 'B', '"', '=', '/', ' '];
        for number in 0..ALPHABET.len().pow(4) {
            let letter = |place| ALPHABET[number / ALPHABET.len().pow(place) % ALPHABET.len()];
            let name: String = (0..4).map(letter).collect();
            let item = format!("{0}=r*w/{0}", quote_ident(&name));
            assert_eq!(parse_item(&item), Some((name.clone(), "r*w", name)));
            assert_eq!(parse_item(&item[..item.len() - 1]).filter(|_| item.ends_with("B\"")), None);
        }
    }
}
