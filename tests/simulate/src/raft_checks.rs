//! Checks Raft's safety properties against every change of every log in the grid.
//!
//! - Election safety: a term has one leader.
//! - Log matching: an index and a term identify an entry and all entries before it.
//! - State machine safety: the entry that is committed at an index never changes.
//! - A vote that was answered survives a crash, and is not changed within its term.

use std::collections::BTreeMap;

use anyhow::ensure;

/// An entry's index and term.
pub(crate) type LogId = (u64, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Vote {
    pub term: u64,
    pub leader: u64,
    /// A majority has granted it.
    pub is_committed: bool,
}

/// The observed votes and entries of one Raft group. A failed check returns an error.
#[derive(Default)]
pub(crate) struct GroupHistory {
    /// By term.
    leaders: BTreeMap<u64, u64>,
    /// The checksum of each entry, and the term of its predecessor.
    entries: BTreeMap<LogId, (u64, u64)>,
    /// The term of each committed index.
    committed: BTreeMap<u64, u64>,
    /// The last durable vote, by host.
    votes: BTreeMap<usize, Vote>,
}

impl GroupHistory {
    pub(crate) fn vote_saved(&mut self, host: usize, vote: Vote) -> anyhow::Result<()> {
        if vote.is_committed {
            let leader = *self.leaders.entry(vote.term).or_insert(vote.leader);
            ensure!(leader == vote.leader, "two leaders in term {}: {leader} and {}", vote.term, vote.leader);
        }
        if let Some(before) = self.votes.insert(host, vote) {
            // A voter for the loser of an election follows the winner.
            let stays = vote.term == before.term && (vote.leader == before.leader || vote.is_committed);
            ensure!(vote.term > before.term || stays, "a vote was changed from {before:?} to {vote:?}");
        }
        Ok(())
    }

    /// A host has read its vote from disk. Term 0 stands for none.
    pub(crate) fn vote_loaded(&self, host: usize, vote: Vote) -> anyhow::Result<()> {
        let Some(saved) = self.votes.get(&host) else { return Ok(()) };
        let is_kept = vote == *saved || (vote.term, vote.is_committed) > (saved.term, saved.is_committed);
        // A restarted leader gives up its mandate, but not its vote.
        let is_resigned = (vote.term, vote.leader) == (saved.term, saved.leader);
        ensure!(is_kept || is_resigned, "a vote was lost: {saved:?} was answered, and {vote:?} is on disk");
        Ok(())
    }

    pub(crate) fn has_seen_all(&self) -> bool {
        let has_chain =
            self.entries.iter().any(|(id, (checksum, previous))| id.0 > 0 && *checksum > 0 && *previous > 0);
        has_chain && self.committed.len() > 1 && !self.leaders.is_empty()
    }

    pub(crate) fn forget_vote(&mut self, host: usize) {
        self.votes.remove(&host);
    }

    pub(crate) fn appended(&mut self, id: LogId, checksum: u64, previous_term: u64) -> anyhow::Result<()> {
        let known = *self.entries.entry(id).or_insert((checksum, previous_term));
        ensure!(known == (checksum, previous_term), "the logs do not match at {id:?} (index and term)");
        Ok(())
    }

    pub(crate) fn committed(&mut self, (mut index, mut term): LogId) -> anyhow::Result<()> {
        loop {
            if let Some(known) = self.committed.insert(index, term) {
                ensure!(known == term, "a committed entry has changed: index {index} had term {known}, and has {term}");
                return Ok(());
            }
            let Some((_, previous_term)) = self.entries.get(&(index, term)).filter(|_| index > 0) else {
                return Ok(());
            };
            (index, term) = (index - 1, *previous_term);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(term: u64, leader: u64, is_committed: bool) -> Vote {
        Vote { term, leader, is_committed }
    }

    #[test]
    fn a_second_leader_a_second_vote_and_a_lost_vote_are_found() {
        let mut group = GroupHistory::default();
        group.vote_saved(1, vote(3, 11, false)).unwrap();
        group.vote_saved(1, vote(3, 12, true)).unwrap();
        assert!(group.vote_saved(2, vote(3, 11, true)).is_err());
        group.vote_saved(3, vote(4, 11, false)).unwrap();
        group.vote_loaded(3, vote(5, 12, false)).unwrap();
        assert!(group.vote_loaded(3, vote(3, 12, true)).is_err());
        assert!(group.vote_saved(3, vote(4, 12, false)).is_err());
    }

    #[test]
    fn logs_that_differ_and_a_replaced_commit_are_found() {
        let mut group = GroupHistory::default();
        for (id, previous_term) in [((1, 1), 0), ((2, 1), 1), ((3, 1), 1), ((2, 2), 1), ((3, 2), 2), ((4, 2), 2)] {
            group.appended(id, 7, previous_term).unwrap();
        }
        assert!(group.appended((3, 1), 8, 1).is_err() && group.appended((3, 2), 7, 1).is_err());
        group.committed((2, 1)).unwrap();
        assert!(group.committed((4, 2)).is_err(), "it implies another entry at index 2");
    }
}
