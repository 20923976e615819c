//! Validates the management instances of a new grid before any of them is bound to it.
//!
//! Creating a grid cannot be undone, so every likely configuration mistake is refused, naming the instance and the
//! remedy.

use quorate_management::InstanceSpec;

use super::bootstrap_protocol::PeerInfo;

pub(super) fn full_name(spec: &InstanceSpec) -> String {
    format!("{}.{}", spec.host, spec.name)
}

/// The initial instances of a grid of this name, from the `responses` of the `management_peers` of `own`. `waiting` has
/// the instances that wait to create a grid with `own`, although `own` does not list their addresses.
///
/// # Errors
/// One sentence that names the unsuitable instance and the remedy.
pub(super) fn initial_instances(
    name: &str,
    own: &InstanceSpec,
    responses: Vec<(String, anyhow::Result<PeerInfo>)>,
    waiting: Vec<(String, PeerInfo)>,
) -> Result<Vec<InstanceSpec>, String> {
    let silent: Vec<String> =
        responses.iter().filter_map(|(_, response)| Some(format!("{:#}", response.as_ref().err()?))).collect();
    if !silent.is_empty() {
        let them = if silent.len() == 1 { "it" } else { "them" };
        return Err(format!("{}; start {them}, or remove {them} from management_peers", silent.join("; ")));
    }
    let count = responses.len();
    let mut initial_instances: Vec<InstanceSpec> = Vec::with_capacity(count);
    for (address, peer_info) in responses.into_iter().filter_map(|(address, response)| Some((address, response.ok()?)))
    {
        let PeerInfo { spec, grid, configured_grid, management_peers, .. } = peer_info;
        let called = full_name(&spec);
        if let Some(configured_grid) = configured_grid.filter(|configured_grid| configured_grid != name) {
            return Err(format!(
                "{called} is configured for grid {configured_grid}, not {name}: nothing was created; use that name, or change \
                 `grid` in the configuration"
            ));
        }
        if let Some(grid) = grid {
            return Err(format!(
                "{called} at {address} already belongs to grid {grid}; remove it from management_peers, or start it \
                 with a separate data directory for this grid"
            ));
        }
        if !spec.management {
            return Err(format!(
                "{called} at {address} has no management role; remove it from management_peers, or give it that role"
            ));
        }
        if let Some(same) = initial_instances.iter().find(|other| other.identity == spec.identity) {
            let (first, also) = (&same.peer_address, full_name(same));
            return Err(if also == called {
                format!("management_peers names {called} twice, as {first} and as {address}; remove one of them")
            } else {
                format!("the data directory of {called} is a copy of that of {also}; start {called} with an empty one")
            });
        }
        if let Some(same) = initial_instances.iter().find(|other| full_name(other) == called) {
            return Err(format!(
                "two instances are called {called}, at {} and at {address}; change `host` in the configuration of one \
                 (or `instance` if they are on the same machine), and restart it",
                same.peer_address
            ));
        }
        // Addresses may be spelt in several ways, so only their number is compared.
        if let Some(peers) = management_peers.filter(|peers| peers.len() != count) {
            return Err(format!(
                "{called} at {address} names {} in its management_peers, but {} names {count}; give all of them the \
                 same list, and restart them",
                if peers.len() == 1 { "only itself".to_owned() } else { format!("{} instances", peers.len()) },
                full_name(own),
            ));
        }
        // Use the address at which it was reached, which may differ from its own configuration.
        initial_instances.push(InstanceSpec { peer_address: address, ..spec });
    }
    let left_out = waiting.into_iter().find(|(_, peer_info)| {
        peer_info.grid.is_none() && !initial_instances.iter().any(|other| other.identity == peer_info.spec.identity)
    });
    if let Some((address, peer_info)) = left_out {
        return Err(format!(
            "{} at {address} is waiting to create a grid with {}, whose management_peers does not list it; give both \
             the same list, and restart them",
            full_name(&peer_info.spec),
            full_name(own),
        ));
    }
    Ok(initial_instances)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn peer_info(number: u32) -> PeerInfo {
        let spec = InstanceSpec {
            host: format!("host{number}"),
            name: "instance1".to_owned(),
            identity: Uuid::from_u128(u128::from(number)),
            sql_address: format!("h{number}:7500"),
            peer_address: format!("h{number}:7510"),
            data_space_group: None,
            data: true,
            management: true,
            single_host: false,
        };
        PeerInfo {
            spec,
            grid: None,
            configured_grid: None,
            level: 1,
            management_peers: Some(vec![String::new(); 3]),
            has_mark: false,
            mark_error: None,
        }
    }

    /// The result of the first instance's check of three instances, of which the third is changed.
    fn check_with(change: impl Fn(&mut PeerInfo)) -> Result<Vec<String>, String> {
        let mut peer_infos: Vec<PeerInfo> = (1..=3).map(peer_info).collect();
        change(&mut peer_infos[2]);
        let own = peer_infos[0].spec.clone();
        let responses =
            (1..).zip(peer_infos).map(|(number, peer_info)| (format!("10.0.0.{number}:7510"), Ok(peer_info)));
        let found = initial_instances("g", &own, responses.collect(), Vec::new())?;
        Ok(found.into_iter().map(|spec| spec.peer_address).collect())
    }

    #[test]
    fn valid_peers_get_the_addresses_at_which_they_were_reached() {
        let reached = ["10.0.0.1:7510", "10.0.0.2:7510", "10.0.0.3:7510"].map(str::to_owned).to_vec();
        assert_eq!(check_with(|_| {}), Ok(reached.clone()));
        assert_eq!(
            check_with(|third| third.management_peers = None),
            Ok(reached.clone()),
            "older instances do not say"
        );
        assert_eq!(check_with(|third| third.configured_grid = Some("g".to_owned())), Ok(reached));
    }

    #[test]
    fn a_misconfigured_peer_is_named_with_the_remedy() {
        let says = |change: fn(&mut PeerInfo), parts: &[&str]| {
            let text = check_with(change).expect_err("refused");
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        };
        says(|third| third.spec.host = "host1".into(), &["two instances are called host1.instance1", "`instance`"]);
        says(|third| third.spec = peer_info(1).spec, &["names host1.instance1 twice", "10.0.0.3:7510"]);
        says(
            |third| third.spec.identity = Uuid::from_u128(2),
            &["host3.instance1 is a copy of that of host2.instance1"],
        );
        says(
            |third| third.management_peers = Some(vec![String::new()]),
            &["host3.instance1", "names only itself", "names 3"],
        );
        says(|third| third.grid = Some("old".into()), &["host3.instance1", "belongs to grid old"]);
        says(
            |third| third.configured_grid = Some("other".into()),
            &["host3.instance1 is configured for grid other, not g"],
        );
        says(|third| third.spec.management = false, &["host3.instance1", "no management role"]);
    }

    #[test]
    fn a_waiting_peer_that_is_not_listed_is_not_left_out() {
        let alone = || {
            vec![(
                "h1:7510".to_owned(),
                Ok(PeerInfo { management_peers: Some(vec!["h1:7510".into()]), ..peer_info(1) }),
            )]
        };
        let own = peer_info(1).spec;
        let waiting =
            |peer_info: PeerInfo| initial_instances("g", &own, alone(), vec![("h2:7510".to_owned(), peer_info)]);
        let text = waiting(peer_info(2)).expect_err("refused");
        assert!(text.contains("host2.instance1 at h2:7510 is waiting to create a grid with host1.instance1"), "{text}");
        assert_eq!(waiting(PeerInfo { grid: Some("old".into()), ..peer_info(2) }).map(|found| found.len()), Ok(1));
        assert_eq!(waiting(peer_info(1)).map(|found| found.len()), Ok(1), "it is this one by another address");
    }

    #[test]
    fn all_unreachable_peers_are_named() {
        let silent =
            |number| (format!("h{number}:7510"), Err(anyhow::anyhow!("ask the instance at h{number}:7510: refused")));
        let responses = vec![("h1:7510".to_owned(), Ok(peer_info(1))), silent(2), silent(3)];
        let text = initial_instances("g", &peer_info(1).spec, responses, Vec::new()).expect_err("refused");
        assert!(text.contains("h2:7510: refused; ask the instance at h3:7510: refused; start them"), "{text}");
    }
}
