//! Connections that have not become sessions yet. When there are too many, one has to go for the newcomer: the oldest of the address that has most.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;

use tokio::sync::oneshot;

/// The oldest first.
#[derive(Debug, Default)]
pub struct Openings(VecDeque<(IpAddr, oneshot::Sender<()>)>);

impl Openings {
    /// Takes one in; `is_crowded` is told how many there are. What is given back is to be dropped when its opening is over, and completes if it has to go before.
    pub fn enter(&mut self, from: IpAddr, is_crowded: impl FnOnce(usize) -> bool) -> oneshot::Receiver<()> {
        self.0.retain(|(_, opening)| !opening.is_closed());
        let is_crowded = is_crowded(self.0.len());
        let (opening, sent_away) = oneshot::channel();
        self.0.push_back((from, opening));
        if is_crowded {
            let mut counts: HashMap<IpAddr, usize> = HashMap::new();
            self.0.iter().for_each(|(address, _)| *counts.entry(*address).or_default() += 1);
            let most = counts.values().max();
            if let Some(at) = self.0.iter().position(|(address, _)| counts.get(address) == most) {
                self.0.remove(at);
            }
        }
        sent_away
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn a_flood_from_one_address_sends_only_its_own_away() {
        let mut openings = Openings::default();
        let mut slow = openings.enter([10, 0, 0, 1].into(), |_| false);
        let mut flood: Vec<_> = (0..10).map(|count| openings.enter([10, 0, 0, 2].into(), |_| count > 2)).collect();
        let gone: Vec<bool> = flood.iter_mut().map(|opening| opening.try_recv() == Err(TryRecvError::Closed)).collect();
        assert_eq!((slow.try_recv(), gone), (Err(TryRecvError::Empty), [vec![true; 7], vec![false; 3]].concat()));
    }
}
