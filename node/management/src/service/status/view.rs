//! The observed status of one database's elements and replica sets.

use quorate_proto::admin as pb;

use crate::model::durability::{Epoch, Phase};
use crate::model::lifecycle::{Status, Target};
use crate::model::{DAMAGED, Database, Element, ElementNumber, InstanceNumber, Millis, Model, SetId};
use crate::planning::repair::{LOST_FILES, will_be_replaced};
use crate::service::live::LiveView;

/// The current view of one database.
pub(super) struct DatabaseView<'a> {
    pub(super) model: &'a Model,
    pub(super) live: &'a LiveView,
    pub(super) database: &'a Database,
}

/// The current view of one element.
#[derive(Clone)]
pub(super) struct ObservedElement<'a> {
    pub(super) element: &'a Element,
    pub(super) status: Status,
    /// When it reached that status; 0 if unknown.
    pub(super) since_ms: Millis,
    /// Position of its set in the map, from 1; 0 when it is in none.
    pub(super) set: u32,
    pub(super) message: String,
}

impl ObservedElement<'_> {
    pub(super) fn is_damaged(&self) -> bool {
        self.status != Status::Down && self.element.is_damaged()
    }
}

impl<'a> DatabaseView<'a> {
    /// A warning if epochs fail although all sets are there.
    pub(super) fn epoch_warning(&self) -> Option<String> {
        let first = self.database.sets.iter().map(|set| set.id).min()?;
        let maker = self.model.elements[&self.leader(first)?].instance;
        let fails = self.live.failed_epochs.contains(&(self.database.number, maker));
        (fails && self.database.durability.phase == Phase::Relaxed).then(|| {
            "the last epoch failed; until one succeeds, a power failure can lose everything committed since \
                 the previous epoch"
                .to_owned()
        })
    }

    pub(super) fn durability(&self) -> Option<pb::Durability> {
        let durability = Some(&self.database.durability).filter(|durability| !durability.is_untouched())?;
        let shown = |epoch: &Epoch| pb::Epoch { number: epoch.number, time_ms: epoch.time_ms };
        Some(pb::Durability {
            wanted: u32::from(!durability.is_zero),
            changing: durability.phase == Phase::Changing,
            read_only: durability.is_read_only(),
            went_back: durability.last_rollback.as_ref().map(shown),
        })
    }

    pub(super) fn observe(&self, element: &'a Element) -> ObservedElement<'a> {
        let unreachable = self.live.unreachable.get(&element.instance);
        let set = self.database.sets.iter().position(|set| set.members.contains(&element.number));
        let mut status = element.status;
        let mut message = element.message.clone();
        let mut since_ms = element.since_ms;
        if let Some(unreachable) = unreachable
            && status.is_live()
        {
            status = Status::Down;
            since_ms = unreachable.since_ms;
            message.clone_from(&unreachable.reason);
        } else if status == Status::Loading && self.lacks_seed(element) {
            status = Status::WaitingForSeed;
            "no majority of its replica set is running".clone_into(&mut message);
        } else if self.needs_instance(status, element) {
            "its instance is not up".clone_into(&mut message);
        } else if (message.is_empty() || status == Status::Loading)
            && let Some(note) = self.live.notes.get(&element.number)
        {
            message.clone_from(note);
        }
        ObservedElement { element, status, since_ms, set: set.map_or(0, |index| index as u32 + 1), message }
    }

    /// Whether an element cannot learn what its set has committed, because too few other members are running. Any of
    /// those may have more entries.
    pub(super) fn lacks_seed(&self, element: &Element) -> bool {
        self.model.set_of(element).is_some_and(|set| {
            let running = self.model.members(set).filter(|member| self.is_up(member.instance) && member.can_vote());
            running.count() * 2 <= set.members.len()
        })
    }

    /// Whether an element that is uncreated or partly destroyed is stuck until its instance is up. It is not `down`,
    /// because no replica set needs it.
    pub(super) fn needs_instance(&self, status: Status, element: &Element) -> bool {
        matches!(status, Status::Uncreated | Status::Destroying | Status::DestroyFailed)
            && !self.is_up(element.instance)
    }

    /// Whether an instance is recorded as up, and answers.
    pub(super) fn is_up(&self, instance: InstanceNumber) -> bool {
        self.model.instances.get(&instance).is_some_and(|instance| instance.up)
            && !self.live.unreachable.contains_key(&instance)
    }

    pub(super) fn row(&self, observed: &ObservedElement) -> pb::Element {
        let element = observed.element;
        let instance = self.model.instances.get(&element.instance);
        let set = self.model.set_of(element);
        pb::Element {
            number: element.number,
            host: instance.map(|instance| instance.spec.host.clone()).unwrap_or_default(),
            instance: instance.map(|instance| instance.spec.name.clone()).unwrap_or_default(),
            status: observed.status.as_str().to_owned(),
            since_ms: observed.since_ms,
            message: observed.message.clone(),
            replica_set: observed.set,
            data_space_group: element.group,
            witness: element.witness,
            leader: set.is_some() && self.leader(element.set) == Some(element.number),
            preferred_leader: set.is_some_and(|set| set.preferred_leader == element.number),
            instance_up: self.is_up(element.instance),
            loadable: observed.set != 0
                && !matches!(observed.status, Status::Down | Status::CreateFailed)
                && (observed.status != Status::Uncreated || self.is_up(element.instance))
                && !(observed.status == Status::LoadFailed && observed.message.starts_with(LOST_FILES)),
            recovering: observed.status.is_failed()
                && (element.failed_at.is_some_and(|failed| failed < element.attempt)
                    || will_be_replaced(self.model, element)),
        }
    }

    /// The leader of a set, unless its instance does not answer.
    pub(super) fn leader(&self, set: SetId) -> Option<ElementNumber> {
        let leader = *self.live.leaders.get(&(self.database.number, set))?;
        let element = self.model.elements.get(&leader)?;
        (!self.live.unreachable.contains_key(&element.instance)).then_some(leader)
    }

    pub(super) fn sets(&self, observed: &[ObservedElement]) -> Vec<pb::ReplicaSet> {
        let sets = self.database.sets.iter().zip(1..);
        sets.map(|(set, number)| {
            let loaded =
                observed.iter().filter(|observed| observed.set == number && observed.status.is_loaded()).count();
            let has_rows = |copy: &Element| copy.status.is_loaded() && !copy.message.starts_with(DAMAGED);
            pb::ReplicaSet {
                number,
                group: u64::from(self.database.number) << 32 | u64::from(set.id),
                elements: set.members.clone(),
                leader: self.leader(set.id).unwrap_or(0),
                preferred_leader: set.preferred_leader,
                available: loaded * 2 > set.members.len()
                    && self.model.copies(set).any(has_rows)
                    && !self.is_stranded(set),
            }
        })
        .collect()
    }

    pub(super) fn counters(&self, observed: &[ObservedElement]) -> pb::Counters {
        let count = |counts: &dyn Fn(&ObservedElement) -> bool| {
            observed.iter().filter(|observed| counts(observed)).count() as u32
        };
        let sets = |counts: &dyn Fn(&ObservedElement) -> bool| {
            let complete = (1..=self.database.sets.len() as u32)
                .filter(|number| observed.iter().filter(|observed| observed.set == *number).all(counts));
            complete.count() as u32
        };
        pb::Counters {
            elements: observed.len() as u32,
            elements_created: count(&|observed| observed.element.created),
            elements_creating: count(&|observed| observed.status == Status::Creating),
            elements_loaded: count(&|observed| observed.status.is_loaded()),
            elements_loading: count(&|observed| matches!(observed.status, Status::Loading | Status::WaitingForSeed)),
            elements_open: count(&|observed| observed.status == Status::Opened),
            elements_opening: count(&|observed| observed.status == Status::Opening),
            replica_sets: self.database.sets.len() as u32,
            replica_sets_created: sets(&|observed| observed.element.created),
            replica_sets_loaded: sets(&|observed| observed.status.is_loaded()),
        }
    }

    pub(super) fn create_state(&self, observed: &[ObservedElement]) -> &'static str {
        let mut mapped = observed.iter().filter(|observed| observed.set != 0);
        if self.database.target == Target::Destroyed {
            "destroying"
        } else if mapped.all(|observed| observed.element.created) {
            "created"
        } else {
            "creating"
        }
    }

    /// One word that summarizes whether all data is reachable.
    pub(super) fn load_state(&self, observed: &[ObservedElement], sets: &[pb::ReplicaSet]) -> &'static str {
        let mapped = || observed.iter().filter(|observed| observed.set != 0);
        let loaded = mapped().filter(|observed| observed.status.is_loaded()).count();
        if matches!(self.database.target, Target::Unloaded | Target::Destroyed) {
            let busy =
                loaded > 0 || mapped().any(|observed| matches!(observed.status, Status::Unloading | Status::Loading));
            return if busy { "unloading" } else { "unloaded" };
        }
        let in_progress = mapped().any(|observed| {
            matches!(observed.status, Status::Uncreated | Status::Creating | Status::Loading | Status::WaitingForSeed)
        });
        if mapped().all(|observed| observed.status.is_loaded()) {
            "loaded-complete"
        } else if sets.iter().all(|set| set.available) {
            "loaded-functional"
        } else {
            match (loaded, in_progress) {
                (0, true) => "loading",
                (0, false) => "unloaded",
                (_, true) => "loading-partial",
                (_, false) => "loaded-incomplete",
            }
        }
    }

    pub(super) fn open_state(&self, observed: &[ObservedElement]) -> &'static str {
        let opened = observed.iter().any(|observed| observed.status == Status::Opened);
        let closing = observed.iter().any(|observed| matches!(observed.status, Status::Closing | Status::CloseFailed));
        match (self.database.target, opened, closing) {
            (Target::Open, true, _) => "open",
            (Target::Open, false, _) => "opening",
            (_, false, false) => "closed",
            _ => "closing",
        }
    }

    pub(super) fn is_settled(&self, observed: &[ObservedElement]) -> bool {
        let is_distributing = self.database.distribution.goal.is_some() && self.database.target >= Target::Loaded;
        !is_distributing
            && observed.iter().all(|observed| {
                if observed.element.replaced_by.is_some() || observed.is_damaged() {
                    return false;
                }
                let out_of_map = observed.set == 0 && matches!(observed.status, Status::Evicted | Status::Destroyed);
                out_of_map || observed.status.has_reached(self.database.target)
            })
    }
}
