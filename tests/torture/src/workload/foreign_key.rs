//! Children are added while their parent is deleted or gets another key. None is ever without one.
//!
//! Parents and children are rows of one table. The key of a parent is never used again, so an orphan stays one until
//! the end.

use std::collections::{BTreeMap, HashMap};

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

/// Operations from one parent to the next.
const ROUND: i64 = 8;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    AddParent(i64),
    AddChild {
        id: i64,
        parent: i64,
    },
    Delete(i64),
    Renumber {
        parent: i64,
        to: i64,
    },
    /// The rows from this one on: each its id, and its parent if it has one.
    Audit {
        from: i64,
        rows: Vec<Vec<i64>>,
    },
}

#[derive(Default)]
pub(super) struct ForeignKey {
    operations: i64,
}

impl Workload for ForeignKey {
    const NAME: &str = "foreign-key";
    const NEEDS_INDEXES: bool = true;
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        vec![
            format!(
                "CREATE TABLE {table} (id bigint PRIMARY KEY, owner bigint REFERENCES {table} ON DELETE CASCADE ON UPDATE CASCADE, \
                 friend bigint REFERENCES {table} INITIALLY DEFERRED)"
            ),
            format!("CREATE INDEX ON {table} (owner)"),
            format!("CREATE INDEX ON {table} (friend)"),
        ]
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        let id = self.operations;
        self.operations += 1;
        // The one before the newest, which is there by now.
        let parent = id - id % ROUND - ROUND;
        match id % ROUND {
            0 => Action::AddParent(id),
            4 if rng.random_ratio(1, 3) => Action::Renumber { parent, to: id },
            4 if rng.random_ratio(3, 4) => Action::Delete(parent),
            7 => Action::Audit { from: parent - ROUND, rows: Vec::new() },
            _ => Action::AddChild { id, parent },
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::AddChild { .. })
    }

    fn final_reads(&self) -> Vec<Action> {
        vec![Action::Audit { from: 0, rows: Vec::new() }]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        let sql = match action {
            Action::AddParent(id) => format!("INSERT INTO {table} (id) VALUES ({id})"),
            Action::AddChild { id, parent } => {
                let column = if client.rng.random_ratio(1, 5) { "friend" } else { "owner" };
                format!("INSERT INTO {table} (id, {column}) VALUES ({id}, {parent})")
            }
            Action::Delete(parent) => format!("DELETE FROM {table} WHERE id = {parent}"),
            Action::Renumber { parent, to } => format!("UPDATE {table} SET id = {to} WHERE id = {parent}"),
            Action::Audit { from, rows } => {
                *rows = client.rows(format!("SELECT id, owner, friend FROM {table} WHERE id >= {from}")).await?;
                return Ok(());
            }
        };
        if client.rng.random() {
            client.begin(false).await?;
        }
        client.execute(sql).await
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        // For each parent: the operations that may have deleted it. For each row: its family, and the operation that
        // added it.
        let (mut removers, mut added) = (HashMap::new(), BTreeMap::new());
        for (at, done) in history.iter().enumerate() {
            match (&done.what, done.outcome) {
                (Action::Delete(parent) | Action::Renumber { parent, .. }, Outcome::Ok | Outcome::Unknown) => {
                    removers.extend([(parent, at)])
                }
                (Action::AddParent(id @ parent) | Action::AddChild { id, parent }, Outcome::Ok) => {
                    added.extend([(*id, (parent, at))])
                }
                _ => {}
            }
        }
        let mut newest = 0;
        for (audit, action) in acknowledged(history) {
            let (from, rows) = match action {
                Action::Audit { from, rows } => (*from, rows),
                Action::AddParent(id) | Action::AddChild { id, .. } => {
                    newest = newest.max(*id);
                    continue;
                }
                _ => continue,
            };
            let there: BTreeMap<&i64, &[i64]> = rows.iter().filter_map(|row| row.split_first()).collect();
            for (child, parents) in &there {
                if let Some(gone) = parents.iter().find(|parent| **parent >= from && !there.contains_key(parent)) {
                    let involved = [added.get(child).map(|(_, at)| *at), removers.get(gone).copied(), Some(audit)];
                    found.record(
                        "orphan",
                        format!("Child {child} names parent {gone}, which is not there."),
                        involved.into_iter().flatten(),
                    );
                }
            }
            for (id, (family, adder)) in added.range(from..=newest.max(from)) {
                if history[*adder].end < history[audit].begin
                    && !removers.contains_key(family)
                    && !there.contains_key(id)
                {
                    found.record(
                        "lost",
                        format!("Row {id} is gone, though nobody removed it or its parent."),
                        [*adder, audit],
                    );
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::{Ok, Refused, Unknown};
    use crate::workload::anomalies;

    #[test]
    fn orphans_and_lost_rows_are_found() {
        for (deleted, rows, names) in [
            (Unknown, vec![], ""),
            (Unknown, vec![vec![8], vec![9, 8]], ""),
            (Ok, vec![vec![9, 8]], "orphan"),
            (Refused, vec![vec![8]], "lost"),
        ] {
            let history = [
                (Action::AddParent(8), Ok),
                (Action::AddChild { id: 9, parent: 8 }, Ok),
                (Action::Delete(8), deleted),
                (Action::Audit { from: 0, rows }, Ok),
            ];
            assert_eq!(anomalies::<ForeignKey>(&history), names);
        }
    }
}
