//! Queries on the topology: the declared topology, single points of failure, and the data left on an instance.

use std::collections::BTreeSet;

use crate::model::database::Element;
use crate::model::declared_topology::{DeclaredInstance, DeclaredTopology};
use crate::model::ids::InstanceNumber;
use crate::model::instance::{Instance, InstanceSpec};
use crate::model::lifecycle::{Status, Target};
use crate::model::state::Model;
use crate::model::topology::DesiredTopology;

impl Model {
    /// Describes the requested changes in one line.
    pub(crate) fn describe_topology_change(&self, desired: &DesiredTopology) -> String {
        let leaving = desired.leaving.iter().map(|number| format!("delete {}", self.instances[number].full_name()));
        let (was, is) = (&self.topology.hosts, desired.hosts.as_ref().unwrap_or(&self.topology.hosts));
        let changed: BTreeSet<_> = was.keys().chain(is.keys()).filter(|host| was.get(*host) != is.get(*host)).collect();
        let hosts = changed
            .into_iter()
            .map(|host| format!("{} host {host}", if is.contains_key(host) { "describe" } else { "delete" }));
        let parts: Vec<String> = hosts
            .chain(leaving)
            .chain(desired.expected.keys().map(|name| format!("create {name}")))
            .chain(desired.k.map(|k| format!("set k to {k}")))
            .collect();
        if parts.is_empty() { "no change".to_owned() } else { parts.join(", ") }
    }

    /// The elements of destroyed databases that an instance has not removed yet.
    pub(crate) fn leftover_elements(&self, instance: InstanceNumber) -> impl Iterator<Item = &Element> {
        let left = self
            .elements
            .values()
            .filter(move |element| element.instance == instance && element.status != Status::Destroyed);
        left.filter(|element| self.databases[&element.database].target == Target::Destroyed)
    }

    /// Whether nothing depends on an instance any more. A running instance must remove its files first.
    pub(crate) fn is_empty(&self, instance: &Instance) -> bool {
        let mut hosted = self.elements.values().filter(|element| element.instance == instance.number);
        let is_done_with = |element: &Element| {
            let is_settled = matches!(element.status, Status::Evicted | Status::Destroyed);
            element.is_removed() && self.set_of(element).is_none() && (is_settled || !instance.up)
        };
        !self.manages(instance) && hosted.all(is_done_with)
    }

    /// The layout of the grid after all applied changes and `draft` are complete.
    #[must_use]
    pub fn declared_topology(&self, draft: &DesiredTopology) -> DeclaredTopology {
        let declared = draft.hosts.as_ref().unwrap_or(&self.topology.hosts);
        let mut hosts = declared.clone();
        hosts.values_mut().for_each(|host| host.instances.clear());
        let staying = self.staying().filter(|instance| !draft.leaving.contains(&instance.number));
        let expected = self.topology.wanted.expected.values().chain(draft.expected.values());
        let all = expected.map(|spec| (spec, spec.management)).chain(staying.map(|it| (&it.spec, self.manages(it))));
        for (spec, management) in all {
            let said = declared.get(&spec.host).and_then(|host| host.instances.get(&spec.name));
            let host = hosts.entry(spec.host.clone()).or_default();
            host.instances.insert(
                spec.name.clone(),
                DeclaredInstance { data: spec.data, management, ..said.cloned().unwrap_or_default() },
            );
            host.data_space_group = host.data_space_group.or(spec.data_space_group);
            for (address, known) in
                [(&mut host.internal_address, &spec.peer_address), (&mut host.external_address, &spec.sql_address)]
            {
                if address.is_empty() {
                    without_port(known).clone_into(address);
                }
            }
        }
        DeclaredTopology { k: draft.k.or(self.topology.wanted.k).unwrap_or(self.k()), hosts }
    }

    /// The number of the current version. The draft has the next.
    #[must_use]
    pub fn current_version(&self) -> u64 {
        self.topology.versions.back().map_or(0, |version| version.number) + 1
    }

    /// Why the grid would not survive the loss of some host, or `None` if it would.
    pub(crate) fn single_point_of_failure(&self) -> Option<String> {
        let k = self.k() as usize;
        if k == 1 {
            return Some("with k = 1 every row is on one host only".to_owned());
        }
        let mut machines: Vec<&InstanceSpec> = Vec::new();
        for spec in self.staying().map(|instance| &instance.spec).filter(|spec| spec.data) {
            machines.extend((!machines.iter().any(|known| known.shares_machine(spec))).then_some(spec));
        }
        if machines.len() < k {
            return Some(format!(
                "{k} copies need as many hosts with data instances, and there would be {}",
                machines.len()
            ));
        }
        let all = self.management().count();
        self.management().find_map(|manager| {
            let beside = |other: &&crate::model::instance::Instance| {
                other.number == manager.number || other.spec.shares_machine(&manager.spec)
            };
            let lost = self.management().filter(beside).count();
            (2 * lost >= all)
                .then(|| format!("host {} would have {lost} of the {all} management instances", manager.spec.host))
        })
    }
}

fn without_port(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']))
}
