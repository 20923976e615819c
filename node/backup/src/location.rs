//! Turns an operator's location into an object store: a directory, S3, Google Cloud Storage or Azure.
//!
//! A location is recorded and shown, so it holds no secrets: credentials come from the environment of the process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::path::Path;
use url::Url;

use crate::{Error, cloud};

/// The options that may follow `?`.
const OPTIONS: [&str; 7] = [
    "endpoint",
    "region",
    "account_name",
    "virtual_hosted_style_request",
    "skip_signature",
    "timeout",
    "checksum_algorithm",
];
/// A transfer may take this long, plus the time that its size needs at [`BYTES_PER_SECOND_MIN`].
const TRANSFER_TIME: Duration = Duration::from_secs(30);
const BYTES_PER_SECOND_MIN: u64 = 16 << 10;

thread_local! {
    /// The directories that the instances of a simulation share.
    static SIMULATED: RefCell<BTreeMap<PathBuf, Arc<InMemory>>> = RefCell::default();
}

/// An object store, and the root of the backups in it.
pub(crate) struct Location {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// A second client for reading and writing objects, whose time limit depends on their size. The library's own
    /// limit is the same for every request.
    transfers: Option<Arc<dyn ObjectStore>>,
    /// The store lists objects in lexicographic order.
    pub(crate) is_sorted: bool,
    pub(crate) root: Path,
    /// The same store, if it is the file system.
    pub(crate) files: Option<Arc<LocalFileSystem>>,
    directory: Option<PathBuf>,
}

impl Location {
    pub(crate) fn parse(text: &str) -> Result<Location, Error> {
        if text.starts_with('/') {
            return Location::directory(text.into());
        }
        let unknown = || {
            let forms = "an absolute path, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH";
            Error::Invalid(format!("a location must be {forms}"))
        };
        let url = Url::parse(text).map_err(|_| unknown())?;
        if !url.username().is_empty()
            || url.password().is_some()
            || !url.query_pairs().all(|(name, _)| OPTIONS.contains(&&*name))
        {
            return Err(Error::Invalid(format!(
                "a location accepts only the options {}; set credentials in the environment \
                 of the management instances",
                OPTIONS.join(", ")
            )));
        }
        if url.scheme() == "file" {
            return Location::directory(url.to_file_path().map_err(|()| unknown())?);
        }
        let client = |url: &Url| match url.scheme() {
            "s3" => cloud::s3(AmazonS3Builder::from_env(), url),
            "gs" => cloud::google(GoogleCloudStorageBuilder::from_env(), url),
            "az" => cloud::azure(MicrosoftAzureBuilder::from_env(), url),
            _ => Err(unknown()),
        };
        let (store, mut transfers) = (client(&url)?, None);
        if !url.query_pairs().any(|(name, _)| name == "timeout") {
            let mut unlimited = url.clone();
            unlimited.query_pairs_mut().append_pair("timeout", "24h");
            transfers = Some(client(&unlimited)?);
        }
        // The directory buckets of S3 Express list in no particular order.
        let is_sorted = !url.host_str().is_some_and(|bucket| bucket.ends_with("-s3"));
        let root = Path::from_url_path(url.path()).map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(Location { store, transfers, is_sorted, root, files: None, directory: None })
    }

    fn directory(path: PathBuf) -> Result<Location, Error> {
        check_directory(&path)?;
        if quorate_platform::is_simulated() {
            // The library reads and writes files on other threads.
            let (store, root) =
                (SIMULATED.with_borrow_mut(|all| all.entry(path).or_default().clone()), Path::default());
            return Ok(Location { store, transfers: None, is_sorted: false, root, files: None, directory: None });
        }
        let files = Arc::new(LocalFileSystem::new_with_prefix(&path)?);
        let (store, root) = (files.clone(), Path::default());
        Ok(Location { store, transfers: None, is_sorted: false, root, files: Some(files), directory: Some(path) })
    }

    /// A bucket that is served by `store`.
    #[cfg(test)]
    pub(crate) fn bucket(store: Arc<dyn ObjectStore>) -> Location {
        let transfers = Some(store.clone());
        Location { store, transfers, is_sorted: true, root: Path::default(), files: None, directory: None }
    }

    /// The client for reading and writing objects. Its requests must be wrapped in [`Location::with_timeout`].
    pub(crate) fn transfers(&self) -> &dyn ObjectStore {
        &**self.transfers.as_ref().unwrap_or(&self.store)
    }

    /// Limits the time of a transfer of `bytes`.
    pub(crate) async fn with_timeout<T>(&self, bytes: u64, transfer: impl Future<Output = T>) -> Result<T, Error> {
        if self.transfers.is_none() {
            return Ok(transfer.await);
        }
        let limit = TRANSFER_TIME + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        let timed_out = |_| Error::Storage(format!("a request timed out after {} s", limit.as_secs()));
        tokio::time::timeout(limit, transfer).await.map_err(timed_out)
    }

    /// Must be called before a write, because the library would recreate a directory that is gone.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.directory.as_deref().map_or(Ok(()), check_directory)
    }
}

/// The directory must exist: if a volume is not mounted, backups must not go to the disk below it.
fn check_directory(path: &std::path::Path) -> Result<(), Error> {
    if path.is_dir() { Ok(()) } else { Err(Error::Storage(format!("directory {} does not exist", path.display()))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_invalid_locations_are_refused_without_being_echoed() {
        for text in ["backups", "ftp://host/a", "s3://key:hush@bucket/a", "s3://bucket/a?secret_access_key=hush"] {
            let Err(Error::Invalid(why)) = Location::parse(text) else { panic!("{text} is taken") };
            assert!(why.starts_with("a location") && !why.contains("hush"), "{why}");
        }
    }

    #[test]
    fn transfers_have_no_fixed_time_limit_unless_the_location_sets_one() {
        let client = |options| {
            let text = format!("s3://b/x?endpoint=http://127.0.0.1:1&skip_signature=true{options}");
            format!("{:?}", Location::parse(&text).unwrap().transfers())
        };
        assert!(client("").contains(r#"timeout: Some(Deferred("24h"))"#), "{}", client(""));
        assert!(client("&timeout=5s").contains(r#"timeout: Some(Deferred("5s"))"#));
    }

    #[test]
    fn the_location_of_every_provider_is_parsed() {
        for (text, store) in
            [("s3://b/x/y?region=eu", "AmazonS3"), ("gs://b/x/y?", "Google"), ("az://b/x/y?account_name=a", "Azure")]
        {
            let location = Location::parse(&format!("{text}&skip_signature=true")).unwrap();
            assert!(location.store.to_string().contains(store) && location.root.as_ref() == "x/y", "{text}");
        }
    }
}
