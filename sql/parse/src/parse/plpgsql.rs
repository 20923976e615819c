//! The PL/pgSQL parser: a routine's body in, an immutable [`Program`] out.
//!
//! Only the procedural statements are read here. Embedded expressions and SQL statements are cut out of the body and go
//! through [`super::parse_in`]. Variables are resolved to slots while parsing; names inside embedded SQL are left to
//! the binder, which looks them up in the [`Namespace`]. Error positions are 1-based characters in the body.

mod conditions;
mod control;
mod cursors;
mod declarations;
mod embedded;
mod lexer;
mod namespace;
mod statements;
mod tree;

pub use conditions::{Condition, condition_codes};
pub use namespace::{Namespace, Scope};
pub use tree::*;

use self::lexer::{Kind, Lexeme};
use crate::error::{Error, SqlState};

/// How deep blocks, loops and branches may be nested. This also bounds the recursion of dropping a tree.
pub const MAX_DEPTH: usize = 128;

/// The words that name a variable or label only in quotes.
const RESERVED: &[&str] = &[
    "all", "begin", "by", "case", "declare", "else", "end", "execute", "for", "foreach", "from", "if", "in", "into",
    "loop", "not", "null", "or", "strict", "then", "to", "using", "when", "while",
];

/// The kind of routine that a body belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutineKind {
    Function,
    Procedure,
    DoBlock,
    Trigger,
}

/// A variable that the caller provides.
#[derive(Clone, Debug)]
pub struct Parameter {
    /// Folded; empty for an unnamed parameter.
    pub name: String,
    pub class: TypeClass,
}

/// The facts about a routine that decide how its body is read.
#[derive(Clone, Debug)]
pub struct Signature<'a> {
    /// The label of the parameters.
    pub name: &'a str,
    pub kind: RoutineKind,
    /// Only read for functions.
    pub returns_void: bool,
    pub returns_set: bool,
    pub has_out_parameters: bool,
    /// All parameters, OUT and TABLE ones too. Parameter `$n` gets slot `n - 1`.
    pub parameters: &'a [Parameter],
    /// Variables such as `new`, `tg_op` and `$0`, which get the next slots. The parser adds `found` after them.
    pub implicit: &'a [Parameter],
    /// The database that names may be qualified with.
    pub database: Option<&'a str>,
}

/// Parses the body of a routine.
///
/// # Errors
/// PostgreSQL's compile errors, any error of [`super::parse`] for embedded SQL, and 54001 beyond [`MAX_DEPTH`].
pub fn parse(body: &str, signature: &Signature) -> Result<Program, Error> {
    let (namespace, scope) = Namespace::new(signature.name);
    let mut parser = BodyParser {
        body,
        signature,
        lexemes: lexer::lex(body)?,
        next: 0,
        namespace,
        scope,
        variables: Vec::new(),
        sql: Vec::new(),
        enclosing: Vec::new(),
        depth: 0,
        transaction_control: None,
        shadowing: Vec::new(),
    };
    parser.program().map_err(|mut error| {
        let line = parser.lexemes[parser.next.saturating_sub(1)].line;
        if error.position.is_none() {
            error.context = Some(format!("compilation of PL/pgSQL function \"{}\" near line {line}", signature.name));
        }
        error
    })
}

/// A block or loop that EXIT can leave.
struct Enclosing {
    label: Option<String>,
    is_loop: bool,
}

struct BodyParser<'a> {
    body: &'a str,
    signature: &'a Signature<'a>,
    /// Always ends with [`Kind::End`], which is never consumed.
    lexemes: Vec<Lexeme<'a>>,
    next: usize,
    namespace: Namespace,
    scope: Scope,
    variables: Vec<Variable>,
    sql: Vec<Sql>,
    enclosing: Vec<Enclosing>,
    depth: usize,
    transaction_control: Option<u32>,
    shadowing: Vec<(String, u32)>,
}

impl<'a> BodyParser<'a> {
    fn program(&mut self) -> Result<Program, Error> {
        let signature = self.signature;
        for (index, parameter) in signature.parameters.iter().chain(signature.implicit).enumerate() {
            let number = format!("${}", index + 1);
            let name = if parameter.name.is_empty() { &number } else { &parameter.name };
            let slot = self.declare(Variable::new(name, VariableType::Provided, parameter.class, 0));
            if index < signature.parameters.len() {
                self.namespace.add(&mut self.scope, &number, slot);
            }
        }
        let found = self.declare(Variable::new("found", VariableType::Provided, TypeClass::Scalar, 0));
        let (mut variable_conflict, mut print_strict_params) = (None, None);
        while self.eat("#") {
            if self.eat("variable_conflict") {
                variable_conflict = Some(self.one_of(&[
                    ("error", VariableConflict::Error),
                    ("use_variable", VariableConflict::UseVariable),
                    ("use_column", VariableConflict::UseColumn),
                ])?);
            } else if self.eat("print_strict_params") {
                print_strict_params = Some(self.one_of(&[("on", true), ("off", false)])?);
            } else {
                self.expect("option")?;
                self.expect("dump")?;
            }
        }
        let label = self.label()?;
        let block = self.block(label)?;
        self.eat(";");
        if self.peek().kind != Kind::End {
            return Err(self.near("syntax error"));
        }
        Ok(Program {
            block,
            variables: std::mem::take(&mut self.variables),
            sql: std::mem::take(&mut self.sql),
            namespace: std::mem::take(&mut self.namespace),
            found,
            variable_conflict,
            print_strict_params,
            transaction_control: self.transaction_control,
            shadowing: std::mem::take(&mut self.shadowing),
        })
    }

    fn ahead(&self, count: usize) -> &Lexeme<'a> {
        &self.lexemes[(self.next + count).min(self.lexemes.len() - 1)]
    }

    fn peek(&self) -> &Lexeme<'a> {
        self.ahead(0)
    }

    /// Whether an unquoted word, in any case, or a punctuation mark comes next.
    fn peek_is(&self, text: &str) -> bool {
        self.peek().is(text)
    }

    fn peek_is_any(&self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.peek_is(text))
    }

    fn eat(&mut self, text: &str) -> bool {
        let found = self.peek_is(text);
        self.next += usize::from(found);
        found
    }

    fn expect(&mut self, text: &str) -> Result<(), Error> {
        if self.eat(text) { Ok(()) } else { Err(self.near("syntax error")) }
    }

    fn choice<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(word, _)| self.eat(word)).map(|(_, value)| *value)
    }

    fn one_of<T: Copy>(&mut self, choices: &[(&str, T)]) -> Result<T, Error> {
        self.choice(choices).ok_or_else(|| self.near("syntax error"))
    }

    fn eat_assignment(&mut self) -> bool {
        self.eat(":=") || self.eat("=")
    }

    fn position(&self) -> u32 {
        self.peek().position
    }

    /// A syntax error that quotes the next lexeme.
    fn near(&self, message: &str) -> Error {
        let message = match self.peek().kind {
            Kind::End => format!("{message} at end of input"),
            _ => format!("{message} at or near \"{}\"", self.peek().text),
        };
        Error::syntax(message).at(self.position())
    }

    fn peek_name(&self) -> bool {
        matches!(self.peek().kind, Kind::Name(_)) && !self.peek_is_any(RESERVED)
    }

    fn name(&mut self) -> Result<String, Error> {
        match self.peek().name().filter(|_| self.peek_name()).map(str::to_owned) {
            Some(name) => {
                self.next += 1;
                Ok(name)
            }
            None => Err(self.near("syntax error")),
        }
    }

    /// The parts of the dotted name that comes next, without consuming it. It has `2 * parts - 1` lexemes.
    fn dotted_name(&self) -> Vec<&str> {
        let mut parts = Vec::new();
        while let Some(part) = self.ahead(2 * parts.len()).name().filter(|_| self.peek_name()) {
            parts.push(part);
            if !self.ahead(2 * parts.len() - 1).is(".") {
                break;
            }
        }
        parts
    }

    /// The variable that a dotted name begins with, and how many parts name it.
    fn resolve(&self, parts: &[&str]) -> Option<(Slot, usize)> {
        let has_fields = |slot: Slot| matches!(self.variables[slot].class, TypeClass::Composite | TypeClass::Unknown);
        self.namespace.resolve(self.scope, parts, has_fields)
    }

    /// The variable that the whole next name stands for, and the number of its lexemes.
    fn peek_variable(&self) -> Option<(Slot, usize)> {
        let parts = self.dotted_name();
        self.resolve(&parts).filter(|(_, used)| *used == parts.len()).map(|(slot, used)| (slot, 2 * used - 1))
    }

    fn unknown_variable(&self) -> Error {
        match &self.dotted_name()[..] {
            [] => self.near("syntax error"),
            parts => Error::syntax(format!("\"{}\" is not a known variable", parts.join("."))).at(self.position()),
        }
    }

    fn check_assignable(&self, slot: Slot, position: u32) -> Result<(), Error> {
        let Variable { name, constant, .. } = &self.variables[slot];
        if *constant {
            return Err(error("22005", format!("variable \"{name}\" is declared CONSTANT"), position));
        }
        Ok(())
    }

    fn declare(&mut self, variable: Variable) -> Slot {
        let slot = self.variables.len();
        self.namespace.add(&mut self.scope, &variable.name, slot);
        self.variables.push(variable);
        slot
    }

    /// Runs `read` in a new level of the namespace.
    fn scoped<T>(&mut self, label: Option<&str>, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let outer = self.scope;
        self.scope = self.namespace.push(outer, label);
        let result = read(self);
        self.scope = outer;
        result
    }

    /// One or more, with commas between them.
    fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut items = vec![read(self)?];
        while self.eat(",") {
            items.push(read(self)?);
        }
        Ok(items)
    }
}

fn error(code: &str, message: impl Into<String>, position: u32) -> Error {
    Error::new(SqlState::new(code), message).at(position)
}
