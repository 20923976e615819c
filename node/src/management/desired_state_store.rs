//! The newest orders that this instance has, whoever brought them: the active manager, another instance, or the beginning of an era here.
//!
//! Their position never falls, which is what shuts out managers of an era that is over. They are written to a file before they are acted on, so that an
//! instance which starts while no manager answers goes on with what it had.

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

/// Called with orders whenever newer ones arrive, one call at a time.
pub type OnDesiredState = Box<dyn Fn(&DesiredState) + Send + Sync>;

/// The orders kept from before, if there are any; what was cut off or is of another version counts as none.
pub fn read(directory: &DataDirectory) -> anyhow::Result<Option<DesiredState>> {
    let path = directory.desired_state();
    match std::fs::read(&path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_context("read", &path)(error)),
    }
}

/// The orders of one instance.
pub struct DesiredStateStore {
    instance: InstanceNumber,
    directory: Arc<DataDirectory>,
    newest: watch::Sender<Option<Arc<DesiredState>>>,
    /// Held from comparing positions until the orders are acted on; `None` before [`DesiredStateStore::start_applying`].
    on_change: Mutex<Option<OnDesiredState>>,
}

impl DesiredStateStore {
    /// With those kept from before, which are not acted on yet.
    pub fn load(instance: InstanceNumber, directory: Arc<DataDirectory>) -> anyhow::Result<Arc<Self>> {
        let newest = watch::channel(read(&directory)?.map(Arc::new)).0;
        Ok(Arc::new(Self { instance, directory, newest, on_change: Mutex::default() }))
    }

    /// Acts on the orders at hand, and on all that come.
    pub fn start_applying(&self, on_change: OnDesiredState) {
        let mut acting = self.on_change.lock();
        if let Some(desired_state) = self.newest() {
            on_change(&desired_state);
        }
        *acting = Some(on_change);
    }

    /// The orders at hand.
    pub fn newest(&self) -> Option<Arc<DesiredState>> {
        self.newest.borrow().clone()
    }

    /// How new they are.
    pub fn position(&self) -> Position {
        self.newest().map(|desired_state| desired_state.position()).unwrap_or_default()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Option<Arc<DesiredState>>> {
        self.newest.subscribe()
    }

    /// Takes orders if they are newer.
    pub(super) fn update(&self, desired_state: DesiredState) {
        // A slow disk must not hold up what else this thread serves.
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

    /// Takes the orders that follow from a model, if it is newer.
    pub(super) fn update_from_model(&self, model: &Model) {
        if let Some(desired_state) = desired_state_for(model, self.instance) {
            self.update(desired_state);
        }
    }

    /// Makes `first` the beginning of its era. Nobody hears of it before it is on the disk, so no era is begun twice with different contents.
    pub(super) fn begin_generation(&self, first: &Model) -> Result<(), PortError> {
        let mut desired_state = desired_state_for(first, self.instance).ok_or(Refused::NoGrid)?;
        // With the events: the era's log begins with this.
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
        let (before, era) = (self.position(), desired_state.position().generation);
        if before.sequence > 0 && before.generation != era {
            tracing::warn!(%era, old_era = %before.generation, old_sequence = before.sequence, "management was recovered by force");
        }
        if let Some(on_change) = on_change {
            on_change(&desired_state);
        }
        self.newest.send_replace(Some(Arc::new(desired_state)));
    }
}
