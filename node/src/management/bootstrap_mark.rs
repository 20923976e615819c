//! The bootstrap mark: a file outside the data directory, which records that this instance has belonged to its grid.
//!
//! An empty data directory looks like a first start, on which `bootstrap_k` creates a grid. The mark tells the two
//! apart. It lies beside the configuration file, so that it lasts as long as the key that it disables. Without such a
//! file, or if that place is read-only, it lies beside the data directory.
//!
//! Every member with `bootstrap_k` writes it, whichever release created the grid. Only operators remove it. Its
//! existence is what counts; its content only helps to find the grid again.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use quorate_files::{about, may_exist, replace_file};
use serde::{Deserialize, Serialize};

use super::seat::Seat;
use crate::config::Config;

/// The directory for marks, beside the configuration file. The package creates it, and lets the units write there.
pub const DIRECTORY: &str = "bootstrapped";

/// The pause after a write that failed.
const RETRY: Duration = Duration::from_secs(10);

/// The content of the file, as JSON.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The peer addresses of the management instances, which `management_peers` may no longer name.
    managers: Vec<String>,
}

/// The mark of one instance.
#[derive(Debug)]
pub struct BootstrapMark {
    /// The places for the file, the best first. Empty without `bootstrap_k`.
    paths: Vec<PathBuf>,
    /// Why the last write to the best place failed.
    failure: Mutex<Option<String>>,
}

fn beside_configuration(file: &Path, grid: &str) -> Option<PathBuf> {
    // It may be a pipe.
    let stem = file.file_stem().filter(|_| file.is_file())?;
    Some(file.with_file_name(DIRECTORY).join(format!("{}.{grid}", stem.display())))
}

fn beside_data(data: &Path, grid: &str) -> Option<PathBuf> {
    let data = std::path::absolute(data).ok()?;
    Some(data.with_file_name(format!("{}.{grid}.{DIRECTORY}", data.file_name()?.display())))
}

fn read(path: &Path) -> Option<Record> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

fn write(path: &Path, record: &Record) -> anyhow::Result<()> {
    if read(path).as_ref() == Some(record) {
        return Ok(());
    }
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(about("create", directory))?;
    }
    replace_file(path, &serde_json::to_vec(record).context("encode the bootstrap mark")?)
}

impl BootstrapMark {
    /// The file's name includes the grid's, so a grid of another name is created as on a first start.
    pub fn of(config: &Config) -> Self {
        let grid = config.grid.as_deref().filter(|_| config.bootstrap.k.is_some());
        let places = |grid| {
            let best = config.origin.config.as_deref().and_then(|file| beside_configuration(file, grid));
            best.into_iter().chain(beside_data(&config.data, grid)).collect()
        };
        Self { paths: grid.map(places).unwrap_or_default(), failure: Mutex::default() }
    }

    /// The file, if it exists now.
    pub fn path(&self) -> Option<&Path> {
        self.paths.iter().map(PathBuf::as_path).find(|path| may_exist(path))
    }

    /// The addresses of the management instances when this instance last ran in the grid.
    pub fn managers(&self) -> Vec<String> {
        self.paths.iter().filter_map(|path| read(path)).flat_map(|record| record.managers).collect()
    }

    /// A warning for the status, to follow the instance's name.
    pub fn warning(&self) -> Option<String> {
        self.failure.lock().as_ref().map(|failure| {
            format!(
                "may create a second grid if it loses its data, because it cannot write its bootstrap mark: \
                 {failure}. Let it write there, or remove the bootstrap_ keys and restart it"
            )
        })
    }

    /// Writes to the first place that allows it. Returns whether that is the best one.
    fn store(&self, record: &Record) -> bool {
        let failure = self.paths.iter().map_while(|path| write(path, record).err()).reduce(|first, _| first);
        let is_stored = failure.is_none();
        *self.failure.lock() = failure.map(|error| format!("{error:#}"));
        is_stored
    }

    /// Keeps the mark up to date while the instance is in its grid.
    pub async fn maintain(self: Arc<Self>, seat: Arc<Seat>) {
        let (mut orders, mut stored) = (seat.watch_orders(), None);
        while !self.paths.is_empty() {
            let addresses = seat.surroundings.raft.peers().addresses();
            let managers = seat.managers().into_iter().filter_map(|number| addresses.get(&number).cloned());
            let record = Record { managers: managers.collect() };
            if stored.as_ref() != Some(&record) && !quorate_budget::aside(|| self.store(&record)) {
                tokio::time::sleep(RETRY).await;
                continue;
            }
            stored = Some(record);
            if orders.changed().await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigArgs;

    fn mark(folder: &Path, keys: &str) -> BootstrapMark {
        let file = folder.join("quorate.toml");
        std::fs::write(&file, format!("host = 'a'\ndata = '{}/disk/data'\n{keys}", folder.display())).unwrap();
        BootstrapMark::of(&Config::load(&ConfigArgs { config: Some(file), flags: Vec::new() }).unwrap())
    }

    #[test]
    fn a_mark_counts_only_for_its_grid_and_also_when_it_is_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let own = mark(folder.path(), "grid = 'g'\nbootstrap_k = 1");
        assert_eq!(own.path(), None);
        assert!(own.store(&Record { managers: vec!["b:7510".to_owned()] }));
        let path = folder.path().join("bootstrapped/quorate.g");
        assert_eq!((own.path(), own.managers(), own.warning()), (Some(&*path), vec!["b:7510".to_owned()], None));
        assert_eq!(mark(folder.path(), "grid = 'other'\nbootstrap_k = 1").path(), None);
        assert_eq!(mark(folder.path(), "grid = 'g'").path(), None);
        std::fs::write(&path, "").unwrap();
        assert_eq!((own.path(), own.managers()), (Some(&*path), Vec::new()));
    }

    #[test]
    fn a_mark_that_cannot_lie_beside_the_configuration_lies_beside_the_data_and_warns() {
        let folder = tempfile::tempdir().unwrap();
        let own = mark(folder.path(), "grid = 'g'\nbootstrap_k = 1");
        // Permissions would not stop root.
        std::os::unix::fs::symlink("missing", folder.path().join(DIRECTORY)).unwrap();
        assert!(!own.store(&Record { managers: Vec::new() }));
        assert_eq!(own.path(), Some(&*folder.path().join("disk/data.g.bootstrapped")));
        assert!(own.warning().unwrap().contains("cannot write its bootstrap mark"));
    }
}
