//! Initial placement of a database's elements.
//!
//! Data instances form k *columns* of equal length, one per data space group. A *row* has one instance of each column,
//! so the copies of a replica set are in k groups and on k machines. Replica sets are assigned to rows round-robin, and
//! those in one row prefer different leaders. With k = 3, three instances make one row, and six make two.
//!
//! From feature level 2 on, [`free_layout`] handles instances that form no such table.

use std::collections::{BTreeMap, BTreeSet};

use super::ids::InstanceNumber;
use super::instance::Instance;

/// More sets than this in one database would only add overhead.
pub const SETS_MAX: u32 = 1024;

/// Instances of one replica set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// One for each copy.
    pub instances: Vec<InstanceNumber>,
    /// Index into `instances` of the member that should lead.
    pub preferred: usize,
}

/// Why no layout exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayoutError {
    /// The unmet requirement.
    pub why: String,
    /// The remedy.
    pub hint: String,
}

fn refuse<T>(why: impl Into<String>, hint: impl Into<String>) -> Result<T, LayoutError> {
    Err(LayoutError { why: why.into(), hint: hint.into() })
}

/// The default layout of a database over all data instances among `instances`.
///
/// # Errors
/// When there are fewer data instances than copies, when the data space groups are not equally large, when two copies
/// would be on one machine, or when the number of sets is out of bounds.
pub fn default_layout<'a>(
    instances: impl IntoIterator<Item = &'a Instance>,
    k: u32,
    replica_sets: Option<u32>,
) -> Result<Vec<Placement>, LayoutError> {
    let data: Vec<&Instance> = instances.into_iter().filter(|instance| instance.spec.data).collect();
    let names =
        |instances: &[&Instance]| instances.iter().map(|instance| instance.full_name()).collect::<Vec<_>>().join(", ");
    if data.len() < k as usize {
        let known = if data.is_empty() {
            "but the grid has none".to_owned()
        } else {
            format!("but the grid has only {}", names(&data))
        };
        return refuse(
            format!("k = {k} needs {k} data instances, {known}"),
            "Start the missing instances, with the grid's management instances as their management_peers, and repeat the command",
        );
    }
    let mut columns: BTreeMap<u32, Vec<&Instance>> = (1..=k).map(|group| (group, Vec::new())).collect();
    for instance in &data {
        columns.entry(instance.group).or_default().push(instance);
    }
    let rows = columns.values().map(Vec::len).min().unwrap_or(0);
    if columns.len() != k as usize || columns.values().any(|column| column.len() != rows) {
        let sizes: Vec<String> =
            columns.iter().map(|(group, column)| format!("group {group} has {}", column.len())).collect();
        return refuse(
            format!("data space groups must have the same number of data instances, but {}", sizes.join(", ")),
            "Start the missing instances; existing instances stay in their data space groups",
        );
    }
    let rows: Vec<Vec<&Instance>> = (0..rows).map(|row| columns.values().map(|column| column[row]).collect()).collect();
    for row in &rows {
        let hosts: BTreeSet<&str> = row.iter().map(|instance| instance.spec.host.as_str()).collect();
        if hosts.len() != row.len() && !row.iter().all(|instance| instance.spec.single_host) {
            return refuse(
                format!("copies of one row would be on one machine: {}", names(row)),
                "Create a new grid in which all instances of a host are in the same data space group, or set \
                 single_host = true for testing",
            );
        }
    }
    Ok((0..check_set_count(replica_sets.unwrap_or(rows.len() as u32))?)
        .map(|set| {
            let (row, turn) = (set % rows.len(), set / rows.len());
            Placement {
                instances: rows[row].iter().map(|instance| instance.number).collect(),
                preferred: turn % k as usize,
            }
        })
        .collect())
}

fn check_set_count(sets: u32) -> Result<usize, LayoutError> {
    if sets == 0 || sets > SETS_MAX {
        return refuse(format!("the number of replica sets must be from 1 to {SETS_MAX}, not {sets}"), "");
    }
    Ok(sets as usize)
}

/// A layout over any data instances: each copy goes to the instance with the fewest. By default there are as many sets
/// as instances, which makes the layout even.
///
/// # Errors
/// When there are no k instances in distinct failure domains, or the number of sets is out of bounds.
pub fn free_layout<'a>(
    instances: impl IntoIterator<Item = &'a Instance>,
    k: u32,
    replica_sets: Option<u32>,
) -> Result<Vec<Placement>, LayoutError> {
    let data: Vec<&Instance> = instances.into_iter().filter(|instance| instance.spec.data).collect();
    if data.len() < k as usize {
        return default_layout(data, k, replica_sets);
    }
    let (mut held, mut led, mut layout) = (vec![0; data.len()], vec![0; data.len()], Vec::new());
    for _ in 0..check_set_count(replica_sets.unwrap_or(data.len() as u32))? {
        let mut chosen: Vec<usize> = Vec::new();
        while chosen.len() < k as usize {
            let apart =
                (0..data.len()).filter(|next| chosen.iter().all(|other| data[*other].is_apart_from(data[*next])));
            let Some(next) = apart.min_by_key(|next| held[*next]) else {
                return refuse(
                    format!(
                        "copies of one row would be on one machine, or in one data space group: k = {k} needs {k} of each"
                    ),
                    "Start instances on more hosts, or set single_host = true for testing",
                );
            };
            held[next] += 1;
            chosen.push(next);
        }
        let preferred = (0..chosen.len()).min_by_key(|place| led[chosen[*place]]).unwrap_or(0);
        led[chosen[preferred]] += 1;
        layout.push(Placement { instances: chosen.iter().map(|index| data[*index].number).collect(), preferred });
    }
    Ok(layout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::instance;

    fn placed(layout: &[Placement]) -> Vec<String> {
        layout
            .iter()
            .map(|placement| {
                let leader = placement.instances[placement.preferred];
                format!("{:?} led by {leader}", placement.instances)
            })
            .collect()
    }

    #[test]
    fn three_instances_lead_one_set_each() {
        let instances = [instance(1, 1), instance(2, 2), instance(3, 3)];
        let layout = default_layout(&instances, 3, Some(3)).expect("fits");
        assert_eq!(placed(&layout), ["[1, 2, 3] led by 1", "[1, 2, 3] led by 2", "[1, 2, 3] led by 3"]);
        assert_eq!(default_layout(&instances, 3, None).expect("fits").len(), 1);
    }

    #[test]
    fn six_instances_hold_two_sets_apart() {
        let instances: Vec<_> = (1..=6).map(|number| instance(number, (number - 1) % 3 + 1)).collect();
        let layout = default_layout(&instances, 3, None).expect("fits");
        assert_eq!(placed(&layout), ["[1, 2, 3] led by 1", "[4, 5, 6] led by 4"]);
        let layout = default_layout(&instances, 3, Some(6)).expect("fits");
        assert_eq!(placed(&layout)[2..4], ["[1, 2, 3] led by 2", "[4, 5, 6] led by 5"]);
    }

    #[test]
    fn one_copy_uses_every_instance() {
        let instances = [instance(1, 1), instance(2, 1), instance(3, 1)];
        assert_eq!(
            placed(&default_layout(&instances, 1, None).expect("fits")),
            ["[1] led by 1", "[2] led by 2", "[3] led by 3"]
        );
    }

    #[test]
    fn an_impossible_layout_is_refused_with_the_reason() {
        let why = |instances: &[Instance], k, sets| default_layout(instances, k, sets).expect_err("does not fit").why;
        assert_eq!(
            why(&[instance(1, 1), instance(2, 2)], 3, None),
            "k = 3 needs 3 data instances, but the grid has only host1.instance1, host2.instance1"
        );
        assert_eq!(
            why(&[instance(1, 1), instance(2, 2), instance(3, 3), instance(4, 3)], 3, None),
            "data space groups must have the same number of data instances, but group 1 has 1, group 2 has 1, group 3 has 2"
        );
        let mut shared = [instance(1, 1), instance(2, 2), instance(3, 3)];
        shared[1].spec.host = "host1".to_owned();
        shared[1].spec.name = "instance2".to_owned();
        assert_eq!(
            why(&shared, 3, None),
            "copies of one row would be on one machine: host1.instance1, host1.instance2, host3.instance1"
        );
        for single in &mut shared {
            single.spec.single_host = true;
        }
        assert!(default_layout(&shared, 3, None).is_ok());
        assert_eq!(
            why(&[instance(1, 1)], 1, Some(1025)),
            "the number of replica sets must be from 1 to 1024, not 1025"
        );
    }
}
