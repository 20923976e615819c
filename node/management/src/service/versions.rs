//! The versions of the model for operators, and the steps by which the latest becomes the current one.

use quorate_proto::admin as pb;

use super::live::LiveView;
use crate::commands::Refused;
use crate::model::topology::DesiredTopology;
use crate::model::{InstanceSpec, Model};

/// Shows one version, and lists the available ones.
pub(super) fn show(
    model: &Model,
    request: &pb::ModelShowRequest,
    live: &LiveView,
) -> Result<pb::ModelShowReply, Refused> {
    let grid = model.grid.as_ref().ok_or(Refused::NoGrid)?;
    let (current, kept) = (model.current_version(), &model.topology.versions);
    let version = request.version.unwrap_or(current + u64::from(!request.current));
    let declared = match kept.iter().find(|kept| kept.number == version) {
        Some(kept) => kept.topology.clone(),
        None if version == current => model.declared_topology(&DesiredTopology::default()),
        None if version == current + 1 => model.declared_topology(&model.topology.draft),
        None => {
            let oldest = kept.front().map_or(current, |oldest| oldest.number);
            return Err(Refused::NoVersion { version, oldest, latest: current + 1 });
        }
    };
    let since = |number: u64| match number {
        1 => grid.created_ms,
        _ => kept.iter().find(|before| before.number + 1 == number).map_or(0, |before| before.until_ms),
    };
    let state = |number: u64| ["superseded", "current", "writable"][(number + 1).saturating_sub(current) as usize];
    let numbers = kept.iter().map(|kept| kept.number).chain([current, current + 1]);
    Ok(pb::ModelShowReply {
        version,
        model: serde_json::to_string(&declared).expect("its keys are text"),
        versions: numbers
            .map(|number| pb::ModelVersion { number, state: state(number).to_owned(), since_ms: since(number) })
            .collect(),
        as_of_ms: live.now_ms,
        stale: None,
    })
}

/// The steps that applying `draft` takes. The grid performs the remaining ones after it is recorded.
pub(super) fn steps(before: &Model, draft: &DesiredTopology) -> Vec<pb::ApplyStep> {
    if *draft == DesiredTopology::default() {
        return Vec::new();
    }
    let (n, was, is) = (
        before.current_version() + 1,
        before.declared_topology(&DesiredTopology::default()),
        before.declared_topology(draft),
    );
    let leaves = !draft.leaving.is_empty();
    let loses_manager = before.management().any(|manager| draft.leaving.contains(&manager.number));
    let loses_host = was.hosts.keys().any(|host| !is.hosts.contains_key(host));
    let comes = |role: fn(&InstanceSpec) -> bool| draft.expected.values().any(role);
    // The label, whether the step applies, and whether recording the change completes it.
    let steps = [
        ("Copying Model".to_owned(), true, true),
        ("Unconfiguring standby management instance".to_owned(), loses_manager, false),
        ("Marking objects 'Pending Deletion'".to_owned(), true, true),
        ("Stop any Instances that are 'Pending Deletion'".to_owned(), leaves, false),
        ("Deleting any Instances that are 'Pending Deletion'".to_owned(), leaves, false),
        ("Deleting any Hosts that are no longer in use".to_owned(), true, !(loses_host && leaves)),
        ("Adding new Objects to Grid State".to_owned(), true, true),
        (format!("Making Model Version {n} current"), true, true),
        (format!("Making Model Version {} writable", n + 1), true, true),
        ("Starting new management instance".to_owned(), comes(|spec| spec.management), false),
        ("Configuring standby management instance".to_owned(), comes(|spec| spec.management), false),
        ("Starting new data instances".to_owned(), comes(|spec| spec.data), false),
    ];
    steps.into_iter().filter(|(_, applies, _)| *applies).map(|(label, _, done)| pb::ApplyStep { label, done }).collect()
}
