//! The memory limit of an instance, and how it is divided.
//!
//! A configured `memory_limit` is used as it is. The default is a quarter of the instance's part of the machine or
//! cgroup. The process may take twice its limit, which leaves about half of the memory to the operating system's page
//! cache. The default depends on totals and on configuration only, never on which processes happen to be running, so
//! every start arrives at the same value.

mod available;

use std::fmt;
use std::path::Path;

use self::available::AvailableMemory;
use crate::config::{Config, INSTANCES_VARIABLE, MEMORY_LIMIT_DEFAULT_MIN};

/// The default limit is this fraction of the instance's part of the available memory.
const DEFAULT_SHARE: u64 = 4;
/// Instances assumed on a machine with `single_host`, unless more are known: one for each copy of a row.
const SINGLE_HOST_INSTANCES: usize = 3;
/// The block cache's fraction of the first [`MEMORY_LIMIT_DEFAULT_MIN`] bytes, most of which sessions need.
const CACHE_SHARE: u64 = 8;
/// The block cache's fraction of the remainder.
const CACHE_SHARE_ABOVE: u64 = 3;
/// The fraction that the hash tables of all queries may take together beyond their work memory.
const QUERY_SHARE: u64 = 6;
/// The fraction that one operator may hold, and its least size.
const WORK_MEMORY_SHARE: u64 = 32;
const WORK_MEMORY_MIN: u64 = 16 << 20;
/// The fraction that the write buffers of each element take, and their least and greatest size.
const WRITE_BUFFER_SHARE: u64 = 32;
const WRITE_BUFFER: (u64, u64) = (8 << 20, 64 << 20);

/// The effective `memory_limit`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemoryLimit {
    bytes: u64,
    source: Source,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    Configured,
    Derived { available: AvailableMemory, instances: usize },
    Unknown,
}

impl MemoryLimit {
    /// The configured limit, or the default for this machine.
    pub fn of(config: &Config) -> Self {
        if let Some(bytes) = config.memory_limit {
            return Self { bytes, source: Source::Configured };
        }
        let launched = std::env::var(INSTANCES_VARIABLE).ok().and_then(|count| count.parse().ok());
        Self::derive(
            AvailableMemory::read(&|path| std::fs::read_to_string(path).ok()),
            instances_on_host(config, launched),
        )
    }

    fn derive(available: Option<AvailableMemory>, instances: usize) -> Self {
        let Some(available) = available else {
            return Self { bytes: MEMORY_LIMIT_DEFAULT_MIN, source: Source::Unknown };
        };
        let mib = (available.bytes / instances as u64 / DEFAULT_SHARE) >> 20;
        Self { bytes: (mib << 20).max(MEMORY_LIMIT_DEFAULT_MIN), source: Source::Derived { available, instances } }
    }

    /// The whole limit, in bytes.
    pub fn total(&self) -> usize {
        addressable(self.bytes)
    }

    /// Bytes of the block cache that all elements share.
    pub fn block_cache(&self) -> usize {
        let first = self.bytes.min(MEMORY_LIMIT_DEFAULT_MIN);
        addressable(first / CACHE_SHARE + (self.bytes - first) / CACHE_SHARE_ABOVE)
    }

    /// Bytes of the write buffers of one element.
    pub fn write_buffers(&self) -> usize {
        addressable((self.bytes / WRITE_BUFFER_SHARE).clamp(WRITE_BUFFER.0, WRITE_BUFFER.1))
    }

    /// Bytes that one operator may hold before it spills.
    pub fn work_memory(&self) -> usize {
        addressable((self.bytes / WORK_MEMORY_SHARE).max(WORK_MEMORY_MIN))
    }

    /// Bytes that hash tables share beyond their work memory.
    pub fn queries(&self) -> usize {
        addressable(self.bytes / QUERY_SHARE)
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "memory_limit is {} MiB (", self.bytes >> 20)?;
        match &self.source {
            Source::Configured => write!(formatter, "configured")?,
            Source::Unknown => write!(formatter, "the default when the size of the machine's memory is unknown")?,
            Source::Derived { available, instances: 1 } => write!(formatter, "the default for {available}")?,
            Source::Derived { available, instances } => {
                write!(formatter, "the default for {instances} instances that share {available}")?;
            }
        }
        write!(formatter, "); the block cache is {} MiB", self.block_cache() >> 20)
    }
}

fn addressable(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// How many instances share the machine, at least 1. `launched` is the number that a demo or supervisor runs.
fn instances_on_host(config: &Config, launched: Option<usize>) -> usize {
    let assumed = if config.single_host { config.management_peers.len().max(SINGLE_HOST_INSTANCES) } else { 1 };
    let configured = config.origin.config.as_deref().map_or(0, |file| other_instances_beside(file, config));
    launched.unwrap_or(assumed).max(1 + configured)
}

/// Counts the other instances of this host that are configured in the directory of `file`, as those of the systemd
/// units `quorate@NAME` are.
fn other_instances_beside(file: &Path, own: &Config) -> usize {
    let Some(entries) = std::path::absolute(file).ok().and_then(|file| file.parent()?.read_dir().ok()) else {
        return 0;
    };
    let names: std::collections::BTreeSet<String> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "toml") && path.is_file())
        .filter(|path| path.file_name() != file.file_name())
        .filter_map(|path| Some(Config::read(&std::fs::read_to_string(path).ok()?.parse().ok()?).0))
        .filter(|other| other.host == own.host && other.instance != own.instance)
        .map(|other| other.instance)
        .collect();
    names.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigArgs;

    fn config(keys: &str) -> Config {
        Config::from_table(&format!("data = 'd'\n{keys}").parse().unwrap(), None).unwrap()
    }

    fn on_machine(gib: u64, instances: usize) -> MemoryLimit {
        MemoryLimit::derive(Some(AvailableMemory { bytes: gib << 30, cgroup_file: None }), instances)
    }

    #[test]
    fn the_default_grows_with_the_machine_and_is_never_below_512_mib() {
        let limits = [(1, 1), (2, 1), (4, 1), (4, 3), (24, 3), (24, 9), (256, 1)];
        let limits = limits.map(|(gib, instances)| on_machine(gib, instances).total() >> 20);
        assert_eq!(limits, [512, 512, 1024, 512, 2048, 682, 65536]);
        assert_eq!(MemoryLimit::derive(None, 1).total(), 512 << 20);
        assert_eq!(
            on_machine(24, 3).to_string(),
            "memory_limit is 2048 MiB (the default for 3 instances that share the machine's 24576 MiB); \
             the block cache is 576 MiB"
        );
    }

    #[test]
    fn a_configured_limit_stays_and_large_limits_cache_more() {
        let shares = |limit: &str| {
            let limit = MemoryLimit::of(&config(&format!("host = 'a'\nmemory_limit = '{limit}'")));
            [limit.total(), limit.block_cache(), limit.write_buffers(), limit.queries(), limit.work_memory()]
                .map(|bytes| bytes >> 20)
        };
        assert_eq!(shares("128MiB"), [128, 16, 8, 21, 16]);
        assert_eq!(shares("512MiB"), [512, 64, 16, 85, 16]);
        assert_eq!(shares("1856MiB"), [1856, 512, 58, 309, 58]);
        assert_eq!(shares("8GiB"), [8192, 2624, 64, 1365, 256]);
    }

    #[test]
    fn instances_are_counted_from_the_launcher_or_single_host() {
        let (own_host, single_host) = (config("host = 'a'"), config("single_host = true"));
        assert_eq!([None, Some(0), Some(2)].map(|launched| instances_on_host(&own_host, launched)), [1, 1, 2]);
        assert_eq!([None, Some(1), Some(9)].map(|launched| instances_on_host(&single_host, launched)), [3, 1, 9]);
    }

    #[test]
    fn instances_started_separately_are_counted_from_their_files() {
        let folder = tempfile::tempdir().unwrap();
        let files = [
            ("one.toml", "host = 'a'\ninstance = 'one'\ndata = '1'"),
            ("two.toml", "host = 'a'\ninstance = 'two'\ndata = '2'"),
            ("copy-of-two.toml", "host = 'a'\ninstance = 'two'\ndata = '2'"),
            ("three.toml.old", "host = 'a'\ninstance = 'three'\ndata = '3'"),
            ("other-host.toml", "host = 'b'\ninstance = 'four'\ndata = '4'"),
            ("unused.toml", "data = '5'"),
            ("broken.toml", "host = "),
        ];
        for (name, text) in files {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let args = ConfigArgs { config: Some(folder.path().join("one.toml")), flags: Vec::new() };
        let config = Config::load(&args).unwrap();
        assert_eq!([None, Some(1), Some(4)].map(|launched| instances_on_host(&config, launched)), [2, 2, 4]);
    }
}
