//! Finds the tables and sequences that depend on some replica sets, for the status and before an eviction or revival.
//!
//! The model knows no tables, so they come from the catalog in a replica set that is available.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use super::admin::AdminService;
use super::map_summary::slots_of;
use super::port::LossScope;
use super::status::{Outage, lost_sets};
use crate::model::{Database, DatabaseNumber, Model, SetId};

/// The status is shown without tables if the catalog takes longer to read.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

impl LossScope {
    /// `None` if no set can supply the catalog. A set that is evicted may be available.
    pub(super) fn of(model: &Model, database: &Database, lost: &[SetId]) -> Option<LossScope> {
        let available = database.sets.iter().filter(|set| model.is_available(set) && !model.has_lost_majority(set));
        let mut available = Vec::from_iter(available.map(|set| set.id));
        let sources = available.iter().copied().filter(|set| slots_of(database, *set) > 0);
        let source = sources.min_by_key(|set| lost.contains(set))?;
        available.retain(|set| !lost.contains(set));
        let kept = database.sets.iter().map(|set| set.id).filter(|set| !lost.contains(set)).collect();
        Some(LossScope { source, kept, bounds_in: available })
    }
}

impl AdminService {
    /// The contents of the sets without a majority, in the database of this name or in all.
    pub(super) async fn outages(&self, name: Option<&str>) -> BTreeMap<DatabaseNumber, Outage> {
        let live = self.port.live();
        // A standby forwards the request.
        let is_standby = live.active.is_some_and(|active| active != self.port.instance());
        let Some(model) = self.port.last_known().filter(|_| !is_standby) else { return BTreeMap::new() };
        let (model, live) = (&*model, &live);
        let mut lookups = Vec::new();
        for database in model.databases.values().filter(|database| name.is_none_or(|name| database.name == name)) {
            let sets = lost_sets(model, live, database);
            let scope = (!sets.is_empty()).then(|| LossScope::of(model, database, &sets)).flatten();
            let Some(scope) = scope.filter(|scope| !sets.contains(&scope.source)) else { continue };
            lookups.push(async move {
                let scope = LossScope { bounds_in: Vec::new(), ..scope };
                let contents = tokio::time::timeout(STATUS_TIMEOUT, self.port.contents(database, &scope)).await;
                Some((database.number, Outage { sets, contents: contents.ok()?.ok()? }))
            });
        }
        join_all(lookups).await.into_iter().flatten().collect()
    }
}
