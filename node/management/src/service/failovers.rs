//! The failover log, merged from the records of all instances.
//!
//! Every member of a group records its changes of leader, so the log is readable while any member runs, even without
//! management.

use std::collections::BTreeMap;

use quorate_proto::admin as pb;

use super::instance_query::query_all;
use super::messages::{InstanceRequest, InstanceResponse};
use super::port::Port;
use crate::model::Model;

/// The `last` newest; 0: all.
pub async fn log(port: &dyn Port, model: &Model, last: u32) -> pb::FailoverLogReply {
    let (responses, silent) = query_all(port, model, &InstanceRequest::Failovers).await;
    let seen = responses.into_iter().flat_map(|(_, response)| match response {
        InstanceResponse::Failovers(seen) => seen,
        _ => Vec::new(),
    });
    let mut failovers = merge(seen);
    failovers.drain(..if last == 0 { 0 } else { failovers.len().saturating_sub(last as usize) });
    pb::FailoverLogReply { as_of_ms: port.now_ms(), failovers, silent }
}

/// Keeps one record per failover, the new leader's if there is one, oldest first.
fn merge(seen: impl Iterator<Item = pb::Failover>) -> Vec<pb::Failover> {
    let mut best: BTreeMap<(u64, bool, u64), pb::Failover> = BTreeMap::new();
    for failover in seen {
        let known = best
            .entry((failover.group, failover.new_leader.is_empty(), failover.term))
            .or_insert_with(|| failover.clone());
        if failover.takeover_ms.is_some() {
            *known = failover;
        }
    }
    // An instance that reports no leader may be the only one that does not know the next leader yet.
    let is_over =
        |open: &pb::Failover| best.range((open.group, false, open.term + 1)..(open.group, true, 0)).next().is_some();
    let mut all: Vec<_> = best.values().filter(|it| !it.new_leader.is_empty() || !is_over(it)).cloned().collect();
    all.sort_by_key(|failover| failover.at_ms);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_prefers_the_record_of_the_new_leader_and_drops_outdated_open_ones() {
        let seen = |group, term, new: &str, takeover_ms, at_ms| pb::Failover {
            group,
            term,
            new_leader: new.to_owned(),
            takeover_ms,
            at_ms,
            ..Default::default()
        };
        let (won, waiting) = (seen(1, 5, "b", Some(3), 20), seen(2, 7, "", None, 10));
        let all = [
            seen(1, 5, "b", None, 21),
            won.clone(),
            seen(1, 5, "b", None, 22),
            seen(1, 4, "", None, 19),
            waiting.clone(),
        ];
        assert_eq!(merge(all.into_iter()), [waiting, won]);
    }
}
