//! WITH and the set operations.
//!
//! A CTE is bound once, where it is written. A reference then gets a copy of its plan, or reads its rows if it is
//! [materialized](materialization).

pub(crate) mod materialization;

use materialization::{BoundCte, WithOwner};
use sqlparser::ast::{self, SetExpr, SetOperator, SetQuantifier};

use super::recursion::counts::reference_counts;
use super::recursion::{RecursiveUnion, refers_to};
use super::search_cycle::step_with_work_columns;
use crate::bind::binder::Binder;
use crate::bind::expressions::collation::Collation;
use crate::bind::level::{Relation, UNEXPANDED};
use crate::bind::state::{CteBinding, UntypedColumns};
use crate::cast::{CastContext, common_type, resolve_cast};
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::logical::init_plan::BoundInitPlan;
use crate::logical::limits::{admit_copy, session_memory};
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::{Node, SetKind};
use crate::parse::cte_clauses::SearchAndCycle;
use crate::parse::{TableName, fold, is_modifying};
use crate::response::Column;
use crate::types::Type;

impl Binder<'_> {
    /// Binds the CTEs of a WITH clause. Their names are visible until [`Binder::end_with`]. Only the clause of
    /// the statement itself, which `is_top_level`, may modify data.
    pub(crate) fn bind_with(
        &mut self,
        with: &ast::With,
        owner: WithOwner<'_>,
        is_top_level: bool,
    ) -> Result<(), Error> {
        let begin = self.visible_ctes.len();
        let (order, references) = (self.cte_order(with)?, reference_counts(with, owner));
        for (n, table) in order.iter().map(|index| &with.cte_tables[*index]).enumerate() {
            if SearchAndCycle::of(table).is_some() {
                continue;
            }
            let clauses = with.cte_tables.get(order[n] + 1).and_then(SearchAndCycle::of);
            let name = fold(&table.alias.name);
            if clauses.is_some() && !(with.recursive && refers_to(&table.query, &name)) {
                return Err(Error::syntax("WITH query is not recursive").located(self.position_of(&table.alias.name)));
            }
            if self.visible_ctes[begin..].iter().any(|other| other.name == name) {
                let message = format!("WITH query name \"{name}\" specified more than once");
                let error = Error::new(SqlState::DUPLICATE_ALIAS, message);
                return Err(self.locate_at(error, self.position_of(&table.alias.name)));
            }
            if table.from.is_some() {
                return Err(Error::syntax("syntax error at or near \"FROM\""));
            }
            if is_modifying(&table.query) {
                let query = self.modifying_cte(name, table, is_top_level, with.recursive)?;
                self.visible_ctes.push(query);
                continue;
            }
            let union = if with.recursive { self.recursive_union(table)? } else { None };
            let (earlier, is_recursive) = (self.inlined, union.is_some());
            let (columns, plan) = match union {
                Some(union) => {
                    let visible = self.visible_ctes.len();
                    union.with_owner.map_or(Ok(()), |inner| self.bind_ctes_of(inner, false))?;
                    let plan = self.recursive(&name, table, &union, clauses.as_ref())?;
                    (plan.columns.to_vec(), self.end_with(visible, plan))
                }
                None => {
                    let plan = self.recurse(|binder| binder.query(&table.query))?;
                    (self.with_columns(&name, &table.alias, &plan.columns)?, plan)
                }
            };
            let cte =
                BoundCte { syntax: table, columns, plan, is_recursive, references: references[order[n]], earlier };
            let query = self.inline_or_materialize(cte, owner);
            self.visible_ctes.push(query);
        }
        Ok(())
    }

    /// Binds the WITH clause of a query, if it has one.
    pub(crate) fn bind_ctes_of(&mut self, query: &ast::Query, is_top_level: bool) -> Result<(), Error> {
        query.with.as_ref().map_or(Ok(()), |with| self.bind_with(with, WithOwner::Query(query), is_top_level))
    }

    fn named_rows(&self, name: String, columns: Vec<Column>, source: BoundSource) -> CteBinding {
        let levels = self.outer.len();
        CteBinding { name, columns, source, copied_bytes: 0, local: None, levels, position: None, part: None }
    }

    fn modifying_cte(
        &mut self,
        name: String,
        cte: &ast::Cte,
        is_top_level: bool,
        is_recursive: bool,
    ) -> Result<CteBinding, Error> {
        let position = self.position_of(&cte.alias.name);
        if !is_top_level {
            let message = "WITH clause containing a data-modifying statement must be at the top level";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).located(position));
        }
        if is_recursive && refers_to(&cte.query, &name) {
            let message = format!("recursive query \"{name}\" must not contain data-modifying statements");
            return Err(Error::new(SqlState::INVALID_RECURSION, message).located(position));
        }
        let (init_plan_id, returned) = self.modifying_part(&cte.query, false)?;
        let returned = returned.unwrap_or_default();
        let columns = self.with_columns(&name, &cte.alias, &returned)?;
        let plan = BoundQuery::of_init_plan(init_plan_id, returned);
        Ok(CteBinding { position, part: Some(init_plan_id), ..self.named_rows(name, columns, plan.into_source()) })
    }

    fn with_columns(&self, name: &str, alias: &ast::TableAlias, columns: &[Column]) -> Result<Vec<Column>, Error> {
        if alias.columns.len() > columns.len() {
            let message = format!(
                "WITH query \"{name}\" has {} columns available but {} columns specified",
                columns.len(),
                alias.columns.len()
            );
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        let given = alias.columns.iter().map(|column| fold(&column.name));
        let own = columns.iter().skip(alias.columns.len()).map(|column| column.name.clone());
        let renamed = |(name, column): (String, &Column)| Column {
            collation: column.collation.clone(),
            domain: column.domain,
            ..Column::plain(name, column.ty.clone())
        };
        Ok(given.chain(own).zip(columns).map(renamed).collect())
    }

    fn recursive(
        &mut self,
        name: &str,
        table: &ast::Cte,
        union: &RecursiveUnion<'_>,
        clauses: Option<&SearchAndCycle>,
    ) -> Result<BoundQuery, Error> {
        let all = is_all(union.quantifier)?;
        let carrying = clauses.map(|clauses| step_with_work_columns(clauses, name, union)).transpose()?;
        let mut first = self.arm(union.first)?;
        let mut columns = self.with_columns(name, &table.alias, &first.columns)?;
        // The rows of the step are not checked against the domains of the first term.
        columns.iter_mut().for_each(|column| column.domain = None);
        if let Some(clauses) = clauses {
            first = self.first_with_added(clauses, first, &mut columns)?;
        }
        let types: Vec<Type> = columns.iter().map(|column| column.ty.clone()).collect();
        self.work_table_count += 1;
        let id = self.work_table_count;
        let work = BoundSource::Relational(Box::new(Node::WorkTable { id, types: types.clone() }));
        let work = self.named_rows(name.to_owned(), Self::work_columns(clauses, &columns), work);
        self.visible_ctes.push(CteBinding { position: self.position_of(&table.alias.name), ..work });
        let earlier = self.init_plans.len();
        let step = self.arm(carrying.as_ref().unwrap_or(union.step));
        self.visible_ctes.pop();
        let (step, untyped) = (step?, self.take_untyped());
        if self.init_plans[earlier..].iter().any(reads_work_table) {
            let feature = "a subquery that reads a recursive query's own rows through another WITH query";
            return Err(Error::unsupported(feature, "Use a join instead of the subquery."));
        }
        if step.columns.len() != types.len() {
            return Err(Error::syntax("each UNION query must have the same number of columns"));
        }
        for (n, (column, ty)) in step.columns.iter().zip(&types).enumerate().filter(|(n, _)| !untyped.contains_key(n)) {
            let common = common_type("UNION", &[ty.clone(), column.ty.clone()])?;
            // Other mixtures of modifiers, which PostgreSQL refuses too, stay accepted.
            let is_wider = column.ty.same_base(ty) && (0..column.ty.modifier()).contains(&ty.modifier());
            if !common.same_base(ty) || is_wider {
                let message = format!(
                    "recursive query \"{name}\" column {} has type {} in non-recursive term but type {} overall",
                    n + 1,
                    if is_wider { ty.to_string() } else { ty.plain_name() },
                    common.plain_name()
                );
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message)
                    .with_hint("Cast the output of the non-recursive term to the correct type."));
            }
        }
        let mut step = self.converted(step, &types, &untyped)?;
        if let Some(clauses) = clauses {
            let carried = BoundQuery::of_node(step, columns.clone().into());
            step = self.step_with_added(clauses, carried, &columns)?.into_node();
        }
        let node = Node::Recursive { id, first: Box::new(first.into_node()), step: Box::new(step), all };
        Ok(BoundQuery::of_node(node, columns.into()))
    }

    /// Makes a CTE look as it does to its recursive term. Returns the CTEs as they were.
    pub(crate) fn hide_added_columns(&mut self, name: &str, clauses: &SearchAndCycle) -> Vec<CteBinding> {
        let before = self.visible_ctes.clone();
        if let Some(query) = self.visible_ctes.iter_mut().rfind(|query| query.name == name) {
            query.columns = Self::work_columns(Some(clauses), &query.columns);
        }
        before
    }

    /// Binds while `name` refers to `plan`.
    pub(crate) fn with_named_plan<T>(
        &mut self,
        name: &str,
        plan: BoundQuery,
        columns: &[Column],
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.visible_ctes.push(self.named_rows(name.to_owned(), columns.to_vec(), plan.into_source()));
        let bound = bind(self);
        self.visible_ctes.pop();
        bound
    }

    /// The source and relation that the name of a CTE refers to.
    pub(crate) fn cte_source(
        &mut self,
        name: &TableName,
        alias: Option<String>,
    ) -> Result<Option<(BoundSource, Relation)>, Error> {
        let query = self.visible_ctes.iter().rev().find(|query| name.schema.is_none() && query.name == name.name);
        let Some(query) = query else { return Ok(self.named_relation(name, alias)) };
        self.refuse_other_as_of(query.position, name.position)?;
        if query.part.is_some() && query.columns.is_empty() {
            let message = format!("WITH query \"{}\" does not have a RETURNING clause", query.name);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).located(name.position));
        }
        let mut relation = Relation::of_columns(alias.unwrap_or_else(|| name.name.clone()), &query.columns);
        for (column, _) in relation.columns.iter_mut().zip(&query.columns).filter(|(_, it)| it.column_no == UNEXPANDED)
        {
            column.number = UNEXPANDED;
        }
        admit_copy(query.copied_bytes)?;
        let before = session_memory();
        let mut source = query.source.clone();
        self.inlined.bytes += session_memory().saturating_sub(before);
        self.inlined.count += usize::from(!matches!(source, BoundSource::Cte(_)));
        if let BoundSource::Relational(node) = &mut source
            && self.outer.len() > query.levels
        {
            node.add_outer_levels(self.outer.len() - query.levels);
        }
        if let Some(init_plan_id) = query.part {
            self.read_part(init_plan_id);
        }
        Ok(Some((source, relation)))
    }

    /// UNION, INTERSECT, EXCEPT.
    pub(crate) fn set_operation(&mut self, body: &SetExpr) -> Result<BoundQuery, Error> {
        let SetExpr::SetOperation { op, set_quantifier, left, right } = body else {
            return Err(Error::internal("a set operation was expected"));
        };
        let (kind, word) = match op {
            SetOperator::Union => (SetKind::Union, "UNION"),
            SetOperator::Intersect => (SetKind::Intersect, "INTERSECT"),
            SetOperator::Except | SetOperator::Minus => (SetKind::Except, "EXCEPT"),
        };
        let all = is_all(*set_quantifier)?;
        let left = self.arm(left)?;
        let untyped_left = self.take_untyped();
        let right = self.arm(right)?;
        let untyped_right = self.take_untyped();
        if left.columns.len() != right.columns.len() {
            return Err(Error::syntax(format!("each {word} query must have the same number of columns")));
        }
        let mut types = Vec::with_capacity(left.columns.len());
        for (n, (a, b)) in left.columns.iter().zip(right.columns.iter()).enumerate() {
            let ty = |column: &Column, untyped: &UntypedColumns| {
                if untyped.contains_key(&n) { Type::Unknown } else { column.ty.clone() }
            };
            types.push(common_type(word, &[ty(a, &untyped_left), ty(b, &untyped_right)])?);
        }
        let mut columns = Vec::with_capacity(types.len());
        for ((a, b), ty) in left.columns.iter().zip(right.columns.iter()).zip(&types) {
            let merged = Collation::of_column(a.collation.as_ref()).merge(&Collation::of_column(b.collation.as_ref()));
            let domain = a.domain.filter(|_| a.domain == b.domain);
            columns.push(Column {
                collation: merged.for_column(),
                domain,
                ..Column::plain(a.name.clone(), ty.clone())
            });
        }
        if !(all && kind == SetKind::Union) {
            types.iter().try_for_each(|ty| crate::functions::require_comparable(ty, "an equality operator"))?;
        }
        let left = Box::new(self.converted(left, &types, &untyped_left)?);
        let right = Box::new(self.converted(right, &types, &untyped_right)?);
        Ok(BoundQuery::of_node(Node::Set { kind, all, left, right }, columns.into()))
    }

    /// A query's rows with columns of these types; what is `untyped` is read as a literal of its new type.
    fn converted(&mut self, plan: BoundQuery, types: &[Type], untyped: &UntypedColumns) -> Result<Node, Error> {
        self.type_untyped(untyped, types)?;
        let mut output = Vec::with_capacity(types.len());
        let mut changed = false;
        for (n, (column, target)) in plan.columns.iter().zip(types).enumerate() {
            let from = if untyped.contains_key(&n) { Type::Unknown } else { column.ty.clone() };
            let cast = resolve_cast(&from, target, CastContext::Implicit)?;
            changed |= column.ty != *target;
            let fixed = untyped.get(&n).and_then(|column| self.as_prepared(column.literal()?, target));
            let expr = fixed.map_or(Expr::Column(n), Expr::Constant);
            let expr = if cast.is_identity() {
                expr
            } else {
                self.with_checked_fields(Expr::Cast(Box::new((cast, expr))), target)?
            };
            output.push((expr, target.clone()));
        }
        let node = plan.into_node();
        Ok(if changed { Node::Project { input: Box::new(node), output } } else { node })
    }
}

/// Whether a subquery that runs once, before the statement, needs the rows of an iteration.
fn reads_work_table(init_plan: &BoundInitPlan) -> bool {
    let (BoundInitPlan::Scalar(plan) | BoundInitPlan::List(plan, _) | BoundInitPlan::Exists(plan)) = init_plan else {
        return false;
    };
    matches!(&plan.source, BoundSource::Relational(node) if node.reads_work_table())
}

fn is_all(quantifier: SetQuantifier) -> Result<bool, Error> {
    match quantifier {
        SetQuantifier::All => Ok(true),
        SetQuantifier::None | SetQuantifier::Distinct => Ok(false),
        SetQuantifier::ByName | SetQuantifier::AllByName | SetQuantifier::DistinctByName => {
            Err(Error::syntax("syntax error at or near \"BY\""))
        }
    }
}
