//! Searches in directed graphs, shared by the deadlock detectors for row, table and advisory locks.
//!
//! A graph is a function from a node to its successors. Results depend only on the edges and on the order of the
//! arguments, so that a simulation is reproducible. Each search follows an edge at most once.

use std::collections::BTreeSet;

fn visit<N: Copy + Ord, I: IntoIterator<Item = N>>(
    mut next: Vec<N>,
    mut successors: impl FnMut(N) -> I,
    seen: &mut BTreeSet<N>,
) {
    while let Some(node) = next.pop() {
        if seen.insert(node) {
            next.extend(successors(node));
        }
    }
}

/// The nodes in `starts`, and all nodes that can be reached from them.
pub fn reachable<N: Copy + Ord, I: IntoIterator<Item = N>>(
    starts: impl IntoIterator<Item = N>,
    successors: impl FnMut(N) -> I,
) -> BTreeSet<N> {
    let mut seen = BTreeSet::new();
    visit(Vec::from_iter(starts), successors, &mut seen);
    seen
}

/// The first of the `blockers` of `waiter` from which a path in the wait-for graph leads back to `waiter`.
///
/// To choose victims, rank the waiters, and let `blockers_of` return nothing for those that outrank `waiter`. Each
/// cycle is then found only by its highest-ranking member.
pub fn find_cycle<N: Copy + Ord, I: IntoIterator<Item = N>>(
    waiter: N,
    blockers: impl IntoIterator<Item = N>,
    mut blockers_of: impl FnMut(N) -> I,
) -> Option<N> {
    // The nodes that an earlier blocker has reached do not lead to `waiter`, and need no second visit.
    let mut seen = BTreeSet::new();
    blockers.into_iter().find(|blocker| {
        visit(vec![*blocker], &mut blockers_of, &mut seen);
        seen.contains(&waiter)
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const NODES: usize = 8;

    /// Each node's successors, in random order, with duplicates and self-loops.
    fn random_graph(seed: u64) -> Vec<Vec<usize>> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut graph = vec![Vec::new(); NODES];
        for _ in 0..rng.random_range(0..3 * NODES) {
            graph[rng.random_range(0..NODES)].push(rng.random_range(0..NODES));
        }
        graph
    }

    /// The reflexive and transitive closure, by Warshall's algorithm.
    fn closure(graph: &[Vec<usize>]) -> Vec<BTreeSet<usize>> {
        let mut paths =
            Vec::from_iter((0..NODES).map(|node| graph[node].iter().copied().chain([node]).collect::<BTreeSet<_>>()));
        for via in 0..NODES {
            let onward = paths[via].clone();
            paths.iter_mut().filter(|ends| ends.contains(&via)).for_each(|ends| ends.extend(&onward));
        }
        paths
    }

    #[test]
    fn searches_agree_with_the_transitive_closure() {
        for seed in 0..1000 {
            let graph = random_graph(seed);
            let (paths, successors) = (closure(&graph), |node: usize| graph[node].clone());
            for (node, ends) in paths.iter().enumerate() {
                assert_eq!(reachable([node], successors), *ends, "seed {seed}");
                let first = successors(node).into_iter().find(|blocker| paths[*blocker].contains(&node));
                assert_eq!(find_cycle(node, successors(node), successors), first, "seed {seed}");
            }
        }
    }

    #[test]
    fn aborting_the_ranked_victims_ends_every_cycle() {
        for seed in 0..1000 {
            let mut graph = random_graph(seed);
            let is_victim = |waiter: &usize| {
                let lower = |node: usize| if node < *waiter { graph[node].clone() } else { Vec::new() };
                find_cycle(*waiter, graph[*waiter].clone(), lower).is_some()
            };
            for victim in Vec::from_iter((0..NODES).filter(is_victim)) {
                graph[victim].clear();
            }
            let paths = closure(&graph);
            for (node, blockers) in graph.iter().enumerate() {
                assert!(blockers.iter().all(|blocker| !paths[*blocker].contains(&node)), "seed {seed}");
            }
        }
    }
}
