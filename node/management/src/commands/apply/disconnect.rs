//! Records `dbDisconnect` requests and the instances' reports on them.

use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::model::disconnect::{Disconnect, DisconnectMode, Progress};
use crate::model::{DatabaseNumber, InstanceNumber, Millis, Model};

impl Model {
    pub(crate) fn disconnect(&mut self, name: &str, mode: DisconnectMode, at: Millis) -> Result<Reply, Refused> {
        let database = self.existing_database(name)?.number;
        let instances = self.instances.keys().map(|instance| (*instance, Progress::Disconnecting)).collect();
        let reply = self.changed(at, format!("sessions of database {name} are to be disconnected ({})", mode.as_str()));
        let request = Disconnect { number: self.sequence, mode, since_ms: at, instances };
        self.databases.get_mut(&database).expect("it was found above").disconnect = Some(request);
        Ok(reply)
    }

    /// Records that an instance has ended all sessions that a request covers.
    pub(crate) fn disconnected(
        &mut self,
        number: InstanceNumber,
        incarnation: u64,
        database: DatabaseNumber,
        (request, sessions): (u64, u32),
        at: Millis,
    ) -> Result<Reply, Refused> {
        let instance = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?;
        if incarnation != instance.incarnation {
            let known = instance.incarnation;
            return Err(Refused::OldIncarnation { instance: number, known, given: incarnation });
        }
        let name = instance.full_name();
        let pending = self.databases.get_mut(&database).and_then(|database| database.disconnect.as_mut());
        // An older request was replaced, or the database is gone.
        let Some(pending) = pending.filter(|pending| pending.number == request && pending.is_pending(number)) else {
            return Ok(Reply::Already { sequence: self.sequence });
        };
        pending.instances.insert(number, Progress::Disconnected { sessions: Some(sessions), at_ms: at });
        Ok(self.changed(at, format!("instance {name} has disconnected {sessions} sessions of database {database}")))
    }

    /// Called when an instance restarts, because its sessions ended with the previous process.
    pub(crate) fn sessions_ended_with_process(&mut self, instance: InstanceNumber, at: Millis) {
        for database in self.databases.values_mut() {
            if let Some(request) = database.disconnect.as_mut().filter(|request| request.is_pending(instance)) {
                request.instances.insert(instance, Progress::Disconnected { sessions: None, at_ms: at });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::command::Command;
    use crate::testing::{self, FIXED_TIME, accept};

    fn request_disconnect(model: &mut Model, mode: DisconnectMode) -> u64 {
        accept(model, Command::DisconnectDatabase { name: "demo".to_owned(), mode, at_ms: FIXED_TIME });
        model.sequence
    }

    fn done(model: &mut Model, instance: InstanceNumber, request: u64, sessions: u32) -> Reply {
        let incarnation = model.instances[&instance].incarnation;
        accept(
            model,
            Command::Disconnected { instance, incarnation, database: 1, request, sessions, at_ms: FIXED_TIME },
        )
    }

    fn complete(model: &Model) -> bool {
        model.databases[&1].disconnect.as_ref().expect("it was asked for").is_complete(model)
    }

    #[test]
    fn a_disconnect_is_complete_when_every_running_instance_has_acted() {
        let mut model = testing::a1_open();
        let request = request_disconnect(&mut model, DisconnectMode::Transactional);
        done(&mut model, 1, request, 2);
        done(&mut model, 2, request, 0);
        assert!(!complete(&model));
        testing::instance_down(&mut model, 3);
        assert!(complete(&model), "nobody waits for what does not run");
        accept(&mut model, Command::InstanceUp { instance: 3, incarnation: 1, start: None, at_ms: FIXED_TIME });
        assert!(!complete(&model), "it was only cut off, and its sessions live");
        accept(&mut model, Command::InstanceUp { instance: 3, incarnation: 2, start: None, at_ms: FIXED_TIME });
        assert!(complete(&model), "its sessions ended with their process");
    }

    #[test]
    fn a_newer_request_replaces_an_older_one() {
        let mut model = testing::a1_open();
        let old = request_disconnect(&mut model, DisconnectMode::Transactional);
        let new = request_disconnect(&mut model, DisconnectMode::Immediate);
        assert!(matches!(done(&mut model, 1, old, 1), Reply::Already { .. }));
        assert!(matches!(done(&mut model, 1, new, 1), Reply::Changed { .. }));
        assert!(matches!(done(&mut model, 1, new, 1), Reply::Already { .. }), "told twice, done once");
    }
}
