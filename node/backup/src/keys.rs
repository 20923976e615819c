//! The encryption keys of a location: the current one in the key file, and old ones in files beside it.
//!
//! Only the current key encrypts, and no backup builds on one with an old key. So each chain needs a single key, and an
//! old key is obsolete once its chains have expired.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use crate::Error;

/// The allowed sizes of a key. It is not stretched, so it must be random: a pass phrase could be guessed.
const KEY_BYTES: std::ops::RangeInclusive<usize> = 32..=4096;

/// The old keys are in the files `PATH.old.1` to `PATH.old.9`. Fixed names need no permission to list the directory.
const OLD_KEYS_MAX: u32 = 9;

/// An encryption key of backups.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Key(pub(crate) Vec<u8>);

/// Reads the key in `path`, followed by the old keys.
pub(crate) fn read(path: &Path) -> Result<Vec<Key>, Error> {
    let old_path = |number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".old.{number}"));
        PathBuf::from(name)
    };
    let is_absent = |path: &Path| path.metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    let old = (1..=OLD_KEYS_MAX).map(old_path).filter(|path| !is_absent(path));
    [path.to_owned()].into_iter().chain(old).map(|path| read_one(&path)).collect()
}

/// Ignores surrounding white space.
fn read_one(path: &Path) -> Result<Key, Error> {
    let invalid = |why: String| Error::Configuration(format!("the key file {} {why}", path.display()));
    let mut bytes = Vec::new();
    if !path.is_file() {
        return Err(invalid("does not exist".to_owned()));
    }
    let read = std::fs::File::open(path).and_then(|file| file.take(1 << 16).read_to_end(&mut bytes));
    read.map_err(|error| invalid(format!("cannot be read: {error}")))?;
    if !KEY_BYTES.contains(&bytes.trim_ascii().len()) {
        let (least, most) = KEY_BYTES.into_inner();
        return Err(invalid(format!(
            "must contain {least} to {most} random bytes; create one with: openssl rand -base64 32"
        )));
    }
    Ok(Key(bytes.trim_ascii().to_vec()))
}
