//! Who may found a grid together: what is wrong with a list of management instances is said before anybody is bound to a grid.
//!
//! A grid cannot be taken back, so whatever looks like a mistake in the configuration is refused, with the instance and the remedy.

use quorate_management::InstanceSpec;

use super::founding::Greeting;

pub(super) fn full_name(spec: &InstanceSpec) -> String {
    format!("{}.{}", spec.host, spec.name)
}

/// The founders of a grid of this name, from the answers at the addresses of the `management_peers` of `own`. `waiting` are those who answer, and wait to found
/// a grid with `own`, though it does not name them by their addresses.
///
/// # Errors
/// One sentence: who cannot found the grid, and what to do.
pub(super) fn founders(
    name: &str,
    own: &InstanceSpec,
    answers: Vec<(String, anyhow::Result<Greeting>)>,
    waiting: Vec<(String, Greeting)>,
) -> Result<Vec<InstanceSpec>, String> {
    let silent: Vec<String> =
        answers.iter().filter_map(|(_, answer)| Some(format!("{:#}", answer.as_ref().err()?))).collect();
    if !silent.is_empty() {
        let them = if silent.len() == 1 { "it" } else { "them" };
        return Err(format!("{}; start {them}, or remove {them} from management_peers", silent.join("; ")));
    }
    let count = answers.len();
    let mut founders: Vec<InstanceSpec> = Vec::with_capacity(count);
    for (address, greeting) in answers.into_iter().filter_map(|(address, answer)| Some((address, answer.ok()?))) {
        let Greeting { spec, grid, wants, management_peers, .. } = greeting;
        let called = full_name(&spec);
        if let Some(wants) = wants.filter(|wants| wants != name) {
            return Err(format!(
                "{called} is configured for grid {wants}, not {name}: nothing was created; use that name, or change \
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
        if let Some(same) = founders.iter().find(|known| known.identity == spec.identity) {
            let (first, also) = (&same.peer_address, full_name(same));
            return Err(if also == called {
                format!("management_peers names {called} twice, as {first} and as {address}; remove one of them")
            } else {
                format!("the data directory of {called} is a copy of that of {also}; start {called} with an empty one")
            });
        }
        if let Some(same) = founders.iter().find(|known| full_name(known) == called) {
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
        // Named by the address under which it was reached, which may be another than it knows of itself.
        founders.push(InstanceSpec { peer_address: address, ..spec });
    }
    let left_out = waiting.into_iter().find(|(_, greeting)| {
        greeting.grid.is_none() && !founders.iter().any(|known| known.identity == greeting.spec.identity)
    });
    if let Some((address, greeting)) = left_out {
        return Err(format!(
            "{} at {address} is waiting to create a grid with {}, whose management_peers does not list it; give both \
             the same list, and restart them",
            full_name(&greeting.spec),
            full_name(own),
        ));
    }
    Ok(founders)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn greeting(number: u32) -> Greeting {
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
        Greeting {
            spec,
            grid: None,
            wants: None,
            level: 1,
            management_peers: Some(vec![String::new(); 3]),
            has_mark: false,
            mark_error: None,
        }
    }

    /// What comes of three instances of which the third is changed, seen from the first.
    fn with(change: impl Fn(&mut Greeting)) -> Result<Vec<String>, String> {
        let mut greetings: Vec<Greeting> = (1..=3).map(greeting).collect();
        change(&mut greetings[2]);
        let own = greetings[0].spec.clone();
        let answers = (1..).zip(greetings).map(|(number, greeting)| (format!("10.0.0.{number}:7510"), Ok(greeting)));
        let found = founders("g", &own, answers.collect(), Vec::new())?;
        Ok(found.into_iter().map(|spec| spec.peer_address).collect())
    }

    #[test]
    fn those_who_fit_are_named_as_they_were_reached() {
        let reached = ["10.0.0.1:7510", "10.0.0.2:7510", "10.0.0.3:7510"].map(str::to_owned).to_vec();
        assert_eq!(with(|_| {}), Ok(reached.clone()));
        assert_eq!(with(|third| third.management_peers = None), Ok(reached.clone()), "older instances do not say");
        assert_eq!(with(|third| third.wants = Some("g".to_owned())), Ok(reached));
    }

    #[test]
    fn who_does_not_fit_is_named_with_the_remedy() {
        let says = |change: fn(&mut Greeting), parts: &[&str]| {
            let text = with(change).expect_err("refused");
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        };
        says(|third| third.spec.host = "host1".into(), &["two instances are called host1.instance1", "`instance`"]);
        says(|third| third.spec = greeting(1).spec, &["names host1.instance1 twice", "10.0.0.3:7510"]);
        says(
            |third| third.spec.identity = Uuid::from_u128(2),
            &["host3.instance1 is a copy of that of host2.instance1"],
        );
        says(
            |third| third.management_peers = Some(vec![String::new()]),
            &["host3.instance1", "names only itself", "names 3"],
        );
        says(|third| third.grid = Some("old".into()), &["host3.instance1", "belongs to grid old"]);
        says(|third| third.wants = Some("other".into()), &["host3.instance1 is configured for grid other, not g"]);
        says(|third| third.spec.management = false, &["host3.instance1", "no management role"]);
    }

    #[test]
    fn whoever_waits_for_this_instance_is_not_left_out() {
        let alone = || {
            vec![("h1:7510".to_owned(), Ok(Greeting { management_peers: Some(vec!["h1:7510".into()]), ..greeting(1) }))]
        };
        let own = greeting(1).spec;
        let waiting = |greeting: Greeting| founders("g", &own, alone(), vec![("h2:7510".to_owned(), greeting)]);
        let text = waiting(greeting(2)).expect_err("refused");
        assert!(text.contains("host2.instance1 at h2:7510 is waiting to create a grid with host1.instance1"), "{text}");
        assert_eq!(waiting(Greeting { grid: Some("old".into()), ..greeting(2) }).map(|found| found.len()), Ok(1));
        assert_eq!(waiting(greeting(1)).map(|found| found.len()), Ok(1), "it is this one by another address");
    }

    #[test]
    fn all_who_do_not_answer_are_named() {
        let silent =
            |number| (format!("h{number}:7510"), Err(anyhow::anyhow!("ask the instance at h{number}:7510: refused")));
        let answers = vec![("h1:7510".to_owned(), Ok(greeting(1))), silent(2), silent(3)];
        let text = founders("g", &greeting(1).spec, answers, Vec::new()).expect_err("refused");
        assert!(text.contains("h2:7510: refused; ask the instance at h3:7510: refused; start them"), "{text}");
    }
}
