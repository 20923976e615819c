//! The target of an assignment in SET or in the column list of INSERT: a column, or a part such as `a[1].b`.

use sqlparser::ast;

use super::parts::{self, Step};
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::arrays::not_subscriptable;
use crate::bind::name_scope::Clause;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::parse::{fold, target_subscript};
use crate::types::{Extended, Type};

/// The most subscripts and field names in one target. Evaluation recurses once for each.
const MAX_PARTS: usize = 100;

/// A bound target.
pub(crate) struct AssignmentTarget {
    /// The column's ordinal.
    pub column: usize,
    /// The type of the assigned part.
    pub ty: Type,
    /// The name of the column or of the last field.
    pub name: String,
    /// The position of the column's name in the statement.
    pub position: Option<u32>,
    /// The encoded steps from the column to the part.
    steps: Vec<TypedExpr>,
    last_step: Option<Step>,
}

impl AssignmentTarget {
    /// A whole column.
    pub fn of_column(table: &Table, column: usize) -> AssignmentTarget {
        let (ty, name) = (table.columns[column].ty.clone(), table.columns[column].name.clone());
        AssignmentTarget { column, ty, name, position: None, steps: Vec::new(), last_step: None }
    }

    pub fn is_whole_column(&self) -> bool {
        self.last_step.is_none()
    }

    /// Whether both cannot be in one statement. Only parts of a column can be assigned more than once.
    pub fn conflicts_with(&self, other: &AssignmentTarget) -> bool {
        self.column == other.column && (self.is_whole_column() || other.is_whole_column())
    }

    /// Assigns `value` within `column`, the expression for the column's value after all earlier assignments.
    pub fn store(&self, table: &Table, column: &mut Expr, value: Expr) {
        if self.is_whole_column() {
            *column = value;
        } else {
            let store = Step::Store.with(vec![TypedExpr::new(value, self.ty.clone())]);
            parts::append(column, &table.columns[self.column].ty, self.steps.iter().cloned().chain(store));
        }
    }

    fn descend(&mut self, step: Step, operands: Vec<TypedExpr>, ty: Type) {
        self.steps.extend(step.with(operands));
        (self.last_step, self.ty) = (Some(step), ty);
    }

    fn descend_to_field(&mut self, name: String) -> Result<(), Error> {
        let refusal = |code, reason: &str| {
            let column = &self.name;
            Error::new(code, format!("cannot assign to field \"{name}\" of column \"{column}\" because {reason}"))
        };
        let ty = self.ty.plain_name();
        let Some(fields) = self.ty.fields() else {
            return Err(refusal(SqlState::DATATYPE_MISMATCH, &format!("its type {ty} is not a composite type")));
        };
        let Some(index) = fields.iter().position(|field| field.name == name) else {
            return Err(refusal(SqlState::UNDEFINED_COLUMN, &format!("there is no such column in data type {ty}")));
        };
        let field_type = fields[index].ty.clone();
        self.descend(Step::Field, vec![parts::integer(index)], field_type);
        self.name = name;
        Ok(())
    }
}

impl Binder<'_> {
    /// Binds a target. Its subscripts see the columns of the current scope.
    pub(crate) fn assignment_target(
        &mut self,
        table: &Table,
        written: &ast::ObjectName,
    ) -> Result<AssignmentTarget, Error> {
        let [ast::ObjectNamePart::Identifier(name), path @ ..] = &written.0[..] else {
            return Err(Error::syntax("the target of an assignment must begin with a column name"));
        };
        if path.len() > MAX_PARTS {
            let message = format!("the target of an assignment has more than {MAX_PARTS} subscripts and field names");
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        let position = self.position_of(name);
        let located = |error: Error| if error.position.is_some() { error } else { error.located(position) };
        let name = self.current_column_name(table, &fold(name)).map_err(located)?;
        let column = match self.written_view(table) {
            Some(view) => view.assigned_column(&name, self.level.scope.clause == Clause::Set),
            None => table.find_column(&name),
        };
        let column = column.map_err(located)?;
        let mut target = AssignmentTarget { position, ..AssignmentTarget::of_column(table, column) };
        for run in path.chunk_by(|a, b| a.as_ident().is_none() && b.as_ident().is_none()) {
            match run[0].as_ident() {
                Some(field) => target.descend_to_field(fold(field)),
                None => self.descend_by_subscripts(&mut target, run),
            }
            .map_err(located)?;
        }
        Ok(target)
    }

    fn descend_by_subscripts(
        &mut self,
        target: &mut AssignmentTarget,
        run: &[ast::ObjectNamePart],
    ) -> Result<(), Error> {
        let written: Option<Vec<&ast::Subscript>> = run.iter().map(target_subscript).collect();
        let written = written.ok_or_else(|| Error::syntax("syntax error at or near \"[\""))?;
        let container = target.ty.clone();
        if container == Type::JSONB {
            let (path, starts_with_index) = self.jsonb_path(&written)?;
            let starts_with_index = TypedExpr::new(Expr::boolean(starts_with_index), Type::Bool);
            target.descend(Step::Jsonb, vec![path, starts_with_index], container);
            return Ok(());
        }
        if let (Some(Extended::Point), [ast::Subscript::Index { .. }]) = (container.extended(), &written[..]) {
            target.descend(Step::Coordinate, self.array_subscripts(&written)?.values, Type::Float8);
            return Ok(());
        }
        let element = container.element().ok_or_else(|| not_subscriptable(&container))?.clone();
        let subscripts = self.array_subscripts(&written)?;
        let (step, ty) = if subscripts.is_slice { (Step::Slice, container) } else { (Step::Element, element) };
        target.descend(step, subscripts.values, ty);
        Ok(())
    }

    /// Binds the column list of INSERT. Without one, the targets are all columns.
    pub(crate) fn insert_targets(
        &mut self,
        table: &Table,
        written: &[ast::ObjectName],
    ) -> Result<Vec<AssignmentTarget>, Error> {
        if written.is_empty() {
            return Ok((0..table.columns.len()).map(|column| AssignmentTarget::of_column(table, column)).collect());
        }
        let mut targets: Vec<AssignmentTarget> = Vec::with_capacity(written.len());
        // For each column, the index of its first target.
        let mut first: Vec<Option<usize>> = vec![None; table.columns.len()];
        for name in written {
            let target = self.assignment_target(table, name)?;
            let earlier = *first[target.column].get_or_insert(targets.len());
            if targets.get(earlier).is_some_and(|earlier| earlier.conflicts_with(&target)) {
                let is_same = |other: &&ast::ObjectName| other.to_string() == name.to_string();
                if self.written_view(table).is_some() && written.iter().filter(is_same).count() == 1 {
                    let message =
                        format!("multiple assignments to same column \"{}\"", table.columns[target.column].name);
                    return Err(Error::syntax(message));
                }
                let message = format!("column \"{}\" specified more than once", table.columns[target.column].name);
                return Err(Error::new(SqlState::DUPLICATE_COLUMN, message).located(target.position));
            }
            targets.push(target);
        }
        Ok(targets)
    }

    /// Binds a value and converts it to the target's type.
    pub(crate) fn assigned(&mut self, value: &ast::Expr, target: &AssignmentTarget) -> Result<Expr, Error> {
        let typed = self.expression(value)?;
        self.assign_to(typed, target).map_err(|error| self.locate(error, value))
    }

    /// Converts a value to the target's type.
    pub(crate) fn assign_to(&mut self, value: TypedExpr, target: &AssignmentTarget) -> Result<Expr, Error> {
        let AssignmentTarget { name, ty, .. } = target;
        let subject = match target.last_step {
            Some(_) if self.can_assign(&value.ty, ty) => None,
            Some(Step::Field) => Some(format!("subfield \"{name}\" is of type")),
            Some(_) => Some(format!("subscripted assignment to \"{name}\" requires type")),
            None => None,
        };
        let Some(subject) = subject else { return self.assign(value, name, ty) };
        let message = format!("{subject} {} but expression is of type {}", ty.plain_name(), value.ty.plain_name());
        Err(Error::new(SqlState::DATATYPE_MISMATCH, message)
            .with_hint("You will need to rewrite or cast the expression."))
    }

    /// The value of `target = DEFAULT`.
    pub(crate) fn target_default(&mut self, table: &Table, target: &AssignmentTarget) -> Result<Expr, Error> {
        let part = match target.last_step {
            None => return self.default_of(table, target.column),
            Some(Step::Field) => "a subfield",
            Some(_) => "an array element",
        };
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot set {part} to DEFAULT"))
            .located(target.position))
    }
}
