//! The memory available to this process: the machine's, or the lowest limit of its cgroup and that group's ancestors.
//!
//! Both cgroup versions are read, since a system can mount both. A file that is missing or holds no number sets no
//! limit.

use std::fmt;
use std::path::{Component, Path, PathBuf};

/// An amount of memory, and where it was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AvailableMemory {
    pub bytes: u64,
    /// The file that sets the limit; `None` for the machine's memory.
    pub cgroup_file: Option<PathBuf>,
}

/// Returns the contents of a file.
type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

impl AvailableMemory {
    /// `None` on systems without Linux's `/proc`.
    pub fn read(file: ReadFile<'_>) -> Option<Self> {
        let kib = file(Path::new("/proc/meminfo")).and_then(|text| field(&text, "MemTotal:"))?;
        let machine = Self { bytes: kib.saturating_mul(1024), cgroup_file: None };
        let groups = file(Path::new("/proc/self/cgroup")).unwrap_or_default();
        let mounts = file(Path::new("/proc/self/mountinfo")).unwrap_or_default();
        let limits = mounts.lines().filter_map(Mount::parse).flat_map(|mount| mount.limits(&groups, file));
        std::iter::once(machine).chain(limits).min_by_key(|available| available.bytes)
    }
}

impl fmt::Display for AvailableMemory {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cgroup_file {
            Some(file) => write!(formatter, "the cgroup limit of {} MiB in {}", self.bytes >> 20, file.display()),
            None => write!(formatter, "the machine's {} MiB", self.bytes >> 20),
        }
    }
}

/// The number on the line that starts with the word `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == name).and_then(|_| words.next()?.parse().ok())
    })
}

/// A mounted cgroup hierarchy that can limit memory.
struct Mount {
    version: Version,
    /// The group that appears at the mount point. In a container, this is often the container's own.
    root: PathBuf,
    point: PathBuf,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo`; see proc(5).
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let version = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => Version::V2,
            ["cgroup", _, options] if has_memory(options) => Version::V1,
            _ => return None,
        };
        let mut paths = mount.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\").into());
        Some(Self { version, root: paths.next()?, point: paths.next()? })
    }

    /// The limits of the process's group and of its ancestors. `groups` is the text of `/proc/self/cgroup`.
    fn limits(&self, groups: &str, file: ReadFile<'_>) -> Vec<AvailableMemory> {
        let Some(own) = self.own_group(groups) else { return Vec::new() };
        let names: &[&str] = match self.version {
            Version::V1 => &["memory.limit_in_bytes", "memory.stat"],
            // Above `memory.high` the process is throttled so hard that it loses its elections.
            Version::V2 => &["memory.max", "memory.high"],
        };
        let limit = |path: PathBuf| {
            let text = file(&path)?;
            // The statistics also cover ancestors that a container cannot see.
            let bytes = text.trim().parse().ok().or_else(|| field(&text, "hierarchical_memory_limit"))?;
            Some(AvailableMemory { bytes, cgroup_file: Some(path) })
        };
        let paths = own.ancestors().flat_map(|group| names.iter().map(move |name| self.point.join(group).join(name)));
        paths.filter_map(limit).collect()
    }

    /// The process's group relative to the mount point, if it is visible there.
    fn own_group<'a>(&self, groups: &'a str) -> Option<&'a Path> {
        let group = groups.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            let matches = if self.version == Version::V2 { controllers.is_empty() } else { has_memory(controllers) };
            matches.then_some(group)
        })?;
        let relative = Path::new(group).strip_prefix(&self.root).ok()?;
        relative.components().all(|part| part != Component::ParentDir).then_some(relative)
    }
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|name| name == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "37 36 0:33 / /cg/cpu rw - cgroup cgroup rw,cpu\n\
                      40 36 0:36 / /cg/memory rw shared:9 - cgroup cgroup rw,memory\n\
                      46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw\n";
    const V2: &str = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 22 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw\n";
    const MACHINE: &str = "the machine's 16384 MiB";

    fn available(mounts: &str, groups: &str, limits: &[(&str, &str)]) -> String {
        let proc = [
            ("/proc/meminfo", "MemTotal:       16777216 kB\nMemFree:  12 kB\n"),
            ("/proc/self/mountinfo", mounts),
            ("/proc/self/cgroup", groups),
        ];
        let file = |path: &Path| {
            proc.iter().chain(limits).find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
        };
        AvailableMemory::read(&file).unwrap().to_string()
    }

    #[test]
    fn without_a_lower_limit_the_machine_counts() {
        assert_eq!(AvailableMemory::read(&|_| None), None);
        assert_eq!(available("", "", &[]), MACHINE);
        assert_eq!(available("x - cgroup2\n - \n", ":\n0::", &[]), MACHINE);
        for unlimited in ["max\n", "", "-1", "68719476736\n"] {
            assert_eq!(available(V2, "0::/a\n", &[("/cg/a/memory.max", unlimited)]), MACHINE);
        }
        let unlimited = [("/cg/memory/a/memory.limit_in_bytes", "9223372036854771712\n")];
        assert_eq!(available(V1, "4:memory:/a\n0::/\n", &unlimited), MACHINE);
    }

    #[test]
    fn the_lowest_of_nested_v2_limits_counts() {
        let limits = [
            ("/cg/a/b/c/memory.max", "8589934592\n"),
            ("/cg/a/b/memory.max", "max\n"),
            ("/cg/a/memory.max", "4294967296\n"),
            ("/cg/a/d/memory.high", "1073741824\n"),
        ];
        assert_eq!(available(V2, "0::/a/b/c\n", &limits), "the cgroup limit of 4096 MiB in /cg/a/memory.max");
        assert_eq!(available(V2, "0::/a/d\n", &limits), "the cgroup limit of 1024 MiB in /cg/a/d/memory.high");
    }

    #[test]
    fn the_lowest_of_nested_v1_limits_counts() {
        let limits = [
            ("/cg/memory/a/b/memory.limit_in_bytes", "8589934592\n"),
            ("/cg/memory/a/memory.limit_in_bytes", "4294967296\n"),
            ("/cg/memory/other/memory.limit_in_bytes", "1073741824\n"),
        ];
        assert_eq!(
            available(V1, "5:cpu:/other\n4:memory:/a/b\n0::/other\n", &limits),
            "the cgroup limit of 4096 MiB in /cg/memory/a/memory.limit_in_bytes"
        );
    }

    #[test]
    fn a_container_finds_its_group_at_the_mount_point() {
        let limit = [("/cg/memory.max", "2147483648\n")];
        assert_eq!(available(V2, "0::/\n", &limit), "the cgroup limit of 2048 MiB in /cg/memory.max");
        // The process is outside the mounted group, whose limit does not apply to it.
        assert_eq!(available(V2, "0::/../other\n", &limit), MACHINE);

        let mounts = "40 36 0:36 /pods/a\\134x2db /cg/memory ro - cgroup cgroup rw,memory\n";
        let limits = [
            ("/cg/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/cg/memory/memory.stat", "cache 4096\nhierarchical_memory_limit 3221225472\n"),
        ];
        assert_eq!(
            available(mounts, "4:memory:/pods/a\\x2db\n", &limits),
            "the cgroup limit of 3072 MiB in /cg/memory/memory.stat"
        );
    }
}
