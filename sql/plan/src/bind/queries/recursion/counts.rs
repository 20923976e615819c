//! Counts the references to each CTE of a WITH clause, in one pass over the query or the data-modifying statement.

use std::collections::HashMap;

use sqlparser::ast;

use super::{Reference, References};
use crate::bind::queries::with::materialization::WithOwner;
use crate::parse::{Merge, MergeAction, Statement, fold};

/// By CTE: its references from `owner` and from the other CTEs.
pub(crate) fn reference_counts(with: &ast::With, owner: WithOwner<'_>) -> Vec<usize> {
    let ctes = &with.cte_tables;
    // Of two CTEs with one name, the first is bound before the second is refused.
    let indexes: HashMap<String, usize> =
        ctes.iter().enumerate().rev().map(|(index, cte)| (fold(&cte.alias.name), index)).collect();
    let mut counts = vec![0; ctes.len()];
    let mut count = |from: usize, found: Vec<Reference>| {
        for index in found.iter().filter_map(|reference| indexes.get(&reference.name)) {
            counts[*index] += usize::from(*index < from || (with.recursive && *index > from));
        }
    };
    for (from, cte) in ctes.iter().enumerate() {
        count(from, References::collect(|references| references.query(&cte.query, None)));
    }
    let of_owner = References::collect(|references| match owner {
        WithOwner::Query(query) => references.query_after_with(query, None),
        WithOwner::Change(Statement::Insert(insert)) => references.insert(&insert.syntax),
        WithOwner::Change(Statement::Update(update)) => references.update(update),
        WithOwner::Change(Statement::Delete(delete)) => references.delete(delete),
        WithOwner::Change(Statement::Merge(merge)) => references.merge(merge),
        WithOwner::Change(_) | WithOwner::None => {}
    });
    count(ctes.len(), of_owner);
    counts
}

impl References {
    fn insert(&mut self, insert: &ast::Insert) {
        insert.source.iter().for_each(|source| self.query(source, None));
        if let Some(ast::OnInsert::OnConflict(conflict)) = &insert.on
            && let ast::OnConflictAction::DoUpdate(update) = &conflict.action
        {
            self.assignments(&update.assignments);
            self.expressions(&update.selection);
        }
        self.returning(insert.returning.as_ref());
    }

    pub(super) fn update(&mut self, update: &ast::Update) {
        self.assignments(&update.assignments);
        if let Some(ast::UpdateTableFromKind::AfterSet(from)) = &update.from {
            from.iter().for_each(|item| self.joins(item, None, None));
        }
        self.expressions(&update.selection);
        self.returning(update.returning.as_ref());
    }

    pub(super) fn delete(&mut self, delete: &ast::Delete) {
        delete.using.iter().flatten().for_each(|item| self.joins(item, None, None));
        self.expressions(&delete.selection);
        self.returning(delete.returning.as_ref());
    }

    fn merge(&mut self, merge: &Merge) {
        self.joins(&merge.source, None, None);
        self.expressions(&merge.on);
        self.returning(merge.returning.as_ref());
        for clause in &merge.clauses {
            self.expressions(&clause.condition);
            match &clause.action {
                MergeAction::Insert { values, .. } => {
                    for value in values.iter().flat_map(|values| &values.rows).flat_map(|row| &row.content) {
                        self.expressions(value);
                    }
                }
                MergeAction::Update(assignments) => self.assignments(assignments),
                MergeAction::Delete | MergeAction::Nothing => {}
            }
        }
    }

    fn assignments(&mut self, assignments: &[ast::Assignment]) {
        for assignment in assignments {
            self.expressions(&assignment.value);
        }
    }

    fn returning(&mut self, items: Option<&Vec<ast::SelectItem>>) {
        if let Some(items) = items {
            self.expressions(items);
        }
    }
}
