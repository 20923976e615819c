//! The newest orders that this instance has, whoever brought them: the active manager, another instance, or the beginning of an era here.
//!
//! Their position never falls, which is what shuts out managers of an era that is over. They are written to a file before they are acted on, so that an
//! instance which starts while no manager answers goes on with what it had.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_files::about;
use quorate_files::replace_file;
use quorate_management::model::generation::Position;
use quorate_management::planning::desired_state::{DesiredState, orders};
use quorate_management::service::PortError;
use quorate_management::{InstanceNumber, Model, Refused};
use tokio::sync::watch;

use crate::instance::directory::DataDirectory;

/// Called with orders whenever newer ones arrive, one call at a time.
pub type OnOrders = Box<dyn Fn(&DesiredState) + Send + Sync>;

/// The orders kept from before, if there are any; what was cut off or is of another version counts as none.
pub fn read(directory: &DataDirectory) -> anyhow::Result<Option<DesiredState>> {
    let path = directory.orders();
    match std::fs::read(&path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(about("read", &path)(error)),
    }
}

/// The orders of one instance.
pub struct KeptOrders {
    instance: InstanceNumber,
    directory: Arc<DataDirectory>,
    newest: watch::Sender<Option<Arc<DesiredState>>>,
    /// Held from comparing positions until the orders are acted on; `None` before [`KeptOrders::act`].
    on_orders: Mutex<Option<OnOrders>>,
}

impl KeptOrders {
    /// With those kept from before, which are not acted on yet.
    pub fn recall(instance: InstanceNumber, directory: Arc<DataDirectory>) -> anyhow::Result<Arc<Self>> {
        let newest = watch::channel(read(&directory)?.map(Arc::new)).0;
        Ok(Arc::new(Self { instance, directory, newest, on_orders: Mutex::default() }))
    }

    /// Acts on the orders at hand, and on all that come.
    pub fn act(&self, on_orders: OnOrders) {
        let mut acting = self.on_orders.lock();
        if let Some(orders) = self.newest() {
            on_orders(&orders);
        }
        *acting = Some(on_orders);
    }

    /// The orders at hand.
    pub fn newest(&self) -> Option<Arc<DesiredState>> {
        self.newest.borrow().clone()
    }

    /// How new they are.
    pub fn position(&self) -> Position {
        self.newest().map(|orders| orders.position()).unwrap_or_default()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Option<Arc<DesiredState>>> {
        self.newest.subscribe()
    }

    /// Takes orders if they are newer.
    pub(super) fn take(&self, orders: DesiredState) {
        // A slow disk must not hold up what else this thread serves.
        quorate_budget::aside(|| {
            let acting = self.on_orders.lock();
            if orders.position() > self.position() {
                if let Err(error) = self.write(&orders) {
                    tracing::warn!(error = format!("{error:#}"), "cannot save the latest desired state");
                }
                self.publish(orders, acting.as_ref());
            }
        });
    }

    /// Takes the orders that follow from a model, if it is newer.
    pub(super) fn take_model(&self, model: &Model) {
        if let Some(orders) = orders(model, self.instance) {
            self.take(orders);
        }
    }

    /// Makes `first` the beginning of its era. Nobody hears of it before it is on the disk, so no era is begun twice with different contents.
    pub(super) fn begin_era(&self, first: &Model) -> Result<(), PortError> {
        let mut orders = orders(first, self.instance).ok_or(Refused::NoGrid)?;
        // With the events: the era's log begins with this.
        orders.model = Some(Box::new(first.clone()));
        quorate_budget::aside(|| {
            let acting = self.on_orders.lock();
            if self.position().era.number >= first.era.number {
                return Err(PortError::Failed("another forced recovery has started a new era: see mgmtExamine".into()));
            }
            self.write(&orders).map_err(|error| PortError::Unknown(format!("{error:#}")))?;
            self.publish(orders, acting.as_ref());
            Ok(())
        })
    }

    fn write(&self, orders: &DesiredState) -> anyhow::Result<()> {
        replace_file(&self.directory.orders(), &serde_json::to_vec(orders)?)
    }

    fn publish(&self, orders: DesiredState, on_orders: Option<&OnOrders>) {
        let (before, era) = (self.position(), orders.position().era);
        if before.sequence > 0 && before.era != era {
            tracing::warn!(%era, old_era = %before.era, old_sequence = before.sequence, "management was recovered by force");
        }
        if let Some(on_orders) = on_orders {
            on_orders(&orders);
        }
        self.newest.send_replace(Some(Arc::new(orders)));
    }
}
