//! A leader's membership changes: replacing a member whose files were lost, and moving one to another instance.
//!
//! Management replaces a lost element with a new one on the same instance. That instance destroys the remains of the
//! old element, including its log, before creating the new one. The leader adds the new element as a learner and, once
//! it has caught up, gives it the old one's vote. A move does the same on another instance, and ends with an
//! [`Outcome`], before which management destroys nothing. Every step is idempotent.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_management::ElementNumber;
use quorate_management::model::moves::MemberPlace;
use quorate_management::model::moves::Outcome;
use quorate_management::planning::desired_state::DesiredElement;
use quorate_management::planning::desired_state::MembershipPlan;
use quorate_raft::{Group, Member};
use tokio_util::task::AbortOnDropHandle;

/// The polling interval for a change in progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The retry interval for preparing a move. Each attempt flushes the store.
const PREPARE_RETRY: Duration = Duration::from_secs(1);

/// One change of a membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemberReplacement {
    remove: ElementNumber,
    add: MemberPlace,
}

/// The next replacement that brings the members closer to the desired ones.
fn next_replacement(wanted: &[MemberPlace], members: &BTreeMap<ElementNumber, Member>) -> Option<MemberReplacement> {
    let is_wanted = |element: &ElementNumber| wanted.iter().any(|place| place.element == *element);
    members.iter().filter(|(element, _)| !is_wanted(element)).find_map(|(remove, member)| {
        let add = wanted.iter().find(|place| place.instance == member.instance)?;
        Some(MemberReplacement { remove: *remove, add: *add })
    })
}

/// The voters after a move. A lost element keeps its place while its successor has no vote, so that no move waits for
/// the successor: its host may be gone permanently, which only another move could fix.
fn voters_after_move(
    wanted: &[MemberPlace],
    voters: &BTreeMap<ElementNumber, Member>,
) -> BTreeMap<ElementNumber, Member> {
    let holder = |place: &MemberPlace| {
        let there = voters.iter().find(|(_, voter)| voter.instance == place.instance);
        there.filter(|_| !voters.contains_key(&place.element)).map_or(place.element, |(lost, _)| *lost)
    };
    wanted.iter().map(|place| (holder(place), Member { instance: place.instance })).collect()
}

/// The leader's work on the membership of its set.
#[derive(Default)]
pub(crate) struct MembershipChanges {
    replacement: Option<(MemberReplacement, AbortOnDropHandle<()>)>,
    /// The task for any other membership change, and the desired state that it follows.
    reconciliation: Option<(DesiredElement, AbortOnDropHandle<Option<Outcome>>)>,
    /// The work of [`MembershipChanges::prepare`].
    preparing: Option<AbortOnDropHandle<()>>,
    /// The outcome of the last move that ended under this leader.
    pub(crate) outcome: Option<Outcome>,
}

impl MembershipChanges {
    /// Ensures that a move uses a snapshot and respects its bandwidth limit. Runs on every member, because a new leader
    /// continues to replicate to the new element on its own.
    pub(crate) fn prepare(&mut self, group: &Group, desired: &DesiredElement, runtime: &tokio::runtime::Handle) {
        let Some(MembershipPlan { moving: Some(ref moving), bandwidth, .. }) = desired.membership_plan else { return };
        let copies = moving.to.iter().map(|to| to.element).filter(|new| !desired.witnesses().contains(new));
        group.limit_snapshot_bandwidth(copies.collect(), bandwidth);
        if group.is_voter()
            && !group.seeds_by_snapshot()
            && self.preparing.as_ref().is_none_or(AbortOnDropHandle::is_finished)
        {
            let group = group.clone();
            self.preparing = Some(AbortOnDropHandle::new(runtime.spawn(async move {
                if let Err(error) = group.force_seeding_by_snapshot().await {
                    tracing::warn!(group = %group.id(), %error, "cannot prepare for a move yet");
                }
                tokio::time::sleep(PREPARE_RETRY).await;
            })));
        }
    }

    /// Starts a change if one is due and none is in progress. Catching up has no time limit, so it runs as a task.
    /// `confirmed` is this element's term as leader, if management has confirmed the desired state during that term.
    pub(crate) fn start_if_due(
        &mut self,
        group: &Group,
        desired: &DesiredElement,
        confirmed: Option<u64>,
        runtime: &tokio::runtime::Handle,
    ) {
        let (wanted, outcome) = desired.target_voters(|element| group.is_target_voter(element));
        if let Some((replacement, change)) = &self.replacement
            && !change.is_finished()
        {
            if desired.members.contains(&replacement.add) && outcome.is_none() {
                return;
            }
            // A move takes precedence, or the new element was lost too and would never catch up.
            self.stop();
        }
        if desired.membership_plan.is_some() && confirmed.is_none() {
            return;
        }
        if desired.moving().is_some() && !group.seeds_by_snapshot() {
            return;
        }
        let Some(replacement) = next_replacement(&wanted, &group.members()).filter(|_| outcome.is_none()) else {
            if let (Some(term), Some(_)) = (confirmed, &desired.membership_plan) {
                self.start_reconciliation(group, desired, term, &wanted, runtime);
            }
            return;
        };
        self.reconciliation = None;
        let MemberReplacement { remove, add } = replacement;
        let group = group.clone();
        let change = runtime.spawn(async move {
            tracing::info!(group = %group.id(), remove, add = add.element, instance = add.instance, "replacing a member");
            match group.replace_member(remove, add.element, Member { instance: add.instance }).await {
                Ok(()) => tracing::info!(group = %group.id(), removed = remove, added = add.element, "member replaced"),
                Err(error) => tracing::warn!(group = %group.id(), %error, "cannot replace a member yet"),
            }
        });
        self.replacement = Some((replacement, AbortOnDropHandle::new(change)));
    }

    fn start_reconciliation(
        &mut self,
        group: &Group,
        desired: &DesiredElement,
        term: u64,
        wanted: &[MemberPlace],
        runtime: &tokio::runtime::Handle,
    ) {
        if let Some((_, ended)) = self.reconciliation.take_if(|(_, work)| work.is_finished()) {
            self.outcome = ended.now_or_never().and_then(Result::ok).flatten();
        }
        self.reconciliation.take_if(|(followed, _)| followed != desired);
        let unreported =
            desired.moving().is_some_and(|moving| self.outcome.is_none_or(|outcome| outcome.id != moving.id));
        let reached =
            group.members().len() == wanted.len() && wanted.iter().all(|place| group.is_target_voter(place.element));
        if self.reconciliation.is_none() && (unreported || !reached) {
            let work = runtime.spawn(reconcile(group.clone(), desired.clone(), term));
            self.reconciliation = Some((desired.clone(), AbortOnDropHandle::new(work)));
        }
    }

    /// Cancels the tasks, for example because another element leads.
    pub(crate) fn stop(&mut self) {
        (self.replacement, self.reconciliation) = (None, None);
    }
}

/// Brings the group to the desired members, for as long as this element leads in `term`.
async fn reconcile(group: Group, desired: DesiredElement, term: u64) -> Option<Outcome> {
    let brings_no_copy =
        desired.moving().is_some_and(|moving| moving.to.iter().all(|to| desired.witnesses().contains(&to.element)));
    while group.term() == Some(term) {
        let (wanted, outcome) = desired.target_voters(|element| group.is_target_voter(element));
        let mut voters = group.members();
        // Only existing members have predecessors; the element that the move adds has none.
        voters.retain(|element, at| {
            group.is_target_voter(*element) && desired.members.iter().any(|member| member.instance == at.instance)
        });
        match group.step_membership(&voters_after_move(&wanted, &voters), brings_no_copy).await {
            // A deposed leader that has not noticed yet may know an outdated membership.
            Ok(true) if outcome.is_none() || group.confirm_leadership(term).await => return outcome,
            Ok(_) => {}
            Err(error) => tracing::debug!(group = %group.id(), %error, "cannot change the members yet"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(of: &[(ElementNumber, u32)]) -> BTreeMap<ElementNumber, Member> {
        of.iter().map(|(element, instance)| (*element, Member { instance: *instance })).collect()
    }

    const WANTED: [MemberPlace; 3] = [
        MemberPlace { element: 4, instance: 1 },
        MemberPlace { element: 10, instance: 2 },
        MemberPlace { element: 6, instance: 3 },
    ];

    #[test]
    fn a_new_element_replaces_the_old_one_on_its_instance() {
        let expected = Some(MemberReplacement { remove: 5, add: WANTED[1] });
        assert_eq!(next_replacement(&WANTED, &members(&[(4, 1), (5, 2), (6, 3)])), expected);
        assert_eq!(
            next_replacement(&WANTED, &members(&[(4, 1), (5, 2), (6, 3), (10, 2)])),
            expected,
            "it is a learner already"
        );
        let learner = members(&[(4, 1), (6, 3), (8, 2), (10, 2)]);
        assert_eq!(
            next_replacement(&WANTED, &learner),
            Some(MemberReplacement { remove: 8, add: WANTED[1] }),
            "it was lost while it caught up"
        );
    }

    #[test]
    fn a_move_does_not_wait_for_a_replacement_element() {
        assert_eq!(voters_after_move(&WANTED, &members(&[(4, 1), (5, 2), (3, 7)])), members(&[(4, 1), (5, 2), (6, 3)]));
    }

    #[test]
    fn no_replacement_is_due_once_the_members_are_as_desired() {
        assert_eq!(next_replacement(&WANTED, &members(&[(4, 1), (6, 3), (10, 2)])), None);
    }
}
