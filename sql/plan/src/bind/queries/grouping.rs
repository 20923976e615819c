//! GROUP BY: binds the keys, and rewrites the expressions above the grouping to refer to the grouped rows.

use sqlparser::ast;

use super::output::Output;
use super::set_returning::{SrfCalls, calls_read_by};
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::level::Level;
use crate::bind::level::{OUTER_AGGREGATES, OUTER_GROUPINGS};
use crate::bind::name_scope::Clause;
use crate::error::{Error, SqlState};
use crate::logical::conditions::same;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::logical::query::Grouping;
use crate::logical::relational::WindowCall;
use crate::parse::syntax::DeepCopy;
use crate::types::Type;
use crate::value::Value;

/// GROUPING SETS multiply; this many are enough for a CUBE of twelve, as in PostgreSQL.
const SETS_MAX: usize = 4096;

/// The keys of GROUP BY, over the source's rows.
#[derive(Default)]
pub(crate) struct Keys {
    exprs: Vec<Expr>,
    types: Vec<Type>,
    /// With grouping sets, the output column that each key stands for. Two output columns with equal expressions are
    /// different keys, since a set may hold one without the other.
    outputs: Vec<Option<usize>>,
    /// GROUPING SETS: the ordinals of each set's keys.
    sets: Option<Vec<Vec<usize>>>,
}

impl Keys {
    fn add_key(&mut self, key: TypedExpr, output: Option<usize>) -> usize {
        let known = (0..self.exprs.len()).find(|n| self.outputs[*n] == output && same(&self.exprs[*n], &key.expr));
        known.unwrap_or_else(|| {
            self.outputs.push(output);
            self.exprs.push(key.expr);
            self.types.push(key.ty);
            self.exprs.len() - 1
        })
    }

    /// The key that an expression refers to: of equal keys, that of the first output column.
    pub(super) fn find(&self, expr: &Expr) -> Option<usize> {
        (0..self.exprs.len()).filter(|n| same(&self.exprs[*n], expr)).min_by_key(|n| self.outputs[*n])
    }
}

impl Binder<'_> {
    /// The keys of GROUP BY; `None` without one.
    pub(crate) fn group_keys(&mut self, select: &ast::Select, output: &Output) -> Result<Option<Keys>, Error> {
        let ast::GroupByExpr::Expressions(expressions, _) = &select.group_by else { return Ok(None) };
        if expressions.is_empty() {
            return Ok(None);
        }
        let (is_distinct, expressions) = crate::parse::query_clauses::split_distinct(expressions);
        let with_sets = expressions
            .iter()
            .any(|expr| matches!(expr, ast::Expr::GroupingSets(_) | ast::Expr::Rollup(_) | ast::Expr::Cube(_)));
        let mut keys = Keys { sets: with_sets.then(Vec::new), ..Keys::default() };
        let mut sets: Vec<Vec<usize>> = vec![Vec::new()];
        for expr in expressions {
            let choices = self.grouping_sets(expr, output, &mut keys)?;
            check_set_count(sets.len() * choices.len())?;
            sets = sets.iter().flat_map(|set| choices.iter().map(move |more| [&set[..], more].concat())).collect();
        }
        keys.types.iter().try_for_each(|ty| crate::functions::require_comparable(ty, "an equality operator"))?;
        if with_sets {
            for set in &mut sets {
                set.sort_unstable();
                set.dedup();
            }
            if is_distinct {
                let mut seen = std::collections::HashSet::new();
                sets.retain(|set| seen.insert(set.clone()));
            }
            keys.sets = Some(sets);
        }
        Ok(Some(keys))
    }

    /// The grouping sets that one item of GROUP BY expands to.
    fn grouping_sets(&mut self, item: &ast::Expr, output: &Output, keys: &mut Keys) -> Result<Vec<Vec<usize>>, Error> {
        Ok(match item {
            ast::Expr::GroupingSets(list) => {
                let mut sets = Vec::new();
                for set in list {
                    match nested_rollup_or_cube(set)? {
                        Some(nested) => sets.extend(self.grouping_sets(&nested, output, keys)?),
                        None => sets.push(self.key_set(set, output, keys)?),
                    }
                    check_set_count(sets.len())?;
                }
                sets
            }
            ast::Expr::Rollup(list) => {
                let parts = list.iter().map(|set| self.key_set(set, output, keys)).collect::<Result<Vec<_>, _>>()?;
                (0..=parts.len()).rev().map(|length| parts[..length].concat()).collect()
            }
            ast::Expr::Cube(list) => {
                let parts = list.iter().map(|set| self.key_set(set, output, keys)).collect::<Result<Vec<_>, _>>()?;
                if parts.len() > 12 {
                    return Err(Error::new(SqlState::TOO_MANY_COLUMNS, "CUBE is limited to 12 elements"));
                }
                let last = parts.len().saturating_sub(1);
                let chosen = |bits: usize| {
                    let taken = parts.iter().enumerate().filter(move |(n, _)| (bits >> (last - n)) & 1 == 1);
                    taken.flat_map(|(_, part)| part.iter().copied()).collect()
                };
                (0..1_usize << parts.len()).rev().map(chosen).collect()
            }
            plain => vec![self.key_set(std::slice::from_ref(plain), output, keys)?],
        })
    }

    /// The keys of a list, in which parentheses around several keys have no meaning.
    fn key_set(&mut self, set: &[ast::Expr], output: &Output, keys: &mut Keys) -> Result<Vec<usize>, Error> {
        let mut ordinals = Vec::with_capacity(set.len());
        for expr in set {
            match expr {
                ast::Expr::Tuple(parts) => ordinals.extend(self.key_set(parts, output, keys)?),
                _ => ordinals.push(self.group_key(expr, output, keys)?),
            }
        }
        Ok(ordinals)
    }

    fn group_key(&mut self, expr: &ast::Expr, output: &Output, keys: &mut Keys) -> Result<usize, Error> {
        // A bare name is a column of the source if there is one; else an output column, as a number is.
        let own = match expr {
            ast::Expr::Identifier(ident) => {
                let name = crate::parse::fold(ident);
                self.level.relations.iter().any(|relation| relation.columns.iter().any(|column| column.name == name))
            }
            _ => false,
        };
        let ordinal = if own { None } else { self.output_reference(expr, &output.columns, &output.exprs, "GROUP BY")? };
        let key = match ordinal {
            Some(ordinal) => TypedExpr::new(output.exprs[ordinal].clone(), output.types[ordinal].clone()),
            None => {
                let typed = self.in_scope(Clause::GroupBy, |binder| binder.expression(expr))?;
                self.resolve_unknown(typed)?
            }
        };
        let (mut aggregated, mut windowed) = (false, false);
        let srf_calls = calls_read_by([&key.expr], &self.level.srf_calls, |_| {});
        for expr in srf_calls.values().map(|(array, _)| array).chain([&key.expr]) {
            aggregated |= expr.columns().iter().any(|ordinal| *ordinal >= OUTER_AGGREGATES);
            expr.walk(&mut |part| {
                aggregated |= matches!(part, Expr::Aggregate(_));
                windowed |= matches!(part, Expr::Window(_));
            });
        }
        if aggregated {
            let error = Error::new(SqlState::GROUPING_ERROR, "aggregate functions are not allowed in GROUP BY");
            return Err(self.locate(error, expr));
        }
        if !srf_calls.is_empty() {
            self.require_level_to_store(feature_level::SET_RETURNING_STAGES, "GROUP BY a set-returning function")?;
        }
        // Equal volatile calls count as different ones, so the select list would not find this key.
        if ordinal.is_none() && srf_calls.values().any(|(array, _)| array.is_volatile()) {
            let feature = "GROUP BY a call of a volatile set-returning function";
            return Err(self.locate(Error::unsupported(feature, "Group by the number of its output column."), expr));
        }
        if windowed {
            let error = Error::new(SqlState::WINDOWING_ERROR, "window functions are not allowed in GROUP BY");
            return Err(self.locate(error, expr));
        }
        let first_equal = || output.exprs.iter().position(|other| same(other, &key.expr));
        let column = if keys.sets.is_some() { ordinal.or_else(first_equal) } else { None };
        Ok(keys.add_key(key, column))
    }

    /// A call of GROUPING. Like an aggregate, it belongs to the innermost query whose columns its arguments use.
    pub(crate) fn grouping_call(&mut self, mut keys: Vec<Expr>) -> Result<TypedExpr, Error> {
        let levels = keys.iter().filter_map(Expr::min_referenced_level).min();
        let Some(levels) = levels.filter(|levels| *levels > 0 && !keys.iter().any(Expr::has_subquery)) else {
            self.level.grouping = true;
            return Ok(TypedExpr::new(Expr::Grouping(keys), Type::Int32));
        };
        self.require_level_to_store(feature_level::OUTER_GROUPING, "GROUPING of an outer query")?;
        keys.iter_mut().for_each(|key| key.outer_to_columns(levels));
        let at = self.outer.len() - levels;
        let owner = &mut self.outer[at];
        owner.scope.clause.check_aggregate_allowed()?;
        owner.grouping = true;
        let ordinal = OUTER_GROUPINGS + owner.groupings_in_subqueries.len();
        owner.groupings_in_subqueries.push(keys);
        Ok(TypedExpr::new(Expr::Outer { levels, ordinal }, Type::Int32))
    }

    /// The grouping, if there is any; output, HAVING and window functions are rewritten to refer to its rows. Also
    /// returns the set-returning calls that run before it, and those that run after it.
    ///
    /// # Errors
    /// 42803 for a column that is neither grouped nor aggregated.
    pub(crate) fn grouping(
        &mut self,
        keys: Option<Keys>,
        having: &mut Option<Expr>,
        output: &mut Output,
        windows: &mut [WindowCall],
    ) -> Result<(Option<Grouping>, [SrfCalls; 2]), Error> {
        let srf_calls = std::mem::take(&mut self.level.srf_calls);
        let aggregates = std::mem::take(&mut self.level.aggregates);
        if keys.is_none() && aggregates.is_empty() && having.is_none() && !self.level.grouping {
            return Ok((None, [SrfCalls::new(), srf_calls.into_iter().enumerate().collect()]));
        }
        let keys = keys.unwrap_or_default();
        let (written_keys, of_keys) = (keys.exprs.len(), calls_read_by(&keys.exprs, &srf_calls, |_| {}));
        let mut above = GroupedExprRewriter {
            functionally_dependent: self.functionally_dependent(&keys),
            level: &self.level,
            keys,
            ungrouped: None,
            groupings: Vec::new(),
            misplaced: false,
        };
        for (n, expr) in output.exprs.iter_mut().enumerate() {
            match above.keys.outputs.iter().position(|column| *column == Some(n)) {
                Some(key) => *expr = Expr::Column(key),
                None => above.rewrite(expr),
            }
        }
        having.iter_mut().for_each(|expr| above.rewrite(expr));
        for call in &mut *windows {
            // A frame offset is evaluated without a row, so it must not become a column even if it equals a key.
            let frame = call.frame.clone();
            call.expressions(&mut |expr| above.rewrite(expr));
            call.frame = frame;
        }
        let mut elements = calls_read_by(&output.exprs, &srf_calls, |array| above.rewrite(array));
        let in_subqueries = Vec::from_iter(self.level.groupings_in_subqueries.iter().map(|it| above.grouping_of(it)));
        let GroupedExprRewriter { mut keys, ungrouped, groupings, misplaced, .. } = above;
        // A subquery can refer only to columns, so without grouping sets the result 0 becomes a key.
        let zero = (keys.sets.is_none() && !in_subqueries.is_empty())
            .then(|| keys.add_key(TypedExpr::new(Expr::Constant(Value::Int32(0)), Type::Int32), None));
        if misplaced {
            let message = "arguments to GROUPING must be grouping expressions of the associated query level";
            return Err(Error::new(SqlState::GROUPING_ERROR, message));
        }
        if let Some(ordinal) = ungrouped {
            let (relation, column) = self.level.column_at(ordinal);
            let message = format!(
                "column \"{}.{}\" must appear in the GROUP BY clause or be used in an aggregate function",
                relation.alias, column.name
            );
            let error = Error::new(SqlState::GROUPING_ERROR, message);
            return Err(self.locate_at(error, self.level.used[ordinal].position));
        }
        for key in keys.exprs[written_keys..].iter().filter(|_| self.mode.records_names) {
            if let Expr::Column(ordinal) = key {
                self.recorded.grouped_by_key.push(self.level.relations[self.level.used[*ordinal].relation].table);
            }
        }
        // Aggregates follow the keys, whose number is final now.
        let count = keys.exprs.len();
        let with_sets = keys.sets.is_some();
        let behind = count + aggregates.len();
        let mut each = |change: &mut dyn FnMut(&mut Expr)| {
            output.exprs.iter_mut().for_each(&mut *change);
            having.iter_mut().for_each(&mut *change);
            windows.iter_mut().for_each(|call| call.expressions(change));
            elements.values_mut().for_each(|(expr, _)| change(expr));
        };
        each(&mut |expr| {
            expr.map_columns(&mut |ordinal| match ordinal {
                OUTER_GROUPINGS.. => zero.unwrap_or(behind + in_subqueries[ordinal - OUTER_GROUPINGS]),
                OUTER_AGGREGATES.. => count + (ordinal - OUTER_AGGREGATES),
                _ => ordinal,
            });
            expr.rewrite(&mut |part| match part {
                Expr::Aggregate(n) => Some(Expr::Column(count + n)),
                // Without grouping sets every key is always grouped by.
                Expr::Grouping(_) if !with_sets => Some(Expr::Constant(Value::Int32(0))),
                Expr::Grouping(keys) => {
                    let ordinal = |key: &Expr| if let Expr::Column(ordinal) = key { *ordinal } else { 0 };
                    let wanted: Vec<usize> = keys.iter().map(ordinal).collect();
                    groupings.iter().position(|known| *known == wanted).map(|n| Expr::Column(behind + n))
                }
                _ => None,
            });
        });
        let Keys { exprs, types, sets, .. } = keys;
        let groupings = if with_sets { groupings } else { Vec::new() };
        Ok((Some(Grouping { keys: exprs, types, sets, aggregates, groupings, having: None }), [of_keys, elements]))
    }

    /// The relations that are grouped by their whole primary key: their other columns are determined too.
    fn functionally_dependent(&self, keys: &Keys) -> Vec<usize> {
        if keys.sets.is_some() {
            return Vec::new();
        }
        let whole = |relation: &usize| {
            let Some(table) = self.catalog.table_by_id(self.level.relations[*relation].table) else { return false };
            let grouped = |column: &usize| {
                let is_it = |ordinal: usize| {
                    let used = self.level.used[ordinal];
                    (used.relation, used.column) == (*relation, *column)
                };
                keys.exprs.iter().any(|key| matches!(key, Expr::Column(ordinal) if is_it(*ordinal)))
            };
            // A primary key does not span the children of its table.
            !table.has_children() && !table.key_columns().is_empty() && table.declared_key().iter().all(grouped)
        };
        (0..self.level.relations.len()).filter(whole).collect()
    }
}

fn check_set_count(count: usize) -> Result<(), Error> {
    if count > SETS_MAX {
        let message = format!("too many grouping sets present (maximum {SETS_MAX})");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

/// ROLLUP or CUBE as an item of GROUPING SETS, which the parser reads as a function call.
fn nested_rollup_or_cube(set: &[ast::Expr]) -> Result<Option<ast::Expr>, Error> {
    let [ast::Expr::Function(ast::Function { name, args: ast::FunctionArguments::List(list), .. })] = set else {
        return Ok(None);
    };
    let make = match name.to_string().to_ascii_lowercase().as_str() {
        "rollup" => ast::Expr::Rollup,
        "cube" => ast::Expr::Cube,
        _ => return Ok(None),
    };
    let parts = list.args.iter().map(|argument| match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(key)) => Ok(vec![key.deep_copy()]),
        other => Err(Error::syntax(format!("syntax error at or near \"{other}\""))),
    });
    Ok(Some(make(parts.collect::<Result<_, Error>>()?)))
}

/// Rewrites the expressions above a grouping.
struct GroupedExprRewriter<'l> {
    level: &'l Level,
    keys: Keys,
    functionally_dependent: Vec<usize>,
    /// The first column found that is neither grouped nor aggregated.
    ungrouped: Option<usize>,
    /// Calls of GROUPING: the ordinals of their keys.
    groupings: Vec<Vec<usize>>,
    /// Whether an argument of GROUPING is not a grouping key.
    misplaced: bool,
}

impl GroupedExprRewriter<'_> {
    fn rewrite(&mut self, expr: &mut Expr) {
        expr.rewrite(&mut |part| {
            if let Some(ordinal) = self.keys.find(part) {
                return Some(Expr::Column(ordinal));
            }
            match part {
                // Moved after the keys later.
                Expr::Aggregate(n) => Some(Expr::Aggregate(*n)),
                Expr::Grouping(arguments) => {
                    let index = self.grouping_of(arguments);
                    Some(Expr::Grouping(self.groupings[index].iter().copied().map(Expr::Column).collect()))
                }
                Expr::Column(ordinal) => Some(Expr::Column(self.key_of(*ordinal))),
                Expr::Subquery(subquery) => {
                    let mut subquery = subquery.clone();
                    for member in subquery.kind.members_mut() {
                        self.rewrite(&mut member.operand);
                    }
                    subquery.plan.map_outer(1, &mut |ordinal| self.key_of(ordinal));
                    Some(Expr::Subquery(subquery))
                }
                _ => None,
            }
        });
    }

    /// The index in `groupings` of a call with these arguments.
    fn grouping_of(&mut self, arguments: &[Expr]) -> usize {
        let ordinals: Option<Vec<usize>> =
            arguments.iter().map(|argument| self.keys.exprs.iter().position(|key| same(key, argument))).collect();
        self.misplaced |= ordinals.is_none();
        let ordinals = ordinals.unwrap_or_default();
        self.groupings.iter().position(|known| *known == ordinals).unwrap_or_else(|| {
            self.groupings.push(ordinals);
            self.groupings.len() - 1
        })
    }

    /// The key that a column of the source is, or becomes if it is determined by others.
    fn key_of(&mut self, ordinal: usize) -> usize {
        if ordinal >= OUTER_AGGREGATES {
            return ordinal;
        }
        let column = Expr::Column(ordinal);
        if let Some(key) = self.keys.find(&column) {
            return key;
        }
        if !self.functionally_dependent.contains(&self.level.used[ordinal].relation) {
            self.ungrouped.get_or_insert(ordinal);
            return ordinal;
        }
        let (_, origin) = self.level.column_at(ordinal);
        self.keys.add_key(TypedExpr::new(column, origin.ty.clone()), None)
    }
}
