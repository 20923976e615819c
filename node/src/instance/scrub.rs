//! The scrub, which finds damage before a query or a repair needs the damaged block.
//!
//! Each instance reads its Raft log and the files of its elements, one after the other. The first running copy of a
//! replica set also compares all copies, as `dbVerify` does. All of that shares one limit on CPU time.
//!
//! The file `SCRUBBED` in an element's directory holds the Unix time of its last complete scrub, or of its first sight.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use quorate_data::{ElementPaths as _, SpaceLevel};
use quorate_levels::Feature;
use quorate_management::model::ReplicaSet;
use quorate_management::planning::desired_state::DesiredElement;
use quorate_management::{ElementNumber, Model};
use quorate_platform::{OnPanic, Tasks};
use tokio::time::Instant;

use super::databases::DatabaseRegistry;
use super::directory::DataDirectory;
use super::services::Services;
use super::verify;

const FILE: &str = "SCRUBBED";

/// How often the instance checks whether a scrub is due.
const TICK: Duration = quorate_raft::IDLE_TICK.saturating_mul(10);

/// The longest pause after a scrub that could not be completed.
const RETRY_PAUSE: Duration = Duration::from_secs(3600);

struct Scrubber {
    running: Arc<Services>,
    databases: Arc<DatabaseRegistry>,
    directory: Arc<DataDirectory>,
    interval: Duration,
    /// When the log is next read. `None` until its first scrub in this process.
    log_due: Option<Instant>,
    elements_due: BTreeMap<ElementNumber, Instant>,
}

/// The time since the last scrub of the element in `directory`. Reads a file.
pub(super) fn age(directory: &Path) -> Option<Duration> {
    let seconds = std::fs::read_to_string(directory.join(FILE)).ok()?.trim().parse().ok()?;
    Some(UNIX_EPOCH.checked_add(Duration::from_secs(seconds))?.elapsed().unwrap_or_default())
}

/// A file that a crash loses only postpones the next scrub, so it is not synced.
fn record(directory: &Path) -> anyhow::Result<()> {
    let (path, now) = (directory.join(FILE), SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs());
    std::fs::write(&path, format!("{now}\n")).map_err(quorate_files::file_context("write", &path))
}

/// Starts the scrubs of an instance, unless `interval` is zero.
pub(super) fn start(
    tasks: &Tasks,
    running: Arc<Services>,
    databases: Arc<DatabaseRegistry>,
    directory: Arc<DataDirectory>,
    interval: Duration,
) {
    if !interval.is_zero() {
        let scrubber =
            Scrubber { running, databases, directory, interval, log_due: None, elements_due: BTreeMap::new() };
        tasks.every(
            "scrub",
            OnPanic::EndTask,
            scrubber,
            |_| quorate_raft::aligned_tick(TICK),
            |it| Box::pin(it.round()),
        );
    }
}

impl Scrubber {
    /// Does all scrubs that are due.
    async fn round(&mut self) -> Result<(), ()> {
        let desired_state = self.running.management.desired_state();
        let Some(desired_state) = desired_state.filter(|it| it.level >= Feature::DamageRepair.level()) else {
            return Ok(());
        };
        let mut result = Ok(());
        if self.log_due <= Some(Instant::now()) && self.has_disk_space() {
            result = self
                .scrub_log()
                .await
                .map_err(|error| tracing::warn!(error = format!("{error:#}"), "cannot scrub the log"));
            self.log_due = Some(Instant::now() + self.interval);
        }
        self.elements_due.retain(|element, _| desired_state.elements.iter().any(|it| it.element == *element));
        for desired in &desired_state.elements {
            if !self.is_due(desired) {
                continue;
            }
            let (database, element) = (&desired.database_name, desired.element);
            let pause = match self.scrub_element(desired).await {
                Ok(()) => self.interval,
                Err(error) => {
                    tracing::warn!(database, element, error = format!("{error:#}"), "a scrub was not completed");
                    result = Err(());
                    self.interval.min(RETRY_PAUSE)
                }
            };
            self.elements_due.insert(element, Instant::now() + pause);
        }
        result
    }

    /// A scrub keeps obsolete files from being deleted.
    fn has_disk_space(&self) -> bool {
        self.running.elements.disk().space_level() == SpaceLevel::Ample
    }

    fn is_due(&mut self, desired: &DesiredElement) -> bool {
        let element = self.running.elements.serving(desired.database, desired.set);
        let is_own =
            element.and_then(|element| element.group()).is_some_and(|group| group.element() == desired.element);
        if !is_own || !desired.recorded.is_loaded() {
            return false;
        }
        let due = self.elements_due.entry(desired.element).or_insert_with(|| {
            let directory = self.directory.element(desired.element);
            // If the file cannot be written, the scrub reports that.
            let age = quorate_budget::run_blocking(|| age(&directory).ok_or_else(|| record(&directory)));
            Instant::now() + self.interval.saturating_sub(age.unwrap_or_default())
        });
        *due <= Instant::now() && self.has_disk_space()
    }

    async fn scrub_log(&self) -> anyhow::Result<()> {
        let (log, stop) = (self.running.raft.log().clone(), self.running.stop.now.clone());
        let pace = self.running.elements.scrub_pace().clone();
        Ok(quorate_platform::spawn_blocking(move || log.scrub(&mut pace.stepper(|| stop.is_cancelled()))).await??)
    }

    async fn scrub_element(&self, desired: &DesiredElement) -> anyhow::Result<()> {
        let element =
            || self.running.elements.serving(desired.database, desired.set).context("the element is not in use");
        let (own, scratch, began) = (element()?, self.directory.scratch(desired.element), Instant::now());
        let is_sound = quorate_platform::spawn_blocking(move || own.scrub_files(&scratch)).await??;
        ensure!(is_sound, "the element is damaged, or was unloaded");
        let desired_state = self.running.management.desired_state();
        let model = desired_state.as_ref().and_then(|it| it.model.as_deref()).context("the model is not known")?;
        if let Some(set) = set_to_compare(model, desired) {
            // The mark would make every copy install those rows at once, which blocks the set.
            ensure!(element()?.replica().status().backlog == 0, "a large transaction is still being applied");
            let database = self.databases.find(&desired.database_name).context("the database is not known here")?;
            let compared = verify::scrub_set(&self.running, database.router(), model, desired.database, set);
            compared.await.map_err(anyhow::Error::msg)?;
        }
        quorate_budget::run_blocking(|| record(&self.directory.element(desired.element)))?;
        let (database, seconds) = (&desired.database_name, began.elapsed().as_secs());
        tracing::info!(database, element = desired.element, seconds, "scrubbed an element");
        Ok(())
    }
}

/// An element's set, if the element is the first of its several sound copies.
fn set_to_compare<'m>(model: &'m Model, desired: &DesiredElement) -> Option<&'m ReplicaSet> {
    let set = model.databases.get(&desired.database)?.sets.iter().find(|set| set.id == desired.set)?;
    let mut sound = model.copies(set).filter(|copy| copy.is_sound());
    (sound.next()?.number == desired.element && sound.next().is_some()).then_some(set)
}
