//! Cycles among the dependencies of transactions, named as by Adya and by Elle (Kingsbury and Alvaro, 2020).
//!
//! Cycle detection is exact, and takes linear time. The search for the shortest cycle of each kind is bounded, so a
//! history with many cycles may have a kind that is not reported.
//!
//! Real time is a chain of extra nodes, one for each acknowledgement. A transaction points to its own, and the last one
//! before its start points to it. This needs few edges, and "ended before the other began" still counts as one step.
//!
//! The [`Model`] decides how many nodes a transaction has. It is a chain of events that ends with its commit: nothing
//! else under serializability, its snapshot under snapshot isolation, and each of its statements under read committed.
//! Edges lead from a commit to the event that saw it, and from an event to the commit that it missed. In every model,
//! any cycle is an anomaly. Write skew closes none under snapshot isolation, since no rw edge leaves a commit.

use std::collections::{HashMap, HashSet, VecDeque};

use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, EdgeReference, NodeIndex};
use petgraph::visit::{EdgeFiltered, EdgeRef as _};

use super::{Anomalies, Anomaly, Model};
use crate::history::{Operation, acknowledged};

/// Nodes visited in the search for one kind of cycle.
const VISITS_MAX: usize = 2_000_000;

/// Why one transaction comes before another, the strongest reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dependency {
    /// Both events belong to one transaction.
    ProgramOrder,
    /// The other wrote a later version.
    WriteWrite,
    /// The later transaction read the earlier one's write.
    WriteRead,
    /// The other wrote a later version than it read.
    ReadWrite,
    /// The other began after it was acknowledged.
    RealTime,
}

use Dependency::{ProgramOrder, ReadWrite, RealTime, WriteRead, WriteWrite};

/// A dependency, with the key and the value whose write shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Edge(Dependency, i64, i64);

const LATER: Edge = Edge(RealTime, 0, 0);

impl Edge {
    fn reason(self) -> String {
        match self {
            Edge(ProgramOrder, ..) => "its own earlier statement".to_owned(),
            Edge(WriteWrite, key, value) => format!("ww: it wrote key {key} before the next one wrote {value} there"),
            Edge(WriteRead, key, value) => format!("wr: it wrote {value} to key {key}, which the next one read"),
            Edge(ReadWrite, key, value) => format!("rw: it read key {key} without the {value} that the next one wrote"),
            Edge(RealTime, ..) => "real time: it was acknowledged before the next one began".to_owned(),
        }
    }
}

/// The dependencies of a history. Transactions are known by their places in it.
pub struct Dependencies {
    graph: DiGraph<(), Edge>,
    model: Model,
    /// For each transaction, the node of its first event. One more entry marks the end of the last transaction's.
    first_nodes: Vec<usize>,
}

/// A statement: its transaction's place in the history, and its number within that transaction.
#[derive(Clone, Copy, Debug)]
pub struct StatementId(pub usize, pub usize);

impl Dependencies {
    /// A graph with the real-time edges. `sent` has, for each statement of a transaction, the time from the
    /// transaction's start to its sending.
    pub fn of<T>(history: &[Operation<T>], model: Model, sent: impl Fn(usize) -> Vec<u64>) -> Dependencies {
        let (mut graph, mut first_nodes, mut begins) = (DiGraph::new(), vec![0], Vec::new());
        for (at, operation) in history.iter().enumerate() {
            let mut offsets = match model {
                Model::Serializable => Vec::new(),
                Model::RepeatableRead => vec![sent(at).first().copied().unwrap_or(0)],
                Model::ReadCommitted => sent(at),
            };
            // The commit.
            offsets.push(0);
            let events: Vec<NodeIndex> = offsets.iter().map(|_| graph.add_node(())).collect();
            graph.extend_with_edges(events.windows(2).map(|pair| (pair[0], pair[1], Edge(ProgramOrder, 0, 0))));
            begins.extend(offsets.iter().map(|offset| operation.begin.saturating_add(*offset)));
            first_nodes.push(graph.node_count());
        }
        let mut ends: Vec<(u64, usize)> = acknowledged(history).map(|(at, _)| (history[at].end, at)).collect();
        ends.sort_unstable();
        let moments: Vec<NodeIndex> = ends.iter().map(|_| graph.add_node(())).collect();
        graph.extend_with_edges(moments.windows(2).map(|pair| (pair[0], pair[1], LATER)));
        for ((_, at), moment) in ends.iter().zip(&moments) {
            graph.add_edge(NodeIndex::new(first_nodes[at + 1] - 1), *moment, LATER);
        }
        for (event, begin) in begins.into_iter().enumerate() {
            if let Some(moment) = moments[..ends.partition_point(|(end, _)| *end < begin)].last() {
                graph.add_edge(*moment, NodeIndex::new(event), LATER);
            }
        }
        Dependencies { graph, model, first_nodes }
    }

    /// `from` comes before `to`, as the write of `value` to `key` shows. Both are known to have committed.
    pub fn add(&mut self, from: StatementId, dependency: Dependency, to: StatementId, (key, value): (i64, i64)) {
        let commit = |StatementId(at, _)| self.first_nodes[at + 1] - 1;
        let event = |StatementId(at, statement)| match self.model {
            Model::Serializable | Model::RepeatableRead => self.first_nodes[at],
            Model::ReadCommitted => self.first_nodes[at] + statement,
        };
        if from.0 != to.0 {
            let (from, to) =
                if dependency == ReadWrite { (event(from), commit(to)) } else { (commit(from), event(to)) };
            self.graph.add_edge(NodeIndex::new(from), NodeIndex::new(to), Edge(dependency, key, value));
        }
    }

    /// Whether a node belongs to a transaction, and not to the chain of real time.
    fn is_event(&self, node: usize) -> bool {
        self.first_nodes.last().is_some_and(|end| node < *end)
    }

    /// Notes the shortest cycle of each kind.
    pub fn find_cycles(&self, found: &mut Anomalies) {
        if kosaraju_scc(&self.graph).len() == self.graph.node_count() {
            return;
        }
        let mut explained = HashSet::new();
        for real_time in [false, true] {
            for (first, weakest) in
                [(WriteWrite, WriteWrite), (WriteRead, WriteRead), (ReadWrite, WriteRead), (ReadWrite, ReadWrite)]
            {
                self.search(first, |other| other <= weakest || (real_time && other == RealTime), &mut explained, found);
            }
        }
    }

    /// Finds cycles with one edge of the kind `first`, and others that are `allowed`. Skips transactions that a more
    /// serious kind has `explained`: every cycle there has longer variants, which add no information.
    fn search(
        &self,
        first: Dependency,
        allowed: impl Fn(Dependency) -> bool,
        explained: &mut HashSet<usize>,
        found: &mut Anomalies,
    ) {
        let part = EdgeFiltered::from_fn(&self.graph, |edge| edge.weight().0 == first || allowed(edge.weight().0));
        let mut components = vec![0; self.graph.node_count()];
        for (number, nodes) in kosaraju_scc(&part).into_iter().enumerate() {
            nodes.into_iter().for_each(|node| components[node.index()] = number);
        }
        let is_inside =
            |edge: &EdgeReference<'_, Edge>| components[edge.source().index()] == components[edge.target().index()];
        let done: HashSet<usize> = explained.iter().map(|node| components[*node]).collect();
        let mut visits = 0;
        for edge in self.graph.edge_references().filter(|edge| {
            edge.weight().0 == first && is_inside(edge) && !done.contains(&components[edge.source().index()])
        }) {
            let back = self.path(
                edge.target(),
                edge.source(),
                |edge| is_inside(edge) && allowed(edge.weight().0),
                &mut visits,
            );
            if let Some(cycle) = back {
                explained.extend(&cycle);
                found.add(self.describe(cycle));
            }
            if visits > VISITS_MAX {
                return;
            }
        }
    }

    /// The path through the fewest transactions, both ends included.
    fn path(
        &self,
        from: NodeIndex,
        to: NodeIndex,
        usable: impl Fn(&EdgeReference<'_, Edge>) -> bool,
        visits: &mut usize,
    ) -> Option<Vec<usize>> {
        let mut came_from = HashMap::from([(from, None)]);
        let mut queue = VecDeque::from([from]);
        while !came_from.contains_key(&to) {
            let node = queue.pop_front()?;
            *visits += 1;
            for next in self.graph.edges(node).filter(&usable).map(|edge| edge.target()) {
                came_from.entry(next).or_insert_with(|| {
                    if self.is_event(next.index()) {
                        queue.push_back(next)
                    } else {
                        queue.push_front(next)
                    }
                    Some(node)
                });
            }
        }
        let backwards = std::iter::successors(Some(to), |node| came_from[node]).map(NodeIndex::index);
        let mut path: Vec<usize> = backwards.filter(|node| self.is_event(*node)).collect();
        path.reverse();
        Some(path)
    }

    fn describe(&self, cycle: Vec<usize>) -> Anomaly {
        let node = |at: usize| NodeIndex::new(cycle[at % cycle.len()]);
        let strongest = |at| self.graph.edges_connecting(node(at), node(at + 1)).map(|edge| *edge.weight()).min();
        let transaction = |at: usize| self.first_nodes.partition_point(|first| *first <= cycle[at]) - 1;
        let (operations, edges): (Vec<usize>, Vec<Edge>) = (0..cycle.len())
            .map(|at| (transaction(at), strongest(at).unwrap_or(LATER)))
            .filter(|(_, edge)| edge.0 != ProgramOrder)
            .unzip();
        let count = |kind| edges.iter().filter(|edge| edge.0 == kind).count();
        let adjacent =
            edges.iter().zip(edges.iter().cycle().skip(1)).any(|(one, next)| one.0 == ReadWrite && next.0 == ReadWrite);
        let (name, text) = match (count(ReadWrite), count(WriteRead)) {
            (0, 0) => ("G0", "Writes took effect in orders that contradict each other."),
            (0, _) => ("G1c", "Information flowed in a circle."),
            (1, _) if self.model == Model::ReadCommitted => {
                ("G-monotonic", "A statement missed the write of a transaction that came before it.")
            }
            (1, _) => ("G-single", "A transaction missed the write of one that came before it."),
            _ if adjacent => ("G2-item", "Transactions missed each other's writes: write skew."),
            _ => ("G-nonadjacent", "Readers disagree on the order of writes, as in a long fork."),
        };
        let name = format!("{name}{}", if count(RealTime) > 0 { "-realtime" } else { "" });
        Anomaly { name, text: text.to_owned(), operations, reasons: edges.into_iter().map(Edge::reason).collect() }
    }
}
