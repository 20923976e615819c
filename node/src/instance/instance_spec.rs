//! Derives an instance's specification from its configuration, and compares it with the one that its grid recorded.
//!
//! A difference is more often a wrong directory than a move, so the start is refused unless `moved` is set.

use anyhow::Context as _;
use quorate_management::InstanceSpec;

use super::directory::{DataDirectory, Identity};
use crate::config::{Config, Role};
use crate::management::desired_state_store;

/// With `moved`, adopts the configured host and addresses, unless they conflict with the stored model.
pub(super) fn accept_move(config: &Config, directory: &DataDirectory, identity: &mut Identity) -> anyhow::Result<()> {
    let (true, Some(membership), Some(recorded)) = (config.moved, &identity.grid, &identity.spec) else {
        return Ok(());
    };
    let to = spec(config, identity).location();
    if to != recorded.location() {
        let model = desired_state_store::read(directory)?.and_then(|desired_state| desired_state.model).context(
            "moving an instance needs feature level 2, which this instance has not recorded: start it with its old \
             configuration, and see quorate-admin gridUpgrade",
        )?;
        model.would_relocate(membership.instance, &to).context("choose another host or address")?;
        (identity.spec, identity.moved) = (Some(recorded.at(&to)), true);
    }
    Ok(())
}

/// Refuses a configuration that differs from the specification that the grid recorded.
pub(super) fn check_unchanged(config: &Config, identity: &Identity) -> anyhow::Result<()> {
    let (Some(membership), Some(recorded)) = (&identity.grid, &identity.spec) else { return Ok(()) };
    let line = |(key, recorded, now)| format!("\n  {key}: is {now}, was {recorded}");
    let differences: Vec<String> = differences(config, recorded).into_iter().map(line).collect();
    anyhow::ensure!(
        differences.is_empty(),
        "the configuration does not match the data directory {}: grid {} has recorded different values for this \
         instance. Restore those values, or use the data directory that belongs to this configuration. To change the \
         host or addresses, start with --moved:{}",
        config.data.display(),
        membership.name,
        differences.concat()
    );
    Ok(())
}

/// The keys that differ from the recorded specification, each with the recorded and the configured value.
pub(super) fn differences(config: &Config, recorded: &InstanceSpec) -> Vec<(&'static str, String, String)> {
    let now = spec_with_identity(config, recorded.identity);
    let roles = |spec: &InstanceSpec| match (spec.data, spec.management) {
        (true, true) => "data,management".to_owned(),
        (true, false) => "data".to_owned(),
        _ => "management".to_owned(),
    };
    let group = |spec: &InstanceSpec| spec.data_space_group.map_or("the grid's choice".to_owned(), |n| n.to_string());
    [
        ("host", recorded.host.clone(), now.host.clone()),
        ("instance", recorded.name.clone(), now.name.clone()),
        ("data_space_group", group(recorded), group(&now)),
        ("roles", roles(recorded), roles(&now)),
        ("sql_address", recorded.sql_address.clone(), now.sql_address.clone()),
        ("peer_address", recorded.peer_address.clone(), now.peer_address.clone()),
        ("single_host", recorded.single_host.to_string(), now.single_host.to_string()),
    ]
    .into_iter()
    .filter(|(_, recorded, now)| recorded != now)
    .collect()
}

pub(super) fn spec(config: &Config, identity: &Identity) -> InstanceSpec {
    spec_with_identity(config, identity.identity)
}

fn spec_with_identity(config: &Config, identity: uuid::Uuid) -> InstanceSpec {
    InstanceSpec {
        host: config.host.clone(),
        name: config.instance.clone(),
        identity,
        sql_address: config.sql_address.to_string(),
        peer_address: config.peer_address.to_string(),
        data_space_group: config.data_space_group,
        data: config.roles.contains(&Role::Data),
        management: config.roles.contains(&Role::Management),
        single_host: config.single_host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::directory::GridMembership;

    fn config(text: &str) -> Config {
        Config::from_table(&text.parse().expect("TOML"), None).expect("a configuration")
    }

    #[test]
    fn a_start_is_refused_if_the_configuration_differs_from_the_registered_spec() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (_directory, mut identity) = DataDirectory::open(folder.path()).expect("opened");
        let first = config("host = 'a'\ndata = '/d'\nroles = ['data']\nmanagement_peers = ['m:7510']");
        check_unchanged(&first, &identity).expect("it belongs to no grid yet");
        let recorded = spec(&first, &identity);
        let initial_instances = vec![recorded.clone()];
        identity.grid = Some(GridMembership {
            uuid: uuid::Uuid::nil(),
            name: "shop".to_owned(),
            k: 1,
            instance: 4,
            initial_instances,
            level: 1,
            later_managers: Vec::new(),
            replaces_lost_grid: false,
        });
        identity.spec = Some(recorded);
        check_unchanged(&first, &identity).expect("nothing has changed");
        let now = config("host = 'b'\ndata = '/d'\nsql_listen = '127.0.0.1:7600'\nmax_connections = 7");
        let refused = check_unchanged(&now, &identity).expect_err("other roles, another host").to_string();
        let (reason, keys) = refused.split_once(":\n").expect("the keys are listed");
        assert!(reason.contains("data directory /d: grid shop"), "{reason}");
        assert_eq!(
            keys,
            "  host: is b, was a\n  roles: is data,management, was data\n  sql_address: is 127.0.0.1:7600, was 127.0.0.1:7500"
        );
    }
}
