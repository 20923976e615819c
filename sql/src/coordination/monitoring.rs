//! Collects the sessions and counters of all gateways for the statistics views. A gateway that does not respond is left
//! out, with a warning.

use std::collections::BTreeMap;

use futures::StreamExt;
use quorate_levels::Feature;

use super::Coordination;
use crate::catalog::oids;
use crate::session_registry::{Lock, RegistryRequest, RegistryResponse};
use crate::statistics::traces::Trace;
use crate::statistics::{
    DatabaseCounters, SessionActivity, SessionEncryption, SessionProgress, StatementStats, TableCounters,
};
use crate::storage::system_rows::{decode, encode};

impl Coordination {
    async fn collect_responses(&self, request: &RegistryRequest) -> Vec<RegistryResponse> {
        let responses: Vec<_> = self.request_all(request).collect().await;
        self.warn_if_incomplete(&responses);
        responses.into_iter().flatten().collect()
    }

    fn warn_if_incomplete<T>(&self, responses: &[Option<T>]) {
        let unreachable = responses.iter().filter(|response| response.is_none()).count();
        if unreachable > 0 {
            self.warn(format!(
                "{unreachable} of {} instances did not answer: the result is incomplete",
                responses.len()
            ));
        }
    }

    /// The responses for all databases, each with its database's OID and name. `None` if the grid cannot do that.
    pub(super) async fn request_in_grid(
        &self,
        request: &RegistryRequest,
    ) -> Option<Vec<(u32, String, RegistryResponse)>> {
        // In an older grid, scripts rely on reaching only their own database until its operator decides otherwise.
        let is_supported =
            self.database.feature_level() >= Feature::GridActivity.level() && self.database.roles().enforces_settings;
        let responses =
            self.database.databases().filter(|_| is_supported)?.request_all_registries(&encode(request)).await;
        self.warn_if_incomplete(&responses);
        let all = responses.into_iter().flatten().flatten();
        Some(
            all.filter_map(|(number, name, response)| Some((oids::database(number), name, decode(&response).ok()?)))
                .collect(),
        )
    }

    /// The sessions of all databases, by process id.
    pub(crate) async fn grid_sessions(&self) -> Vec<SessionActivity> {
        let Some(responses) = self.request_in_grid(&RegistryRequest::Activity).await else {
            return self.sessions().await;
        };
        let mut all = Vec::new();
        for (oid, name, response) in responses {
            if let RegistryResponse::Activity(sessions) = response {
                all.extend(
                    sessions.into_iter().map(|it| SessionActivity { database: Some((oid, name.clone())), ..it }),
                );
            }
        }
        all.sort_by_key(|session| session.process_id);
        all
    }

    /// The sessions of this database, by process id.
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

    pub(crate) async fn progress(&self) -> Vec<SessionProgress> {
        let responses: Vec<_> = self.request_all(&RegistryRequest::Progress).collect().await;
        if self.database.feature_level() >= Feature::SessionProgress.level() {
            self.warn_if_incomplete(&responses);
        }
        let responses = responses.into_iter().flatten();
        responses.flat_map(|it| if let RegistryResponse::Progress(all) = it { all } else { Vec::new() }).collect()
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
