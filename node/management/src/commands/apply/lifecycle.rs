//! Creates, loads, opens, closes, unloads and destroys databases, and replaces their elements.

use quorate_levels::{FIRST_LEVEL, Feature};

use crate::commands::command::Reply;
use crate::commands::distribution::DistributionError;
use crate::commands::refusal::Refused;
use crate::commands::validation::check_name;
use crate::model::backup::Backups;
use crate::model::distribution::Distribution;
use crate::model::durability::{Durability, Phase};
use crate::model::layout::{default_layout, free_layout};
use crate::model::lifecycle::{Status, Target};
use crate::model::options::Options;
use crate::model::{
    Database, DatabaseNumber, DistributionMap, Element, ElementNumber, Instance, Millis, Model, ReplicaSet, SetId,
};

impl Model {
    pub(crate) fn create_database(
        &mut self,
        name: &str,
        replica_sets: Option<u32>,
        at: Millis,
    ) -> Result<Reply, Refused> {
        self.create_database_on(|_| true, name, replica_sets, at)
    }

    /// Defines a database with its copies on the instances that are `eligible`.
    pub(crate) fn create_database_on(
        &mut self,
        eligible: fn(&&Instance) -> bool,
        name: &str,
        replica_sets: Option<u32>,
        at: Millis,
    ) -> Result<Reply, Refused> {
        check_name("Database", name)?;
        if let Some(known) = self.database(name).filter(|known| !self.can_reuse_name(known)) {
            return Err(match known.target {
                Target::Destroyed => Refused::BeingDestroyed(name.to_owned()),
                _ => Refused::DatabaseExists(name.to_owned()),
            });
        }
        let k = self.k();
        let layout =
            default_layout(self.staying().filter(eligible), k, replica_sets).or_else(|missing| match self.level {
                FIRST_LEVEL => Err(missing),
                _ => free_layout(self.staying().filter(eligible), k, replica_sets),
            });
        let layout = layout.and_then(|layout| {
            let sets = layout.iter().enumerate();
            sets.map(|(index, set)| Ok((self.initial_members(&set.instances, index)?, set.preferred)))
                .collect::<Result<Vec<_>, _>>()
        });
        let layout = layout.map_err(|missing| Refused::NoPlace {
            name: name.to_owned(),
            why: missing.why,
            hint: missing.hint,
        })?;
        if let Some(old) = self.databases.values_mut().find(|old| old.name == name) {
            old.release_name();
        }
        let number = self.next.database;
        self.next.database += 1;
        let mut sets = Vec::with_capacity(layout.len());
        for (index, (member_specs, preferred)) in layout.iter().enumerate() {
            let id = index as SetId + 1;
            let members: Vec<ElementNumber> =
                member_specs.iter().map(|member_spec| self.new_element(number, id, *member_spec, true, at)).collect();
            sets.push(ReplicaSet { id, preferred_leader: members[*preferred], members, moving: None });
        }
        let ids: Vec<SetId> = sets.iter().map(|set| set.id).collect();
        let plural = if sets.len() == 1 { "" } else { "s" };
        let text = format!("database {name} defined with {} replica set{plural}", sets.len());
        self.databases.insert(
            number,
            Database {
                number,
                name: name.to_owned(),
                target: Target::Loaded,
                force: false,
                sets,
                map: DistributionMap::first(&ids),
                distribution: Distribution::default(),
                backups: Backups::default(),
                durability: Durability::default(),
                isolation: None,
                options: Options::default(),
                request: None,
                creation: None,
                created_ms: at,
                disconnect: None,
            },
        );
        self.version += 1;
        Ok(self.changed(at, text))
    }

    /// Whether all remaining elements of a destroyed database are on instances that are down. Binaries of the first
    /// feature level keep its name reserved.
    fn can_reuse_name(&self, database: &Database) -> bool {
        let mut left = self.elements_of(database.number).filter(|element| element.status != Status::Destroyed);
        self.level > FIRST_LEVEL
            && database.target == Target::Destroyed
            && left.all(|element| !self.instances[&element.instance].up)
    }

    pub(super) fn create_elements(&mut self, name: &str, instance: &str, at: Millis) -> Result<Reply, Refused> {
        let database = self.existing_database(name)?.number;
        let instance = self.named_instance(instance)?;
        let here: Vec<&Element> =
            self.elements_of(database).filter(|element| element.instance == instance.number).collect();
        let full_name = instance.full_name();
        let Some(first) = here.first() else {
            return Err(Refused::NoElement { name: name.to_owned(), instance: full_name });
        };
        // Elements are created when their instance is added to the map, so only the old records need to be dropped.
        if here.iter().all(|element| element.is_cleared_from(database)) {
            let instance = instance.number;
            self.elements.retain(|_, element| element.instance != instance || element.database != database);
            return Ok(self.changed(at, format!("database {name} may be distributed to {full_name} again")));
        }
        let failed: Vec<ElementNumber> = here
            .iter()
            .filter(|element| element.status == Status::CreateFailed)
            .map(|element| element.number)
            .collect();
        if failed.is_empty() {
            return Err(Refused::NothingToCreate {
                name: name.to_owned(),
                element: first.number,
                instance: full_name,
                status: first.status.as_str().to_owned(),
            });
        }
        self.retry_elements(&failed);
        Ok(self.changed(at, format!("retrying the creation of database {name} on {full_name}")))
    }

    pub(super) fn load(&mut self, name: &str, instance: Option<&str>, at: Millis) -> Result<Reply, Refused> {
        let database = self.existing_database(name)?.number;
        let only = instance.map(|instance| self.named_instance(instance)).transpose()?.map(|instance| instance.number);
        let failed: Vec<ElementNumber> = self
            .elements_of(database)
            .filter(|element| only.is_none_or(|only| element.instance == only))
            .filter(|element| matches!(element.status, Status::LoadFailed | Status::WaitingForSeed))
            .map(|element| element.number)
            .collect();
        let unloaded = self.databases[&database].target == Target::Unloaded;
        if unloaded && only.is_some() {
            return Err(Refused::NotLoaded(name.to_owned()));
        }
        if !unloaded && failed.is_empty() {
            return Ok(self.unchanged());
        }
        if unloaded {
            self.set_target(database, Target::Loaded);
        }
        self.retry_elements(&failed);
        if unloaded && self.needs_epoch_rollback(&self.databases[&database]) {
            self.enter_phase(database, Phase::RollingBack);
            return Ok(self.changed(at, format!("database {name} is to be loaded as of its last epoch")));
        }
        Ok(self.changed(at, format!("database {name} is to be loaded")))
    }

    pub(super) fn open(&mut self, name: &str, at: Millis) -> Result<Reply, Refused> {
        let database = self.existing_database(name)?;
        database.check_complete()?;
        let (number, target) = (database.number, database.target);
        let failed = self.in_status(number, Status::OpenFailed);
        match target {
            Target::Unloaded | Target::Destroyed => return Err(Refused::NotLoaded(name.to_owned())),
            Target::Open if failed.is_empty() => return Err(Refused::AlreadyOpen(name.to_owned())),
            Target::Open => {}
            Target::Loaded => self.set_target(number, Target::Open),
        }
        self.retry_elements(&failed);
        Ok(self.changed(at, format!("database {name} is to be opened")))
    }

    pub(super) fn close(&mut self, name: &str, at: Millis) -> Result<Reply, Refused> {
        let database = self.existing_database(name)?;
        let (number, target) = (database.number, database.target);
        let failed = self.in_status(number, Status::CloseFailed);
        if target != Target::Open && failed.is_empty() {
            return Err(Refused::AlreadyClosed(name.to_owned()));
        }
        if target == Target::Open {
            self.set_target(number, Target::Loaded);
        }
        self.retry_elements(&failed);
        Ok(self.changed(at, format!("database {name} is to be closed")))
    }

    pub(super) fn unload(&mut self, name: &str, force: bool, at: Millis) -> Result<Reply, Refused> {
        let database = self.existing_database(name)?;
        let (number, target) = (database.number, database.target);
        if target == Target::Unloaded && database.force >= force {
            return Ok(self.unchanged());
        }
        if target == Target::Open && !force {
            return Err(Refused::StillOpen(name.to_owned()));
        }
        let closing = self
            .elements_of(number)
            .filter(|element| matches!(element.status, Status::Closing | Status::CloseFailed | Status::Opened))
            .count();
        if closing > 0 && !force {
            return Err(Refused::StillClosing { name: name.to_owned(), elements: closing });
        }
        self.set_target(number, Target::Unloaded);
        self.databases.get_mut(&number).expect("it was found above").force = force;
        Ok(self.changed(at, format!("database {name} is to be unloaded")))
    }

    pub(super) fn destroy(&mut self, name: &str, at: Millis) -> Result<Reply, Refused> {
        let database = self.database(name).ok_or_else(|| Refused::NoDatabase(name.to_owned()))?;
        let (number, target) = (database.number, database.target);
        let repeated = self.in_status(number, Status::DestroyFailed);
        if target == Target::Destroyed && repeated.is_empty() {
            return Ok(self.unchanged());
        }
        if !matches!(target, Target::Unloaded | Target::Destroyed) {
            return Err(Refused::StillLoaded(name.to_owned()));
        }
        let busy = |status: Status| status.is_loaded() || matches!(status, Status::Loading | Status::Unloading);
        let elements = self.elements_of(number).filter(|element| busy(element.status)).count();
        if elements > 0 {
            return Err(Refused::StillUnloading { name: name.to_owned(), elements });
        }
        self.set_target(number, Target::Destroyed);
        self.retry_elements(&repeated);
        Ok(self.changed(at, format!("database {name} is to be destroyed")))
    }

    /// Destroys a database's elements on one instance that are outside the map, and retries failed attempts.
    pub(super) fn destroy_elements(&mut self, name: &str, instance: &str, at: Millis) -> Result<Reply, Refused> {
        let database = self.existing_database(name)?.number;
        let instance = self.named_instance(instance)?;
        let full_name = instance.full_name();
        let here: Vec<&Element> =
            self.elements_of(database).filter(|element| element.instance == instance.number).collect();
        let outside: Vec<(ElementNumber, Status)> = here
            .iter()
            .filter(|element| self.set_of(element).is_none())
            .map(|element| (element.number, element.status))
            .collect();
        match (here.first(), outside.is_empty()) {
            (None, _) => return Err(Refused::NoElement { name: name.to_owned(), instance: full_name }),
            (Some(first), true) => {
                let element = first.number;
                return Err(Refused::InMap { name: name.to_owned(), element, instance: full_name });
            }
            (Some(_), false) => {}
        }
        if here.iter().any(|new| new.seed.is_some() && !new.status.is_loaded() && self.set_of(new).is_some()) {
            return Err(DistributionError::Seed(name.to_owned(), full_name).into());
        }
        let failed = outside.iter().filter(|(_, status)| *status == Status::DestroyFailed);
        let failed: Vec<ElementNumber> = failed.map(|(element, _)| *element).collect();
        let evicted: Vec<ElementNumber> =
            outside.iter().filter(|(_, status)| status.is_evicted()).map(|(element, _)| *element).collect();
        if failed.is_empty() && evicted.is_empty() {
            return Ok(self.unchanged());
        }
        self.retry_elements(&failed);
        let reply = self.changed(at, format!("elements of database {name} on {full_name} are to be destroyed"));
        for element in evicted {
            // Its instance unloads it first, if it has not yet.
            for status in [Status::Evicted, Status::Destroying] {
                if self.elements[&element].status != status {
                    self.set_status(element, status, at, "").expect("an evicted element may be destroyed");
                }
            }
        }
        Ok(reply)
    }

    pub(super) fn replace(&mut self, number: ElementNumber, message: &str, at: Millis) -> Result<Reply, Refused> {
        let old = self.elements.get(&number).ok_or(Refused::NoElementNumber(number))?;
        if old.replaced_by.is_some() || self.is_moving(old) {
            return Ok(self.unchanged());
        }
        if !matches!(old.status, Status::LoadFailed | Status::WaitingForSeed) || self.set_of(old).is_none() {
            return Err(Refused::Forbidden {
                element: number,
                from: old.status.as_str().to_owned(),
                to: Status::Destroying.as_str().to_owned(),
            });
        }
        let (database, set, member_spec) = (old.database, old.set, old.member_spec());
        let new = self.new_element(database, set, member_spec, false, at);
        self.elements.get_mut(&new).expect("it was just made").is_joining =
            self.level >= Feature::TopologyChanges.level();
        let database = self.databases.get_mut(&database).expect("elements belong to databases");
        let set = database.sets.iter_mut().find(|known| known.id == set).expect("the element is in a set");
        set.substitute(number, new);
        self.version += 1;
        self.elements.get_mut(&number).expect("it was found above").replaced_by = Some(new);
        let reply = self.changed(at, format!("element {number} is replaced by element {new}: {message}"));
        self.set_status(number, Status::Destroying, at, message)?;
        Ok(reply)
    }

    pub(super) fn prefer_leader(&mut self, number: ElementNumber, at: Millis) -> Result<Reply, Refused> {
        let element = self.elements.get(&number).ok_or(Refused::NoElementNumber(number))?;
        let (database, set) = (element.database, element.set);
        if self.set_of(element).is_none() || element.witness {
            return Err(Refused::NoElementNumber(number));
        }
        let database = self.databases.get_mut(&database).expect("elements belong to databases");
        let set = database.sets.iter_mut().find(|known| known.id == set).expect("the element is in a set");
        let pins = self.level >= Feature::TopologyChanges.level() && self.topology.pinned.insert(number);
        if set.preferred_leader == number && !pins {
            return Ok(self.unchanged());
        }
        set.preferred_leader = number;
        self.version += 1;
        Ok(self.changed(at, format!("element {number} is to lead its replica set")))
    }

    fn in_status(&self, database: DatabaseNumber, status: Status) -> Vec<ElementNumber> {
        self.elements_of(database).filter(|element| element.status == status).map(|element| element.number).collect()
    }

    fn set_target(&mut self, database: DatabaseNumber, target: Target) {
        let database = self.databases.get_mut(&database).expect("the caller found it");
        database.target = target;
        database.force = false;
    }

    /// Makes instances retry the failed steps of these elements.
    pub(super) fn retry_elements(&mut self, elements: &[ElementNumber]) {
        for number in elements {
            self.elements.get_mut(number).expect("the caller found it").attempt += 1;
        }
    }
}
