//! Finds the end of embedded SQL, parses it, and reads the INTO and USING clauses around it.

use sqlparser::ast::{self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, SelectItem, SetExpr};

use super::lexer::Kind;
use super::{BodyParser, IntoClause, Query, Slot, Sql, SqlId, StatementKind, Target, TypeClass};
use crate::error::Error;
use crate::parse::{Statement, fold, parse_in};

const SELECT: &str = "SELECT ";

/// The name in an expression of the form `name || x` or `array_append(name, x)`.
fn appended_name(statement: &Statement) -> Option<&ast::Ident> {
    let Statement::Query(query) = statement else { return None };
    let SetExpr::Select(select) = &*query.body else { return None };
    let ([SelectItem::UnnamedExpr(expr)], []) = (&select.projection[..], &select.from[..]) else { return None };
    let first = match expr {
        Expr::BinaryOp { left, op: ast::BinaryOperator::StringConcat, .. } => &**left,
        Expr::Function(ast::Function { name, args: FunctionArguments::List(list), .. }) => {
            let ([name], [FunctionArg::Unnamed(FunctionArgExpr::Expr(first)), _]) = (&name.0[..], &list.args[..])
            else {
                return None;
            };
            (fold(name.as_ident()?) == "array_append").then_some(first)?
        }
        _ => return None,
    };
    if let Expr::Identifier(name) = first { Some(name) } else { None }
}

impl<'a> BodyParser<'a> {
    /// Advances to the first of `ends` outside parentheses, and returns the index of the first lexeme passed.
    pub(super) fn skip_to(&mut self, ends: &[&str], what: &str) -> Result<usize, Error> {
        let (first, mut depth) = (self.next, 0usize);
        while depth > 0 || !self.peek_is_any(ends) {
            if self.peek_is_any(&["(", "["]) {
                depth += 1;
            } else if self.peek_is_any(&[")", "]"]) {
                depth = depth.checked_sub(1).ok_or_else(|| self.near("mismatched parentheses"))?;
            } else if self.peek_is(";") || self.peek().kind == Kind::End {
                if depth > 0 {
                    return Err(self.near("mismatched parentheses"));
                }
                let message = format!("missing \"{}\" at end of SQL {what}", ends[0].to_uppercase());
                return Err(Error::syntax(message).at(self.position()));
            }
            self.next += 1;
        }
        if first == self.next {
            return Err(self.near(if what == "statement" { "missing SQL statement" } else { "missing expression" }));
        }
        Ok(first)
    }

    /// The text from lexeme `first` to the last one consumed.
    pub(super) fn text_from(&self, first: usize) -> &'a str {
        &self.body[self.lexemes[first].start..self.lexemes[self.next - 1].end()]
    }

    /// Parses `prefix` and `text`, where the text stands for the lexemes from `first` on.
    fn add_sql(&mut self, first: usize, prefix: &str, text: String) -> Result<SqlId, Error> {
        let (line, position) = (self.lexemes[first].line, self.lexemes[first].position);
        let skipped = prefix.len() as u32;
        let mut all = parse_in(&format!("{prefix}{text}"), self.signature.database).map_err(|mut error| {
            error.position = Some(position + error.position.map_or(0, |at| at.saturating_sub(skipped + 1)));
            error
        })?;
        let (Some(parsed), true) = (all.pop(), all.is_empty()) else {
            return Err(Error::syntax("a single SQL statement was expected").at(position));
        };
        let is_expression = !prefix.is_empty();
        let is_plain = matches!(&*parsed.statement, Statement::Query(query)
            if matches!(&*query.body, SetExpr::Select(select) if select.into.is_none()));
        if is_expression && !is_plain {
            let hint = "An expression cannot have INTO, and needs parentheses around a set operation.";
            return Err(Error::syntax("syntax error in expression").with_hint(hint).at(position));
        }
        let scope = self.scope;
        self.sql.push(Sql {
            text,
            parsed,
            prefix: skipped,
            is_expression,
            variable: None,
            appends_to: None,
            scope,
            line,
            position,
        });
        Ok(self.sql.len() - 1)
    }

    pub(super) fn expression_from(&mut self, first: usize) -> Result<SqlId, Error> {
        let id = self.add_sql(first, SELECT, self.text_from(first).to_owned())?;
        let end = std::mem::replace(&mut self.next, first);
        // A word such as `user` or `true` is SQL's, even if a variable has that name.
        let is_keyword = !crate::keywords::can_name_a_table(&self.peek().text.to_lowercase());
        let variable = self.peek_variable().filter(|(_, length)| first + length == end && !is_keyword);
        self.sql[id].variable = variable.map(|(slot, _)| slot);
        self.sql[id].appends_to = self.appended_variable(id, first..end);
        self.next = end;
        Ok(id)
    }

    /// See [`Sql::appends_to`]. Leaves the parser somewhere among the `lexemes` of the expression.
    fn appended_variable(&mut self, id: SqlId, lexemes: std::ops::Range<usize>) -> Option<Slot> {
        let Sql { parsed, text, scope, .. } = &self.sql[id];
        let name = fold(appended_name(&parsed.statement)?);
        let (slot, _) = self.namespace.resolve(*scope, &[name.as_str()], |_| false)?;
        // A parameter's number, or a name with Unicode escapes, may mean the variable too.
        if text.contains('$') || text.contains("&\"") {
            return None;
        }
        let mentions = lexemes.filter(|at| {
            self.next = *at;
            self.peek_variable().is_some_and(|(named, _)| named == slot)
        });
        (mentions.count() == 1).then_some(slot)
    }

    pub(super) fn query_from(&mut self, first: usize) -> Result<SqlId, Error> {
        self.add_sql(first, "", self.text_from(first).to_owned())
    }

    /// An expression up to one of `ends`, which is not consumed.
    pub(super) fn expression(&mut self, ends: &[&str]) -> Result<SqlId, Error> {
        let first = self.skip_to(ends, "expression")?;
        self.expression_from(first)
    }

    /// An expression after `word`, if that comes next.
    pub(super) fn expression_after(&mut self, word: &str, ends: &[&str]) -> Result<Option<SqlId>, Error> {
        self.eat(word).then(|| self.expression(ends)).transpose()
    }

    pub(super) fn static_query(&mut self, end: &str) -> Result<SqlId, Error> {
        let first = self.skip_to(&[end], "statement")?;
        self.query_from(first)
    }

    /// A query, or `EXECUTE text [USING …]`, up to `end`.
    pub(super) fn query(&mut self, end: &str) -> Result<Query, Error> {
        let Some(text) = self.expression_after("execute", &[end, "using"])? else {
            return self.static_query(end).map(Query::Static);
        };
        let using = if self.eat("using") { self.list(|parser| parser.expression(&[end, ","]))? } else { Vec::new() };
        Ok(Query::Dynamic { text, using })
    }

    /// The values of a simple CASE's branch, as a test of the hidden `variable`.
    pub(super) fn case_test(&mut self, variable: &str) -> Result<SqlId, Error> {
        let first = self.skip_to(&["then"], "expression")?;
        let head = format!("\"{variable}\" IN (");
        let values = self.text_from(first);
        let id = self.add_sql(first, &format!("{SELECT}{head}"), format!("{values})"))?;
        self.sql[id].text.insert_str(0, &head);
        self.sql[id].prefix = SELECT.len() as u32;
        Ok(id)
    }

    pub(super) fn perform(&mut self) -> Result<StatementKind, Error> {
        let first = self.skip_to(&[";"], "statement")?;
        // SELECT is one character shorter than PERFORM.
        self.lexemes[first].position += 1;
        let text = format!("SELECT{}", &self.text_from(first)["perform".len()..]);
        self.add_sql(first, "", text).map(StatementKind::Perform)
    }

    /// An SQL statement, in which INTO may appear anywhere.
    pub(super) fn sql_statement(&mut self) -> Result<StatementKind, Error> {
        let first = self.next;
        let kind = if self.ahead(1).is("or") { self.ahead(3) } else { self.ahead(1) };
        let defines_routine = self.peek_is("create") && (kind.is("function") || kind.is("procedure"));
        let is_import = self.peek_is("import");
        let (mut parentheses, mut blocks) = (0usize, 0usize);
        let (mut into, mut blank) = (None, 0..0);
        while !self.peek_is(";") || parentheses + blocks > 0 {
            if self.peek().kind == Kind::End {
                return Err(self.near("unexpected end of function definition"));
            }
            let before = &self.lexemes[self.next - 1];
            if self.peek_is("into") && !(is_import || ["insert", "merge", ".", "as"].iter().any(|word| before.is(word)))
            {
                if into.is_some() {
                    return Err(self.near("INTO specified more than once"));
                }
                let start = self.peek().start;
                into = Some(self.read_into()?);
                blank = start..self.lexemes[self.next - 1].end();
                continue;
            }
            if self.peek_is("(") {
                parentheses += 1;
            } else if self.peek_is(")") {
                parentheses = parentheses.saturating_sub(1);
            } else if defines_routine && parentheses == 0 {
                blocks += usize::from(self.peek_is_any(&["begin", "case"]));
                blocks = blocks.saturating_sub(usize::from(self.peek_is("end")));
            }
            self.next += 1;
        }
        let start = self.lexemes[first].start;
        let characters = self.text_from(first).char_indices();
        let text: String = characters.map(|(at, c)| if blank.contains(&(start + at)) { ' ' } else { c }).collect();
        Ok(StatementKind::Sql { sql: self.add_sql(first, "", text.trim_end().to_owned())?, into })
    }

    pub(super) fn execute(&mut self) -> Result<StatementKind, Error> {
        let text = self.expression(&[";", "into", "using"])?;
        let (mut into, mut using) = (None, Vec::new());
        loop {
            if into.is_none() && self.peek_is("into") {
                into = Some(self.read_into()?);
            } else if using.is_empty() && self.eat("using") {
                using = self.list(|parser| parser.expression(&[";", ",", "into"]))?;
            } else {
                return Ok(StatementKind::Execute { text, into, using });
            }
        }
    }

    fn read_into(&mut self) -> Result<IntoClause, Error> {
        self.expect("into")?;
        Ok(IntoClause { strict: self.eat("strict"), targets: self.targets()? })
    }

    pub(super) fn target(&mut self) -> Result<Target, Error> {
        let parts = self.dotted_name();
        let resolved = self.resolve(&parts).filter(|(_, used)| parts.len() <= used + 1);
        let (slot, used) = resolved.ok_or_else(|| self.unknown_variable())?;
        self.check_assignable(slot, self.position())?;
        let (field, length) = (parts.get(used).map(|field| (*field).to_owned()), 2 * parts.len() - 1);
        self.next += length;
        Ok(Target { slot, field })
    }

    pub(super) fn is_row(&self, target: &Target) -> bool {
        target.field.is_none() && self.variables[target.slot].class == TypeClass::Composite
    }

    /// One record, or a list of scalars.
    pub(super) fn targets(&mut self) -> Result<Vec<Target>, Error> {
        let mut is_first = true;
        self.list(|parser| {
            let target = parser.target()?;
            if std::mem::take(&mut is_first) && parser.is_row(&target) && parser.peek_is(",") {
                let message = "record variable cannot be part of multiple-item INTO list";
                return Err(Error::syntax(message).at(parser.position()));
            }
            Ok(target)
        })
    }
}
