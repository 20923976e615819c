//! Released binaries, for testing that old data still opens and that adjacent versions work in one grid.
//!
//! `QUORATE_RELEASED` names a folder with a subfolder for each release, named after its commit, which holds
//! `quorate.zst` and `quorate-admin.zst`. Tests that use them belong in the module `released`, which `make` skips when
//! the variable is not set.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// The binaries of one release, unpacked for one test.
#[derive(Debug)]
pub struct Released {
    folder: TempDir,
}

impl Released {
    /// Unpacks the release of this commit.
    ///
    /// # Panics
    /// When `QUORATE_RELEASED` is not set, or the release is not there.
    pub fn unpack(commit: &str) -> Released {
        let Some(releases) = std::env::var_os("QUORATE_RELEASED").filter(|folder| !folder.is_empty()) else {
            panic!(
                "QUORATE_RELEASED is not set: this test needs a directory with {commit}/quorate.zst and \
                 {commit}/quorate-admin.zst. Set it, or skip the tests named released::*, as `make` does"
            );
        };
        let release = Path::new(&releases).join(commit);
        let folder =
            tempfile::Builder::new().prefix("quorate-released-").tempdir().expect("a temporary directory can be made");
        for program in ["quorate", "quorate-admin"] {
            let packed = release.join(program).with_extension("zst");
            let target = folder.path().join(program);
            let unpacked = Command::new("zstd").args(["-dq", "-o"]).arg(&target).arg(&packed).status();
            assert!(unpacked.is_ok_and(|status| status.success()), "zstd unpacks {}", packed.display());
            let executable = Command::new("chmod").arg("+x").arg(&target).status();
            assert!(executable.is_ok_and(|status| status.success()), "{} can be made executable", target.display());
        }
        Released { folder }
    }

    /// The server of that release.
    pub fn server(&self) -> PathBuf {
        self.folder.path().join("quorate")
    }

    /// The operators' tool of that release.
    pub fn admin(&self) -> PathBuf {
        self.folder.path().join("quorate-admin")
    }
}
