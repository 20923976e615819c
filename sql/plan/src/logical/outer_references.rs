//! References from a query to the rows of enclosing queries, and how they change when the query is moved.
//!
//! A reference counts how many levels out its row is, from the query that contains it. A subquery in an expression and
//! the right side of a LATERAL join are one level deeper than the enclosing query.

use super::expression::Expr;
use super::relational::Node;

impl Node {
    /// Calls `change` for every expression of the tree, except those of compiled plans and of subqueries within
    /// expressions. It also passes the level at which the expression sees the row that is `levels` out from the tree
    /// itself.
    fn expressions(&mut self, levels: usize, change: &mut dyn FnMut(&mut Expr, usize)) {
        let is_lateral = matches!(self, Node::Lateral { .. });
        for (ordinal, input) in self.inputs_mut().into_iter().enumerate() {
            input.expressions(levels + usize::from(is_lateral && ordinal == 1), change);
        }
        self.own_expressions_mut(&mut |expr| change(expr, levels));
    }

    /// As [`Node::expressions`], without changing them.
    fn visit_expressions(&self, levels: usize, visit: &mut dyn FnMut(&Expr, usize)) {
        let is_lateral = matches!(self, Node::Lateral { .. });
        for (ordinal, input) in self.inputs().into_iter().enumerate() {
            input.visit_expressions(levels + usize::from(is_lateral && ordinal == 1), visit);
        }
        self.own_expressions().into_iter().for_each(|expr| visit(expr, levels));
    }

    /// Renumbers references to the columns of the row `levels` further out.
    pub(crate) fn map_outer(&mut self, levels: usize, ordinal: &mut dyn FnMut(usize) -> usize) {
        self.expressions(levels, &mut |expr, levels| expr.map_at(levels, ordinal));
    }

    /// Adjusts a tree whose nearest outer row, which it must not refer to, is removed: other outer rows are one level
    /// nearer.
    pub(crate) fn remove_outer_level(&mut self) {
        self.expressions(1, &mut |expr, levels| expr.decrement_levels(levels));
    }

    /// Adjusts a tree that is moved `more` levels deeper: its outer rows are that much further out.
    pub(crate) fn add_outer_levels(&mut self, more: usize) {
        self.expressions(1, &mut |expr, levels| expr.increment_levels(levels, more));
    }

    /// The columns of rows around it that it refers to: how far out, from 1, and which.
    pub fn references(&self) -> Vec<(usize, usize)> {
        let mut found = Vec::new();
        self.collect_references(1, &mut found);
        found
    }

    fn collect_references(&self, levels: usize, found: &mut Vec<(usize, usize)>) {
        self.visit_expressions(levels, &mut |expr, levels| expr.collect_references(levels, found));
    }

    /// Removes from a plain query the conditions that refer only to its outer row, and returns them as conditions on
    /// that row. Without them the optimizer can turn the query into a join.
    pub(crate) fn take_outer_conditions(&mut self) -> Vec<Expr> {
        if self.is_volatile() {
            return Vec::new();
        }
        let Node::Project { input, .. } = self else { return Vec::new() };
        let Node::Filter { conditions, .. } = &mut **input else { return Vec::new() };
        let is_guard = |condition: &Expr| {
            condition.has_outer_references()
                && condition.columns().is_empty()
                && !condition.has_subquery()
                && !condition.is_volatile()
        };
        let (mut guards, rest): (Vec<Expr>, Vec<Expr>) = std::mem::take(conditions).into_iter().partition(is_guard);
        *conditions = rest;
        for guard in &mut guards {
            guard.rewrite(&mut |part| match part {
                Expr::Outer { levels: 1, ordinal } => Some(Expr::Column(*ordinal)),
                Expr::Outer { levels, ordinal } => Some(Expr::Outer { levels: levels - 1, ordinal: *ordinal }),
                _ => None,
            });
        }
        guards
    }

    /// Whether it refers to rows around it.
    pub fn has_outer_references(&self) -> bool {
        self.refers_beyond(1)
    }

    fn refers_beyond(&self, levels: usize) -> bool {
        let mut found = false;
        self.visit_expressions(levels, &mut |expr, levels| found |= expr.refers_beyond(levels));
        found
    }
}

impl Expr {
    /// Renumbers the columns of the current row, those that its subqueries refer to included.
    pub fn map_columns(&mut self, ordinal: &mut dyn FnMut(usize) -> usize) {
        self.map_at(0, ordinal);
    }

    fn map_at(&mut self, levels: usize, ordinal: &mut dyn FnMut(usize) -> usize) {
        self.rewrite(&mut |part| match part {
            Expr::Column(n) if levels == 0 => Some(Expr::Column(ordinal(*n))),
            Expr::Outer { levels: of, ordinal: n } if *of == levels => {
                Some(Expr::Outer { levels: *of, ordinal: ordinal(*n) })
            }
            Expr::Subquery(subquery) => {
                let mut subquery = subquery.clone();
                for member in subquery.kind.members_mut() {
                    member.operand.map_at(levels, ordinal);
                }
                subquery.plan.map_outer(levels + 1, ordinal);
                Some(Expr::Subquery(subquery))
            }
            _ => None,
        });
    }

    /// Makes references to rows more than `levels` out one level shorter.
    fn decrement_levels(&mut self, levels: usize) {
        self.rewrite(&mut |part| match part {
            Expr::Outer { levels: of, ordinal } if *of > levels => {
                Some(Expr::Outer { levels: of - 1, ordinal: *ordinal })
            }
            Expr::Subquery(subquery) => {
                let mut subquery = subquery.clone();
                for member in subquery.kind.members_mut() {
                    member.operand.decrement_levels(levels);
                }
                subquery.plan.expressions(levels + 1, &mut |expr, levels| expr.decrement_levels(levels));
                Some(Expr::Subquery(subquery))
            }
            _ => None,
        });
    }

    /// Makes references to rows at least `levels` out `more` levels longer.
    pub(crate) fn increment_levels(&mut self, levels: usize, more: usize) {
        self.rewrite(&mut |part| match part {
            Expr::Outer { levels: of, ordinal } if *of >= levels => {
                Some(Expr::Outer { levels: of + more, ordinal: *ordinal })
            }
            Expr::Subquery(subquery) => {
                let mut subquery = subquery.clone();
                for member in subquery.kind.members_mut() {
                    member.operand.increment_levels(levels, more);
                }
                subquery.plan.expressions(levels + 1, &mut |expr, levels| expr.increment_levels(levels, more));
                Some(Expr::Subquery(subquery))
            }
            _ => None,
        });
    }

    /// Adds the references to rows at least `levels` out, counted from there.
    fn collect_references(&self, levels: usize, found: &mut Vec<(usize, usize)>) {
        self.walk(&mut |part| match part {
            Expr::Outer { levels: of, ordinal } if *of >= levels => {
                let reference = (of - levels + 1, *ordinal);
                if !found.contains(&reference) {
                    found.push(reference);
                }
            }
            Expr::Subquery(subquery) => subquery.plan.collect_references(levels + 1, found),
            _ => {}
        });
    }

    /// Makes references to the current row references to the row `levels` further out.
    pub(crate) fn columns_to_outer(&mut self, levels: usize) {
        self.rewrite(&mut |part| match part {
            Expr::Column(ordinal) => Some(Expr::Outer { levels, ordinal: *ordinal }),
            _ => None,
        });
    }

    /// The inverse of [`Expr::columns_to_outer`], for an expression without subqueries that refers to no nearer row.
    pub(crate) fn outer_to_columns(&mut self, levels: usize) {
        self.rewrite(&mut |part| match part {
            Expr::Outer { levels: of, ordinal } if *of == levels => Some(Expr::Column(*ordinal)),
            Expr::Outer { levels: of, ordinal } => Some(Expr::Outer { levels: of - levels, ordinal: *ordinal }),
            _ => None,
        });
    }

    /// How far out the nearest row is that it refers to; 0 for the current row.
    pub(crate) fn min_referenced_level(&self) -> Option<usize> {
        let mut found = Vec::new();
        self.collect_references(1, &mut found);
        if self.columns().is_empty() { found.into_iter().map(|(levels, _)| levels).min() } else { Some(0) }
    }

    /// The columns of the current row that it uses, those that its subqueries refer to included.
    pub fn columns(&self) -> Vec<usize> {
        let mut found = Vec::new();
        self.clone().map_columns(&mut |ordinal| {
            if !found.contains(&ordinal) {
                found.push(ordinal);
            }
            ordinal
        });
        found
    }

    /// Whether it contains a correlated subquery.
    pub fn has_subquery(&self) -> bool {
        let mut found = false;
        self.walk(&mut |part| found |= matches!(part, Expr::Subquery(_)));
        found
    }

    /// Whether it refers to rows of enclosing queries.
    pub fn has_outer_references(&self) -> bool {
        self.refers_beyond(1)
    }

    /// Whether it needs a tree of relational operators.
    pub fn is_relational(&self) -> bool {
        self.has_subquery() || self.has_outer_references()
    }

    /// Whether it refers to a row at least `levels` further out (1: the one around it).
    fn refers_beyond(&self, levels: usize) -> bool {
        let mut found = false;
        self.walk(&mut |part| match part {
            Expr::Outer { levels: of, .. } => found |= *of >= levels,
            Expr::Subquery(subquery) => found |= subquery.plan.refers_beyond(levels + 1),
            _ => {}
        });
        found
    }
}
