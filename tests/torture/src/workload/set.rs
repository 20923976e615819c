//! Elements are added to a table without a key. One that was acknowledged or seen is in every later read, once; one
//! that was refused is in none.

use std::collections::{BTreeMap, HashSet};

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

/// A read other than the final one covers this many elements before the current one, and as many after it.
const WINDOW: i64 = 40;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Add(i64),
    Read { from: i64, below: i64, seen: Vec<i64> },
}

#[derive(Default)]
pub(super) struct Set {
    added: i64,
}

impl Workload for Set {
    const NAME: &str = "set";
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        let index = table.has_indexes.then(|| format!("CREATE INDEX ON {table} (element)"));
        [format!("CREATE TABLE {table} (element bigint)")].into_iter().chain(index).collect()
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        if rng.random_ratio(1, 5) {
            return Action::Read { from: self.added - WINDOW, below: self.added + WINDOW, seen: Vec::new() };
        }
        self.added += 1;
        Action::Add(self.added)
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Add(_))
    }

    fn final_reads(&self) -> Vec<Action> {
        (0..=self.added).step_by(1000).map(|from| Action::Read { from, below: from + 1000, seen: Vec::new() }).collect()
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            Action::Add(element) => client.execute(format!("INSERT INTO {table} VALUES ({element})")).await?,
            Action::Read { from, below, seen } => {
                *seen = client
                    .numbers(format!("SELECT element FROM {table} WHERE element >= {from} AND element < {below}"))
                    .await?;
            }
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let added = |(at, done): (usize, &Operation<Action>)| {
            if let Action::Add(element) = done.what { Some((element, at)) } else { None }
        };
        let adders: BTreeMap<i64, usize> = history.iter().enumerate().filter_map(added).collect();
        // For each element: the first operation to end that proves its presence.
        let mut witnesses: BTreeMap<i64, usize> = BTreeMap::new();
        for (at, action) in acknowledged(history) {
            let (from, below, seen) = match action {
                Action::Read { from, below, seen } => (*from, *below, seen),
                Action::Add(element) => {
                    witnesses.entry(*element).or_insert(at);
                    continue;
                }
            };
            let mut distinct = HashSet::new();
            for element in seen {
                witnesses.entry(*element).or_insert(at);
                match adders.get(element) {
                    None => found.record("garbage", format!("{element} was read, and nobody added it."), [at]),
                    Some(&adder) if history[adder].outcome == Outcome::Refused => {
                        found.record("G1a", format!("{element} was read, though adding it was refused."), [adder, at]);
                    }
                    Some(&adder) if distinct.contains(element) => {
                        found.record("duplicate", format!("{element} was added once and read twice."), [adder, at])
                    }
                    Some(_) => {}
                }
                distinct.insert(element);
            }
            for (element, witness) in witnesses.range(from..below.max(from)) {
                if history[*witness].end < history[at].begin && !distinct.contains(element) {
                    found.record(
                        "lost",
                        format!("{element} was there, and a later read did not find it."),
                        [*witness, at],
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
    fn lost_refused_duplicate_and_unexpected_elements_are_found() {
        let judge = |added, first: &[i64], second: &[i64]| {
            let read = |seen: &[i64]| (Action::Read { from: 0, below: 9, seen: seen.into() }, Ok);
            anomalies::<Set>(&[(Action::Add(1), added), read(first), read(second)])
        };
        assert_eq!(judge(Unknown, &[], &[1]), "");
        assert_eq!(judge(Unknown, &[1], &[]), "lost");
        assert_eq!(judge(Ok, &[], &[1]), "lost");
        assert_eq!(judge(Refused, &[], &[1]), "G1a");
        assert_eq!(judge(Ok, &[1], &[1, 1]), "duplicate");
        assert_eq!(judge(Ok, &[1], &[1, 2]), "garbage");
    }
}
