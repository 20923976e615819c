//! Collects the sessions and counters of all gateways for the statistics views. A gateway that does not respond is left
//! out, with a warning.

use std::collections::BTreeMap;

use futures::StreamExt;
use quorate_levels::Feature;

use super::Coordination;
use crate::session_registry::{Lock, RegistryRequest, RegistryResponse};
use crate::statistics::traces::Trace;
use crate::statistics::{DatabaseCounters, SessionActivity, SessionEncryption, StatementStats, TableCounters};

impl Coordination {
    async fn collect_responses(&self, request: &RegistryRequest) -> Vec<RegistryResponse> {
        let responses: Vec<_> = self.request_all(request).collect().await;
        let unreachable = responses.iter().filter(|response| response.is_none()).count();
        if unreachable > 0 {
            self.warn(format!(
                "{unreachable} of {} instances did not answer: the result is incomplete",
                responses.len()
            ));
        }
        responses.into_iter().flatten().collect()
    }

    /// All sessions, by process id.
    pub(crate) async fn sessions(&self) -> Vec<SessionActivity> {
        let mut all = Vec::new();
        for response in self.collect_responses(&RegistryRequest::Activity).await {
            if let RegistryResponse::Activity(sessions) = response {
                all.extend(sessions);
            }
        }
        all.sort_by_key(|session| session.process_id);
        all
    }

    pub(crate) async fn encryption(&self) -> Vec<SessionEncryption> {
        let responses = self.collect_responses(&RegistryRequest::Encryption).await.into_iter();
        responses.flat_map(|it| if let RegistryResponse::Encryption(all) = it { all } else { Vec::new() }).collect()
    }

    /// The statistics of all statements, by user and text.
    pub(crate) async fn statements(&self) -> Vec<StatementStats> {
        let mut all: BTreeMap<(String, String), StatementStats> = BTreeMap::new();
        let has_requests = self.database.feature_level() >= Feature::StatementRequests.level();
        let request = if has_requests { RegistryRequest::StatementsWithRequests } else { RegistryRequest::Statements };
        for response in self.collect_responses(&request).await {
            let statements = match response {
                RegistryResponse::Statements(statements) => statements,
                RegistryResponse::StatementsWithRequests(pairs) => {
                    pairs.into_iter().map(|(requests, stats)| StatementStats { requests, ..stats }).collect()
                }
                _ => continue,
            };
            for stats in statements {
                all.entry((stats.user.clone(), stats.text.clone()))
                    .and_modify(|total| total.add(&stats))
                    .or_insert(stats);
            }
        }
        all.into_values().collect()
    }

    pub(super) async fn reset_statements(&self) {
        self.collect_responses(&RegistryRequest::ResetStatements).await;
    }

    /// The counters of all tables and indexes, by id.
    pub(crate) async fn table_counters(&self) -> BTreeMap<u32, TableCounters> {
        let mut all: BTreeMap<u32, TableCounters> = BTreeMap::new();
        for response in self.collect_responses(&RegistryRequest::Tables).await {
            let RegistryResponse::Tables(tables) = response else { continue };
            tables.into_iter().for_each(|(table, used)| *all.entry(table).or_default() += used);
        }
        all
    }

    pub(crate) async fn traces(&self) -> Vec<Trace> {
        let responses = self.collect_responses(&RegistryRequest::Traces).await.into_iter();
        responses
            .flat_map(|response| if let RegistryResponse::Traces(traces) = response { traces } else { Vec::new() })
            .collect()
    }

    pub(crate) async fn database_counters(&self) -> DatabaseCounters {
        let mut all = DatabaseCounters::default();
        for response in self.collect_responses(&RegistryRequest::DatabaseCounters).await {
            if let RegistryResponse::DatabaseCounters(more) = response {
                all += more;
            }
        }
        all
    }

    pub(crate) async fn locks(&self) -> Vec<Lock> {
        self.wait_graph().await.locks(&self.database.gateways().table_locks().await)
    }
}
