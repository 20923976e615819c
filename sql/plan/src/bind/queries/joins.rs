//! FROM with several relations: joins, USING, and their operator tree.
//!
//! Conditions are pushed down to the relation that they refer to, as far as outer joins allow, so that its rows can be
//! found by key.

pub(crate) mod aliases;

use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};

use crate::bind::binder::Binder;
use crate::bind::level::{MergedColumn, Star};
use crate::bind::name_scope::Clause;
use crate::cast::{CastContext, common_type};
use crate::error::{Error, SqlState};
use crate::functions::BinaryOp;
use crate::logical::conditions::conjuncts;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::{JoinKind, Node};
use crate::parse::fold;
use crate::response::Column;
use crate::types::Type;

/// In a layout: the constant column of a relation that has no used column.
const NO_COLUMN: usize = usize::MAX;

/// How the relations of a level are joined. Conditions refer to the level's columns in use.
pub(crate) enum FromTree {
    /// A relation, by its index in FROM.
    Relation(usize),
    /// A join of two.
    Join { left: Box<FromTree>, right: Box<FromTree>, kind: JoinKind, on: Vec<Expr> },
}

impl FromTree {
    pub(crate) fn contains(&self, relation: usize) -> bool {
        match self {
            FromTree::Relation(own) => *own == relation,
            FromTree::Join { left, right, .. } => left.contains(relation) || right.contains(relation),
        }
    }

    /// Whether an outer join may return NULL for the relation's columns.
    pub(crate) fn is_nullable(&self, relation: usize) -> bool {
        let FromTree::Join { left, right, kind, .. } = self else { return false };
        let (side, keeps_other) =
            if left.contains(relation) { (left, JoinKind::Right) } else { (right, JoinKind::Left) };
        *kind == keeps_other || *kind == JoinKind::Full || side.is_nullable(relation)
    }

    fn contains_all(&self, relations: &[usize]) -> bool {
        relations.iter().all(|relation| self.contains(*relation))
    }

    /// Whether it is certain to give no rows, since tables of the system that are always empty are joined in it.
    pub(crate) fn is_always_empty(&self, sources: &[BoundSource]) -> bool {
        match self {
            FromTree::Relation(own) => matches!(&sources[*own], BoundSource::Virtual(table, _) if table.is_empty()),
            FromTree::Join { left, right, kind, .. } => match kind {
                JoinKind::Inner => left.is_always_empty(sources) || right.is_always_empty(sources),
                JoinKind::Left => left.is_always_empty(sources),
                JoinKind::Right => right.is_always_empty(sources),
                JoinKind::Full => left.is_always_empty(sources) && right.is_always_empty(sources),
            },
        }
    }

    /// Pushes a condition on these relations down as far as outer joins allow. Returns it if it has to stay above.
    fn push_down(&mut self, condition: Expr, about: &[usize], filters: &mut [Vec<Expr>]) -> Option<Expr> {
        match self {
            FromTree::Relation(own) => {
                filters[*own].push(condition);
                None
            }
            FromTree::Join { left, right, kind, on } => {
                if left.contains_all(about) && matches!(kind, JoinKind::Inner | JoinKind::Left) {
                    return left.push_down(condition, about, filters);
                }
                if right.contains_all(about) && matches!(kind, JoinKind::Inner | JoinKind::Right) {
                    return right.push_down(condition, about, filters);
                }
                if *kind == JoinKind::Inner {
                    on.push(condition);
                    return None;
                }
                Some(condition)
            }
        }
    }

    /// Pushes down the conjuncts of join conditions that refer to one side only.
    fn push_conditions(&mut self, about: &dyn Fn(&Expr) -> Option<Vec<usize>>, filters: &mut [Vec<Expr>]) {
        let FromTree::Join { left, right, kind, on } = self else { return };
        left.push_conditions(about, filters);
        right.push_conditions(about, filters);
        for condition in std::mem::take(on) {
            let Some(relations) = about(&condition) else {
                on.push(condition);
                continue;
            };
            let kept = if left.contains_all(&relations) && matches!(kind, JoinKind::Inner | JoinKind::Right) {
                left.push_down(condition, &relations, filters)
            } else if right.contains_all(&relations) && matches!(kind, JoinKind::Inner | JoinKind::Left) {
                right.push_down(condition, &relations, filters)
            } else {
                Some(condition)
            };
            on.extend(kept);
        }
    }
}

impl Binder<'_> {
    /// Binds FROM: adds its relations to the current level, and returns their sources in the same order.
    pub(crate) fn bind_from(
        &mut self,
        from: &[ast::TableWithJoins],
    ) -> Result<(Vec<BoundSource>, Option<FromTree>), Error> {
        let (mut sources, mut tree) = (Vec::new(), None);
        self.with_parallel_chain(|binder| binder.join_all(from, &mut sources, &mut tree))?;
        Ok((sources, tree))
    }

    /// Joins further relations to those that are there.
    pub(crate) fn join_all(
        &mut self,
        from: &[ast::TableWithJoins],
        sources: &mut Vec<BoundSource>,
        tree: &mut Option<FromTree>,
    ) -> Result<(), Error> {
        for item in from {
            let (right, star) = self.table_with_joins(item, sources)?;
            self.level.star.extend(star);
            *tree = Some(match tree.take() {
                None => right,
                Some(left) => self.cross_join(left, right, sources)?,
            });
        }
        self.level.require_unique_names(0)
    }

    /// If a lateral relation in `right` refers to `left`, `left` moves below the inner and left joins of `right`, which
    /// gives the same rows.
    fn cross_join(&self, left: FromTree, right: FromTree, sources: &[BoundSource]) -> Result<FromTree, Error> {
        let refers_to_left = |relation: &usize| {
            let BoundSource::Relational(node) = &sources[*relation] else { return false };
            let is_of_left = |ordinal: usize| self.level.used.get(ordinal).is_some_and(|it| left.contains(it.relation));
            node.references().iter().any(|(levels, ordinal)| *levels == 1 && is_of_left(*ordinal))
        };
        let first_referring = self.level.lateral.iter().find(|it| right.contains(**it) && refers_to_left(it));
        match (right, first_referring) {
            (
                FromTree::Join { left: inner, right, kind: kind @ (JoinKind::Inner | JoinKind::Left), on },
                Some(first),
            ) => {
                if right.contains(*first) {
                    let feature = "a LATERAL reference from inside a join to a table outside it";
                    self.require_level_to_store(feature_level::LATERAL_ACROSS_JOINS, feature)?;
                }
                Ok(join(self.cross_join(left, *inner, sources)?, *right, kind, on))
            }
            (right, _) => Ok(join(left, right, JoinKind::Inner, Vec::new())),
        }
    }

    fn table_with_joins(
        &mut self,
        item: &ast::TableWithJoins,
        sources: &mut Vec<BoundSource>,
    ) -> Result<(FromTree, Vec<Star>), Error> {
        let begin = self.level.relations.len();
        let (mut tree, mut star) = self.factor(&item.relation, sources)?;
        for joined in &item.joins {
            if joined.global {
                return Err(Error::syntax("syntax error at or near \"GLOBAL\""));
            }
            let (kind, constraint) = join_kind(&joined.join_operator)?;
            let middle = self.level.relations.len();
            let (right, right_star) = self.factor(&joined.relation, sources)?;
            let end = self.level.relations.len();
            if matches!(kind, JoinKind::Right | JoinKind::Full)
                && let FromTree::Relation(right) = &right
                && self.level.lateral.contains(right)
            {
                let message = format!(
                    "invalid reference to FROM-clause entry in \"{}\": the combining JOIN type must be INNER or LEFT for a LATERAL reference",
                    self.level.relations[*right].alias
                );
                return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
            }
            let mut on = Vec::new();
            let using: Vec<ast::Ident> = match constraint {
                JoinConstraint::On(condition) => {
                    on = conjuncts(Some(self.bind_condition(condition, Clause::Join.with_relations(begin..end))?));
                    Vec::new()
                }
                JoinConstraint::Using(names) | JoinConstraint::UsingAlias(names, _) => names
                    .iter()
                    .map(|name| {
                        let ident = name.0.first().and_then(|part| part.as_ident()).filter(|_| name.0.len() == 1);
                        ident.cloned().ok_or_else(|| Error::syntax(format!("syntax error at or near \"{name}\"")))
                    })
                    .collect::<Result<_, _>>()?,
                JoinConstraint::Natural => self.common_names(&star, &right_star),
                JoinConstraint::None => Vec::new(),
            };
            if !matches!(constraint, JoinConstraint::Natural)
                && let Some(again) =
                    (1..using.len()).find(|n| using[..*n].iter().any(|name| fold(name) == fold(&using[*n])))
            {
                let message = format!("column name \"{}\" appears more than once in USING clause", fold(&using[again]));
                return Err(
                    self.locate_at(Error::new(SqlState::DUPLICATE_COLUMN, message), self.position_of(&using[again]))
                );
            }
            star.extend(right_star);
            for (ordinal, name) in using.iter().enumerate() {
                on.push(self.merge(name, kind, begin..middle, middle..end, &mut star)?);
                // In front of everything that either side has, also of what earlier joins have merged.
                star.insert(ordinal, Star::Merged(self.level.merged.len() - 1));
            }
            if let JoinConstraint::UsingAlias(_, alias) = constraint {
                self.level.name_using(alias, begin..end, &star[..using.len()]);
            }
            tree = join(tree, right, kind, on);
            if matches!(kind, JoinKind::Right | JoinKind::Full) {
                self.level.nullable.extend(begin..middle);
            }
            if matches!(kind, JoinKind::Left | JoinKind::Full) {
                self.level.nullable.extend(middle..end);
            }
        }
        Ok((tree, star))
    }

    fn factor(&mut self, factor: &TableFactor, sources: &mut Vec<BoundSource>) -> Result<(FromTree, Vec<Star>), Error> {
        if let TableFactor::NestedJoin { table_with_joins, alias } = factor {
            let first = self.level.relations.len();
            let (tree, star) = self.table_with_joins(table_with_joins, sources)?;
            let Some(alias) = alias else { return Ok((tree, star)) };
            if table_with_joins.joins.is_empty()
                && matches!(table_with_joins.relation, TableFactor::NestedJoin { alias: Some(_), .. })
            {
                return Err(Error::syntax("syntax error at or near \")\""));
            }
            self.level.require_unique_names(first)?;
            return Ok((tree, self.level.name_join(alias, first..self.level.relations.len(), &star)?));
        }
        self.lengthen_chain(1)?;
        // Functions see what is on their left, with or without the word LATERAL.
        let visible = match factor {
            TableFactor::Table { args: None, .. } | TableFactor::Derived { lateral: false, .. } => 0..0,
            _ => 0..self.level.relations.len(),
        };
        let (mut source, relation, is_scalar) = self.in_scope(Clause::From.with_relations(visible), |binder| {
            binder.nested(|binder| binder.with_own_chain(|binder| binder.from(factor)))
        })?;
        if is_scalar {
            self.level.scalar_functions.push(self.level.relations.len());
        }
        if let BoundSource::Relational(node) = &mut source {
            if node.references().iter().any(|(levels, _)| *levels == 1) {
                self.level.lateral.push(self.level.relations.len());
            } else {
                node.remove_outer_level();
            }
        }
        let number = self.level.relations.len();
        let star = relation.visible_columns().into_iter().map(|column| Star::Column { relation: number, column });
        let star = star.collect();
        self.level.relations.push(relation);
        sources.push(source);
        Ok((FromTree::Relation(number), star))
    }

    fn common_names(&self, left: &[Star], right: &[Star]) -> Vec<ast::Ident> {
        let is_there = |name: &str| right.iter().any(|star| self.level.star_name(*star) == name);
        let names = left.iter().map(|star| self.level.star_name(*star)).filter(|name| is_there(name));
        names.map(|name| ast::Ident::with_quote('"', name)).collect()
    }

    /// Returns the join condition for a column of USING. The column becomes the level's last merged column, and the
    /// columns of both sides are removed from `star`.
    fn merge(
        &mut self,
        name: &ast::Ident,
        kind: JoinKind,
        left: std::ops::Range<usize>,
        right: std::ops::Range<usize>,
        star: &mut Vec<Star>,
    ) -> Result<Expr, Error> {
        let position = self.position_of(name);
        let text = fold(name);
        let relations = left.start..right.end;
        // All columns of that name on both sides, including those that an earlier USING has merged. A name that remains
        // twice is reported as ambiguous below.
        let hides = self
            .in_scope(Clause::Join.with_relations(relations.clone()), |binder| binder.level.candidates(None, &text))?;
        let mut side = |range: std::ops::Range<usize>, side: &str| -> Result<Star, Error> {
            let found = self.in_scope(Clause::Join.with_relations(range), |binder| binder.level.find_star(None, &text));
            let missing = || {
                let message = format!("column \"{text}\" specified in USING clause does not exist in {side} table");
                Error::new(SqlState::UNDEFINED_COLUMN, message)
            };
            found.and_then(|found| found.ok_or_else(missing)).map_err(|error| self.locate_at(error, position))
        };
        let sides = [side(left, "left")?, side(right, "right")?];
        let [left, right] = sides.map(|side| self.level.typed(side, position));
        let ty = common_type("JOIN/USING", &[left.ty.clone(), right.ty.clone()])?;
        let condition = self.binary(BinaryOp::Equal, left.clone(), right.clone())?.expr;
        let collation = left.collation.merge(&right.collation);
        let (of_left, of_right) = ((left.ty == ty).then_some(sides[0]), (right.ty == ty).then_some(sides[1]));
        let origin = match kind {
            JoinKind::Inner => of_left.or(of_right),
            JoinKind::Left => of_left,
            JoinKind::Right => of_right,
            JoinKind::Full => None,
        };
        let left = self.coerce(left, &ty, CastContext::Implicit)?;
        let right = self.coerce(right, &ty, CastContext::Implicit)?;
        let expr = match kind {
            JoinKind::Inner | JoinKind::Left => left,
            JoinKind::Right => right,
            JoinKind::Full => Expr::Coalesce(vec![left, right]),
        };
        star.retain(|star| !sides.contains(star));
        self.level.merged.push(MergedColumn { name: text, expr, ty, collation, hides, sides, relations, origin });
        Ok(condition)
    }

    /// The operator tree below a query's other stages, including the condition, and the level's columns that its rows
    /// contain, in order.
    pub(crate) fn join_tree(
        &mut self,
        sources: Vec<BoundSource>,
        tree: Option<FromTree>,
        filter: Vec<Expr>,
    ) -> Result<(Node, Vec<usize>), Error> {
        let Some(mut tree) = tree else {
            let node = Node::Rows(Box::new(BoundQuery::one_row()));
            return Ok((filtered(node, filter), vec![NO_COLUMN]));
        };
        let used = self.level.used.clone();
        // The relations that a condition uses; `None` if it has to be evaluated above the joins.
        let about = |condition: &Expr| -> Option<Vec<usize>> {
            if condition.is_relational() || condition.is_volatile() {
                return None;
            }
            let mut relations: Vec<usize> =
                condition.columns().into_iter().map(|ordinal| used[ordinal].relation).collect();
            relations.sort_unstable();
            relations.dedup();
            (!relations.is_empty()).then_some(relations)
        };
        let mut filters: Vec<Vec<Expr>> = sources.iter().map(|_| Vec::new()).collect();
        tree.push_conditions(&about, &mut filters);
        let mut above = Vec::new();
        for condition in filter {
            match about(&condition) {
                Some(relations) => above.extend(tree.push_down(condition, &relations, &mut filters)),
                None => above.push(condition),
            }
        }
        let mut leaves: Vec<Option<(BoundSource, Vec<Expr>)>> = sources.into_iter().zip(filters).map(Some).collect();
        let (node, layout) = self.tree_node(tree, &mut leaves)?;
        for condition in &mut above {
            renumber(condition, &layout);
        }
        Ok((filtered(node, above), layout))
    }

    fn tree_node(
        &self,
        tree: FromTree,
        leaves: &mut [Option<(BoundSource, Vec<Expr>)>],
    ) -> Result<(Node, Vec<usize>), Error> {
        Ok(match tree {
            FromTree::Relation(relation) => {
                let (source, filter) = leaves[relation].take().expect("each relation is in the tree once");
                self.leaf(relation, source, filter)
            }
            FromTree::Join { left, right, kind, mut on } => {
                let nested = || {
                    Error::unsupported(
                        "a LATERAL reference from inside a nested join to a table outside it",
                        "Write the joins in sequence, without nesting.",
                    )
                };
                if let FromTree::Relation(left) = &*left
                    && self.level.lateral.contains(left)
                {
                    return Err(nested());
                }
                let lateral = matches!(&*right, FromTree::Relation(right) if self.level.lateral.contains(right));
                let (left, mut layout) = self.tree_node(*left, leaves)?;
                let (mut right, more) = self.tree_node(*right, leaves)?;
                if lateral {
                    let mut missing = false;
                    right.map_outer(1, &mut |ordinal| {
                        let found = layout.iter().position(|used| *used == ordinal);
                        missing |= found.is_none();
                        found.unwrap_or(0)
                    });
                    if missing {
                        return Err(nested());
                    }
                }
                layout.extend(more);
                on.iter_mut().for_each(|condition| renumber(condition, &layout));
                let (left, right) = (Box::new(left), Box::new(right));
                let node = if lateral {
                    Node::Lateral { left, right, kind, on }
                } else {
                    Node::Join { left, right, kind, on }
                };
                (node, layout)
            }
        })
    }

    /// One relation with the columns that are used of it.
    fn leaf(&self, relation: usize, source: BoundSource, mut filter: Vec<Expr>) -> (Node, Vec<usize>) {
        let own = (0..self.level.used.len()).filter(|ordinal| self.level.used[*ordinal].relation == relation);
        let (presence, ordinals): (Vec<usize>, Vec<usize>) =
            own.partition(|ordinal| self.level.column_at(*ordinal).1.is_presence());
        if presence.is_empty() {
            return self.scan(ordinals, source, filter);
        }
        let (node, mut ordinals) = self.scan(ordinals, source, Vec::new());
        let columns = node.types().into_iter().enumerate().map(|(n, ty)| (Expr::Column(n), ty));
        let output = columns.chain([(Expr::boolean(true), Type::Bool)]).collect();
        ordinals.extend(presence);
        filter.iter_mut().for_each(|condition| renumber(condition, &ordinals));
        (filtered(Node::Project { input: Box::new(node), output }, filter), ordinals)
    }

    /// The rows of a source, with the columns at these ordinals of the level.
    fn scan(&self, mut ordinals: Vec<usize>, source: BoundSource, mut filter: Vec<Expr>) -> (Node, Vec<usize>) {
        // A table gives its key last.
        ordinals.sort_by_key(|ordinal| self.level.is_key(*ordinal));
        let wanted: Vec<usize> = ordinals.iter().map(|ordinal| self.level.used[*ordinal].column).collect();
        let columns: Vec<Column> = ordinals
            .iter()
            .map(|ordinal| {
                let (_, column) = self.level.column_at(*ordinal);
                Column::plain(column.name.clone(), column.ty.clone())
            })
            .collect();
        filter.iter_mut().for_each(|condition| renumber(condition, &ordinals));
        if ordinals.is_empty() {
            ordinals.push(NO_COLUMN);
        }
        let node = match source {
            BoundSource::Relational(node) => {
                let typed = |(column, shown): (&usize, &Column)| (Expr::Column(*column), shown.ty.clone());
                let mut output: Vec<(Expr, Type)> = wanted.iter().zip(&columns).map(typed).collect();
                if output.is_empty() {
                    output.push((Expr::boolean(true), Type::Bool));
                }
                filtered(Node::Project { input: node, output }, filter)
            }
            BoundSource::Table(access) => Node::Rows(Box::new(BoundQuery::of_rows(
                BoundSource::Table(Box::new(access.with_columns(wanted))),
                filter,
                columns,
            ))),
            BoundSource::Virtual(table, _) => {
                Node::Rows(Box::new(BoundQuery::of_rows(BoundSource::Virtual(table, wanted), filter, columns)))
            }
            BoundSource::Subquery(plan, _) => {
                Node::Rows(Box::new(BoundQuery::of_rows(BoundSource::Subquery(plan, wanted), filter, columns)))
            }
            BoundSource::Cte(scan) => {
                Node::Rows(Box::new(BoundQuery::of_rows(scan.into_source(wanted), filter, columns)))
            }
            other => Node::Rows(Box::new(BoundQuery::of_rows(other, filter, columns))),
        };
        (node, ordinals)
    }
}

fn join(left: FromTree, right: FromTree, kind: JoinKind, on: Vec<Expr>) -> FromTree {
    FromTree::Join { left: Box::new(left), right: Box::new(right), kind, on }
}

pub(crate) fn join_kind(operator: &JoinOperator) -> Result<(JoinKind, &JoinConstraint), Error> {
    Ok(match operator {
        JoinOperator::Join(JoinConstraint::None)
        | JoinOperator::Inner(JoinConstraint::None)
        | JoinOperator::Left(JoinConstraint::None)
        | JoinOperator::LeftOuter(JoinConstraint::None)
        | JoinOperator::Right(JoinConstraint::None)
        | JoinOperator::RightOuter(JoinConstraint::None)
        | JoinOperator::FullOuter(JoinConstraint::None) => {
            return Err(
                Error::syntax("a JOIN needs ON, USING or NATURAL").with_hint("Use CROSS JOIN for a Cartesian product.")
            );
        }
        JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) | JoinOperator::CrossJoin(constraint) => {
            (JoinKind::Inner, constraint)
        }
        JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => (JoinKind::Left, constraint),
        JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => (JoinKind::Right, constraint),
        JoinOperator::FullOuter(constraint) => (JoinKind::Full, constraint),
        _ => return Err(Error::syntax("this form of JOIN is not valid PostgreSQL syntax")),
    })
}

/// Merges the conditions with a filter below: only within one filter is it defined which conditions are evaluated for
/// which rows.
fn filtered(node: Node, conditions: Vec<Expr>) -> Node {
    match node {
        node if conditions.is_empty() => node,
        Node::Filter { input, conditions: mut all } => {
            all.extend(conditions);
            Node::Filter { input, conditions: all }
        }
        node => Node::Filter { input: Box::new(node), conditions },
    }
}

fn renumber(expr: &mut Expr, layout: &[usize]) {
    expr.map_columns(&mut |ordinal| {
        layout.iter().position(|used| *used == ordinal).expect("a condition is about columns below it")
    });
}
