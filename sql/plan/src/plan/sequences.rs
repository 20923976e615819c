//! Sequences in statements: which ones a plan draws from, and a sequence in FROM.

use super::binder::{Binder, Typed};
use super::expression::Expr;
use super::level::Relation;
use super::select::Source;
use crate::catalog::PUBLIC;
use crate::error::Error;
use crate::parse::{TableName, parse_expression};
use crate::value::Value;

impl Binder<'_> {
    /// `nextval`. A sequence that is named by a constant is settled now, and checked like a table; other names rest on the whole catalog.
    pub(super) fn next_value(&mut self, arguments: Vec<Typed>, showed_catalog: bool) -> Result<Typed, Error> {
        let mut call = self.call("nextval", arguments)?;
        self.shows_catalog = true;
        if let Expr::Function(_, arguments) = &mut call.expr
            && let Expr::Cast(cast) = &arguments[0]
            && let Expr::Constant(Value::Text(name)) = &cast.1
            && let Some(sequence) = self.context.relation_oid(name)?.and_then(|oid| self.catalog.sequence_by_id(oid))
        {
            arguments[0] = Expr::Constant(Value::Oid(sequence.id));
            self.shows_catalog = showed_catalog;
            if !self.sequences.contains(sequence) {
                self.sequences.push(sequence.clone());
            }
        }
        Ok(call)
    }

    /// The one row of a sequence, if `name` is one.
    pub(super) fn sequence_source(
        &mut self,
        name: &TableName,
        alias: Option<&str>,
    ) -> Result<Option<(Source, Relation)>, Error> {
        let sequence =
            self.catalog.sequence(&name.name).filter(|_| name.schema.as_deref().is_none_or(|schema| schema == PUBLIC));
        let Some(id) = sequence.map(|sequence| sequence.id) else { return Ok(None) };
        let text = format!(
            "(SELECT pg_sequence_last_value({id}, true) AS last_value, 0::bigint AS log_cnt, pg_sequence_last_value({id}) IS NOT NULL AS is_called)"
        );
        let sqlparser::ast::Expr::Subquery(query) = parse_expression(&text)? else {
            return Err(Error::internal("a subquery was read as something else"));
        };
        let plan = self.nested(|binder| binder.query(&query))?;
        let columns = plan.columns.iter().map(|column| (column.name.clone(), column.ty.clone()));
        let relation = Relation::of_columns(alias.unwrap_or(&name.name).to_owned(), columns);
        Ok(Some((plan.into_source(), relation)))
    }
}
