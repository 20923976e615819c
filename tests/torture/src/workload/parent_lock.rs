//! Children are added while others lock their parent, and delete it if it has none. No child is ever deleted.
//!
//! Both foreign keys cascade, so a child that gets past the parent's lock is lost. Only one of them has an index. A
//! stream of migrations changes both tables meanwhile. At READ COMMITTED, PostgreSQL runs all of this without 40001 or
//! 40P01.

use std::collections::HashSet;

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, acknowledged};

/// Operations from one parent to the next.
const ROUND: i64 = 4;
/// Operations from one migration to the next.
const MIGRATION_EVERY: i64 = 7 * ROUND;

/// Run in turn. Each fits any state of the tables, since some fail and some overtake others. `@` is the parent table.
///
/// The foreign key that comes and goes references a third table. PostgreSQL locks both tables of a foreign key, and
/// would deadlock on the parent and the child, which clients use in either order.
const MIGRATIONS: [&str; 12] = [
    "ALTER TABLE @_child ADD COLUMN IF NOT EXISTS note text DEFAULT 'new'",
    "CREATE OR REPLACE TRIGGER keep BEFORE UPDATE ON @ FOR EACH ROW EXECUTE FUNCTION @_keep()",
    "ALTER TABLE @_child DROP CONSTRAINT IF EXISTS of_kind, \
     ADD CONSTRAINT of_kind FOREIGN KEY (kind) REFERENCES @_kind",
    "ALTER TABLE @ SET (fillfactor = 80)",
    "CREATE INDEX IF NOT EXISTS @_visits ON @ (visits)",
    "COMMENT ON TABLE @_child IS 'children'",
    "ALTER TABLE @ ALTER visits SET NOT NULL",
    "ALTER TABLE @_child DROP COLUMN IF EXISTS note",
    "DROP TRIGGER IF EXISTS keep ON @",
    "ALTER TABLE @_child DROP CONSTRAINT IF EXISTS of_kind",
    "DROP INDEX IF EXISTS @_visits",
    "ALTER TABLE @ ALTER visits DROP NOT NULL",
];

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    AddParent(i64),
    AddChild {
        id: i64,
        parent: i64,
    },
    DeleteIfChildless(i64),
    Migrate(usize),
    /// The parents and children that exist at the end of the run.
    Audit {
        parents: Vec<i64>,
        children: Vec<i64>,
    },
}

#[derive(Default)]
pub(super) struct ParentLock {
    operations: i64,
}

impl Workload for ParentLock {
    const NAME: &str = "parent-lock";
    const NEEDS_INDEXES: bool = true;
    const IS_OPTIONAL: bool = true;
    type Action = Action;

    fn drop_tables(table: &Table) -> String {
        format!("DROP TABLE IF EXISTS {table}_child, {table}_kind, {table}")
    }

    fn create(table: &Table) -> Vec<String> {
        let reference = format!("bigint REFERENCES {table} ON DELETE CASCADE");
        let columns = format!("indexed {reference}, plain {reference}, kind bigint DEFAULT 1");
        vec![
            format!(
                "CREATE OR REPLACE FUNCTION {table}_keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'"
            ),
            format!("CREATE TABLE {table}_kind (id bigint PRIMARY KEY)"),
            format!("INSERT INTO {table}_kind VALUES (1)"),
            format!("CREATE TABLE {table} (id bigint PRIMARY KEY, visits bigint DEFAULT 0)"),
            format!("CREATE TABLE {table}_child (id bigint PRIMARY KEY, {columns})"),
            format!("CREATE INDEX ON {table}_child (indexed)"),
        ]
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        let id = self.operations;
        self.operations += 1;
        // An older one, which is probably there by now.
        let parent = id - id % ROUND - 3 * ROUND;
        match id % ROUND {
            0 => Action::AddParent(id),
            _ if id % MIGRATION_EVERY == 1 => Action::Migrate((id / MIGRATION_EVERY) as usize % MIGRATIONS.len()),
            _ if rng.random_ratio(1, 3) => Action::DeleteIfChildless(parent),
            _ => Action::AddChild { id, parent },
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::AddParent(_) | Action::AddChild { .. })
    }

    fn final_reads(&self) -> Vec<Action> {
        vec![Action::Audit { parents: Vec::new(), children: Vec::new() }]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            Action::AddParent(id) => client.execute(format!("INSERT INTO {table} (id) VALUES ({id})")).await?,
            Action::AddChild { id, parent } => {
                let column = if client.rng.random() { "indexed" } else { "plain" };
                let mut statements = vec![format!("INSERT INTO {table}_child (id, {column}) VALUES ({id}, {parent})")];
                if client.rng.random() {
                    statements.push(format!("UPDATE {table} SET visits = visits + 1 WHERE id = {parent}"));
                }
                client.batch(statements).await?;
            }
            Action::DeleteIfChildless(parent) => {
                client.begin(false).await?;
                if client.rows(format!("SELECT id FROM {table} WHERE id = {parent} FOR UPDATE")).await?.is_empty() {
                    return Ok(());
                }
                let children = format!("SELECT id FROM {table}_child WHERE indexed = {parent} OR plain = {parent}");
                if client.rows(children).await?.is_empty() {
                    client.maybe_pause().await;
                    client.execute(format!("DELETE FROM {table} WHERE id = {parent}")).await?;
                }
            }
            Action::Migrate(number) => client.execute(MIGRATIONS[*number].replace('@', &table.to_string())).await?,
            Action::Audit { parents, children } => {
                client.begin(true).await?;
                *children = client.numbers(format!("SELECT id FROM {table}_child")).await?;
                *parents = client.numbers(format!("SELECT id FROM {table}")).await?;
            }
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], model: Model, found: &mut Anomalies) {
        for (audit, action) in acknowledged(history) {
            let Action::Audit { parents, children } = action else { continue };
            let (parents, children): (HashSet<_>, HashSet<_>) = (parents.iter().collect(), children.iter().collect());
            for (at, added) in acknowledged(history) {
                let Action::AddChild { id, parent } = added else { continue };
                if children.contains(id) && !parents.contains(parent) {
                    found.record(
                        "orphan",
                        format!("Child {id} names parent {parent}, which is not there."),
                        [at, audit],
                    );
                }
                // At REPEATABLE READ, the search for children may use a snapshot from before the lock.
                if !children.contains(id) && model != Model::RepeatableRead {
                    found.record("lost", format!("Child {id} was deleted with parent {parent}."), [at, audit]);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::{Ok, Unknown};
    use crate::workload::anomalies;

    #[test]
    fn lost_children_and_orphans_are_found() {
        let judge = |added, parents: &[i64], children: &[i64]| {
            let audit = Action::Audit { parents: parents.into(), children: children.into() };
            anomalies::<ParentLock>(&[(Action::AddChild { id: 9, parent: 8 }, added), (audit, Ok)])
        };
        assert_eq!([judge(Ok, &[8], &[9]), judge(Unknown, &[], &[])], [""; 2]);
        assert_eq!(judge(Ok, &[], &[]), "lost");
        assert_eq!(judge(Ok, &[], &[9]), "orphan");
    }
}
