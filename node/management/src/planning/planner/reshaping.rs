//! The planner's steps towards another k, and for witnesses. Each is one move, after which a set has one, three or five
//! members.

use super::{NextStep, Planner, first_possible};
use crate::commands::topology::Change;
use crate::model::database::K_WITH_WITNESS;
use crate::model::moves::MemberSpec;
use crate::model::{Element, ReplicaSet};

impl Planner<'_> {
    /// Brings a set closer to the desired k.
    pub(super) fn reshape(&self) -> Option<NextStep> {
        let model = self.model;
        model.topology.wanted.k?;
        let steps = model.databases.values().flat_map(|database| &database.sets).filter_map(|set| {
            let copies = model.next_shape(set)?;
            Some(self.blocker(set).unwrap_or_else(|| self.reshape_set(set, copies)))
        });
        first_possible(steps).or_else(|| model.moves().next().is_none().then(|| self.change(Change::Reshaped)))
    }

    /// The healthiest copies stay, and the preferred leader among equals, unless only another choice leaves a host for
    /// the witness.
    fn reshape_set(&self, set: &ReplicaSet, copies: usize) -> NextStep {
        let problems = |copy: &Element| (!copy.is_sound(), self.model.is_leaving(copy.instance));
        let mut best: Vec<&Element> = self.model.copies(set).collect();
        best.sort_by_key(|copy| (problems(copy), copy.number != set.preferred_leader));
        let spare = best.get(copies).copied();
        best.truncate(copies);
        let others = (0..best.len()).rev().filter_map(|goes| {
            let mut kept = best.clone();
            kept[goes] = spare.filter(|spare| problems(spare) == problems(best[goes]))?;
            Some(kept)
        });
        first_possible([best.clone()].into_iter().chain(others).map(|kept| self.reshape_keeping(set, &kept, copies)))
            .expect("the best choice is always tried")
    }

    fn reshape_keeping(&self, set: &ReplicaSet, kept: &[&Element], copies: usize) -> NextStep {
        let model = self.model;
        let from: Vec<_> =
            model.members(set).filter(|member| !kept.contains(member)).map(|member| member.number).collect();
        let mut member_specs = model.member_specs(set, &from);
        for witness in (kept.len()..copies).map(|_| false).chain((copies == K_WITH_WITNESS).then_some(true)) {
            match self.target(set, &member_specs, witness) {
                Ok(target) => member_specs.push(MemberSpec { instance: target.number, witness }),
                Err(why) => return self.move_blocking_witness(set, &member_specs, why),
            }
        }
        self.begin(set, from, member_specs.split_off(kept.len()))
    }

    /// Moves the set's witness if it alone prevents placing a new copy together with `others`. Otherwise the set waits,
    /// for the reason `why`.
    pub(super) fn move_blocking_witness(&self, set: &ReplicaSet, others: &[MemberSpec], why: String) -> NextStep {
        let model = self.model;
        let Some(witness) = model.members(set).find(|member| member.witness) else { return NextStep::Wait(why) };
        let staying: Vec<MemberSpec> = others.iter().copied().filter(|member_spec| !member_spec.witness).collect();
        let places =
            model.staying().filter(|host| host.up).map(|host| MemberSpec { instance: host.number, witness: false });
        let witness_target = places.filter(|place| model.can_place(*place, &staying)).find_map(|place| {
            self.target(set, &[model.member_specs(set, &[witness.number]), vec![place]].concat(), true).ok()
        });
        let name = |element: &Element| model.instances[&element.instance].full_name();
        match (witness_target, model.copies(set).find(|copy| !copy.is_sound())) {
            (None, _) => NextStep::Wait(why),
            (Some(witness_target), None) => self.move_element(set, witness, witness_target),
            (Some(_), Some(away)) => NextStep::Wait(format!(
                "{why}; its witness on {} cannot be moved without the copy on {}, unless you set k to 1 and then back",
                name(witness),
                name(away)
            )),
        }
    }

    /// Moves a witness from a data instance, where it may block a copy, to an instance without data. No other step
    /// waits for this.
    pub(super) fn move_witness_off_data_instance(&self) -> Option<NextStep> {
        let model = self.model;
        let small = model.topology.balancing && model.staying().any(|instance| !instance.spec.data);
        let all = model.databases.values().filter(|_| small).flat_map(|database| self.members(database));
        all.filter(|(set, member)| {
            member.witness && model.instances[&member.instance].spec.data && self.blocker(set).is_none()
        })
        // The witness may just have been moved to unblock a copy.
        .filter(|(set, _)| !model.copies(set).any(|copy| model.is_leaving(copy.instance)))
        .filter_map(|(set, witness)| {
            let target = self.target(set, &model.member_specs(set, &[witness.number]), true).ok()?;
            (!target.spec.data).then(|| self.move_element(set, witness, target))
        })
        .find(|step| matches!(step, NextStep::Do(_)))
    }
}
