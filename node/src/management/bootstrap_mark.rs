//! The bootstrap mark: a file outside the data directory, which records that this instance has belonged to its grid.
//!
//! An empty data directory looks like a first start, on which `bootstrap_k` creates a grid. The mark tells the two
//! apart. It lies beside the configuration file, so that it lasts as long as the key that it disables. A second copy
//! lies beside the data directory, because there may be no such file, or its place may be read-only or disposable.
//!
//! Every member with `bootstrap_k` writes it, whichever release created the grid. Only operators remove it. Its
//! existence is what counts; its content only helps to find the grid again.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use quorate_files::{file_context, replace_file};
use serde::{Deserialize, Serialize};

use super::membership::ManagementMembership;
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
    /// The place that outlasts the data's volume. Both places are `None` without `bootstrap_k`.
    beside_configuration: Option<PathBuf>,
    beside_data: Option<PathBuf>,
    /// Why the last write to the first of those places failed.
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
        std::fs::create_dir_all(directory).map_err(file_context("create", directory))?;
    }
    replace_file(path, &serde_json::to_vec(record).context("encode the bootstrap mark")?)
}

impl BootstrapMark {
    /// The file's name includes the grid's, so a grid of another name is created as on a first start.
    pub fn of(config: &Config) -> Self {
        let grid = config.grid.as_deref().filter(|_| config.bootstrap.k.is_some());
        Self {
            beside_configuration: grid.and_then(|grid| beside_configuration(config.origin.config.as_deref()?, grid)),
            beside_data: grid.and_then(|grid| beside_data(&config.data, grid)),
            failure: Mutex::default(),
        }
    }

    fn paths(&self) -> impl Iterator<Item = &Path> {
        self.beside_configuration.iter().chain(&self.beside_data).map(PathBuf::as_path)
    }

    /// The file, if it exists now.
    pub fn path(&self) -> Option<&Path> {
        self.paths().find(|path| path.exists())
    }

    /// An error with its remedy, to follow the instance's name, if the existence of a mark cannot be checked.
    pub fn read_error(&self) -> Option<String> {
        self.paths().find_map(|path| {
            let error = path.try_exists().err().filter(|error| error.kind() != ErrorKind::NotADirectory)?;
            Some(format!(
                "cannot check for its bootstrap mark {}: {error}. Let its user read that directory (chmod 755), or \
                 run quorate-admin gridCreate if the grid is new",
                path.display()
            ))
        })
    }

    /// The addresses of the management instances when this instance last ran in the grid.
    pub fn managers(&self) -> Vec<String> {
        let mut managers = Vec::from_iter(self.paths().filter_map(read).flat_map(|record| record.managers));
        managers.sort();
        managers.dedup();
        managers
    }

    /// A warning for the status of a grid of this many instances, to follow the instance's name.
    pub fn warning(&self, instances: usize) -> Option<String> {
        if let Some(failure) = &*self.failure.lock() {
            return Some(format!(
                "may create a second grid if it loses its data, because it cannot write its bootstrap mark: \
                 {failure}. Let it write there, or remove the bootstrap_ keys and restart it"
            ));
        }
        // A single instance on an empty volume starts empty, as PostgreSQL does.
        let path = self.beside_data.as_ref().filter(|_| self.beside_configuration.is_none() && instances > 1)?;
        Some(format!(
            "may create a second grid if it loses its volume, because its only bootstrap mark is beside its data: \
             {}. Remove the bootstrap_ keys or set QUORATE_AWAIT_GRID_CREATE=1, and restart it",
            path.display()
        ))
    }

    /// Whether the configuration file and the data directory lie in one directory, where a second copy adds nothing.
    fn shares_directory(&self) -> bool {
        let configuration = self.beside_configuration.as_deref().and_then(|path| path.parent()?.parent());
        configuration == self.beside_data.as_deref().and_then(Path::parent)
    }

    /// Writes to both places. Returns whether the first has the mark.
    fn store(&self, record: &Record) -> bool {
        let mut paths = self.paths();
        let failure = paths.next().and_then(|path| write(path, record).err());
        let is_stored = failure.is_none();
        if let Some(path) = paths.next().filter(|_| !is_stored || !self.shares_directory())
            && let Err(error) = write(path, record)
        {
            // Usual if the data directory is a mount point.
            tracing::debug!(error = format!("{error:#}"), "cannot write the bootstrap mark beside the data directory");
        }
        *self.failure.lock() = failure.map(|error| format!("{error:#}"));
        is_stored
    }

    /// Keeps the mark up to date while the instance is in its grid.
    pub async fn maintain(self: Arc<Self>, management: Arc<ManagementMembership>) {
        let (mut desired_state, mut stored) = (management.watch_desired_state(), None);
        while self.paths().next().is_some() {
            let addresses = management.dependencies.raft.peers().addresses();
            let managers = management.managers().into_iter().filter_map(|number| addresses.get(&number).cloned());
            let record = Record { managers: managers.collect() };
            if stored.as_ref() != Some(&record) && !quorate_budget::run_blocking(|| self.store(&record)) {
                tokio::time::sleep(RETRY).await;
                continue;
            }
            stored = Some(record);
            if desired_state.changed().await.is_err() {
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
        assert_eq!((own.path(), own.managers(), own.warning(3)), (Some(&*path), vec!["b:7510".to_owned()], None));
        assert_eq!(mark(folder.path(), "grid = 'other'\nbootstrap_k = 1").path(), None);
        assert_eq!(mark(folder.path(), "grid = 'g'").path(), None);
        std::fs::write(&path, "").unwrap();
        assert_eq!((own.path(), own.managers()), (Some(&*path), vec!["b:7510".to_owned()]));
    }

    #[test]
    fn a_mark_outlasts_the_loss_of_either_place() {
        for lost in [DIRECTORY, "disk"] {
            let folder = tempfile::tempdir().unwrap();
            let own = mark(folder.path(), "grid = 'g'\nbootstrap_k = 1");
            assert!(own.store(&Record { managers: Vec::new() }));
            std::fs::remove_dir_all(folder.path().join(lost)).unwrap();
            assert!(own.path().is_some(), "{lost}");
        }
    }

    #[test]
    fn a_mark_that_is_only_beside_the_data_warns_in_a_grid_of_several_instances() {
        let folder = tempfile::tempdir().unwrap();
        let own = BootstrapMark { beside_configuration: None, ..mark(folder.path(), "grid = 'g'\nbootstrap_k = 1") };
        assert!(own.store(&Record { managers: Vec::new() }));
        assert_eq!(own.warning(1), None);
        assert!(own.warning(3).unwrap().contains("only bootstrap mark is beside its data"));
        assert_eq!(mark(folder.path(), "grid = 'g'").warning(3), None);
    }

    #[test]
    fn an_unreadable_place_is_an_error_and_no_mark() {
        let folder = tempfile::tempdir().unwrap();
        let (own, directory) = (mark(folder.path(), "grid = 'g'\nbootstrap_k = 1"), folder.path().join(DIRECTORY));
        assert_eq!(own.read_error(), None);
        // A loop, because permissions would not stop root.
        std::os::unix::fs::symlink(DIRECTORY, &directory).unwrap();
        assert_eq!(own.path(), None);
        assert!(own.read_error().unwrap().contains("cannot check for its bootstrap mark"));
        // A file cannot hide a mark.
        std::fs::remove_file(&directory).unwrap();
        std::fs::write(&directory, "").unwrap();
        assert_eq!((own.path(), own.read_error()), (None, None));
    }

    #[test]
    fn a_mark_that_cannot_lie_beside_the_configuration_lies_beside_the_data_and_warns() {
        let folder = tempfile::tempdir().unwrap();
        let own = mark(folder.path(), "grid = 'g'\nbootstrap_k = 1");
        // Permissions would not stop root.
        std::os::unix::fs::symlink("missing", folder.path().join(DIRECTORY)).unwrap();
        assert!(!own.store(&Record { managers: Vec::new() }));
        assert_eq!(own.path(), Some(&*folder.path().join("disk/data.g.bootstrapped")));
        assert!(own.warning(1).unwrap().contains("cannot write its bootstrap mark"));
    }
}
