//! One folder of a backup location: `NAME/backups/` has the manifests, `NAME/chunks/` the rows, and `NAME/grid/` the
//! latest description of the grid.
//!
//! An object is written atomically, and is durable when the write returns. One writer at a time is expected, but a
//! deposed writer that has not noticed it yet still adds valid backups.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutMode};
use quorate_platform::{RetryPolicy, retry};
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use crate::keys::{self, Key};
use crate::listing::ALL;
use crate::location::Location;
use crate::manifest::{Chunk, Manifest, Name, Record};
use crate::{Error, seal};

pub(crate) const BACKUPS: &str = "backups";
pub(crate) const CHUNKS: &str = "chunks";
pub(crate) const DESCRIPTIONS: &str = "grid";
/// The progress of an unfinished backup.
pub(crate) const PENDING: &str = "pending";
/// The same for a [concurrent](crate::concurrent) full backup.
pub(crate) const PENDING_FULL: &str = "pending-full";
const PROBE: &str = "probe";
const READ_RETRIES: RetryPolicy =
    RetryPolicy { attempts_max: Some(3), timeout: Some(Duration::from_secs(10)), ..RetryPolicy::UNLIMITED };

static UPLOADED_BYTES: AtomicU64 = AtomicU64::new(0);

/// The size of all chunks that this process has written.
pub fn uploaded_bytes() -> u64 {
    UPLOADED_BYTES.load(Ordering::Relaxed)
}

/// A new name for a chunk of the backup with this sequence number.
pub(crate) fn chunk_name(sequence: u64) -> String {
    format!("{sequence:010}-{:016x}", rand::random::<u64>())
}

/// The backups of one database name at a location. Cheap to clone.
#[derive(Clone)]
pub struct Repository {
    pub(crate) location: Arc<Location>,
    database: Arc<str>,
    /// The current key, and then the old ones. Empty if the backups are not encrypted.
    keys: Arc<[Key]>,
}

/// Runs CPU-bound or disk-bound work off the serving threads.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    quorate_platform::spawn_blocking(work).await?
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("what is stored has no unserialisable parts")
}

/// Retries a read. The library does not retry a listing or an error response that is cut off, and checking a chain
/// takes thousands of reads that must all succeed.
pub(crate) async fn with_retries<T, F: Future<Output = Result<T, Error>>>(read: impl Fn() -> F) -> Result<T, Error> {
    retry(READ_RETRIES, |error| matches!(error, Error::Storage(_)), read).await
}

impl Repository {
    /// Opens the folder of `database` at `location`, with the keys of `key_file`. Sends no request to a bucket.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed location, [`Error::Configuration`] for unusable credentials or key files,
    /// [`Error::Storage`] for a missing directory.
    pub async fn open(location: &str, database: &str, key_file: Option<&str>) -> Result<Repository, Error> {
        let (location, database, key_file) = (location.to_owned(), database.into(), key_file.map(str::to_owned));
        run_blocking(move || {
            let keys = key_file.map(|path| keys::read(path.as_ref())).transpose()?.unwrap_or_default();
            Ok(Repository { location: Arc::new(Location::parse(&location)?), database, keys: keys.into() })
        })
        .await
    }

    /// Whether `key_file` and the files beside it hold other keys by now.
    ///
    /// # Errors
    /// If one of them is unusable.
    pub async fn have_keys_changed(&self, key_file: &str) -> Result<bool, Error> {
        let key_file = key_file.to_owned();
        Ok(run_blocking(move || keys::read(key_file.as_ref())).await? != *self.keys)
    }

    /// The same folder, in which objects with an old key are unreadable.
    pub(crate) fn without_old_keys(&self) -> Repository {
        Repository { keys: self.keys.iter().take(1).cloned().collect(), ..self.clone() }
    }

    #[cfg(test)]
    pub(crate) fn in_bucket(store: Arc<dyn object_store::ObjectStore>) -> Repository {
        Repository { location: Arc::new(Location::bucket(store)), database: "shop".into(), keys: Arc::default() }
    }

    /// The names of the folders at a location. Each may hold the backups of a database.
    ///
    /// # Errors
    /// As for [`Repository::open`].
    pub async fn folders(location: &str) -> Result<Vec<String>, Error> {
        let location = location.to_owned();
        let location = run_blocking(move || Location::parse(&location)).await?;
        let listed =
            with_retries(|| async { Ok(location.store.list_with_delimiter(Some(&location.root)).await?) }).await?;
        Ok(listed.common_prefixes.iter().filter_map(|folder| folder.filename().map(str::to_owned)).collect())
    }

    pub(crate) fn path(&self, name: &str) -> Path {
        self.location.root.parts().chain([&*self.database].into_iter().chain(name.split('/')).map(Into::into)).collect()
    }

    /// Checks that backups can be written and listed here, and deleted if `must_delete`.
    ///
    /// # Errors
    /// [`Error::Storage`] if not.
    pub async fn probe(&self, must_delete: bool) -> Result<(), Error> {
        let mut name = PROBE.to_owned();
        if let Err(error) = self.put(&name, Vec::new()).await {
            // A bucket that forbids deleting may also forbid replacing the object of an earlier probe.
            if self.location.store.head(&self.path(&name)).await.is_err() {
                return Err(error);
            }
            name = format!("{PROBE}-{:016x}", rand::random::<u64>());
            self.put(&name, Vec::new()).await?;
        }
        self.location.store.list(Some(&self.path(BACKUPS))).try_next().await?;
        match self.delete(&name).await {
            Err(Error::Storage(why)) if must_delete => {
                Err(Error::Storage(format!("retention needs permission to delete objects: {why}")))
            }
            _ => Ok(()),
        }
    }

    /// The latest description of the grid, whose content is the caller's concern.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn description(&self) -> Result<Option<Vec<u8>>, Error> {
        self.description_of("").await
    }

    /// The latest description that one grid has stored.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn description_of(&self, grid: &str) -> Result<Option<Vec<u8>>, Error> {
        let stored = self.scan(DESCRIPTIONS, ALL).await?.into_iter().filter(|entry| entry.name.ends_with(grid));
        let latest = stored.max_by_key(|entry| entry.sequence);
        let Some(latest) = latest else { return Ok(None) };
        self.get(&format!("{DESCRIPTIONS}/{}", latest.name)).await.map(Some)
    }

    /// Replaces the description of a grid. It gets a new name, because a bucket may forbid overwriting. Those of other
    /// grids stay: they may be all that is left of a lost grid's roles.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn put_description(&self, grid: &str, content: Vec<u8>) -> Result<(), Error> {
        let earlier = self.scan(DESCRIPTIONS, ALL).await?;
        let sequence = earlier.iter().map(|entry| entry.sequence).max().unwrap_or(0) + 1;
        self.put(&format!("{DESCRIPTIONS}/{sequence:010}-{grid}"), content).await?;
        let own = earlier.into_iter().map(|entry| entry.name).filter(|name| name.ends_with(grid));
        // Deleting may be forbidden too.
        drop(self.delete_all(DESCRIPTIONS, own.collect()).await);
        Ok(())
    }

    /// One backup.
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn manifest(&self, name: Name) -> Result<Manifest, Error> {
        let object = format!("{BACKUPS}/{name}");
        let manifest: Manifest = self.read(&object).await?;
        if manifest.name() == name { Ok(manifest) } else { Err(Error::Damaged(object)) }
    }

    pub(crate) async fn put_manifest(&self, manifest: &Manifest) -> Result<(), Error> {
        self.put(&format!("{BACKUPS}/{}", manifest.name()), encode(manifest)).await.map(drop)
    }

    pub(crate) async fn chunk(&self, chunk: &Chunk) -> Result<Vec<Record>, Error> {
        let (name, hash) = (format!("{CHUNKS}/{}", chunk.name), chunk.hash);
        let content = self.get(&name).await?;
        run_blocking(move || {
            let records = postcard::from_bytes(&content).ok().filter(|_| xxh3_128(&content) == hash);
            records.ok_or(Error::Damaged(name))
        })
        .await
    }

    /// Writes a chunk under a [new name](chunk_name).
    pub(crate) async fn put_chunk(&self, name: String, records: Vec<Record>) -> Result<Chunk, Error> {
        let count = records.len() as u64;
        let (hash, content) =
            run_blocking(move || Ok(encode(&records)).map(|content| (xxh3_128(&content), content))).await?;
        let bytes = self.put(&format!("{CHUNKS}/{name}"), content).await?;
        UPLOADED_BYTES.fetch_add(bytes, Ordering::Relaxed);
        Ok(Chunk { name, records: count, bytes, hash })
    }

    /// Whether chunks that another instance has written can be seen from here, each with its size.
    pub(crate) async fn has_chunks(&self, chunks: &[Chunk]) -> bool {
        let has = async |chunk: &Chunk| {
            let object = self.location.store.head(&self.path(&format!("{CHUNKS}/{}", chunk.name))).await;
            object.is_ok_and(|object| object.size == chunk.bytes)
        };
        futures::future::join_all(chunks.iter().map(has)).await.into_iter().all(|is_there| is_there)
    }

    pub(crate) async fn has(&self, name: Name) -> Result<bool, Error> {
        self.has_object(&format!("{BACKUPS}/{name}")).await
    }

    pub(crate) async fn has_object(&self, name: &str) -> Result<bool, Error> {
        match self.location.store.head(&self.path(name)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    pub(crate) fn has_key(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Deletes the objects of a folder with these sequence numbers.
    pub(crate) async fn delete_range(&self, folder: &str, sequences: Range<u64>) -> Result<(), Error> {
        self.delete_all(folder, self.scan(folder, sequences).await?.into_iter().map(|entry| entry.name).collect()).await
    }

    /// Deletes objects of a folder, by bulk requests where the store has them.
    pub(crate) async fn delete_all(&self, folder: &str, names: Vec<String>) -> Result<(), Error> {
        let paths = Vec::from_iter(names.iter().map(|name| Ok(self.path(&format!("{folder}/{name}")))));
        let mut deleted = self.location.store.delete_stream(futures::stream::iter(paths).boxed());
        while let Some(result) = deleted.next().await {
            ignore_not_found(result.map(drop))?;
        }
        Ok(())
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        ignore_not_found(self.location.store.delete(&self.path(name)).await)
    }

    pub(crate) async fn read<T: DeserializeOwned>(&self, name: &str) -> Result<T, Error> {
        postcard::from_bytes(&self.get(name).await?).map_err(|_| Error::Damaged(name.to_owned()))
    }

    async fn download(&self, name: &str) -> Result<bytes::Bytes, Error> {
        let location = &self.location;
        let response = match location.with_timeout(0, location.transfers().get(&self.path(name))).await? {
            Err(object_store::Error::NotFound { .. }) => return Err(Error::Missing(name.to_owned())),
            found => found?,
        };
        Ok(location.with_timeout(response.meta.size, response.bytes()).await??)
    }

    async fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        let object = with_retries(|| self.download(name)).await?;
        let (name, keys) = (name.to_owned(), self.keys.clone());
        run_blocking(move || seal::open(&name, &object, &keys)).await
    }

    /// Writes an object, and returns its size.
    pub(crate) async fn put(&self, name: &str, content: Vec<u8>) -> Result<u64, Error> {
        self.write(name, content, PutMode::Overwrite).await
    }

    /// Writes an object, and fails if it exists.
    pub(crate) async fn create(&self, name: &str, content: Vec<u8>) -> Result<u64, Error> {
        self.write(name, content, PutMode::Create).await
    }

    async fn write(&self, name: &str, content: Vec<u8>, mode: PutMode) -> Result<u64, Error> {
        let (path, name, keys) = (self.path(name), name.to_owned(), self.keys.clone());
        let object = run_blocking(move || seal::seal(&name, &content, keys.first())).await?;
        let (bytes, location) = (object.len() as u64, self.location.clone());
        run_blocking(move || location.check()).await?;
        let upload = self.location.transfers().put_opts(&path, object.into(), mode.into());
        self.location.with_timeout(bytes, upload).await??;
        if let Some(files) = &self.location.files {
            // The library leaves files in the page cache. The folders up to the location's own may be new as well.
            let (file, depth) = (files.path_to_filesystem(&path)?, path.parts().count());
            let sync =
                move || file.ancestors().take(depth + 1).try_for_each(|path| std::fs::File::open(path)?.sync_all());
            run_blocking(move || sync().map_err(|error| Error::Storage(format!("could not fsync {path}: {error}"))))
                .await?;
        }
        Ok(bytes)
    }
}

fn ignore_not_found(deleted: object_store::Result<()>) -> Result<(), Error> {
    match deleted {
        Err(object_store::Error::NotFound { .. }) => Ok(()),
        other => Ok(other?),
    }
}
