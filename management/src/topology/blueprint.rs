//! What a grid should look like, as operators write it down: hosts, their installations and their instances; and the versions that it has had.
//!
//! Which instances there are is never stored here: it follows from those that have joined, are expected or are leaving, so the two cannot differ. Stored
//! is only what operators have said besides, in [`Topology::hosts`](super::Topology::hosts).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Wishes;
use crate::apply::check_name;
use crate::command::Refused;
use crate::model::{InstanceSpec, Millis, Model};

/// Versions that are kept beside the current one.
const VERSIONS_KEPT: usize = 10;
/// Bounds of what is declared: every instance is sent all of it with each change of the grid.
const TEXT_BYTES_MAX: usize = 1024;
const HOSTS_BYTES_MAX: usize = 256 << 10;

/// By name.
pub type Hosts = BTreeMap<String, Host>;

/// A machine. What is empty was not said.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Host {
    /// Where the other instances reach it.
    pub internal_address: String,
    /// Where clients do.
    pub external_address: String,
    /// That of the instances which are created on it.
    pub data_space_group: Option<u32>,
    /// For people.
    pub comment: String,
    /// The directories of the programs, by name.
    pub installations: BTreeMap<String, String>,
    /// By name.
    pub instances: BTreeMap<String, Placed>,
}

/// An instance on its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Placed {
    /// It holds elements.
    pub data: bool,
    /// It manages.
    pub management: bool,
    /// Its data directory.
    pub location: String,
    /// Which it is run from.
    pub installation: String,
}

/// A whole grid; as JSON, what `modelExport` writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Blueprint {
    /// Copies of every row.
    pub k: u32,
    /// See [`Host`].
    pub hosts: Hosts,
}

/// One that was current.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// From 1.
    pub number: u64,
    /// Until when.
    pub until_ms: Millis,
    /// What it was.
    pub blueprint: Blueprint,
}

pub(super) fn check_hosts(hosts: &Hosts) -> Result<(), Refused> {
    for (name, host) in hosts {
        check_name("Host", name)?;
        host.installations.keys().try_for_each(|name| check_name("Installation", name))?;
        host.instances.keys().try_for_each(|name| check_name("Instance", name))?;
        let texts = [&host.internal_address, &host.external_address, &host.comment].into_iter();
        let mut texts = texts.chain(host.installations.values()).chain(host.instances.values().map(|it| &it.location));
        if texts.any(|text| text.len() > TEXT_BYTES_MAX || text.contains(char::is_control)) {
            return Err(Refused::Model(format!(
                "each setting of host {name} must be one line of at most {TEXT_BYTES_MAX} bytes"
            )));
        }
        let is_missing = |placed: &&Placed| {
            !placed.installation.is_empty() && !host.installations.contains_key(&placed.installation)
        };
        if let Some(placed) = host.instances.values().find(is_missing) {
            return Err(Refused::Model(format!("host {name} has no installation {:?}", placed.installation)));
        }
    }
    match serde_json::to_vec(hosts) {
        Ok(bytes) if bytes.len() <= HOSTS_BYTES_MAX => Ok(()),
        _ => Err(Refused::Model(format!("it would be larger than {} KiB", HOSTS_BYTES_MAX >> 10))),
    }
}

fn without_port(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']))
}

impl Model {
    /// What the grid is to look like once all that was applied is done, and `draft` too.
    #[must_use]
    pub fn blueprint(&self, draft: &Wishes) -> Blueprint {
        let declared = draft.hosts.as_ref().unwrap_or(&self.topology.hosts);
        let mut hosts = declared.clone();
        hosts.values_mut().for_each(|host| host.instances.clear());
        let staying = self.staying().filter(|instance| !draft.leaving.contains(&instance.number));
        let expected = self.topology.wanted.expected.values().chain(draft.expected.values());
        let all = expected.map(|spec| (spec, spec.management)).chain(staying.map(|it| (&it.spec, self.manages(it))));
        for (spec, management) in all {
            let said = declared.get(&spec.host).and_then(|host| host.instances.get(&spec.name));
            let host = hosts.entry(spec.host.clone()).or_default();
            host.instances
                .insert(spec.name.clone(), Placed { data: spec.data, management, ..said.cloned().unwrap_or_default() });
            host.data_space_group = host.data_space_group.or(spec.data_space_group);
            for (address, known) in
                [(&mut host.internal_address, &spec.peer_address), (&mut host.external_address, &spec.sql_address)]
            {
                if address.is_empty() {
                    without_port(known).clone_into(address);
                }
            }
        }
        Blueprint { k: draft.k.or(self.topology.wanted.k).unwrap_or(self.k()), hosts }
    }

    /// The number of the current version. The draft has the next.
    #[must_use]
    pub fn current_version(&self) -> u64 {
        self.topology.versions.back().map_or(0, |version| version.number) + 1
    }

    /// Begins a new version after one that was so until now.
    pub(crate) fn supersede(&mut self, blueprint: Blueprint, at: Millis) {
        let version = Version { number: self.current_version(), until_ms: at, blueprint };
        self.topology.versions.push_back(version);
        if self.topology.versions.len() > VERSIONS_KEPT {
            self.topology.versions.pop_front();
        }
    }

    /// Why the grid would not go on after the loss of some host, if it would not.
    pub(crate) fn frailty(&self) -> Option<String> {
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
            let beside =
                |other: &&crate::Instance| other.number == manager.number || other.spec.shares_machine(&manager.spec);
            let lost = self.management().filter(beside).count();
            (2 * lost >= all)
                .then(|| format!("host {} would have {lost} of the {all} management instances", manager.spec.host))
        })
    }
}
