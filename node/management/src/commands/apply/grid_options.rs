//! Changes the options of the grid.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::commands::validation::require_level;
use crate::model::grid_options::GridOptions;
use crate::model::{Millis, Model};

impl Model {
    pub(super) fn change_options(
        &mut self,
        enforces_settings: Option<bool>,
        rebuild_after: Option<u32>,
        at: Millis,
    ) -> Result<Reply, Refused> {
        require_level("A grid option", Feature::GridOptions.level(), self.level)?;
        let new = GridOptions {
            enforces_settings: enforces_settings.unwrap_or(self.options.enforces_settings),
            rebuild_after: rebuild_after.unwrap_or(self.options.rebuild_after),
        };
        if std::mem::replace(&mut self.options, new) == new {
            return Ok(self.unchanged());
        }
        let settings = if new.enforces_settings { "postgresql" } else { "legacy" };
        let rebuild = match new.rebuild_after {
            0 => "never".to_owned(),
            seconds => format!("after {seconds} s"),
        };
        Ok(self.changed(at, format!("grid options changed: {settings} settings, dead hosts are rebuilt {rebuild}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::testing::{accept, spec};

    #[test]
    fn only_a_new_grid_starts_with_its_options_on() {
        let create = |level| {
            let (mut model, name, instances) = (Model::default(), "shop".to_owned(), vec![spec(1)]);
            accept(&mut model, Command::CreateGrid { uuid: uuid::Uuid::nil(), name, k: 1, instances, level, at_ms: 0 });
            model
        };
        assert_eq!(create(5).options, GridOptions::OF_NEW_GRID);
        let mut upgraded = create(4);
        assert!(upgraded.change_options(Some(true), None, 0).is_err());
        accept(&mut upgraded, Command::FinalizeUpgrade { level: 5, at_ms: 0 });
        assert_eq!(upgraded.options, GridOptions::default());
        upgraded.change_options(None, Some(60), 0).unwrap();
        assert_eq!(upgraded.options, GridOptions { enforces_settings: false, rebuild_after: 60 });
    }
}
