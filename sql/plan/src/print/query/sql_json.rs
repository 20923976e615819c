//! Prints the SQL/JSON functions and the arguments of `JSON_TABLE`, with the clauses that were written.

use sqlparser::ast::{self, FunctionArg, FunctionArgumentClause, FunctionArguments};

use crate::parse::sql_json::{JsonForm, JsonOperand, NEXT_ITEM, json_argument_links, json_links};
use crate::print::definitions::{Precedence, Printer};

impl Printer<'_> {
    pub(crate) fn json_call(&mut self, form: JsonForm, call: &ast::Function) -> Option<String> {
        let list = match &call.args {
            FunctionArguments::List(list) => list,
            FunctionArguments::Subquery(query) => return Some(form.name() + &self.subquery(query, false)?),
            FunctionArguments::None => return None,
        };
        let mut parts = vec![self.json_arguments(&list.args)?];
        for clause in &list.clauses {
            parts.push(match clause {
                FunctionArgumentClause::OrderBy(keys) => self.order_by(keys)?,
                FunctionArgumentClause::JsonReturningClause(it) => {
                    format!("RETURNING {}", self.written_type(&it.data_type)?)
                }
                other => other.to_string(),
            });
        }
        self.with_filter_and_window(format!("{}({})", form.name(), parts.join(" ").trim_start()), call)
    }

    pub(super) fn json_arguments(&mut self, arguments: &[FunctionArg]) -> Option<String> {
        self.json_chain(json_argument_links(arguments)?)
    }

    fn json_chain(&mut self, links: Vec<(&str, JsonOperand<'_>)>) -> Option<String> {
        let mut text = String::new();
        for (keyword, operand) in links {
            text += &match keyword {
                _ if text.is_empty() => String::new(),
                NEXT_ITEM => ", ".to_owned(),
                "" => " ".to_owned(),
                "VALUE" => " : ".to_owned(),
                _ => format!(" {keyword} "),
            };
            text += &match operand {
                JsonOperand::Words(words) => words.to_owned(),
                JsonOperand::Type(written) => self.written_type(written)?,
                JsonOperand::Value(value) => self.untyped(value, Precedence::Lowest)?,
                JsonOperand::Columns(columns) => {
                    let columns = columns.iter().map(|column| self.json_chain(json_links(column)));
                    format!("({})", columns.collect::<Option<Vec<_>>>()?.join(", "))
                }
            };
        }
        Some(text)
    }
}
