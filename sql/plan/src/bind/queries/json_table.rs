//! `JSON_TABLE`. One function gives the items of all row paths, and each column is an SQL/JSON query over one of them.

use std::collections::HashSet;

use sqlparser::ast::{self, FunctionArg};

use super::from::rename;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::records::field;
use crate::bind::expressions::sql_json::queries::{JsonOperands, is_error, literal};
use crate::bind::level::{Level, Relation};
use crate::bind::name_scope::Clause;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::extended::json::Quoted;
use crate::functions::json_table_function;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::Node;
use crate::parse::fold;
use crate::parse::sql_json::{JsonBehavior, JsonClauses, JsonForm};
use crate::types::{Extended, Field, Type};
use crate::value::Value;

/// The flattened COLUMNS clauses.
#[derive(Default)]
struct Definitions<'a> {
    /// The row paths in the order of the text, each with its depth.
    paths: Vec<(i32, Option<&'a ast::Expr>)>,
    /// Each with the index of its row path. The columns of a path come before those of the paths in it.
    columns: Vec<(usize, JsonClauses<'a>)>,
    names: HashSet<String>,
}

impl<'a> Definitions<'a> {
    fn register_name(&mut self, name: Option<&String>) -> Result<(), Error> {
        let Some(name) = name.and_then(|name| self.names.replace(name.clone())) else { return Ok(()) };
        Err(Error::new(SqlState::DUPLICATE_ALIAS, format!("duplicate JSON_TABLE column or path name: {name}")))
    }

    /// Adds a row path with all that it contains. The parser limits the depth of the recursion.
    fn add(&mut self, row_path: &JsonClauses<'a>, depth: i32) -> Result<(), Error> {
        self.register_name(row_path.path_name.as_ref())?;
        let index = self.paths.len();
        self.paths.push((depth, row_path.path));
        let items = row_path.columns.iter().map(JsonClauses::of_column).collect::<Result<Vec<_>, _>>()?;
        let (columns, nested): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| item.column.is_some());
        if columns.iter().filter(|column| column.ty.is_none()).count() > 1 {
            return Err(Error::syntax("only one FOR ORDINALITY column is allowed"));
        }
        for column in columns {
            self.register_name(column.column.as_ref())?;
            self.columns.push((index, column));
        }
        nested.iter().try_for_each(|inner| self.add(inner, depth + 1))
    }
}

impl Binder<'_> {
    /// Binds `JSON_TABLE`. Its arguments may refer to the relations on its left.
    pub(super) fn json_table(
        &mut self,
        arguments: &[FunctionArg],
        alias: Option<&ast::TableAlias>,
    ) -> Result<(BoundSource, Relation, bool), Error> {
        self.require_level_to_store(feature_level::SQL_JSON, "JSON_TABLE")?;
        self.level = Level::new(None, Clause::From);
        let (table, mut definitions) = (JsonClauses::of_table(arguments)?, Definitions::default());
        if !matches!(table.on_error, None | Some(JsonBehavior::Words("ERROR" | "EMPTY" | "EMPTY ARRAY"))) {
            return Err(Error::syntax("invalid ON ERROR behavior")
                .with_detail("Only EMPTY [ ARRAY ] or ERROR is allowed in the top-level ON ERROR clause."));
        }
        definitions.add(&table, 0)?;
        let document = self.json_input(table.values[0], &Type::JSONB)?;
        let mut operands = vec![document, self.json_variables(&table)?, Expr::boolean(is_error(table.on_error))];
        let mut types = vec![Type::JSONB];
        for (depth, path) in &definitions.paths {
            operands.extend([Expr::Constant(Value::Int32(*depth)), self.constant_path(*path, "")?]);
            types.extend([Type::JSONB, Type::Int32]);
        }
        let ty = Type::record((1..).zip(types).map(|(n, ty)| Field::new(format!("f{n}"), ty)).collect::<Vec<_>>());
        let rows = Expr::Function(Box::new(json_table_function(definitions.paths.len(), ty.clone())), operands);
        let input = Node::Rows(Box::new(BoundQuery::one_row()));
        let row = TypedExpr::new(Expr::Column(input.types().len()), ty.clone());
        let mut columns = Vec::with_capacity(definitions.columns.len());
        for (path, column) in &definitions.columns {
            columns.push((column.column.clone().unwrap_or_default(), self.json_column(column, &row, *path)?));
        }
        let name = alias.map_or_else(|| "json_table".to_owned(), |alias| fold(&alias.name));
        let mut relation = Relation::of_columns(name, &columns);
        rename(&mut relation, alias)?;
        let input = Box::new(Node::ProjectSet { input: Box::new(input), arrays: vec![(rows, ty)] });
        let output = columns.into_iter().map(|(_, value)| (value.expr, value.ty)).collect();
        Ok((BoundSource::Relational(Box::new(Node::Project { input, output })), relation, false))
    }

    /// A path, which must be a string constant. The default selects the member that is named like the column.
    fn constant_path(&mut self, written: Option<&ast::Expr>, column: &str) -> Result<Expr, Error> {
        let path = match written {
            Some(written) => self.expression(written)?,
            None => literal(&format!("$.{}", Quoted(column))),
        };
        if !matches!((&path.expr, &path.ty), (Expr::Constant(Value::Text(_)), Type::Unknown)) {
            let message = "only string constants are supported in JSON_TABLE path specification";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        self.coerce(path, &Extended::JsonPath.ty(), CastContext::Implicit)
    }

    /// The value of a column of the row path with this index. See [`json_table_function`] for `row`.
    fn json_column(&mut self, column: &JsonClauses<'_>, row: &TypedExpr, index: usize) -> Result<TypedExpr, Error> {
        let Some(written) = column.ty else { return Ok(field(row, 2 + 2 * index)) };
        let (ty, domain) = self.type_and_domain(written)?;
        let is_document = column.is_formatted
            || column.wrapper.is_some()
            || column.omits_quotes.is_some()
            || ty.is_record()
            || matches!(ty, Type::JSON | Type::JSONB | Type::Array(_));
        let form = match (column.tests_existence, is_document) {
            (true, _) => JsonForm::Exists,
            (false, true) => JsonForm::Query,
            (false, false) => JsonForm::Value,
        };
        let path = self.constant_path(column.path, column.column.as_deref().unwrap_or_default())?;
        let operands = JsonOperands { document: field(row, 1 + 2 * index).expr, path, variables: field(row, 0).expr };
        self.json_item(form, operands, column, (ty, domain))
    }
}
