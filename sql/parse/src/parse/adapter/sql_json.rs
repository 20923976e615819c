//! The SQL/JSON functions and `JSON_TABLE`, for whose clauses the library's syntax tree has no fields.
//!
//! An argument with its clauses becomes a *chain*: binary operations whose operators are the keywords, and whose right
//! operands are expressions, types, or placeholders with further words. A chain prints as the SQL that it was parsed
//! from, and every walk of the tree finds its expressions and types. So stored text needs no special handling.
//! [`JsonClauses`] gives a chain its meaning, and checks the order of its clauses.

mod clauses;
mod grammar;

pub use clauses::{JsonBehavior, JsonClauses, JsonForm, JsonInput, JsonWrapper};
pub(super) use grammar::{call_of, parse, rewrite};
use sqlparser::ast::{self, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Value};

/// The keyword of the link that begins an argument or a column.
pub const NEXT_ITEM: &str = ",";

/// The operand after a keyword of a chain.
#[derive(Clone, Copy)]
pub enum JsonOperand<'a> {
    /// Further keywords, or a name as SQL writes it.
    Words(&'a str),
    /// A type.
    Type(&'a ast::DataType),
    /// The definitions after COLUMNS, each of which is a chain.
    Columns(&'a [Expr]),
    /// An expression.
    Value(&'a Expr),
}

fn words_of(value: &Value) -> Option<&str> {
    if let Value::Placeholder(words) = value { Some(&words[..]).filter(|it| !it.starts_with('$')) } else { None }
}

/// Whether the node stands for the type in a chain, and not for a constant.
pub(in crate::parse) fn is_type(typed: &ast::TypedString) -> bool {
    words_of(&typed.value.value).is_some()
}

fn operand<'a>(keyword: &str, expr: &'a Expr) -> JsonOperand<'a> {
    match expr {
        Expr::Tuple(columns) if keyword == "COLUMNS" => JsonOperand::Columns(columns),
        Expr::TypedString(typed) if is_type(typed) => JsonOperand::Type(&typed.data_type),
        Expr::Value(value) => words_of(&value.value).map_or(JsonOperand::Value(expr), JsonOperand::Words),
        _ => JsonOperand::Value(expr),
    }
}

/// The keywords and operands of a chain from left to right. The first keyword is [`NEXT_ITEM`].
pub fn json_links(mut chain: &Expr) -> Vec<(&str, JsonOperand<'_>)> {
    let mut links = Vec::new();
    while let Expr::BinaryOp { left, op: BinaryOperator::Custom(keyword), right } = chain
        && keyword.chars().all(|it| it.is_ascii_uppercase() || matches!(it, ' ' | ','))
    {
        links.push((&keyword[..], operand(keyword, right)));
        chain = left;
    }
    links.push((NEXT_ITEM, operand(NEXT_ITEM, chain)));
    links.reverse();
    links
}

/// The links of all arguments; `None` if one is named or a star.
pub fn json_argument_links(arguments: &[FunctionArg]) -> Option<Vec<(&str, JsonOperand<'_>)>> {
    let mut links = Vec::new();
    for argument in arguments {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(chain)) = argument else { return None };
        links.extend(json_links(chain));
    }
    Some(links)
}

/// Whether arguments have syntax that no ordinary function can take.
pub fn has_json_clauses(arguments: &[FunctionArg]) -> bool {
    json_argument_links(arguments).is_some_and(|links| links.len() > arguments.len())
}

/// The form of a call, if it is one of SQL/JSON. With plain arguments, `json_object` is the function of that name.
pub fn json_form(call: &ast::Function) -> Option<JsonForm> {
    let [name] = &call.name.0[..] else { return None };
    let name = name.as_ident().filter(|name| has_json_prefix(&name.value))?;
    let form = JsonForm::named(&crate::parse::fold(name))?;
    match &call.args {
        FunctionArguments::List(list) if form == JsonForm::Object => {
            (list.args.is_empty() || has_json_clauses(&list.args)).then_some(form)
        }
        FunctionArguments::None => None,
        _ => Some(form),
    }
}

fn has_json_prefix(name: &str) -> bool {
    name.get(..5).is_some_and(|prefix| prefix.eq_ignore_ascii_case("json_"))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use crate::parse::{parse_expression, stored};

    #[test]
    fn any_clauses_survive_being_stored() {
        let calls = [
            ("json_value(d, '$'", ")"),
            ("json_object('a' : 1", ")"),
            ("json_arrayagg(a", ") filter (where b) over (order by c)"),
            ("(select 1 from json_table(d, '$'", " columns (n for ordinality)) t)"),
            ("(select 1 from json_table(d, '$' columns (nested '$' as p columns (\"A'\"\"\" s.t[]", "))))"),
        ];
        let clauses = "format json|format json encoding utf8|passing 1 + x as \"X y\"|, 'it''s' as b|returning s.t|\
            returning numeric(3, 1)|with conditional array wrapper|without wrapper|omit quotes on scalar string|\
            null on empty|default -1 on error|empty on empty|empty object on error|absent on null|with unique|exists|\
            path '$.a'|on|default|(|columns";
        let clauses = Vec::from_iter(clauses.split('|'));
        let (mut rng, mut parsed) = (StdRng::seed_from_u64(17), 0);
        for _ in 0..3000 {
            let (start, end) = calls.choose(&mut rng).unwrap();
            let middle = Vec::from_iter((0..rng.random_range(0..5)).map(|_| *clauses.choose(&mut rng).unwrap()));
            let written = format!("{start} {} {end}", middle.join(" "));
            let Ok(expr) = parse_expression(&written) else { continue };
            let text = stored::text(expr);
            assert_eq!(parse_expression(&text).map(stored::text), Ok(text), "{written}");
            parsed += 1;
        }
        assert!(parsed > 1000, "{parsed}");
    }
}
