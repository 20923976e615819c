//! Helpers for the server's files: private permissions, atomic replacement, and errors that name a remedy.
//!
//! A file counts as absent only on [`io::ErrorKind::NotFound`]. Other errors, such as a wrong owner, must not lose its
//! data: they never cause it to be recreated or abandoned.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::sys::stat::{Mode, umask};

/// The permission bits of group and others.
const OTHERS: u32 = 0o077;

/// The size of a file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// The space that an unprivileged process can still use.
    pub available: u64,
    /// The capacity.
    pub total: u64,
}

/// Measures the file system that contains `path`.
#[allow(clippy::useless_conversion, reason = "block counts have 32 bits on some platforms")]
pub fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let stats = nix::sys::statvfs::statvfs(path)?;
    let bytes = |blocks| u64::from(blocks).saturating_mul(stats.fragment_size().into());
    Ok(DiskSpace { available: bytes(stats.blocks_available()), total: bytes(stats.blocks()) })
}

/// The remedy for a file error, if one is known, to be appended to the file's name.
pub fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            " (it must belong to the user that runs this program: check its owner and permissions, and those of its \
             parent directories)"
        }
        _ => "",
    }
}

/// Adds the operation, the path and the remedy to a file error.
pub fn file_context(what: &str, path: &Path) -> impl FnOnce(io::Error) -> anyhow::Error {
    let text = format!("{what} {}", path.display());
    move |error| {
        let text = format!("{text}{}", remedy(&error));
        anyhow::Error::new(error).context(text)
    }
}

/// Whether a path exists or may exist. An error does not count as absence.
pub fn may_exist(path: &Path) -> bool {
    !matches!(path.try_exists(), Ok(false))
}

/// Newly created directories, the innermost last.
#[derive(Debug, Default)]
pub struct CreatedDirectories(Vec<PathBuf>);

impl CreatedDirectories {
    /// Creates a private directory and its missing parents. On failure, removes those that it created.
    pub fn directory(path: &Path) -> anyhow::Result<CreatedDirectories> {
        let mut made = CreatedDirectories::default();
        let missing: Vec<&Path> =
            path.ancestors().take_while(|above| matches!(above.try_exists(), Ok(false))).collect();
        for directory in missing.into_iter().rev().filter(|directory| !directory.as_os_str().is_empty()) {
            match std::fs::DirBuilder::new().mode(0o700).create(directory) {
                Ok(()) => made.0.push(directory.to_owned()),
                // Another process created it.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => {
                    made.remove();
                    return Err(file_context("make the directory", directory)(error));
                }
            }
        }
        Ok(made)
    }

    /// Removes the directories that are still empty.
    pub fn remove(&self) {
        // The first that is not empty keeps those above it.
        let _ = self.0.iter().rev().try_for_each(std::fs::remove_dir);
    }
}

/// Removes the permissions of group and others from a directory, which also protects its contents.
pub fn make_private(path: &Path) {
    let close = || {
        let mode = std::fs::metadata(path)?.permissions().mode();
        if mode & OTHERS != 0 {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode & !OTHERS))?;
        }
        Ok::<_, io::Error>(())
    };
    if let Err(error) = close() {
        tracing::warn!(directory = %path.display(), %error, "cannot restrict the directory's permissions: other users \
             of this machine may be able to read the data");
    }
}

/// Sets the umask so that all new files of this process are private, including RocksDB's.
pub fn keep_new_files_private() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
}

/// Replaces a file so that after a crash either the old or the new content is there.
pub fn replace_file(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let fresh = path.with_extension("new");
    let replace = || {
        let mut file = File::create(&fresh)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&fresh, path)?;
        path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
    };
    replace().map_err(file_context("write", path))
}

/// The total size of the files under a directory. Unreadable entries count as zero.
pub fn bytes_of(directory: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_of(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).expect("it is there").permissions().mode() & 0o777
    }

    #[test]
    fn created_directories_are_private_and_removed_unless_used() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (above, inner) = (folder.path().join("a"), folder.path().join("a/b/c"));
        let made = CreatedDirectories::directory(&inner).expect("made");
        assert_eq!([mode(&above), mode(&inner)], [0o700, 0o700]);
        CreatedDirectories::directory(&inner).expect("it is there").remove();
        assert!(inner.is_dir(), "it was there before");
        std::fs::write(above.join("note"), "").expect("written");
        made.remove();
        assert_eq!((above.is_dir(), above.join("b").exists()), (true, false));
        // The last part is too long for a name.
        CreatedDirectories::directory(&folder.path().join("x/y").join("z".repeat(300))).expect_err("no such name");
        assert!(!folder.path().join("x").exists());
    }

    #[test]
    fn a_world_readable_directory_is_made_private() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).expect("its owner may");
        make_private(folder.path());
        assert_eq!(mode(folder.path()), 0o700);
    }

    #[test]
    fn only_permission_errors_name_a_remedy() {
        let say = |kind: io::ErrorKind| format!("{:#}", file_context("read", Path::new("/d/identity"))(kind.into()));
        assert!(
            say(io::ErrorKind::PermissionDenied).starts_with("read /d/identity (it must belong to the user that runs")
        );
        assert_eq!(say(io::ErrorKind::NotADirectory), "read /d/identity: not a directory");
    }
}
