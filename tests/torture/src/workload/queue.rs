//! A job queue: a worker finds the oldest job and deletes it. Every job is taken once, or is still there at the end.

use std::collections::{BTreeMap, HashMap, HashSet};

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Enqueue(i64),
    /// The job that it was about to take, whatever became of that.
    Dequeue(Option<i64>),
    /// The jobs that remain at the end.
    Drain(Vec<i64>),
}

#[derive(Default)]
pub(super) struct Queue {
    jobs: i64,
}

impl Workload for Queue {
    const NAME: &str = "queue";
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        table.create("integer")
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        if rng.random_ratio(2, 3) {
            return Action::Dequeue(None);
        }
        self.jobs += 1;
        Action::Enqueue(self.jobs)
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Dequeue(Some(_)))
    }

    fn final_reads(&self) -> Vec<Action> {
        vec![Action::Drain(Vec::new())]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            Action::Enqueue(job) => client.execute(table.insert(*job, 0)).await?,
            Action::Dequeue(taken) => {
                client.begin(false).await?;
                let locks = table.model == Model::ReadCommitted || client.rng.random();
                let (by, lock) = (table.column(client), if locks { " FOR UPDATE" } else { "" });
                *taken = client.numbers(format!("SELECT k FROM {table} ORDER BY {by} LIMIT 1{lock}")).await?.pop();
                let Some(job) = taken else { return Ok(()) };
                client.execute(format!("DELETE FROM {table} WHERE k = {job}")).await?;
            }
            Action::Drain(left) => *left = client.numbers(format!("SELECT k FROM {table}")).await?,
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let (mut producers, mut perhaps_taken) = (BTreeMap::new(), HashSet::new());
        for (at, done) in history.iter().enumerate() {
            match done.what {
                Action::Enqueue(job) => producers.extend([(job, at)]),
                Action::Dequeue(job) if done.outcome == Outcome::Unknown => perhaps_taken.extend(job),
                _ => {}
            }
        }
        check_order(history, found);
        let mut consumers = HashMap::new();
        for (at, action) in acknowledged(history) {
            let jobs = match action {
                Action::Enqueue(_) => continue,
                Action::Dequeue(job) => job.as_slice(),
                Action::Drain(left) => left,
            };
            for job in jobs {
                let producer = producers.get(job).copied();
                if producer.is_none_or(|producer| history[producer].outcome == Outcome::Refused) {
                    found.record(
                        "G1a",
                        format!("Job {job} was found, and never accepted."),
                        producer.into_iter().chain([at]),
                    );
                }
                if let Some(first) = consumers.insert(job, at) {
                    found.record("duplicate", format!("Job {job} was taken, and found again."), [first, at]);
                }
            }
            if matches!(action, Action::Drain(_)) {
                for (job, producer) in
                    producers.iter().filter(|(_, producer)| history[**producer].outcome == Outcome::Ok)
                {
                    if !consumers.contains_key(job) && !perhaps_taken.contains(job) {
                        found.record(
                            "lost",
                            format!("Job {job} was accepted, and is gone though nobody took it."),
                            [*producer, at],
                        );
                    }
                }
            }
        }
    }
}

/// Nobody passes over a job that was there during all of the operation.
fn check_order(history: &[Operation<Action>], found: &mut Anomalies) {
    let mut touched = HashMap::new();
    for done in history.iter().filter(|done| done.outcome != Outcome::Refused) {
        if let Action::Dequeue(Some(job)) = done.what {
            let first = touched.entry(job).or_insert(done.begin);
            *first = done.begin.min(*first);
        }
    }
    let mut waiting = BTreeMap::new();
    for (at, action) in acknowledged(history) {
        match *action {
            Action::Enqueue(job) => waiting.extend([(job, at)]),
            Action::Dequeue(taken) => {
                for (job, producer) in waiting
                    .extract_if(..=taken.unwrap_or(i64::MAX), |_, producer| history[*producer].end < history[at].begin)
                {
                    if touched.get(&job).is_none_or(|first| *first > history[at].end) {
                        found.record(
                            "skipped",
                            format!("Job {job} was waiting, and a worker passed it over."),
                            [producer, at],
                        );
                    }
                }
            }
            Action::Drain(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::{Ok, Refused, Unknown};
    use crate::workload::anomalies;

    #[test]
    fn jobs_that_are_lost_doubled_or_never_accepted_are_found() {
        let judge = |given, taken, left: &[i64]| {
            anomalies::<Queue>(&[
                (Action::Enqueue(1), given),
                (Action::Dequeue(Some(1)), taken),
                (Action::Drain(left.into()), Ok),
            ])
        };
        assert_eq!([judge(Ok, Ok, &[]), judge(Ok, Unknown, &[]), judge(Unknown, Unknown, &[1])], [""; 3]);
        assert_eq!(judge(Ok, Refused, &[]), "lost");
        assert_eq!(judge(Ok, Ok, &[1]), "duplicate");
        assert_eq!(judge(Refused, Ok, &[]), "G1a");
        assert_eq!(
            anomalies::<Queue>(&[
                (Action::Enqueue(1), Ok),
                (Action::Dequeue(None), Ok),
                (Action::Dequeue(Some(1)), Ok)
            ]),
            "skipped"
        );
    }
}
