//! Sequences in statements: which ones a plan uses, and a sequence in FROM.

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::level::Relation;
use crate::catalog::Sequence;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::query::BoundSource;
use crate::parse::qualified::without_database;
use crate::parse::{TableName, parse_expression, stored};
use crate::value::Value;

impl Binder<'_> {
    /// `nextval`. A sequence that is named by a constant is resolved now, and checked like a table. With any other
    /// name, the plan depends on the whole catalog.
    pub(crate) fn next_value(&mut self, arguments: Vec<TypedExpr>, showed_catalog: bool) -> Result<TypedExpr, Error> {
        let mut call = self.call("nextval", arguments)?;
        self.dependencies.shows_catalog = true;
        if let Expr::Function(_, arguments) = &mut call.expr
            && let Expr::Cast(cast) = &arguments[0]
            && let Expr::Constant(Value::Text(name)) = &cast.1
            && let Some(sequence) = self.regclass(name)?.and_then(|oid| self.catalog.sequence_by_id(oid))
        {
            arguments[0] = Expr::Constant(Value::Oid(sequence.id));
            self.dependencies.shows_catalog = showed_catalog;
            if !self.sequences.contains(sequence) {
                self.sequences.push(sequence.clone());
            }
        }
        Ok(call)
    }

    /// The OID that a `regclass` constant means; the plan relies on the result.
    fn regclass(&mut self, text: &str) -> Result<Option<u32>, Error> {
        if let Ok(oid) = text.parse() {
            return Ok(Some(oid));
        }
        let mut parts = stored::name_parts(without_database(text, self.context.database())?);
        let name = TableName { name: parts.pop().unwrap_or_default(), schema: parts.pop(), position: None };
        self.context.search_path()?.require_usage(self.catalog, name.schema.as_deref())?;
        Ok(self.resolve(&name)?.map(|found| found.oid()))
    }

    /// The one row of a sequence.
    pub(crate) fn sequence_source(
        &mut self,
        sequence: &Sequence,
        alias: Option<String>,
    ) -> Result<(BoundSource, Relation), Error> {
        self.context.search_path()?.require_usage(self.catalog, Some(&sequence.schema.name))?;
        self.dependencies.shows_catalog = true;
        let id = sequence.id;
        let text = format!(
            "(SELECT pg_sequence_last_value({id}, true) AS last_value, 0::bigint AS log_cnt, pg_sequence_last_value({id}) IS NOT NULL AS is_called)"
        );
        let sqlparser::ast::Expr::Subquery(query) = parse_expression(&text)? else {
            return Err(Error::internal("a subquery was read as something else"));
        };
        let plan = self.nested(|binder| binder.query(&query))?;
        let columns = plan.columns.iter().map(|column| (column.name.clone(), column.ty.clone()));
        let schema = alias.is_none().then(|| sequence.schema.name.to_string());
        let relation = Relation::of_columns(alias.unwrap_or_else(|| sequence.name.clone()), columns);
        Ok((plan.into_source(), Relation { schema, ..relation }))
    }
}
