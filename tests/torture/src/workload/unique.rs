//! Clients race for names under a unique constraint, and the winner is given a number by a sequence. A name has one
//! number, and a number one name.

use std::collections::{HashMap, HashSet};

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

/// Claims for each name.
const CLAIMS_PER_NAME: i64 = 3;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    /// A name, and its number afterwards, if the client learned that.
    Claim(i64, Option<i64>),
    /// The final read of all names with their numbers.
    Read(Vec<[i64; 2]>),
}

#[derive(Default)]
pub(super) struct Unique {
    claims: i64,
}

impl Workload for Unique {
    const NAME: &str = "unique";
    const NEEDS_INDEXES: bool = true;
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        // No constraint may hide a duplicate number.
        vec![format!("CREATE TABLE {table} (number bigserial, name bigint UNIQUE, claims integer DEFAULT 1)")]
    }

    fn next(&mut self, _: &mut StdRng) -> Action {
        self.claims += 1;
        Action::Claim(self.claims / CLAIMS_PER_NAME, None)
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Claim(_, Some(_)))
    }

    fn final_reads(&self) -> Vec<Action> {
        vec![Action::Read(Vec::new())]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            Action::Claim(name, number) => {
                if client.rng.random() {
                    client.begin(false).await?;
                }
                let ways =
                    ["", "", " ON CONFLICT DO NOTHING", " ON CONFLICT (name) DO UPDATE SET claims = t.claims + 1"];
                let way = ways[client.rng.random_range(0..ways.len())];
                *number = client
                    .numbers(format!("INSERT INTO {table} AS t (name) VALUES ({name}){way} RETURNING number"))
                    .await?
                    .pop();
            }
            Action::Read(rows) => {
                *rows = client.numbers(format!("SELECT name, number FROM {table}")).await?.as_chunks().0.to_vec()
            }
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let (mut numbers, mut names, mut claimed) = (HashMap::new(), HashMap::new(), Vec::new());
        let unrefused = history.iter().filter(|done| done.outcome != Outcome::Refused);
        let possible: HashSet<i64> = unrefused
            .filter_map(|done| if let Action::Claim(name, _) = done.what { Some(name) } else { None })
            .collect();
        for (at, action) in acknowledged(history) {
            let rows = match action {
                Action::Claim(name, number) => {
                    claimed.push((*name, at));
                    Vec::from_iter(number.map(|number| [*name, number]))
                }
                Action::Read(rows) => {
                    let there: HashMap<i64, i64> = rows.iter().map(|[name, number]| (*name, *number)).collect();
                    if let Some((name, claim)) = claimed.iter().find(|(name, _)| !there.contains_key(name)) {
                        found.record(
                            "lost",
                            format!("Name {name} was taken, and is not there in the end."),
                            [*claim, at],
                        );
                    }
                    if there.len() < rows.len() {
                        found.record("duplicate", "A name is in two rows.", [at]);
                    }
                    if let Some([name, _]) = rows.iter().find(|[name, _]| !possible.contains(name)) {
                        found.record(
                            "G1a",
                            format!("Name {name} is there, though no claim of it can have succeeded."),
                            [at],
                        );
                    }
                    rows.clone()
                }
            };
            for [name, number] in rows {
                if let Some((other, by)) = numbers.insert(name, (number, at)).filter(|(other, _)| *other != number) {
                    found.record("duplicate", format!("Name {name} is in the rows {other} and {number}."), [by, at]);
                }
                if let Some((other, by)) = names.insert(number, (name, at)).filter(|(other, _)| *other != name) {
                    found.record(
                        "number-twice",
                        format!("The names {other} and {name} both got the number {number}."),
                        [by, at],
                    );
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::Ok;
    use crate::workload::anomalies;

    #[test]
    fn a_name_or_a_number_that_is_given_twice_is_found() {
        for (second, names) in [
            (Action::Claim(1, Some(7)), ""),
            (Action::Read(vec![[1, 7], [2, 8]]), "G1a"),
            (Action::Read(vec![[1, 7]]), ""),
            (Action::Read(vec![[1, 7], [1, 7]]), "duplicate"),
            (Action::Claim(1, Some(8)), "duplicate"),
            (Action::Claim(2, Some(7)), "number-twice"),
            (Action::Read(vec![]), "lost"),
        ] {
            assert_eq!(anomalies::<Unique>(&[(Action::Claim(1, Some(7)), Ok), (second, Ok)]), names);
        }
    }
}
