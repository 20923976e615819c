//! Families of a parent row and its child rows in two tables, read by lookup joins and through an ordinary index.
//!
//! Every writer keeps a family consistent at every isolation level: the parent counts its children, all members have
//! the same version, and the initial children have the same number of stamps. Every read is one statement, so it must
//! see a consistent family, or none after the cascading delete of the parent.

use std::collections::{BTreeSet, HashMap};

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

/// The children that are created with a family and never leave it. Their ids follow the family's.
const INITIAL_CHILDREN: i64 = 3;
/// Each operation has this many ids to itself.
const IDS: i64 = INITIAL_CHILDREN + 1;
/// The distance between the ids of two families.
const ROUND: i64 = 24 * IDS;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Create(i64),
    /// Increments the version of the parent, and then of its children.
    Bump(i64),
    /// Increments the stamps of all children in one autocommit statement.
    Stamp(i64),
    Adopt {
        family: i64,
        child: i64,
    },
    Move {
        child: i64,
        from: i64,
        to: i64,
    },
    Delete(i64),
    /// A row has a child's id, version and stamps, and then, if `joined`, the parent's version and number of children.
    /// An outer join omits the side that it does not find.
    Read {
        family: i64,
        joined: bool,
        rows: Vec<Vec<i64>>,
    },
}

#[derive(Default)]
pub(super) struct Join {
    next_id: i64,
    /// The child that was last adopted or moved, and its family if that succeeded.
    movable: (i64, i64),
}

impl Workload for Join {
    const NAME: &str = "join";
    const NEEDS_INDEXES: bool = true;
    type Action = Action;

    fn drop_tables(table: &Table) -> String {
        format!("DROP TABLE IF EXISTS {table}_child, {table}")
    }

    fn create(table: &Table) -> Vec<String> {
        vec![
            format!("CREATE TABLE {table} (id bigint PRIMARY KEY, version bigint, children bigint)"),
            format!(
                "CREATE TABLE {table}_child (id bigint PRIMARY KEY, \
                 parent bigint REFERENCES {table} ON DELETE CASCADE, version bigint, stamps bigint)"
            ),
            format!("CREATE INDEX ON {table}_child (parent)"),
        ]
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        let id = self.next_id;
        self.next_id += IDS;
        let newest = id - id % ROUND;
        let family = newest - ROUND * rng.random_range(0..3);
        match rng.random_range(0..12) {
            _ if id == newest => Action::Create(id),
            // While others still use it.
            _ if id == newest + ROUND / 2 && rng.random_ratio(3, 4) => Action::Delete(newest - 2 * ROUND),
            0 => Action::Bump(family),
            1 | 2 => Action::Stamp(family),
            3 if self.movable.1 != family => {
                let (child, from) = self.movable;
                self.movable.1 = family;
                Action::Move { child, from, to: family }
            }
            3 | 4 => {
                self.movable = (id, family);
                Action::Adopt { family, child: id }
            }
            _ => Action::Read { family, joined: rng.random_ratio(2, 3), rows: Vec::new() },
        }
    }

    fn has_written(action: &Action) -> bool {
        !matches!(action, Action::Read { .. })
    }

    fn final_reads(&self) -> Vec<Action> {
        let read = |family| Action::Read { family, joined: true, rows: Vec::new() };
        (0..self.next_id).step_by(ROUND as usize).map(read).collect()
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        let count = |family: i64, by: i64| {
            format!("UPDATE {table} SET children = children + {by} WHERE id = {family} RETURNING id")
        };
        let version = |family: i64| format!("(SELECT version FROM {table} WHERE id = {family})");
        let statements = match *action {
            Action::Create(family) => {
                let initial_children =
                    (1..=INITIAL_CHILDREN).map(|number| format!("({}, {family}, 0, 0)", family + number));
                let initial_children = initial_children.collect::<Vec<_>>().join(", ");
                let statements = vec![
                    format!("INSERT INTO {table} VALUES ({family}, 0, {INITIAL_CHILDREN})"),
                    format!("INSERT INTO {table}_child VALUES {initial_children}"),
                ];
                return client.batch(statements).await.map(drop);
            }
            Action::Bump(family) => vec![
                format!("UPDATE {table} SET version = version + 1 WHERE id = {family} RETURNING id"),
                format!("UPDATE {table}_child SET version = version + 1 WHERE parent = {family} RETURNING id"),
            ],
            Action::Stamp(family) => {
                vec![format!("UPDATE {table}_child SET stamps = stamps + 1 WHERE parent = {family} RETURNING id")]
            }
            Action::Adopt { family, child } => vec![
                count(family, 1),
                format!("INSERT INTO {table}_child VALUES ({child}, {family}, {}, 0) RETURNING id", version(family)),
            ],
            Action::Move { child, from, to } => {
                // In key order, which avoids most deadlocks.
                let mut statements =
                    BTreeSet::from([(from, -1), (to, 1)]).into_iter().map(|(id, by)| count(id, by)).collect::<Vec<_>>();
                statements.push(format!(
                    "UPDATE {table}_child SET parent = {to}, version = {} \
                     WHERE id = {child} AND parent = {from} RETURNING id",
                    version(to)
                ));
                statements
            }
            Action::Delete(family) => vec![format!("DELETE FROM {table} WHERE id = {family} RETURNING id")],
            Action::Read { family, joined, ref mut rows } => {
                if client.rng.random_ratio(1, 4) {
                    client.begin(true).await?;
                }
                let query = query(table, family, joined, &mut client.rng);
                *rows = client.rows(query).await?;
                return Ok(());
            }
        };
        // An explicit block, because the transaction is rolled back if one of its statements finds no row.
        if statements.len() > 1 {
            client.begin(false).await?;
        }
        match client.batch(statements).await?.iter().any(Vec::is_empty) {
            true => Err(Failure::declined("the family or the child does not exist")),
            false => Ok(()),
        }
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let mut writers: HashMap<i64, Vec<usize>> = HashMap::new();
        for (at, done) in history.iter().enumerate().filter(|(_, done)| done.outcome != Outcome::Refused) {
            if let Action::Create(id) | Action::Bump(id) | Action::Stamp(id) | Action::Delete(id) = done.what {
                writers.entry(id).or_default().push(at);
            }
        }
        for (at, action) in acknowledged(history) {
            let Action::Read { family, joined, rows } = action else { continue };
            match counters(*family, *joined, rows) {
                Ok(seen) => {
                    let writers = writers.get(family).map_or(&[][..], Vec::as_slice);
                    check_freshness(history, writers, at, seen, found);
                }
                Err((name, problem)) => {
                    found.record(name, format!("One statement saw family {family} {problem}."), [at])
                }
            }
        }
    }
}

fn query(table: &Table, family: i64, joined: bool, rng: &mut StdRng) -> String {
    let (child, select) = (format!("{table}_child"), "SELECT c.id, c.version, c.stamps");
    if !joined {
        return format!("{select} FROM {child} c WHERE c.parent = {family}");
    }
    let from = match rng.random_range(0..4) {
        0 => format!("{table} p LEFT JOIN {child} c ON c.parent = p.id WHERE p.id = {family}"),
        1 => format!("{child} c LEFT JOIN {table} p ON p.id = c.parent WHERE c.parent = {family}"),
        // The planner cannot know the family here, so it looks up the parent by the key that the child supplies.
        _ => format!(
            "{child} f JOIN {table} p ON p.id = f.parent JOIN {child} c ON c.parent = p.id WHERE f.id = {}",
            family + rng.random_range(1..=INITIAL_CHILDREN)
        ),
    };
    format!("{select}, p.version, p.children FROM {from}")
}

/// The version and the stamps of a consistent family, or `None` if there is no row. Otherwise the anomaly's name and
/// description.
fn counters(family: i64, joined: bool, rows: &[Vec<i64>]) -> Result<Option<[i64; 2]>, (&'static str, &'static str)> {
    let fractured = |problem| Err(("fractured-read", problem));
    let (mut ids, mut versions, mut stamps) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for row in rows {
        match (&row[..], joined) {
            ([_, _, _], true) => return Err(("orphan", "with a child and without its parent")),
            ([_, _, _, _, children], true) if *children != rows.len() as i64 => {
                return fractured("with another number of children than its parent counts");
            }
            ([_, _, _, version, _], true) => versions.extend([*version]),
            ([_, _, _], false) => {}
            _ => return fractured("without its children"),
        }
        if !ids.insert(row[0]) {
            return Err(("duplicate", "with the same child twice"));
        }
        versions.insert(row[1]);
        stamps.extend((family + 1..=family + INITIAL_CHILDREN).contains(&row[0]).then_some(row[2]));
    }
    match versions.first() {
        None => Ok(None),
        Some(_) if versions.len() > 1 => fractured("in several versions"),
        Some(_) if stamps.len() as i64 != INITIAL_CHILDREN => fractured("without one of its initial children"),
        Some(_) if stamps.iter().any(|count| *count != stamps[0]) => fractured("with only some children stamped"),
        Some(version) => Ok(Some([*version, stamps[0]])),
    }
}

/// A read shows all writes that were acknowledged before it began, and at most those that began before it ended.
fn check_freshness(
    history: &[Operation<Action>],
    writers: &[usize],
    read: usize,
    seen: Option<[i64; 2]>,
    found: &mut Anomalies,
) {
    let bounds = |is_kind: fn(&Action) -> bool| {
        let of_kind = || writers.iter().copied().filter(|at| is_kind(&history[*at].what));
        let is_earlier = |at: &usize| history[*at].outcome == Outcome::Ok && history[*at].end < history[read].begin;
        let possible = of_kind().filter(|at| history[*at].begin <= history[read].end).count();
        (of_kind().filter(is_earlier).collect::<Vec<_>>(), possible as i64)
    };
    let with_read = |writers: Vec<usize>| writers.into_iter().chain([read]);
    let (created, possibly_created) = bounds(|action| matches!(action, Action::Create(_)));
    let (deleted, possibly_deleted) = bounds(|action| matches!(action, Action::Delete(_)));
    let Some([version, stamps]) = seen else {
        if !created.is_empty() && possibly_deleted == 0 {
            found.record(
                "lost",
                "A family was created and not deleted, and a later read missed it.",
                with_read(created),
            );
        }
        return;
    };
    if possibly_created == 0 {
        found.record("G1a", "A family was read whose creation cannot have committed.", [read]);
    }
    if !deleted.is_empty() {
        found.record("stale-read", "A family was deleted, and a later read found it.", with_read(deleted));
    }
    for (counter, value, (certain, possible)) in [
        ("version", version, bounds(|action| matches!(action, Action::Bump(_)))),
        ("stamps", stamps, bounds(|action| matches!(action, Action::Stamp(_)))),
    ] {
        if value < certain.len() as i64 {
            let text = format!("A family had {counter} {value} after {} acknowledged increments.", certain.len());
            found.record("lost-update", text, with_read(certain));
        } else if value > possible {
            let text = format!("A family had {counter} {value}, and only {possible} increments can have committed.");
            found.record("duplicate", text, with_read(certain));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::{Ok, Refused, Unknown};
    use crate::workload::anomalies;

    fn read(joined: bool, rows: &[&[i64]]) -> (Action, Outcome) {
        (Action::Read { family: 0, joined, rows: rows.iter().map(|row| row.to_vec()).collect() }, Ok)
    }

    #[test]
    fn a_family_that_no_snapshot_contains_is_found() {
        for (read, names) in [
            (read(true, &[&[1, 1, 1, 1, 3], &[2, 1, 1, 1, 3], &[3, 1, 1, 1, 3]]), ""),
            (read(false, &[&[1, 1, 1], &[2, 1, 1], &[3, 1, 1], &[8, 1, 0]]), ""),
            (read(true, &[&[1, 1, 1, 0, 3], &[2, 1, 1, 0, 3], &[3, 1, 1, 0, 3]]), "fractured-read"),
            (read(true, &[&[1, 1, 1, 1, 4], &[2, 1, 1, 1, 4], &[3, 1, 1, 1, 4]]), "fractured-read"),
            (read(false, &[&[1, 1, 1], &[2, 1, 0], &[3, 1, 1]]), "fractured-read"),
            (read(false, &[&[1, 1, 1], &[2, 1, 1]]), "fractured-read"),
            (read(true, &[&[1, 3]]), "fractured-read"),
            (read(true, &[&[1, 1, 1]]), "orphan"),
            (read(false, &[&[1, 1, 1], &[1, 1, 1]]), "duplicate"),
        ] {
            let history = [(Action::Create(0), Ok), (Action::Bump(0), Unknown), (Action::Stamp(0), Unknown), read];
            assert_eq!(anomalies::<Join>(&history), names);
        }
    }

    #[test]
    fn a_read_that_is_too_old_or_too_new_is_found() {
        let whole =
            |version, stamps| read(false, &[&[1, version, stamps], &[2, version, stamps], &[3, version, stamps]]);
        for (write, read, names) in [
            ((Action::Stamp(0), Ok), whole(0, 0), "lost-update"),
            ((Action::Bump(0), Ok), whole(0, 0), "lost-update"),
            ((Action::Stamp(0), Ok), whole(0, 2), "duplicate"),
            ((Action::Bump(0), Refused), whole(1, 0), "duplicate"),
            ((Action::Delete(0), Ok), whole(0, 0), "stale-read"),
            ((Action::Delete(0), Refused), read(false, &[]), "lost"),
            ((Action::Delete(0), Unknown), read(false, &[]), ""),
        ] {
            assert_eq!(anomalies::<Join>(&[(Action::Create(0), Ok), write, read]), names);
        }
        assert_eq!(anomalies::<Join>(&[(Action::Create(0), Refused), whole(0, 0)]), "G1a");
    }
}
