//! Moves a database through the phases of a standby, and keeps the grid's roles equal to its primary's.

use std::collections::BTreeMap;

use quorate_levels::Feature;

use super::backup::start;
use crate::commands::backup::BackupError;
use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::commands::roles;
use crate::commands::standby::Change;
use crate::commands::validation::require_level;
use crate::model::backup::{BackupRequest, Job, JobKind, Standby, State};
use crate::model::backup_identity::DatabaseIdentity;
use crate::model::descriptor::GridDescriptor;
use crate::model::lifecycle::Target;
use crate::model::options::Options;
use crate::model::roles::Role;
use crate::model::standby::{Phase, PrimaryGrid, StandbyReport};
use crate::model::{Database, DatabaseNumber, Millis, Model};

/// The running continuous backup with which a database is demoted.
fn shipping_job<'d>(database: &'d Database, location: Option<&str>) -> Result<&'d Job, BackupError> {
    let name = &database.name;
    let is_chosen = |job: &&Job| location.is_none_or(|location| job.request.location.location == location);
    let running = database.backups.jobs.iter().filter(|job| job.is_continuous() && job.state == State::Running);
    match Vec::from_iter(running.filter(is_chosen))[..] {
        [job] => Ok(job),
        [] => Err(BackupError::Standby(
            format!("Database {name} has no running continuous backup that a standby could follow"),
            format!("Check its jobs: quorate-admin dbBackup {name}"),
        )),
        _ => Err(BackupError::Standby(
            format!("Database {name} has several continuous backups"),
            format!("Name the one that the standby follows: quorate-admin dbDemote {name} -to LOCATION"),
        )),
    }
}

/// The phase that an operator's change begins. `None` if the change is in effect.
fn requested_phase(database: &Database, change: &Change) -> Result<Option<Phase>, BackupError> {
    let (name, phase) = (&database.name, database.backups.standby.as_ref().map(|standby| standby.phase));
    let status = || format!("Check its status: quorate-admin dbStatus {name}");
    let refuse = |why: &str, hint| Err(BackupError::Standby(format!("Database {name} {why}"), hint));
    match (change, phase) {
        (Change::Demote { .. }, None) => Ok(Some(Phase::Demoting)),
        (Change::Demote { .. }, Some(Phase::Demoting | Phase::Following))
        | (Change::Promote { .. }, None | Some(Phase::Resuming | Phase::Promoting { is_forced: true }))
        | (Change::Promote { is_forced: false }, Some(Phase::Promoting { .. }))
        | (Change::Rejoin, Some(Phase::Rejoining | Phase::Following)) => Ok(None),
        (&Change::Promote { is_forced }, Some(Phase::Following | Phase::Promoting { .. })) => {
            Ok(Some(Phase::Promoting { is_forced }))
        }
        (Change::Promote { is_forced: true }, Some(Phase::Demoting)) => Ok(Some(Phase::Resuming)),
        (Change::Rejoin, Some(Phase::Superseded)) => Ok(Some(Phase::Rejoining)),
        (Change::Rejoin, _) => refuse("has not been superseded by a forced promotion", status()),
        (_, Some(Phase::Superseded | Phase::Rejoining)) => refuse(
            "has been superseded by a promoted standby",
            format!("Make it a standby first: quorate-admin dbStandby {name} -rejoin DIRECTORY"),
        ),
        (_, Some(Phase::Demoting)) => {
            refuse("is being demoted", format!("Wait for that, or undo it: quorate-admin dbPromote {name} -force"))
        }
        _ => refuse("is being promoted", status()),
    }
}

fn event(phase: Phase) -> &'static str {
    match phase {
        Phase::Following => "it is a standby",
        Phase::Promoting { is_forced: false } => "it is being promoted",
        Phase::Promoting { is_forced: true } => "it is being promoted by force",
        Phase::Demoting => "it is being demoted",
        Phase::Resuming => "its demotion is being undone",
        Phase::Superseded => "it is read-only, because a standby was promoted in its place",
        Phase::Rejoining => "it reverts the commits that it never shipped",
    }
}

impl Model {
    pub(super) fn change_standby(&mut self, name: &str, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require_level("A standby database", Feature::Standbys.level(), self.level)?;
        if let Change::Create { restore, request, identity } = change {
            self.change_backups(name, restore, at)?;
            let number = self.existing_database(name)?.number;
            self.database_mut(number).backups.identity = Some(identity.clone());
            return Ok(self.enter_standby_phase(number, Phase::Following, Some(request.clone()), at));
        }
        let database = self.existing_database(name)?;
        let (number, standby) = (database.number, database.backups.standby.as_ref());
        let is_current = |serial: &u64| standby.is_some_and(|standby| standby.serial == *serial);
        match change {
            Change::Demote { .. } | Change::Promote { .. } | Change::Rejoin => {
                let Some(phase) = requested_phase(database, change)? else { return Ok(self.unchanged()) };
                database.check_complete()?;
                if database.target < Target::Loaded {
                    return Err(Refused::NotLoaded(name.to_owned()));
                }
                let request = match change {
                    Change::Demote { location } => Some(shipping_job(database, location.as_deref())?.request.clone()),
                    _ => None,
                };
                Ok(self.enter_standby_phase(number, phase, request, at))
            }
            Change::Superseded { run } if standby.is_none_or(|standby| !standby.suspends_backups()) => {
                let job = database.backups.jobs.iter().find(|job| job.run == *run && job.is_open());
                Ok(match job.map(|job| BackupRequest { kind: JobKind::Continuous, ..job.request.clone() }) {
                    Some(request) => self.enter_standby_phase(number, Phase::Superseded, Some(request), at),
                    None => self.unchanged(),
                })
            }
            // Reports would push all other events out of the history.
            Change::Report { serial, report } if is_current(serial) => {
                self.standby_mut(number).report = report.clone();
                self.sequence += 1;
                Ok(Reply::Changed { sequence: self.sequence })
            }
            Change::Adopt { serial, description } if is_current(serial) => self.adopt(number, description, at),
            Change::Joined { serial, roles } if is_current(serial) => {
                self.standby_mut(number).primary.roles = roles.iter().map(|role| (role.clone(), 0)).collect();
                Ok(self.enter_standby_phase(number, Phase::Following, None, at))
            }
            Change::PromotionFailed { serial, why } if is_current(serial) => {
                let reply = self.enter_standby_phase(number, Phase::Following, None, at);
                self.record_event(at, format!("database {name}: its promotion has failed: {why}"));
                self.standby_mut(number).promotion_failure = Some(why.clone());
                Ok(reply)
            }
            Change::Promoted { serial, continues } if is_current(serial) => {
                let (run, database) = (self.sequence + 1, self.database_mut(number));
                if let Some((standby, (lineage, time_ms))) = database.backups.standby.take().zip(*continues) {
                    (database.backups.lineage, database.backups.promoted_ms) = (lineage, Some(time_ms));
                    start(database, &standby.request, run, at);
                }
                Ok(self.changed(at, format!("database {name}: it is the primary")))
            }
            _ => Ok(self.unchanged()),
        }
    }

    fn standby_mut(&mut self, number: DatabaseNumber) -> &mut Standby {
        self.database_mut(number).backups.standby.as_mut().expect("the caller found it")
    }

    /// With a `request`, the record is a new one.
    fn enter_standby_phase(
        &mut self,
        number: DatabaseNumber,
        phase: Phase,
        request: Option<BackupRequest>,
        at: Millis,
    ) -> Reply {
        let serial = self.sequence + 1;
        if let Some(request) = request {
            let (report, primary) = (StandbyReport::default(), PrimaryGrid::default());
            let standby = Standby { request, phase, serial, report, promotion_failure: None, primary };
            self.database_mut(number).backups.standby = Some(standby);
        }
        let standby = self.standby_mut(number);
        (standby.phase, standby.serial, standby.promotion_failure) = (phase, serial, None);
        self.changed(at, format!("database {}: {}", self.databases[&number].name, event(phase)))
    }

    /// Takes over what has changed in the primary's grid since the last time. Other roles of this grid stay.
    fn adopt(&mut self, number: DatabaseNumber, description: &GridDescriptor, at: Millis) -> Result<Reply, Refused> {
        let (mut database, state) = (self.databases[&number].clone(), &description.grid);
        let is_own_grid = self.grid.as_ref().is_some_and(|grid| grid.uuid == state.uuid);
        let settings = description.settings_of(DatabaseIdentity::of(self, &database)).filter(|_| !is_own_grid);
        let (Some(settings), Some(standby)) = (settings, &mut database.backups.standby) else {
            return Ok(self.unchanged());
        };
        let primary = PrimaryGrid {
            uuid: state.uuid,
            roles: state.roles.iter().map(|(name, role)| (name.clone(), role.changed)).collect(),
            is_secured: state.is_secured,
            has_passwords: state.has_passwords,
        };
        let roles = self.role_changes(&standby.primary, &primary, &state.roles);
        standby.primary = primary;
        (standby.request.keep, standby.request.keep_seconds) = (description.keep, description.keep_seconds);
        standby.request.with_passwords = state.has_passwords;
        database.options = Options { locale: database.options.locale.clone(), ..settings.options.clone() };
        if roles.is_empty() && database == self.databases[&number] {
            return Ok(self.unchanged());
        }
        if !roles.is_empty() {
            let by = format!("the primary of {}", database.name);
            self.change_roles(&roles::Change::Replace { version: self.roles.version, roles, by }, at)?;
        }
        *self.database_mut(number) = database;
        self.sequence += 1;
        Ok(Reply::Changed { sequence: self.sequence })
    }

    fn role_changes(
        &self,
        before: &PrimaryGrid,
        now: &PrimaryGrid,
        definitions: &BTreeMap<String, Role>,
    ) -> BTreeMap<String, Option<Role>> {
        let is_comparable = (before.uuid, before.has_passwords) == (now.uuid, now.has_passwords);
        let is_dropped = |name: &String| before.roles.contains_key(name) && !now.roles.contains_key(name);
        let mut wanted = self.roles.all.clone();
        for (name, role) in definitions {
            if !is_comparable || before.roles.get(name) != Some(&role.changed) {
                let Role { oid, changed, verifier, .. } = wanted.remove(name).unwrap_or_default();
                let verifier = if now.has_passwords { role.verifier.clone() } else { verifier };
                wanted.insert(name.clone(), Role { oid, changed, verifier, ..role.clone() });
            }
        }
        let changes = wanted.into_iter().map(|(name, mut role)| {
            role.member_of.retain(|group, _| !is_dropped(group));
            let role = (!is_dropped(&name)).then_some(role);
            (name, role)
        });
        changes.filter(|(name, role)| role.as_ref() != self.roles.all.get(name)).collect()
    }
}
