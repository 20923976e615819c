//! What is left of a replica set in one of its copies, and the founding of its next generation from that.
//!
//! All of the copy's log counts, although nobody can tell any more what of its end was committed: what was acknowledged may be there. The copy's own
//! files are only read, and the new element exists once its `CURRENT` is written, so founding can be cut off anywhere.

use std::path::Path;

use quorate_management::inquiry::Remains;
use quorate_management::orders::ElementOrder;
use quorate_management::{ElementNumber, Millis};
use quorate_raft::log::GroupLog;
use quorate_raft::{Committed, GroupId, Unapplied, first_state};
use quorate_txn::AppliedEntry;
use quorate_txn::clock::Timestamp;
use quorate_txn::element::ReplicaSet;
use quorate_txn::protocol::SetId;

use super::element::Element;
use super::elements::Surroundings;

/// Hands the entries of a log that a store lacks to `take`, a piece at a time.
fn for_unapplied(
    log: GroupLog,
    replica: &ReplicaSet,
    mut take: impl FnMut(&[AppliedEntry]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut unapplied = Unapplied::behind(log, replica.raft_state())?;
    loop {
        let entry = |Committed { index, term, commands }| AppliedEntry { index, term, commands };
        let piece: Vec<AppliedEntry> = unapplied.next_piece()?.into_iter().map(entry).collect();
        if piece.is_empty() {
            return Ok(());
        }
        take(&piece)?;
    }
}

/// What a running copy has; with the end of its log if its set `is_lost`. Reads files.
pub(super) fn remains(surroundings: &Surroundings, element: &Element, is_lost: bool) -> anyhow::Result<Remains> {
    let group = element.group().ok_or_else(|| anyhow::anyhow!("it is being unloaded"))?;
    let (log, replica) = (surroundings.raft.log().group(group.id())?, element.replica());
    let (last, mut has) = (log.last_id().unwrap_or_default(), replica.remains());
    if is_lost {
        for_unapplied(log, &replica, |piece| {
            piece.iter().for_each(|entry| has.add(entry));
            Ok(())
        })?;
    }
    let millis = |at: Timestamp| Millis::try_from(at.ms()).unwrap_or(Millis::MAX);
    Ok(Remains {
        element: group.element(),
        last,
        until_ms: millis(has.until),
        undecided_ms: has.undecided().map(millis),
        forgotten_ms: millis(has.released),
    })
}

/// Makes the files of the ordered element from those of `seed`, a copy of set `of` that is not loaded.
pub(super) fn found(
    surroundings: &Surroundings,
    order: &ElementOrder,
    (seed, of): (ElementNumber, SetId),
) -> anyhow::Result<()> {
    let open = |directory: &Path| {
        let Surroundings { clock, memory, patience, .. } = surroundings;
        Element::open(directory, of, clock.clone(), memory.clone(), *patience, true, false)
    };
    let old = open(&surroundings.directory.element(seed))?;
    let log = surroundings.raft.log().group(GroupId { database: order.database, set: of })?;
    old.beget(&surroundings.directory.element(order.element), |replica| {
        // Nobody reads this state: a founding that is cut off begins anew.
        let before = replica.raft_state().unwrap_or_default();
        for_unapplied(log, replica, |piece| Ok(replica.apply(piece, before.clone()).map(drop)?))?;
        replica
            .apply(&[], first_state(replica.applied(), order.element, surroundings.raft.peers().identity().instance))?;
        Ok(())
    })
}
