//! What all gateways say of their sessions and sums, for the tables that show it. One that does not answer is left out, with a warning.

use std::collections::BTreeMap;

use futures::StreamExt;
use quorate_levels::Feature;

use super::Coordination;
use crate::board::{Answer, Lock, Question};
use crate::statistics::traces::Trace;
use crate::statistics::{DatabaseUse, Shown, StatementUse, TableUse};

impl Coordination {
    async fn answers(&self, question: &Question) -> Vec<Answer> {
        let answers: Vec<_> = self.ask_all(question).collect().await;
        let silent = answers.iter().filter(|answer| answer.is_none()).count();
        if silent > 0 {
            self.warn(format!("{silent} of {} instances did not answer: the result is incomplete", answers.len()));
        }
        answers.into_iter().flatten().collect()
    }

    /// All sessions, by process id.
    pub(crate) async fn sessions(&self) -> Vec<Shown> {
        let mut all = Vec::new();
        for answer in self.answers(&Question::Activity).await {
            if let Answer::Activity(sessions) = answer {
                all.extend(sessions);
            }
        }
        all.sort_by_key(|session| session.process_id);
        all
    }

    /// By user and text.
    pub(crate) async fn statements(&self) -> Vec<StatementUse> {
        let mut all: BTreeMap<(String, String), StatementUse> = BTreeMap::new();
        let has_requests = self.database.feature_level() >= Feature::StatementRequests.level();
        let question = if has_requests { Question::StatementsWithRequests } else { Question::Statements };
        for answer in self.answers(&question).await {
            let statements = match answer {
                Answer::Statements(statements) => statements,
                Answer::StatementsWithRequests(pairs) => {
                    pairs.into_iter().map(|(requests, sums)| StatementUse { requests, ..sums }).collect()
                }
                _ => continue,
            };
            for sums in statements {
                all.entry((sums.user.clone(), sums.text.clone())).and_modify(|known| known.add(&sums)).or_insert(sums);
            }
        }
        all.into_values().collect()
    }

    pub(super) async fn reset_statements(&self) {
        self.answers(&Question::ResetStatements).await;
    }

    /// By the ids of tables and indexes.
    pub(crate) async fn tables(&self) -> BTreeMap<u32, TableUse> {
        let mut all: BTreeMap<u32, TableUse> = BTreeMap::new();
        for answer in self.answers(&Question::Tables).await {
            let Answer::Tables(tables) = answer else { continue };
            tables.into_iter().for_each(|(table, used)| *all.entry(table).or_default() += used);
        }
        all
    }

    /// The sampled transactions.
    pub(crate) async fn traces(&self) -> Vec<Trace> {
        let answers = self.answers(&Question::Traces).await.into_iter();
        answers.flat_map(|answer| if let Answer::Traces(traces) = answer { traces } else { Vec::new() }).collect()
    }

    pub(crate) async fn database_use(&self) -> DatabaseUse {
        let mut all = DatabaseUse::default();
        for answer in self.answers(&Question::DatabaseUse).await {
            if let Answer::DatabaseUse(more) = answer {
                all += more;
            }
        }
        all
    }

    pub(crate) async fn locks(&self) -> Vec<Lock> {
        self.waiting().await.locks(&self.database.gateways().table_locks().await)
    }
}
