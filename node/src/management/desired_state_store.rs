//! The newest desired state of this instance. It comes from the active manager, from another instance, or from a
//! management generation that begins here.
//!
//! Its position never decreases, which fences off the managers of earlier generations. It is written to a file before
//! it is applied, so that an instance can start with it while no manager responds.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_files::file_context;
use quorate_files::replace_file;
use quorate_management::model::generation::Position;
use quorate_management::planning::desired_state::{DesiredState, desired_state_for};
use quorate_management::service::PortError;
use quorate_management::{InstanceNumber, Model, Refused};
use tokio::sync::watch;

use crate::instance::directory::DataDirectory;

/// Called with each newer desired state, one call at a time.
pub type OnDesiredState = Box<dyn Fn(&DesiredState) + Send + Sync>;

/// Reads the stored desired state. A file that is truncated or has another format counts as missing.
pub fn read(directory: &DataDirectory) -> anyhow::Result<Option<DesiredState>> {
    let path = directory.desired_state();
    match std::fs::read(&path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_context("read", &path)(error)),
    }
}

/// The desired state of one instance.
pub struct DesiredStateStore {
    instance: InstanceNumber,
    directory: Arc<DataDirectory>,
    newest: watch::Sender<Option<Arc<DesiredState>>>,
    /// Locked from comparing positions until the state is applied. `None` before [`DesiredStateStore::start_applying`].
    on_change: Mutex<Option<OnDesiredState>>,
}

impl DesiredStateStore {
    /// Loads the stored desired state, without applying it.
    pub fn load(instance: InstanceNumber, directory: Arc<DataDirectory>) -> anyhow::Result<Arc<Self>> {
        let newest = watch::channel(read(&directory)?.map(Arc::new)).0;
        Ok(Arc::new(Self { instance, directory, newest, on_change: Mutex::default() }))
    }

    /// Applies the current desired state, and every later one.
    pub fn start_applying(&self, on_change: OnDesiredState) {
        let mut acting = self.on_change.lock();
        if let Some(desired_state) = self.newest() {
            on_change(&desired_state);
        }
        *acting = Some(on_change);
    }

    /// The current desired state.
    pub fn newest(&self) -> Option<Arc<DesiredState>> {
        self.newest.borrow().clone()
    }

    /// The position of the current desired state.
    pub fn position(&self) -> Position {
        self.newest().map(|desired_state| desired_state.position()).unwrap_or_default()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Option<Arc<DesiredState>>> {
        self.newest.subscribe()
    }

    /// Adopts a desired state if it is newer.
    pub(super) fn update(&self, desired_state: DesiredState) {
        // A slow disk must not block the other tasks of this thread.
        quorate_budget::run_blocking(|| {
            let acting = self.on_change.lock();
            if desired_state.position() > self.position() {
                if let Err(error) = self.write(&desired_state) {
                    tracing::warn!(error = format!("{error:#}"), "cannot save the latest desired state");
                }
                self.publish(desired_state, acting.as_ref());
            }
        });
    }

    /// Adopts the desired state that follows from a model, if that is newer.
    pub(super) fn update_from_model(&self, model: &Model) {
        if let Some(desired_state) = desired_state_for(model, self.instance) {
            self.update(desired_state);
        }
    }

    /// Begins a management generation with the model `first`. It is on disk before it is published, so no generation
    /// begins twice with different contents.
    pub(super) fn begin_generation(&self, first: &Model) -> Result<(), PortError> {
        let mut desired_state = desired_state_for(first, self.instance).ok_or(Refused::NoGrid)?;
        // Keep the events, because the generation's log begins with this model.
        desired_state.model = Some(Box::new(first.clone()));
        quorate_budget::run_blocking(|| {
            let acting = self.on_change.lock();
            if self.position().generation.number >= first.generation.number {
                return Err(PortError::Failed("another forced recovery has started a new era: see mgmtExamine".into()));
            }
            self.write(&desired_state).map_err(|error| PortError::Unknown(format!("{error:#}")))?;
            self.publish(desired_state, acting.as_ref());
            Ok(())
        })
    }

    fn write(&self, desired_state: &DesiredState) -> anyhow::Result<()> {
        replace_file(&self.directory.desired_state(), &serde_json::to_vec(desired_state)?)
    }

    fn publish(&self, desired_state: DesiredState, on_change: Option<&OnDesiredState>) {
        let (before, generation) = (self.position(), desired_state.position().generation);
        if before.sequence > 0 && before.generation != generation {
            tracing::warn!(era = %generation, old_era = %before.generation, old_sequence = before.sequence, "management was recovered by force");
        }
        if let Some(on_change) = on_change {
            on_change(&desired_state);
        }
        self.newest.send_replace(Some(Arc::new(desired_state)));
    }
}
