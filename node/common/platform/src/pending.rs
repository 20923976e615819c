//! Bounds the accepted connections that have not finished their handshake.
//!
//! When there are too many, the oldest connection of the address that has the most is closed. A flood from one address
//! therefore displaces only its own connections.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;

use tokio::sync::oneshot;

/// The connections of one listener that are still in their handshake, oldest first.
#[derive(Debug, Default)]
pub struct PendingConnections(VecDeque<(IpAddr, oneshot::Sender<()>)>);

impl PendingConnections {
    /// Registers a connection. `is_crowded` gets the number of the others, and decides whether one must be closed.
    ///
    /// The caller drops the receiver when the handshake ends. If it completes first, the connection must close.
    pub fn enter(&mut self, from: IpAddr, is_crowded: impl FnOnce(usize) -> bool) -> oneshot::Receiver<()> {
        self.0.retain(|(_, pending)| !pending.is_closed());
        let is_crowded = is_crowded(self.0.len());
        let (pending, displaced) = oneshot::channel();
        self.0.push_back((from, pending));
        if is_crowded {
            let mut counts: HashMap<IpAddr, usize> = HashMap::new();
            self.0.iter().for_each(|(address, _)| *counts.entry(*address).or_default() += 1);
            let most = counts.values().max();
            if let Some(at) = self.0.iter().position(|(address, _)| counts.get(address) == most) {
                self.0.remove(at);
            }
        }
        displaced
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn a_flood_from_one_address_displaces_only_its_own_connections() {
        let mut pending = PendingConnections::default();
        let mut slow = pending.enter([10, 0, 0, 1].into(), |_| false);
        let mut flood: Vec<_> = (0..10).map(|count| pending.enter([10, 0, 0, 2].into(), |_| count > 2)).collect();
        let gone: Vec<bool> = flood.iter_mut().map(|entry| entry.try_recv() == Err(TryRecvError::Closed)).collect();
        assert_eq!((slow.try_recv(), gone), (Err(TryRecvError::Empty), [vec![true; 7], vec![false; 3]].concat()));
    }
}
