//! The shape of replica sets: k copies, and with k = 2 a witness, so that the voters are always one, three or five.
//!
//! While k changes, sets differ. The grid keeps its old k, which new databases get too, until all sets have the new one.

use super::moves::Post;
use crate::layout::NoLayout;
use crate::lifecycle::Target;
use crate::model::{Instance, InstanceNumber, Model, ReplicaSet};

/// The number of copies that needs a witness.
pub(crate) const WITNESSED: usize = 2;

impl Model {
    /// Copies of every row; 0 without a grid.
    pub(crate) fn k(&self) -> u32 {
        self.grid.as_ref().map_or(0, |grid| grid.k)
    }

    /// How many copies a set is to have next, if not those that it has. The way from and to five leads through three, which frees an instance for or
    /// from a witness.
    pub(super) fn next_shape(&self, set: &ReplicaSet) -> Option<usize> {
        let (has, k) = (self.copies(set).count(), self.topology.wanted.k? as usize);
        let database = &self.databases[&self.elements[&set.preferred_leader].database];
        (has != k && database.target != Target::Destroyed).then_some(if has != 3 && has.max(k) == 5 { 3 } else { k })
    }

    /// The members of the `index`th set of a new database, whose copies are on these instances. Witnesses are dealt out in turn, to instances without
    /// data if there are any.
    pub(crate) fn first_posts(&self, copies: &[InstanceNumber], index: usize) -> Result<Vec<Post>, NoLayout> {
        let mut posts: Vec<Post> = copies.iter().map(|&instance| Post { instance, witness: false }).collect();
        if copies.len() == WITNESSED {
            let post = |host: &Instance| Post { instance: host.number, witness: true };
            let (large, small): (Vec<_>, Vec<_>) =
                self.staying().filter(|host| self.suits(post(host), &posts)).partition(|host| host.spec.data);
            let hosts = if small.is_empty() { large } else { small };
            let host = hosts.iter().cycle().nth(index).ok_or_else(|| NoLayout {
                why: "k = 2 needs an instance on a third host, for the witnesses".to_owned(),
                hint: "Start one (with roles = [\"management\"] if it should store no rows), and repeat the command"
                    .to_owned(),
            })?;
            posts.push(post(host));
        }
        Ok(posts)
    }

    /// Makes the wanted k that of the grid if all sets have it, and deals out the data space groups that were the grid's choice anew.
    pub(super) fn settle_k(&mut self) -> Option<String> {
        let mut sets = self.databases.values().flat_map(|database| &database.sets);
        if sets.any(|set| set.moving.is_some() || self.next_shape(set).is_some()) {
            return None;
        }
        let k = self.topology.wanted.k.take()?;
        self.grid.as_mut()?.k = k;
        let (free, told) = std::mem::take(&mut self.instances)
            .into_iter()
            .partition(|(_, instance)| instance.spec.data && instance.spec.data_space_group.is_none());
        self.instances = told;
        for (number, instance) in free {
            let group = self.group_for(&instance.spec, k);
            self.instances.insert(number, Instance { group, ..instance });
        }
        for copy in self.elements.values_mut().filter(|element| !element.witness) {
            copy.group = self.instances[&copy.instance].group;
        }
        Some(format!("all replica sets have k = {k}"))
    }
}
