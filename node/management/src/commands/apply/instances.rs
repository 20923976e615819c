//! Creates the grid, registers instances and finalizes upgrades.

use quorate_levels::{Feature, FeatureLevel};

use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::commands::validation::{check_grid, check_name, require_level};
use crate::model::database::K_WITH_WITNESS;
use crate::model::{Grid, INSTANCES_MAX, Instance, InstanceNumber, InstanceSpec, Millis, Model};

impl Model {
    pub(crate) fn finalize_upgrade(&mut self, level: FeatureLevel, at: Millis) -> Reply {
        if level <= self.level {
            return self.unchanged();
        }
        self.level = level;
        self.changed(at, format!("the upgrade to feature level {level} was finalized"))
    }

    pub(super) fn create_grid(
        &mut self,
        grid: Grid,
        instances: &[InstanceSpec],
        level: FeatureLevel,
    ) -> Result<Reply, Refused> {
        if let Some(known) = &self.grid {
            return Err(Refused::GridExists(known.name.clone()));
        }
        check_grid(&grid.name, grid.k)?;
        if grid.k as usize == K_WITH_WITNESS {
            require_level("k = 2", Feature::TopologyChanges.level(), level)?;
        }
        let at = grid.created_ms;
        // Work on a copy, so that a refusal halfway changes nothing.
        let mut next = self.clone();
        let text = format!("grid {} created with k = {}", grid.name, grid.k);
        next.grid = Some(grid);
        next.level = level;
        next.has_auto_placement = level >= Feature::HomePlacement.level();
        if level >= Feature::GridOptions.level() {
            next.options = crate::model::grid_options::GridOptions::OF_NEW_GRID;
        }
        next.version += 1;
        next.changed(at, text);
        for spec in instances {
            next.register(spec, at)?;
        }
        *self = next;
        Ok(Reply::Changed { sequence: self.sequence })
    }

    /// Admits an instance to an existing grid. Whatever its roles, only an operator can make it a manager.
    pub(super) fn admit(&mut self, spec: &InstanceSpec, at: Millis) -> Result<Reply, Refused> {
        if self.level < Feature::TopologyChanges.level() {
            return self.register(spec, at);
        }
        // Work on a copy, so that a refusal halfway changes nothing.
        let mut next = Self { memberships: Some(self.memberships()), ..self.clone() };
        next.release_name_and_address(spec)?;
        let reply = next.register(spec, at)?;
        let is_expected = self.topology.wanted.expected.contains_key(&format!("{}.{}", spec.host, spec.name));
        if next.instances.len() > self.instances.len() && !is_expected {
            next.archive_version(self.declared_topology(&Default::default()), at);
        }
        *self = next;
        Ok(reply)
    }

    fn register(&mut self, spec: &InstanceSpec, at: Millis) -> Result<Reply, Refused> {
        // The instances for a higher k join before k is raised.
        let k = self.k().max(self.topology.wanted.k.max(self.topology.draft.k).unwrap_or(0));
        check_name("Host", &spec.host)?;
        check_name("Instance", &spec.name)?;
        let known =
            self.instances.values().find(|instance| instance.spec.host == spec.host && instance.spec.name == spec.name);
        if let Some(known) = known {
            return self.register_again(known.number, spec, at);
        }
        let name = format!("{}.{}", spec.host, spec.name);
        let unfit = |why: String| Err(Refused::UnfitInstance { name: name.clone(), why });
        if let Some(other) = self.instances.values().find(|instance| instance.spec.identity == spec.identity) {
            return unfit(format!("its data directory belongs to {}", other.full_name()));
        }
        if !spec.data && !spec.management {
            return unfit("it has neither the data nor the management role".to_owned());
        }
        if self.next.instance > INSTANCES_MAX {
            return unfit(format!("a grid has at most {INSTANCES_MAX} instances"));
        }
        let group = match (spec.data, spec.data_space_group) {
            (false, _) => 0,
            (true, None) => self.group_for(spec, k),
            (true, Some(asked)) if (1..=k).contains(&asked) => asked,
            // A group left over from a higher k. Its instances must remain replaceable.
            (true, Some(asked)) if asked > k && self.instances.values().any(|known| known.group == asked) => asked,
            // In a single-host grid, every instance counts as a separate machine, and they fill the groups round-robin.
            (true, Some(asked)) if spec.single_host && asked > k => (asked - 1) % k + 1,
            (true, Some(asked)) => return unfit(format!("data_space_group must be from 1 to k = {k}, not {asked}")),
        };
        let number = self.next.instance;
        self.next.instance += 1;
        self.version += 1;
        self.instances.insert(
            number,
            Instance {
                number,
                spec: spec.clone(),
                group,
                incarnation: 0,
                start: None,
                up: false,
                since_ms: at,
                message: "not started yet".to_owned(),
                is_low_on_disk: false,
                supervisor: None,
            },
        );
        self.changed(at, format!("instance {name} joined as number {number}"));
        Ok(Reply::Registered { instance: number, data_space_group: group })
    }

    fn register_again(&mut self, number: InstanceNumber, spec: &InstanceSpec, at: Millis) -> Result<Reply, Refused> {
        let instance = self.instances.get_mut(&number).expect("the caller found it");
        let name = instance.full_name();
        if instance.spec.identity != spec.identity {
            return Err(Refused::ForeignInstance(name));
        }
        if (instance.spec.data, instance.spec.management) != (spec.data, spec.management) {
            let why = "its roles cannot be changed".to_owned();
            return Err(Refused::UnfitInstance { name, why });
        }
        let reply = Reply::Registered { instance: number, data_space_group: instance.group };
        if instance.spec != *spec {
            instance.spec = spec.clone();
            self.version += 1;
            self.changed(at, format!("instance {name} has a new configuration"));
        }
        Ok(reply)
    }
}
