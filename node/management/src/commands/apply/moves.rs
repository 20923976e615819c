//! Begins, abandons and finishes the moves of elements.

use crate::model::moves::{MemberPlace, Move, MoveId, Outcome, Step};
use crate::model::{ElementNumber, Millis, Model, ReplicaSet};

impl Model {
    fn sets_mut(&mut self) -> impl Iterator<Item = &mut ReplicaSet> {
        self.databases.values_mut().flat_map(|database| &mut database.sets)
    }

    /// Does nothing if the planner's view is outdated.
    pub(super) fn begin_move(&mut self, step: &Step, is_rebuild: bool, at: Millis) -> Option<String> {
        let any = self.elements.get(step.members.first()?)?;
        let set = self.set_of(any).filter(|set| set.moving.is_none() && set.members == step.members)?;
        let mut member_specs = self.member_specs(set, &step.from);
        for member_spec in &step.to {
            self.staying().find(|known| known.number == member_spec.instance)?;
            if !self.can_place(*member_spec, &member_specs) || self.hosts_set_of(member_spec.instance, any) {
                return None;
            }
            member_specs.push(*member_spec);
        }
        let wanted = match self.keeps_shape(step) {
            keeps_shape if is_rebuild => {
                keeps_shape && self.may_rebuild(&self.elements[&step.from[0]]) && self.is_available(set)
            }
            true => {
                let source = &self.elements[&step.from[0]];
                let makes_way = source.witness && self.next_shape(set).is_some();
                let is_replaced = self.replacements(&self.databases[&source.database]).any(|(_, old, _)| old == source);
                self.topology.balancing || self.is_leaving(source.instance) || makes_way || is_replaced
            }
            false => {
                self.next_shape(set) == Some(member_specs.iter().filter(|member_spec| !member_spec.witness).count())
            }
        };
        if !wanted {
            return None;
        }
        let (text, database, set) = (self.describe_step(step), any.database, any.set);
        let to = step
            .to
            .iter()
            .map(|member_spec| MemberPlace {
                element: self.new_element(database, set, *member_spec, false, at),
                instance: member_spec.instance,
            })
            .collect();
        let moving = Move { id: self.sequence, from: step.from.clone(), to, abandoned: false };
        self.sets_mut().find(|set| set.members == step.members)?.moving = Some(moving);
        let cause = if is_rebuild { " automatically, because an instance stays down" } else { "" };
        Some(format!("move {} started{cause}: {text}", self.sequence))
    }

    /// Abandons the chosen moves, and returns whether there were any.
    pub(super) fn abandon_moves(&mut self, chosen: impl Fn(MoveId) -> bool) -> bool {
        let mut any = false;
        for moving in self.sets_mut().filter_map(|set| set.moving.as_mut()).filter(|moving| chosen(moving.id)) {
            any |= !std::mem::replace(&mut moving.abandoned, true);
        }
        any
    }

    pub(crate) fn end_move(&mut self, Outcome { id, completed: arrived }: Outcome) -> Option<String> {
        let mut sets = self.databases.values_mut().flat_map(|database| &mut database.sets);
        let set = sets.find(|set| set.moving.as_ref().is_some_and(|moving| moving.id == id))?;
        let Move { from, to, .. } = set.moving.take()?;
        let to: Vec<ElementNumber> = to.iter().map(|place| place.element).collect();
        if arrived {
            from.iter().zip(&to).for_each(|(old, new)| set.substitute(*old, *new));
            set.members.retain(|member| !from.contains(member));
            set.members.extend(to.iter().skip(from.len()));
            let copies = set.members.iter().filter(|member| !self.elements[member].witness);
            set.preferred_leader = *copies.min_by_key(|copy| **copy != set.preferred_leader)?;
            // The remaining bootstrap members must not bootstrap the set again.
            for member in &set.members {
                self.elements.get_mut(member)?.is_initial_member = false;
            }
        }
        let (go, stay) = if arrived { (from, to) } else { (to, from) };
        for element in &go {
            self.elements.get_mut(element)?.replaced_by = Some(*stay.first().unwrap_or(&set.preferred_leader));
        }
        Some(format!("move {id} finished: elements {:?} are voters, {go:?} are to be destroyed", set.members))
    }
}
