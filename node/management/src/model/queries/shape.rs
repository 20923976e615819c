//! The shape of replica sets: k copies, and with k = 2 a witness, so that the voters are always one, three or five.
//!
//! While k changes, sets differ. The grid keeps its old k, which new databases get too, until all sets have the new
//! one.

use crate::model::database::{K_WITH_WITNESS, ReplicaSet};
use crate::model::ids::InstanceNumber;
use crate::model::instance::Instance;
use crate::model::layout::LayoutError;
use crate::model::lifecycle::Target;
use crate::model::moves::MemberSpec;
use crate::model::state::Model;

impl Model {
    /// The number of copies that a set is to have next, if it must change. A change from or to five passes through
    /// three, which frees an instance for or from a witness.
    pub(crate) fn next_shape(&self, set: &ReplicaSet) -> Option<usize> {
        let (has, k) = (self.copies(set).count(), self.topology.wanted.k? as usize);
        let database = &self.databases[&self.elements[&set.preferred_leader].database];
        (has != k && database.target != Target::Destroyed).then_some(if has != 3 && has.max(k) == 5 { 3 } else { k })
    }

    /// The members of the `index`th set of a new database, whose copies are on these instances. Witnesses are assigned
    /// round-robin, to instances without data if there are any.
    pub(crate) fn initial_members(
        &self,
        copies: &[InstanceNumber],
        index: usize,
    ) -> Result<Vec<MemberSpec>, LayoutError> {
        let mut member_specs: Vec<MemberSpec> =
            copies.iter().map(|&instance| MemberSpec { instance, witness: false }).collect();
        if copies.len() == K_WITH_WITNESS {
            let member_spec = |host: &Instance| MemberSpec { instance: host.number, witness: true };
            let (large, small): (Vec<_>, Vec<_>) = self
                .staying()
                .filter(|host| self.can_place(member_spec(host), &member_specs))
                .partition(|host| host.spec.data);
            let hosts = if small.is_empty() { large } else { small };
            let host = hosts.iter().cycle().nth(index).ok_or_else(|| LayoutError {
                why: "k = 2 needs an instance on a third host, for the witnesses".to_owned(),
                hint: "Start one (with roles = [\"management\"] if it should store no rows), and repeat the command"
                    .to_owned(),
            })?;
            member_specs.push(member_spec(host));
        }
        Ok(member_specs)
    }
}
