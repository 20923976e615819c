//! Records the liveness of instances and the status of their elements.
//!
//! A report names the incarnation of its sender. Reports of an older incarnation are refused, so a delayed message
//! cannot overwrite the state of a restarted instance.

use quorate_levels::Feature;

use crate::commands::command::{ElementReport, Reply};
use crate::commands::refusal::Refused;
use crate::model::lifecycle::{Status, Target, path};
use crate::model::{Element, ElementNumber, InstanceNumber, Millis, Model, reports_damage};

impl Model {
    pub(crate) fn differs_from(&self, report: &ElementReport) -> bool {
        let Some(element) = self.elements.get(&report.element) else { return false };
        // Progress is shown from the live view. Without a status change, only a new failure needs a log entry.
        let failure = (&report.message, report.failed_at) != (&element.message, element.failed_at);
        let failed_anew = report.status.is_failed() && failure;
        let has_new_recovery_state = report.recovery_state.is_some() && report.recovery_state != element.recovery_state;
        let has_new_damage_state = self.level >= Feature::DamageRepair.level()
            && report.message != element.message
            && (reports_damage(&report.message) || element.is_damaged());
        (report.status != element.status || failed_anew || has_new_recovery_state || has_new_damage_state)
            && !self.has_not_begun(element, report.status)
    }

    /// Whether the instance has simply not acted yet on the management group's decision about the element.
    fn has_not_begun(&self, element: &Element, reported: Status) -> bool {
        match element.status {
            // If it no longer has to be loaded, the instance began loading it and then unloaded it: it restarted with
            // an older desired state.
            Status::Loading => {
                matches!(reported, Status::Unloaded | Status::Uncreated) && self.is_to_be_loaded(element)
            }
            Status::Creating => reported == Status::Uncreated && self.is_to_be_loaded(element),
            Status::Unloaded => reported == Status::Uncreated,
            Status::EvictedLoaded | Status::EvictedUnloading | Status::Evicted => {
                !(reported.is_gone() || reported.is_evicted() && reported > element.status)
            }
            Status::Destroying | Status::DestroyFailed => !reported.is_gone(),
            // An instance keeps no record of destroyed elements, so after a restart it destroys them again.
            Status::Destroyed => {
                matches!(reported, Status::Unloaded | Status::Uncreated | Status::Evicted) || reported.is_gone()
            }
            _ => false,
        }
    }

    fn is_to_be_loaded(&self, element: &Element) -> bool {
        let database = self.databases.get(&element.database);
        database.is_some_and(|database| matches!(database.target, Target::Loaded | Target::Open))
    }

    pub(crate) fn instance_up(
        &mut self,
        number: InstanceNumber,
        incarnation: u64,
        start: Option<u64>,
        at: Millis,
    ) -> Result<Reply, Refused> {
        let instance = self.instances.get_mut(&number).ok_or(Refused::NoInstanceNumber(number))?;
        let known = instance.incarnation;
        if incarnation < known {
            return Err(Refused::OldIncarnation { instance: number, known, given: incarnation });
        }
        if incarnation == known && start.is_some() && instance.start.is_some_and(|recorded| Some(recorded) != start) {
            return Err(Refused::CopiedDirectory(number));
        }
        if instance.up && incarnation == known {
            if start.is_none() || instance.start == start {
                return Ok(Reply::Already { sequence: self.sequence });
            }
            instance.start = start;
            let text = format!("instance {} has recorded the ID of its current start", instance.full_name());
            return Ok(self.changed(at, text));
        }
        let name = instance.full_name();
        let restarted = instance.up;
        let reply = self.changed(at, format!("instance {name} is up (incarnation {incarnation})"));
        if restarted {
            // The instance restarted before it was marked down, but its in-memory state is still lost.
            self.mark_elements_down(number, at, "the instance was restarted");
        }
        if known == 0 {
            self.record_first_start(number);
        }
        if incarnation > known {
            self.sessions_ended_with_process(number, at);
        }
        let instance = self.instances.get_mut(&number).expect("it was found above");
        instance.up = true;
        instance.incarnation = incarnation;
        instance.start = start;
        instance.since_ms = at;
        instance.message.clear();
        for element in self.hosted(number, Status::Down) {
            let element = &self.elements[&element];
            let wanted = self.is_to_be_loaded(element);
            let to = match (element.created, wanted) {
                (false, _) => Status::Creating,
                (true, true) => Status::Loading,
                (true, false) => Status::Unloaded,
            };
            self.set_status(element.number, to, at, "").expect("an element that is down may come back");
        }
        Ok(reply)
    }

    pub(crate) fn instance_down(
        &mut self,
        number: InstanceNumber,
        incarnation: u64,
        message: &str,
        at: Millis,
    ) -> Result<Reply, Refused> {
        let instance = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?;
        if !instance.up || incarnation < instance.incarnation {
            return Ok(Reply::Already { sequence: self.sequence });
        }
        let name = instance.full_name();
        let reply = self.changed(at, format!("instance {name} is down: {message}"));
        let instance = self.instances.get_mut(&number).expect("it was found above");
        instance.up = false;
        // Nothing is written to that disk any more, so the other instances may continue.
        instance.is_low_on_disk = false;
        instance.since_ms = at;
        message.clone_into(&mut instance.message);
        self.mark_elements_down(number, at, message);
        Ok(reply)
    }

    pub(crate) fn instance_supervisor(
        &mut self,
        number: InstanceNumber,
        address: &Option<String>,
        at: Millis,
    ) -> Result<Reply, Refused> {
        let instance = self.instances.get_mut(&number).ok_or(Refused::NoInstanceNumber(number))?;
        if std::mem::replace(&mut instance.supervisor, address.clone()) == *address {
            return Ok(self.unchanged());
        }
        let name = instance.full_name();
        let what =
            address.as_ref().map_or("no supervisor now".to_owned(), |address| format!("a supervisor at {address}"));
        Ok(self.changed(at, format!("instance {name} has {what}")))
    }

    pub(crate) fn instance_disk_space(
        &mut self,
        number: InstanceNumber,
        is_short: bool,
        at: Millis,
    ) -> Result<Reply, Refused> {
        let instance = self.instances.get_mut(&number).ok_or(Refused::NoInstanceNumber(number))?;
        if !instance.up || instance.is_low_on_disk == is_short {
            return Ok(Reply::Already { sequence: self.sequence });
        }
        instance.is_low_on_disk = is_short;
        let how = if is_short { "is nearly full" } else { "has enough free space again" };
        let text = format!("the disk of instance {} {how}", instance.full_name());
        Ok(self.changed(at, text))
    }

    fn mark_elements_down(&mut self, instance: InstanceNumber, at: Millis, message: &str) {
        let live: Vec<ElementNumber> = self
            .elements
            .values()
            .filter(|element| element.instance == instance && element.status.is_live())
            .map(|element| element.number)
            .collect();
        for element in live {
            self.set_status(element, Status::Down, at, message).expect("a live element may go down");
        }
        for element in
            [Status::EvictedLoaded, Status::EvictedUnloading].map(|status| self.hosted(instance, status)).concat()
        {
            self.set_status(element, Status::Evicted, at, "").expect("it has left memory with its process");
        }
    }

    fn hosted(&self, instance: InstanceNumber, status: Status) -> Vec<ElementNumber> {
        self.elements
            .values()
            .filter(|element| element.instance == instance && element.status == status)
            .map(|element| element.number)
            .collect()
    }

    pub(crate) fn report(
        &mut self,
        number: InstanceNumber,
        incarnation: u64,
        reports: &[ElementReport],
        at: Millis,
    ) -> Result<Reply, Refused> {
        let instance = self.instances.get(&number).ok_or(Refused::NoInstanceNumber(number))?;
        if incarnation != instance.incarnation || !instance.up {
            let known = instance.incarnation;
            return Err(Refused::OldIncarnation { instance: number, known, given: incarnation });
        }
        let mut refused = Vec::new();
        let mut recorded = false;
        for report in reports {
            match self.transitions(number, report) {
                Ok(None) => {}
                Ok(Some(steps)) => {
                    if !recorded {
                        recorded = true;
                        self.sequence += 1;
                        self.changed_ms = at;
                    }
                    self.apply_transitions(report, &steps, at);
                }
                Err(from) => refused.push((report.element, from, report.status)),
            }
        }
        self.purge_destroyed(at);
        Ok(Reply::Reported { refused })
    }

    /// The transitions that lead to the reported status, or `None` if nothing changed. Fails with the recorded status
    /// if no transitions lead there.
    fn transitions(&self, instance: InstanceNumber, report: &ElementReport) -> Result<Option<Vec<Status>>, Status> {
        // A missing record means that the element was destroyed and its instance does not know yet.
        let Some(element) = self.elements.get(&report.element) else { return Ok(None) };
        if !self.differs_from(report) {
            return Ok(None);
        }
        if element.instance != instance {
            return Err(element.status);
        }
        let target = self.databases.get(&element.database).map_or(Target::Destroyed, |database| database.target);
        // An instance may destroy files only after the management group has decided so.
        let decided = element.status.is_gone() || element.status.is_evicted();
        let destroyable = target == Target::Destroyed || element.replaced_by.is_some() || decided;
        if report.status.is_gone() && !destroyable {
            return Err(element.status);
        }
        path(element.status, report.status, target).map(Some).ok_or(element.status)
    }

    fn apply_transitions(&mut self, report: &ElementReport, steps: &[Status], at: Millis) {
        for (index, step) in steps.iter().enumerate() {
            let message = if index + 1 == steps.len() { report.message.as_str() } else { "" };
            self.set_status(report.element, *step, at, message).expect("paths consist of allowed changes");
        }
        if steps.is_empty() && self.level >= Feature::DamageRepair.level() {
            self.record_damage_event(report, at);
        }
        let element = self.elements.get_mut(&report.element).expect("its steps were found");
        if report.failed_at > element.failed_at {
            element.since_ms = at;
        }
        report.message.clone_into(&mut element.message);
        element.failed_at = report.failed_at;
        if report.recovery_state.is_some() || report.status == Status::Loading || report.status.is_loaded() {
            element.recovery_state.clone_from(&report.recovery_state);
        }
    }

    fn record_damage_event(&mut self, report: &ElementReport, at: Millis) {
        let element = &self.elements[&report.element];
        let state = match reports_damage(&report.message) {
            true => &report.message,
            false if element.is_damaged() => "repaired",
            false => return,
        };
        let (database, instance) =
            (&self.databases[&element.database].name, self.instances[&element.instance].full_name());
        self.record_event(at, format!("element {} of database {database} on {instance} is {state}", element.number));
    }

    /// Drops the records of replaced elements and of databases once they are destroyed.
    pub(crate) fn purge_destroyed(&mut self, at: Millis) {
        self.elements.retain(|_, element| element.status != Status::Destroyed || element.replaced_by.is_none());
        let finished: Vec<_> = self
            .databases
            .values()
            .filter(|database| database.target == Target::Destroyed)
            .filter(|database| self.elements_of(database.number).all(|element| element.status == Status::Destroyed))
            .map(|database| database.number)
            .collect();
        for number in finished {
            let database = self.databases.remove(&number).expect("it was found above");
            self.elements.retain(|_, element| element.database != number);
            self.version += 1;
            self.record_event(at, format!("database {} is destroyed", database.name));
        }
    }
}

#[cfg(test)]
mod tests;
