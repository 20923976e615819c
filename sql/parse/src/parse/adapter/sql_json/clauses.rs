//! The meaning of the chains of an SQL/JSON function or of a column of `JSON_TABLE`.

use sqlparser::ast::{self, Expr, FunctionArg, FunctionArgumentClause};

use super::{JsonOperand, NEXT_ITEM, json_argument_links, json_links};
use crate::error::Error;
use crate::parse::identifiers::name_parts;

/// An SQL/JSON function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonForm {
    /// `JSON_OBJECT`.
    Object,
    /// `JSON_OBJECTAGG`.
    ObjectAggregate,
    /// `JSON_ARRAY`.
    Array,
    /// `JSON_ARRAYAGG`.
    ArrayAggregate,
    /// `JSON_SCALAR`.
    Scalar,
    /// `JSON_SERIALIZE`.
    Serialize,
    /// `JSON_EXISTS`.
    Exists,
    /// `JSON_QUERY`.
    Query,
    /// `JSON_VALUE`.
    Value,
}

const NAMES: [(&str, JsonForm); 9] = [
    ("json_object", JsonForm::Object),
    ("json_objectagg", JsonForm::ObjectAggregate),
    ("json_array", JsonForm::Array),
    ("json_arrayagg", JsonForm::ArrayAggregate),
    ("json_scalar", JsonForm::Scalar),
    ("json_serialize", JsonForm::Serialize),
    ("json_exists", JsonForm::Exists),
    ("json_query", JsonForm::Query),
    ("json_value", JsonForm::Value),
];

impl JsonForm {
    pub(super) fn named(name: &str) -> Option<JsonForm> {
        NAMES.iter().find(|(own, _)| *own == name).map(|(_, form)| *form)
    }

    /// In upper case.
    pub fn name(self) -> String {
        NAMES[self as usize].0.to_uppercase()
    }

    /// Whether it evaluates a path.
    pub fn is_query(self) -> bool {
        matches!(self, JsonForm::Exists | JsonForm::Query | JsonForm::Value)
    }
}

/// A value that an SQL/JSON function is given.
#[derive(Clone, Copy)]
pub struct JsonInput<'a> {
    /// The expression.
    pub value: &'a Expr,
    /// Whether FORMAT JSON follows it.
    pub is_formatted: bool,
}

/// When the items of `JSON_QUERY` are put into an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonWrapper {
    /// Never.
    Without,
    /// If there are several.
    Conditional,
    /// If there are any.
    Unconditional,
}

/// The action before ON EMPTY or ON ERROR.
#[derive(Clone, Copy)]
pub enum JsonBehavior<'a> {
    /// The keywords in upper case, such as `ERROR` or `EMPTY OBJECT`.
    Words(&'a str),
    /// DEFAULT.
    Default(&'a Expr),
}

/// The arguments and clauses of a call or a column.
#[derive(Default)]
pub struct JsonClauses<'a> {
    /// The arguments. A member of an object is two.
    pub values: Vec<JsonInput<'a>>,
    /// The name of a column; `None` for NESTED PATH.
    pub column: Option<String>,
    /// The path after PATH.
    pub path: Option<&'a Expr>,
    /// The name of a row path.
    pub path_name: Option<String>,
    /// PASSING.
    pub variables: Vec<(JsonInput<'a>, String)>,
    /// The type after RETURNING, or of a column.
    pub ty: Option<&'a ast::DataType>,
    /// Whether FORMAT JSON follows that type.
    pub is_formatted: bool,
    /// Whether a column has EXISTS.
    pub tests_existence: bool,
    /// WITH or WITHOUT WRAPPER.
    pub wrapper: Option<JsonWrapper>,
    /// OMIT or KEEP QUOTES.
    pub omits_quotes: Option<bool>,
    /// NULL or ABSENT ON NULL.
    pub keeps_nulls: Option<bool>,
    /// WITH UNIQUE KEYS.
    pub has_unique_keys: bool,
    /// ON EMPTY.
    pub on_empty: Option<JsonBehavior<'a>>,
    /// ON ERROR.
    pub on_error: Option<JsonBehavior<'a>>,
    /// The definitions after COLUMNS.
    pub columns: &'a [Expr],
}

/// The kind of a link.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Argument,
    Member,
    Format,
    Column,
    Path,
    PathName,
    Passing,
    Variable,
    VariableName,
    Type,
    Ordinality,
    Exists,
    Wrapper,
    Quotes,
    Nulls,
    Unique,
    OnEmpty,
    OnError,
    Columns,
}

/// The parts that may follow each other. Those of a group of several may be repeated.
type Order<'o> = &'o [&'o [Part]];

const ARGUMENTS: &[Part] = &[Part::Argument, Part::Format];
const VARIABLES: &[Part] = &[Part::Variable, Part::Format, Part::VariableName];

fn misplaced(words: &str) -> Error {
    Error::syntax(format!("syntax error at or near \"{words}\""))
}

fn unquoted(name: &str) -> String {
    name_parts(name).pop().unwrap_or_default()
}

impl<'a> JsonClauses<'a> {
    /// The clauses of a call.
    ///
    /// # Errors
    /// 42601 for arguments and clauses that the function does not take.
    pub fn of_call(form: JsonForm, list: &'a ast::FunctionArgumentList) -> Result<JsonClauses<'a>, Error> {
        use Part::{Argument, Format, Member, Nulls, OnEmpty, OnError, Passing, Quotes, Type, Unique, Wrapper};
        let order: Order<'_> = match form {
            JsonForm::Object | JsonForm::ObjectAggregate => &[&[Argument, Member, Format], &[Nulls], &[Unique]],
            JsonForm::Array | JsonForm::ArrayAggregate => &[ARGUMENTS, &[Nulls]],
            JsonForm::Scalar => &[&[Argument]],
            JsonForm::Serialize => &[ARGUMENTS],
            JsonForm::Exists => &[ARGUMENTS, &[Passing], VARIABLES, &[OnError]],
            JsonForm::Value => &[ARGUMENTS, &[Passing], VARIABLES, &[Type], &[OnEmpty], &[OnError]],
            JsonForm::Query => {
                &[ARGUMENTS, &[Passing], VARIABLES, &[Type], &[Format], &[Wrapper], &[Quotes], &[OnEmpty], &[OnError]]
            }
        };
        let invalid = || Error::syntax(format!("invalid arguments of {}", form.name()));
        let links = json_argument_links(&list.args).ok_or_else(invalid)?;
        let members = links.iter().filter(|(keyword, _)| *keyword == "VALUE").count();
        let mut read = JsonClauses::read(links, order)?;
        for clause in &list.clauses {
            match clause {
                FunctionArgumentClause::JsonReturningClause(clause) => read.ty = Some(&clause.data_type),
                FunctionArgumentClause::JsonNullClause(it) => {
                    read.keeps_nulls = Some(*it == ast::JsonNullClause::NullOnNull)
                }
                _ => {}
            }
        }
        let is_complete = match (form, read.values.len()) {
            (JsonForm::Object, _) => members == list.args.len(),
            (JsonForm::ObjectAggregate, count) => (members, count) == (1, 2),
            (JsonForm::Array, _) => true,
            (JsonForm::Scalar, count) => count == 1 && read.ty.is_none(),
            (JsonForm::ArrayAggregate | JsonForm::Serialize, count) => count == 1,
            (JsonForm::Exists | JsonForm::Query | JsonForm::Value, count) => count == 2,
        };
        if is_complete { Ok(read) } else { Err(invalid()) }
    }

    /// The clauses of `JSON_TABLE`, with its row path in [`JsonClauses::path`].
    ///
    /// # Errors
    /// 42601.
    pub fn of_table(arguments: &'a [FunctionArg]) -> Result<JsonClauses<'a>, Error> {
        use Part::{Columns, OnError, Passing, PathName};
        let invalid = || Error::syntax("invalid arguments of JSON_TABLE");
        let links = json_argument_links(arguments).ok_or_else(invalid)?;
        let mut read =
            JsonClauses::read(links, &[ARGUMENTS, &[PathName], &[Passing], VARIABLES, &[Columns], &[OnError]])?;
        let [_, path] = read.values[..] else { return Err(invalid()) };
        read.path = Some(path.value);
        Ok(read)
    }

    /// The clauses of an item of COLUMNS. A column without a type is FOR ORDINALITY.
    ///
    /// # Errors
    /// 42601.
    pub fn of_column(definition: &'a Expr) -> Result<JsonClauses<'a>, Error> {
        use Part::{
            Column, Columns, Exists, Format, OnEmpty, OnError, Ordinality, Path, PathName, Quotes, Type, Wrapper,
        };
        let links = json_links(definition);
        let order: Order<'_> = match links[..] {
            [(_, JsonOperand::Words("NESTED")), ..] => &[&[Column], &[Path], &[PathName], &[Columns]],
            [_, _, ("", JsonOperand::Words(_)), ..] => &[&[Column], &[Type], &[Exists], &[Path], &[OnError]],
            _ => {
                &[&[Column], &[Ordinality], &[Type], &[Format], &[Path], &[Wrapper], &[Quotes], &[OnEmpty], &[OnError]]
            }
        };
        JsonClauses::read(links, order)
    }

    fn read(links: Vec<(&'a str, JsonOperand<'a>)>, mut order: Order<'_>) -> Result<JsonClauses<'a>, Error> {
        let (mut read, mut default) = (JsonClauses::default(), None);
        for (keyword, operand) in links {
            if let ("DEFAULT", JsonOperand::Value(value)) = (keyword, operand) {
                default = Some(JsonBehavior::Default(value));
                continue;
            }
            let part = read.add(keyword, operand, default.take()).ok_or_else(|| misplaced(keyword))?;
            let group = order.iter().position(|group| group.contains(&part)).ok_or_else(|| misplaced(keyword))?;
            order = &order[group + usize::from(order[group].len() == 1)..];
        }
        if read.variables.iter().any(|(_, name)| name.is_empty()) {
            return Err(Error::syntax("each value after PASSING needs AS and a name"));
        }
        Ok(read)
    }

    /// Records a link. `default` is the DEFAULT clause that came directly before it.
    fn add(&mut self, keyword: &'a str, operand: JsonOperand<'a>, default: Option<JsonBehavior<'a>>) -> Option<Part> {
        use JsonOperand::{Columns, Type, Value, Words};
        let input = |value| JsonInput { value, is_formatted: false };
        let behavior = default.or(Some(JsonBehavior::Words(keyword)));
        Some(match (keyword, operand) {
            (NEXT_ITEM | "VALUE", Value(value)) if self.variables.is_empty() => {
                self.values.push(input(value));
                if keyword == NEXT_ITEM { Part::Argument } else { Part::Member }
            }
            (NEXT_ITEM | "PASSING", Value(value)) => {
                self.variables.push((input(value), String::new()));
                if keyword == NEXT_ITEM { Part::Variable } else { Part::Passing }
            }
            (NEXT_ITEM, Words(name)) => {
                self.column = (name != "NESTED").then(|| unquoted(name));
                Part::Column
            }
            ("AS", Words(name)) => match self.variables.last_mut() {
                Some((_, own)) => std::mem::replace(own, unquoted(name)).is_empty().then_some(Part::VariableName)?,
                None => self.path_name.replace(unquoted(name)).is_none().then_some(Part::PathName)?,
            },
            ("FORMAT", _) => {
                let last = self.variables.last_mut().map(|(input, _)| input).or(self.values.last_mut());
                *if self.ty.is_some() { &mut self.is_formatted } else { &mut last?.is_formatted } = true;
                Part::Format
            }
            ("PATH", Value(path)) => self.path.replace(path).is_none().then_some(Part::Path)?,
            (_, Type(ty)) => self.ty.replace(ty).is_none().then_some(Part::Type)?,
            (_, Columns(columns)) => {
                self.columns = columns;
                Part::Columns
            }
            (_, Words("ORDINALITY")) => Part::Ordinality,
            (_, Words("EXISTS")) => {
                self.tests_existence = true;
                Part::Exists
            }
            (_, Words("UNIQUE KEYS")) => {
                self.has_unique_keys = keyword == "WITH";
                Part::Unique
            }
            (_, Words("QUOTES")) => self.omits_quotes.replace(keyword == "OMIT").is_none().then_some(Part::Quotes)?,
            (_, Words("ON NULL")) => self.keeps_nulls.replace(keyword == "NULL").is_none().then_some(Part::Nulls)?,
            (_, Words("ON EMPTY" | "EMPTY")) => {
                self.on_empty = behavior;
                Part::OnEmpty
            }
            (_, Words("ON ERROR" | "ERROR")) => {
                self.on_error = behavior;
                Part::OnError
            }
            (_, Words(words)) => {
                self.wrapper = Some(match words {
                    "WRAPPER" => JsonWrapper::Without,
                    "CONDITIONAL WRAPPER" => JsonWrapper::Conditional,
                    _ => JsonWrapper::Unconditional,
                });
                Part::Wrapper
            }
            (_, Value(_)) => return None,
        })
    }
}
