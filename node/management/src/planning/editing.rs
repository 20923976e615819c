//! Edits of the draft topology by the commands for hosts, installations and whole models.
//!
//! All are idempotent: creating an identical entry succeeds, and so does deleting a recently deleted one.

use quorate_proto::admin as pb;
use uuid::Uuid;

use crate::commands::Refused;
use crate::model::declared_topology::{DeclaredInstance, DeclaredTopology, Host};
use crate::model::topology::DesiredTopology;
use crate::model::{InstanceSpec, Model};

/// A draft that is being edited, and the messages that describe the edits.
pub(crate) struct Editor<'a> {
    pub model: &'a Model,
    pub draft: DesiredTopology,
    pub messages: Vec<String>,
}

fn refused<T>(why: String) -> Result<T, Refused> {
    Err(Refused::Model(why))
}

impl Editor<'_> {
    fn latest(&self) -> DeclaredTopology {
        self.model.declared_topology(&self.draft)
    }

    fn host(&self, name: &str) -> Result<Host, Refused> {
        self.latest().hosts.remove(name).ok_or_else(|| Refused::Model(format!("it has no host {name}")))
    }

    fn declared(&mut self, host: &str) -> &mut Host {
        self.draft.hosts.get_or_insert_with(|| self.model.topology.hosts.clone()).entry(host.to_owned()).or_default()
    }

    /// Whether a retained version has a host with this name that satisfies `is`.
    fn had_host(&self, host: &str, is: impl Fn(&Host) -> bool) -> bool {
        let current = self.model.declared_topology(&DesiredTopology::default());
        let kept = self.model.topology.versions.iter().map(|version| &version.topology);
        kept.chain([&current]).filter_map(|declared| declared.hosts.get(host)).any(is)
    }

    /// Returns the draft, which is empty if it changes nothing.
    pub(crate) fn finish(mut self) -> (DesiredTopology, Vec<String>) {
        if self.draft
            == (DesiredTopology { hosts: Some(self.model.topology.hosts.clone()), ..DesiredTopology::default() })
        {
            self.draft.hosts = None;
        }
        (self.draft, self.messages)
    }

    pub(crate) fn create_host(&mut self, request: &pb::NewHost) -> Result<(), Refused> {
        let like = request.like.as_deref().map(|like| self.host(like)).transpose()?.unwrap_or_default();
        let internal_address = request.internal_address.clone().unwrap_or_else(|| request.name.clone());
        let host = Host {
            external_address: request.external_address.clone().unwrap_or_else(|| internal_address.clone()),
            internal_address,
            data_space_group: request.data_space_group.or(like.data_space_group).filter(|group| *group != 0),
            comment: request.comment.clone().unwrap_or(like.comment),
            ..Host::default()
        };
        match self.host(&request.name).map(|known| Host { installations: [].into(), instances: [].into(), ..known }) {
            Ok(known) if known == host => {}
            Ok(_) => return refused(format!("host {} already exists", request.name)),
            Err(_) => *self.declared(&request.name) = host,
        }
        self.messages.push(format!("Host {} created in Model", request.name));
        if request.cascade {
            for (name, location) in like.installations {
                self.messages.push(format!("Installation {name} created in Model"));
                self.declared(&request.name).installations.insert(name, location);
            }
            for (name, placed) in like.instances {
                self.messages.push(format!("Instance {name} created in Model"));
                if !self.host(&request.name)?.instances.contains_key(&name) {
                    self.expect_instance(&request.name, &name, placed);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn delete_host(&mut self, name: &str, cascade: bool) -> Result<(), Refused> {
        let host = match self.host(name) {
            Err(_) if self.had_host(name, |_| true) => Host::default(),
            host => host?,
        };
        let mut parts = host
            .instances
            .keys()
            .map(|it| ("instance", it))
            .chain(host.installations.keys().map(|it| ("installation", it)));
        if let Some((kind, part)) = parts.next().filter(|_| !cascade) {
            return refused(format!("host {name} still has {kind} {part}; delete that first, or pass -cascade"));
        }
        for instance in host.instances.keys() {
            self.delete_instance(name, instance)?;
        }
        self.messages
            .extend(host.installations.keys().map(|it| format!("Installation {it} on Host {name} deleted from Model")));
        self.draft.hosts.get_or_insert_with(|| self.model.topology.hosts.clone()).remove(name);
        self.messages.push(format!("Host {name} deleted from Model"));
        Ok(())
    }

    pub(crate) fn create_installation(&mut self, request: &pb::Installation) -> Result<(), Refused> {
        let pb::Installation { host, name, location } = request;
        if self.host(host)?.installations.get(name).is_some_and(|known| known != location) {
            return refused(format!("host {host} already has an installation {name}"));
        }
        self.declared(host).installations.insert(name.clone(), location.clone());
        self.messages.push(format!("Installation {name} on Host {host} created in Model"));
        Ok(())
    }

    pub(crate) fn delete_installation(&mut self, request: &pb::Installation) -> Result<(), Refused> {
        let pb::Installation { host, name, .. } = request;
        let (known, has) = (self.host(host)?, |known: &Host| known.installations.contains_key(name));
        if !has(&known) && !self.had_host(host, has) {
            return refused(format!("host {host} has no installation {name}"));
        }
        if let Some((user, _)) = known.instances.iter().find(|(_, placed)| placed.installation == *name) {
            return refused(format!("instance {host}.{user} uses installation {name}; delete the instance first"));
        }
        let declared = self.declared(host);
        declared.installations.remove(name);
        declared.instances.retain(|_, placed| placed.installation != *name);
        self.messages.push(format!("Installation {name} on Host {host} deleted from Model"));
        Ok(())
    }

    /// Records the location of an instance that was just added to the draft, and gives it the group of its host.
    pub(crate) fn place(&mut self, spec: &mut InstanceSpec, request: &pb::Newcomer) {
        let declared = self.draft.hosts.as_ref().unwrap_or(&self.model.topology.hosts).get(&spec.host);
        spec.data_space_group = spec.data_space_group.or(declared.and_then(|host| host.data_space_group));
        let only =
            declared.filter(|host| host.installations.len() == 1).and_then(|host| host.installations.keys().next());
        let installation = request.installation.as_ref().or(only).cloned().unwrap_or_default();
        let placed = DeclaredInstance {
            location: request.location.clone().unwrap_or_default(),
            installation,
            ..DeclaredInstance::default()
        };
        if placed != DeclaredInstance::default() {
            self.declared(&spec.host).instances.insert(spec.name.clone(), placed);
        }
    }

    fn expect_instance(&mut self, host: &str, name: &str, placed: DeclaredInstance) {
        let spec = InstanceSpec {
            host: host.to_owned(),
            name: name.to_owned(),
            identity: Uuid::nil(),
            sql_address: String::new(),
            peer_address: String::new(),
            data_space_group: self.declared(host).data_space_group.filter(|_| placed.data),
            data: placed.data,
            management: placed.management,
            single_host: self.model.instances.values().any(|known| known.spec.host == host && known.spec.single_host),
        };
        self.declared(host).instances.insert(name.to_owned(), placed);
        self.draft.expected.insert(format!("{host}.{name}"), spec);
    }

    /// Deletes an instance of the latest version.
    pub(crate) fn delete_instance(&mut self, host: &str, name: &str) -> Result<(), Refused> {
        let full_name = format!("{host}.{name}");
        let was_drafted = self.draft.expected.remove(&full_name).is_some();
        match self.model.staying().find(|known| known.full_name() == full_name) {
            Some(known) => drop(self.draft.leaving.insert(known.number)),
            None if was_drafted => {}
            None => {
                return refused(format!(
                    "instance {full_name} is already expected to join; to cancel that: quorate-admin gridBalance \
                     -cancel"
                ));
            }
        }
        self.messages.push(format!("Instance {name} on Host {host} deleted from Model"));
        Ok(())
    }

    /// Sets the draft to the difference between the current version and this one.
    pub(crate) fn import(&mut self, json: &str) -> Result<(), Refused> {
        let wanted: DeclaredTopology = serde_json::from_str(json)
            .or_else(|error| refused(format!("the file is not in the format that modelExport writes: {error}")))?;
        self.draft = DesiredTopology::default();
        let current = self.latest();
        if wanted == current {
            return Ok(());
        }
        self.draft.k = Some(wanted.k).filter(|k| *k != current.k);
        self.messages.extend(self.draft.k.map(|k| format!("K set to {k} in Model")));
        self.draft.hosts = Some(wanted.hosts.clone());
        let find = |of: &'_ DeclaredTopology, host: &str, name: &str| of.hosts.get(host)?.instances.get(name).cloned();
        for (host, known) in &current.hosts {
            for name in known.instances.keys().filter(|name| find(&wanted, host, name).is_none()) {
                self.delete_instance(host, name)?;
            }
            self.messages.extend((!wanted.hosts.contains_key(host)).then(|| format!("Host {host} deleted from Model")));
        }
        for (host, declared) in &wanted.hosts {
            self.messages.extend((!current.hosts.contains_key(host)).then(|| format!("Host {host} created in Model")));
            for (name, placed) in &declared.instances {
                match find(&current, host, name) {
                    Some(known) if (known.data, known.management) == (placed.data, placed.management) => {}
                    Some(_) => {
                        return refused(format!(
                            "the roles of instance {host}.{name} differ from the current ones; use mgmtStandbyStart \
                             and mgmtStandbyStop to change the management instances"
                        ));
                    }
                    None if !placed.data && !placed.management => {
                        return refused(format!("instance {host}.{name} has no role"));
                    }
                    None => {
                        self.expect_instance(host, name, placed.clone());
                        self.messages.push(format!("Instance {name} on Host {host} created in Model"));
                    }
                }
            }
        }
        Ok(())
    }
}
