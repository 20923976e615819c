//! The backups of one database at one location: `NAME/backups/` has the manifests, `NAME/chunks/` the rows.
//!
//! An object is written whole or not at all, and is durable when that is said. One writer at a time is expected; a second one that has not noticed its
//! end yet adds backups that are as good as any.

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use crate::Error;
use crate::location::Location;
use crate::manifest::{Chunk, Manifest, Name, Record};
use crate::seal::{self, Key};

const BACKUPS: &str = "backups";
const CHUNKS: &str = "chunks";
const PROBE: &str = "probe";

/// See the module's text. Cheap to clone.
#[derive(Clone)]
pub struct Repository {
    location: Arc<Location>,
    database: Arc<str>,
    key: Option<Arc<Key>>,
}

/// Work for a processor or a disk, beside the threads that serve.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await?
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("what is stored has no unserialisable parts")
}

/// The sequence number with which the name of an object begins.
fn sequence_of(path: &Path) -> Option<u64> {
    path.filename()?.split_once('-')?.0.parse().ok()
}

impl Repository {
    /// Of the database with this name at `location`, encrypted with what is in `key_file`. Nothing is asked of a bucket yet.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed location, [`Error::Configuration`] for unusable credentials or key files,
    /// [`Error::Storage`] for a missing directory.
    pub async fn open(location: &str, database: &str, key_file: Option<&str>) -> Result<Repository, Error> {
        let (location, database, key_file) = (location.to_owned(), database.into(), key_file.map(str::to_owned));
        aside(move || {
            let key = key_file.map(|path| Key::read(path.as_ref())).transpose()?;
            Ok(Repository { location: Arc::new(Location::parse(&location)?), database, key: key.map(Arc::new) })
        })
        .await
    }

    fn path(&self, name: &str) -> Path {
        self.location.root.parts().chain([&*self.database].into_iter().chain(name.split('/')).map(Into::into)).collect()
    }

    /// Finds out whether backups can be written, listed and deleted here.
    ///
    /// # Errors
    /// [`Error::Storage`] if not.
    pub async fn probe(&self) -> Result<(), Error> {
        self.put(PROBE, Vec::new()).await?;
        self.location.store.list(Some(&self.path(BACKUPS))).try_next().await?;
        self.delete(PROBE).await
    }

    /// All backups, the oldest first.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub async fn list(&self) -> Result<Vec<Name>, Error> {
        let objects = self.objects(BACKUPS).await?;
        let mut names: Vec<Name> = objects.iter().filter_map(|path| path.filename()?.parse().ok()).collect();
        names.sort_unstable();
        Ok(names)
    }

    async fn objects(&self, folder: &str) -> Result<Vec<Path>, Error> {
        Ok(self.location.store.list(Some(&self.path(folder))).map_ok(|object| object.location).try_collect().await?)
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
        aside(move || {
            let records = postcard::from_bytes(&content).ok().filter(|_| xxh3_128(&content) == hash);
            records.ok_or(Error::Damaged(name))
        })
        .await
    }

    /// Writes a chunk of the backup with this sequence number.
    pub(crate) async fn put_chunk(&self, sequence: u64, records: Vec<Record>) -> Result<Chunk, Error> {
        let (name, count) = (format!("{sequence:010}-{:016x}", rand::random::<u64>()), records.len() as u64);
        let (hash, content) = aside(move || Ok(encode(&records)).map(|content| (xxh3_128(&content), content))).await?;
        let bytes = self.put(&format!("{CHUNKS}/{name}"), content).await?;
        Ok(Chunk { name, records: count, bytes, hash })
    }

    pub(crate) async fn has(&self, name: Name) -> Result<bool, Error> {
        match self.location.store.head(&self.path(&format!("{BACKUPS}/{name}"))).await {
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    pub(crate) async fn delete_manifest(&self, name: Name) -> Result<(), Error> {
        self.delete(&format!("{BACKUPS}/{name}")).await
    }

    pub(crate) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// Deletes the chunks of the backups whose sequence numbers are `doomed`.
    pub(crate) async fn delete_chunks(&self, doomed: impl Fn(u64) -> bool) -> Result<(), Error> {
        let mut chunks = self.objects(CHUNKS).await?;
        chunks.retain(|path| sequence_of(path).is_some_and(&doomed));
        let mut deleted = self.location.store.delete_stream(futures::stream::iter(chunks).map(Ok).boxed());
        while let Some(result) = deleted.next().await {
            unless_missing(result.map(drop))?;
        }
        Ok(())
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        unless_missing(self.location.store.delete(&self.path(name)).await)
    }

    pub(crate) async fn read<T: DeserializeOwned>(&self, name: &str) -> Result<T, Error> {
        postcard::from_bytes(&self.get(name).await?).map_err(|_| Error::Damaged(name.to_owned()))
    }

    async fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        let object = match self.location.store.get(&self.path(name)).await {
            Err(object_store::Error::NotFound { .. }) => return Err(Error::Missing(name.to_owned())),
            found => found?.bytes().await?,
        };
        let (name, key) = (name.to_owned(), self.key.clone());
        aside(move || seal::open(&name, &object, key.as_deref())).await
    }

    /// Gives the size of the object.
    pub(crate) async fn put(&self, name: &str, content: Vec<u8>) -> Result<u64, Error> {
        let (path, name, key) = (self.path(name), name.to_owned(), self.key.clone());
        let object = aside(move || seal::seal(&name, &content, key.as_deref())).await?;
        let (bytes, location) = (object.len() as u64, self.location.clone());
        aside(move || location.check()).await?;
        self.location.store.put(&path, object.into()).await?;
        if let Some(files) = &self.location.files {
            // The library leaves files in the page cache. The folders up to the location's own may be new as well.
            let (file, depth) = (files.path_to_filesystem(&path)?, path.parts().count());
            let sync =
                move || file.ancestors().take(depth + 1).try_for_each(|path| std::fs::File::open(path)?.sync_all());
            aside(move || sync().map_err(|error| Error::Storage(format!("could not fsync {path}: {error}")))).await?;
        }
        Ok(bytes)
    }
}

fn unless_missing(deleted: object_store::Result<()>) -> Result<(), Error> {
    match deleted {
        Err(object_store::Error::NotFound { .. }) => Ok(()),
        other => Ok(other?),
    }
}
