//! The status of a rolling upgrade.
//!
//! An upgrade can be finalized once every running instance supports a higher feature level. After that, peers refuse
//! binaries that do not.

use quorate_levels::{FIRST_LEVEL, FeatureLevel};
use quorate_proto::admin as pb;

use super::live::LiveView;
use crate::commands::Refused;
use crate::model::{Instance, Model};

/// The level to which the grid can be raised now; `None` if it works at the newest one that any instance supports.
///
/// # Errors
/// When some instance that is up runs a binary that does not know the next level, or has not reported its version yet.
pub fn next_level(model: &Model, live: &LiveView) -> Result<Option<FeatureLevel>, Refused> {
    if model.grid.is_none() {
        return Err(Refused::NoGrid);
    }
    let newest = live.levels.values().copied().max().unwrap_or(FIRST_LEVEL);
    if newest <= model.level {
        return Ok(None);
    }
    let up = || model.instances.values().filter(|instance| is_up(instance, live));
    let common = up().map(|instance| live.levels.get(&instance.number).copied().unwrap_or(0)).min().unwrap_or(0);
    if common > model.level {
        return Ok(Some(common));
    }
    let lacking: Vec<String> = up()
        .filter_map(|instance| match live.levels.get(&instance.number) {
            Some(level) if *level > model.level => None,
            Some(level) => Some(format!("{} supports only feature level {level}", instance.full_name())),
            None => Some(format!("{} has not reported its version", instance.full_name())),
        })
        .collect();
    Err(Refused::NotUpgraded { level: newest, instances: lacking.join(", ") })
}

/// The progress of an upgrade.
///
/// # Errors
/// When there is no grid.
pub fn upgrade_status(model: &Model, live: &LiveView) -> Result<pb::GridUpgradeReply, Refused> {
    let grid = model.grid.as_ref().ok_or(Refused::NoGrid)?;
    let instances = model.instances.values().map(|instance| pb::InstanceLevel {
        host: instance.spec.host.clone(),
        instance: instance.spec.name.clone(),
        up: is_up(instance, live),
        level: live.levels.get(&instance.number).copied().unwrap_or(0),
    });
    let (next, verdict, next_steps) = match next_level(model, live) {
        Ok(None) => (0, format!("Nothing is left to upgrade: the grid works at feature level {}", model.level), vec![]),
        Ok(Some(level)) => (
            level,
            format!(
                "The upgrade to feature level {level} can be finalized; \
                 until then you can go back to the previous version"
            ),
            vec!["quorate-admin gridUpgrade -finalize".to_owned()],
        ),
        Err(refused) => (0, refused.to_string(), vec![refused.hint()]),
    };
    Ok(pb::GridUpgradeReply {
        name: grid.name.clone(),
        as_of_ms: live.now_ms,
        level: model.level,
        next_level: next,
        instances: instances.collect(),
        verdict,
        next_steps,
        stale: None,
        auto_placement: model.has_auto_placement,
    })
}

fn is_up(instance: &Instance, live: &LiveView) -> bool {
    instance.up && !live.unreachable.contains_key(&instance.number)
}

#[cfg(test)]
mod tests {
    use quorate_levels::NEWEST_LEVEL;

    use super::*;
    use crate::commands::{Command, Reply};
    use crate::model::encoding::DecodeError;
    use crate::service::live::Unreachable;
    use crate::testing::{self, FIXED_TIME};

    fn live(levels: &[(u32, u32)]) -> LiveView {
        LiveView { now_ms: FIXED_TIME, levels: levels.iter().copied().collect(), ..LiveView::default() }
    }

    #[test]
    fn an_upgrade_is_finalised_once_every_instance_that_is_up_can_follow() {
        let mut model = testing::grid(3, 3);
        assert_eq!(next_level(&model, &live(&[(1, 1), (2, 1), (3, 1)])), Ok(None), "nothing newer is there");
        let refused = next_level(&model, &live(&[(1, 2), (2, 1)])).expect_err("two are missing").to_string();
        let two = "host2.instance1 supports only feature level 1, host3.instance1 has not reported its version";
        assert!(refused.ends_with(two), "{refused}");
        // An instance that is permanently down must not block the upgrade.
        let mut without_third = live(&[(1, 3), (2, 2), (3, 1)]);
        without_third.unreachable.insert(3, Unreachable { reason: String::new(), since_ms: FIXED_TIME });
        assert_eq!(next_level(&model, &without_third), Ok(Some(2)), "the highest that all know");
        let status = upgrade_status(&model, &without_third).expect("there is a grid");
        assert_eq!((status.level, status.next_level, status.instances[2].up), (1, 2, false));
        testing::accept(&mut model, Command::FinalizeUpgrade { level: 2, at_ms: FIXED_TIME });
        assert_eq!(model.level, 2);
        let again = testing::accept(&mut model, Command::FinalizeUpgrade { level: 2, at_ms: FIXED_TIME });
        assert!(matches!(again, Reply::Already { .. }), "{again:?}");
        assert_eq!(next_level(&model, &live(&[(1, 2), (2, 2), (3, 2)])), Ok(None));
    }

    /// A released binary must find only its own format.
    #[test]
    fn nothing_new_is_written_before_the_upgrade_is_finalised() {
        let mut model = testing::a1_open();
        let started = |level| {
            let mut model = testing::a1_open();
            model.level = level;
            let report = crate::planning::reports::InstanceReport {
                instance: 2,
                incarnation: 2,
                start: Some(7),
                elements: vec![],
                is_low_on_disk: false,
            };
            model.commands_for_report(&report, FIXED_TIME).remove(0)
        };
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("JSON is UTF-8");
        assert_eq!(
            text(started(1).encode()),
            format!(r#"{{"format":1,"body":{{"instance_up":{{"instance":2,"incarnation":2,"at_ms":{FIXED_TIME}}}}}}}"#)
        );
        assert!(
            text(started(2).encode())
                .starts_with(r#"{"format":2,"body":{"instance_up":{"instance":2,"incarnation":2,"start":7"#)
        );
        let state = text(model.encode());
        assert!(
            state.starts_with(r#"{"format":1,"#) && !state.contains("level") && !state.contains("start\""),
            "{state}"
        );
        testing::accept(&mut model, Command::FinalizeUpgrade { level: 2, at_ms: FIXED_TIME });
        assert!(text(model.encode()).starts_with(r#"{"format":2,"#));
        assert_eq!(Model::decode(&model.encode()).expect("own bytes"), model);
        let finalize = Command::FinalizeUpgrade { level: NEWEST_LEVEL + 1, at_ms: FIXED_TIME }.encode();
        assert!(matches!(Command::decode(&finalize), Err(DecodeError::Version { .. })), "a later version's");
    }

    #[test]
    fn a_grid_at_level_2_writes_format_2_until_it_is_finalized() {
        let mut model = Model { level: 2, ..testing::grid(3, 3) };
        assert!(model.encode().starts_with(br#"{"format":2,"#));
        let mixed = next_level(&model, &live(&[(1, 3), (2, 3), (3, 2)]));
        assert!(matches!(mixed, Err(Refused::NotUpgraded { level: 3, .. })), "{mixed:?}");
        assert_eq!(next_level(&model, &live(&[(1, 3), (2, 3), (3, 3)])), Ok(Some(3)));
        let finalize = Command::FinalizeUpgrade { level: 3, at_ms: FIXED_TIME };
        testing::accept(&mut model, Command::decode(&finalize.encode()).expect("level 3 is known"));
        assert!(model.encode().starts_with(br#"{"format":3,"#));
        assert_eq!(Model::decode(&model.encode()).expect("own bytes"), model);
    }

    #[test]
    fn a_start_on_a_copy_of_the_directory_is_refused() {
        let mut model = testing::grid(3, 3);
        let up = |incarnation, start| Command::InstanceUp { instance: 2, incarnation, start, at_ms: FIXED_TIME };
        model.level = 2;
        testing::accept(&mut model, up(1, Some(5)));
        assert_eq!(model.instances[&2].start, Some(5), "an instance that ran before the upgrade was finalised");
        assert_eq!(model.apply(&up(1, Some(6))), Err(Refused::CopiedDirectory(2)));
        testing::instance_down(&mut model, 2);
        assert_eq!(model.apply(&up(1, Some(6))), Err(Refused::CopiedDirectory(2)));
        testing::accept(&mut model, up(2, Some(6)));
        assert_eq!(model.instances[&2].start, Some(6));
    }
}
