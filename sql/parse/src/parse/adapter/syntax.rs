//! Walks and copies `sqlparser`'s syntax trees.
//!
//! Nearly every node can contain each of the library's several hundred types. Its visitors are generic and its `Clone`
//! is inline, so each use compiles code for all these types again. The functions here are neither, and compile it once.

#![expect(clippy::disallowed_methods, reason = "the only instances of the library's visitors")]

use std::ops::ControlFlow;

use sqlparser::ast::{self, Expr};

/// A point that a walk has reached.
#[derive(Clone, Copy)]
pub enum WalkEvent<'a> {
    /// A query, before its parts.
    Query(&'a ast::Query),
    /// The end of the innermost open query.
    QueryEnd,
    /// The name of a relation.
    Relation(&'a ast::ObjectName),
    /// An expression, before its operands.
    Expr(&'a Expr),
    /// The end of the innermost open expression.
    ExprEnd,
}

/// A part of a syntax tree that can be walked.
pub trait Walk {
    /// Visits this node and all nodes in it, depth first.
    fn walk(&self, visit: &mut dyn FnMut(WalkEvent<'_>));
}

struct Walker<'a>(&'a mut dyn FnMut(WalkEvent<'_>));

impl Walker<'_> {
    fn report(&mut self, visited: WalkEvent<'_>) -> ControlFlow<!> {
        (self.0)(visited);
        ControlFlow::Continue(())
    }
}

impl ast::Visitor for Walker<'_> {
    type Break = !;

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<Self::Break> {
        self.report(WalkEvent::Query(query))
    }

    fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<Self::Break> {
        self.report(WalkEvent::QueryEnd)
    }

    fn pre_visit_relation(&mut self, name: &ast::ObjectName) -> ControlFlow<Self::Break> {
        self.report(WalkEvent::Relation(name))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        self.report(WalkEvent::Expr(expr))
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<Self::Break> {
        self.report(WalkEvent::ExprEnd)
    }
}

macro_rules! walk {
    ($($node:ty,)*) => {
        $(impl Walk for $node {
            #[inline(never)]
            fn walk(&self, visit: &mut dyn FnMut(WalkEvent<'_>)) {
                let ControlFlow::Continue(()) = ast::Visit::visit(self, &mut Walker(visit));
            }
        })*
    };
}

walk! {
    Expr, ast::GroupByExpr, ast::JoinOperator, ast::Query, ast::SetExpr, ast::TableFactor,
    Option<ast::Distinct>, Option<Expr>, Option<ast::Fetch>, Option<ast::LimitClause>, Option<ast::OrderBy>,
    Vec<ast::NamedWindowDefinition>, Vec<ast::SelectItem>,
}

/// A node that a rewrite has reached.
pub enum RewriteEvent<'a> {
    /// An expression, before its operands. If it is replaced, the operands of the replacement are visited.
    BeforeOperands(&'a mut Expr),
    /// An expression, after its operands.
    AfterOperands(&'a mut Expr),
    /// A literal or a parameter.
    Value(&'a mut ast::ValueWithSpan),
}

struct Rewriter<'a>(&'a mut dyn FnMut(RewriteEvent<'_>));

impl Rewriter<'_> {
    fn report(&mut self, node: RewriteEvent<'_>) -> ControlFlow<!> {
        (self.0)(node);
        ControlFlow::Continue(())
    }
}

impl ast::VisitorMut for Rewriter<'_> {
    type Break = !;

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        self.report(RewriteEvent::BeforeOperands(expr))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        self.report(RewriteEvent::AfterOperands(expr))
    }

    fn post_visit_value(&mut self, value: &mut ast::ValueWithSpan) -> ControlFlow<Self::Break> {
        self.report(RewriteEvent::Value(value))
    }
}

/// Lets `change` modify an expression and the nodes in it, including those of subqueries.
#[inline(never)]
pub fn rewrite(expr: &mut Expr, change: &mut dyn FnMut(RewriteEvent<'_>)) {
    let ControlFlow::Continue(()) = ast::VisitMut::visit(expr, &mut Rewriter(change));
}

/// As [`rewrite`], for each expression after its operands.
pub fn rewrite_expressions(expr: &mut Expr, change: &mut dyn FnMut(&mut Expr)) {
    rewrite(expr, &mut |node| {
        if let RewriteEvent::AfterOperands(part) = node {
            change(part);
        }
    });
}

/// Replaces `Clone` for nodes that can contain an expression. Even names and types can.
pub trait DeepCopy {
    /// The same as `clone`.
    #[must_use]
    fn deep_copy(&self) -> Self;
}

/// The stack that the library's `clone` takes for one level of an expression: about 4 KiB unoptimized, with a margin.
const CLONE_FRAME: usize = 8 << 10;
/// Up to this depth a copy fits into the stack of any statement.
const SHALLOW_DEPTH: usize = 128;

/// The number of `[]` in the type of a cast.
fn array_bounds(expr: &Expr) -> usize {
    use ast::ArrayElemTypeDef::{Qualified, SquareBracket};
    let Expr::Cast { data_type, .. } = expr else { return 0 };
    let (mut ty, mut bounds) = (data_type, 0);
    while let ast::DataType::Array(SquareBracket(element, _) | Qualified(element, _)) = ty {
        (ty, bounds) = (&**element, bounds + 1);
    }
    bounds
}

/// Chains of AND, OR and array bounds can be too deep for a thread's stack, and `clone` does not grow it.
fn with_stack_for<T: ast::Visit>(node: &T, copy: impl FnOnce() -> T) -> T {
    let (mut depth, mut deepest) = (0_usize, 0);
    let ControlFlow::Continue(()) = node.visit(&mut Walker(&mut |visited| match visited {
        WalkEvent::Expr(expr) => (depth, deepest) = (depth + 1, deepest.max(depth + array_bounds(expr))),
        WalkEvent::ExprEnd => depth -= 1,
        _ => {}
    }));
    if deepest <= SHALLOW_DEPTH {
        return copy();
    }
    let needed = deepest * CLONE_FRAME + super::depth::STATEMENT_STACK;
    stacker::maybe_grow(needed, needed, copy)
}

macro_rules! deep_copy {
    ($($node:ty,)*) => {
        $(impl DeepCopy for $node {
            #[inline(never)]
            fn deep_copy(&self) -> Self {
                with_stack_for(self, || self.clone())
            }
        })*
    };
}

deep_copy! {
    ast::AccessExpr, ast::DataType, ast::Delete, Expr, ast::Insert, ast::Merge,
    ast::NamedWindowDefinition, ast::ObjectName, ast::Query, ast::SetExpr, ast::TableWithJoins, ast::Update,
    ast::Values, ast::WindowSpec,
}
