//! Queries on the progress of `CREATE DATABASE` and `dbDisconnect`.

use crate::model::database::Database;
use crate::model::disconnect::{Disconnect, Progress};
use crate::model::lifecycle::{Status, Target};
use crate::model::options::RequestId;
use crate::model::state::Model;

/// The state of a creation that the model has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// In progress.
    Pending,
    /// The database was opened.
    Created,
    /// The creation was aborted for this reason.
    Failed(&'a str),
}

impl Model {
    /// The database of a creation that is in progress.
    #[must_use]
    pub fn being_created(&self, request: RequestId) -> Option<&Database> {
        let database = self.created_by(request)?;
        (database.creation.is_some() && database.target != Target::Destroyed).then_some(database)
    }

    pub(crate) fn created_by(&self, request: RequestId) -> Option<&Database> {
        self.databases.values().find(|database| database.request == Some(request))
    }

    pub(crate) fn failure_of(&self, request: RequestId) -> Option<&str> {
        self.failed_creations.iter().find(|(failed, _)| *failed == request).map(|(_, reason)| reason.as_str())
    }

    /// The progress of a creation. Meaningful only in a model that includes its `Create`.
    #[must_use]
    pub fn creation_outcome(&self, request: RequestId) -> Outcome<'_> {
        match self.created_by(request) {
            Some(database) if database.creation.is_none() => Outcome::Created,
            Some(database) if database.target != Target::Destroyed => Outcome::Pending,
            _ => Outcome::Failed(self.failure_of(request).unwrap_or("it was destroyed concurrently")),
        }
    }

    /// Whether each replica set of a new database has a loaded majority.
    ///
    /// # Errors
    /// The reason why the creation cannot succeed.
    pub fn is_ready_to_fill(&self, database: &Database) -> Result<bool, String> {
        if database.target != Target::Loaded {
            return Err("an operator unloaded it".to_owned());
        }
        if let Some(failed) = self.elements_of(database.number).find(|element| element.status == Status::CreateFailed) {
            let instance = self.instances[&failed.instance].full_name();
            return Err(format!("instance {instance} could not create its element: {}", failed.message));
        }
        let loaded = |set| self.members(set).filter(|member| member.status.is_loaded()).count();
        Ok(database.sets.iter().all(|set| loaded(set) * 2 > set.members.len()))
    }
}

impl Disconnect {
    /// Whether every running instance has acted on the request.
    #[must_use]
    pub fn is_complete(&self, model: &Model) -> bool {
        self.instances.iter().all(|(instance, progress)| {
            *progress != Progress::Disconnecting || model.instances.get(instance).is_none_or(|instance| !instance.up)
        })
    }
}
