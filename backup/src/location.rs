//! From what an operator names to a store of objects: a directory, S3, Google Cloud Storage or Azure.
//!
//! A location is recorded and shown, so it holds no secrets: credentials are those of the process, found as each provider's own tools find them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, RetryConfig};
use url::Url;

use crate::Error;

/// What may stand behind `?`.
const OPTIONS: [&str; 6] =
    ["endpoint", "region", "account_name", "virtual_hosted_style_request", "skip_signature", "timeout"];

/// Where objects are.
pub(crate) struct Location {
    pub(crate) store: Arc<dyn ObjectStore>,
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
            Error::Invalid(format!("a location is {forms}"))
        };
        let url = Url::parse(text).map_err(|_| unknown())?;
        let mut options: Vec<(String, String)> = url.query_pairs().into_owned().collect();
        if !url.username().is_empty()
            || url.password().is_some()
            || !options.iter().all(|(name, _)| OPTIONS.contains(&&**name))
        {
            return Err(Error::Invalid(format!(
                "a location takes the options {}; credentials come from the environment of the instances",
                OPTIONS.join(", ")
            )));
        }
        if options.iter().any(|(name, value)| name == "endpoint" && value.starts_with("http://")) {
            options.push(("allow_http".to_owned(), "true".to_owned()));
        }
        // Briefly: whoever waits for an answer is told what fails, and tries again later.
        let retry = RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(10), ..RetryConfig::default() };
        let invalid = |error: object_store::Error| Error::Invalid(error.to_string());
        macro_rules! build {
            ($builder:ty) => {{
                let mut builder = <$builder>::from_env().with_url(url.as_str()).with_retry(retry);
                for (name, value) in options {
                    builder = builder.with_config(name.parse().map_err(invalid)?, value);
                }
                Arc::new(builder.build().map_err(invalid)?)
            }};
        }
        let store: Arc<dyn ObjectStore> = match url.scheme() {
            "file" => return Location::directory(url.to_file_path().map_err(|()| unknown())?),
            "s3" => build!(AmazonS3Builder),
            "gs" => build!(GoogleCloudStorageBuilder),
            "az" => build!(MicrosoftAzureBuilder),
            _ => return Err(unknown()),
        };
        let root = Path::from_url_path(url.path()).map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(Location { store, root, files: None, directory: None })
    }

    fn directory(path: PathBuf) -> Result<Location, Error> {
        check_directory(&path)?;
        let files = Arc::new(LocalFileSystem::new_with_prefix(&path)?);
        Ok(Location { store: files.clone(), root: Path::default(), files: Some(files), directory: Some(path) })
    }

    /// To be called before something is written: the library would make a directory anew that is gone.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.directory.as_deref().map_or(Ok(()), check_directory)
    }
}

/// It has to exist: where a volume is not mounted, backups must not go to the disk below it.
fn check_directory(path: &std::path::Path) -> Result<(), Error> {
    if path.is_dir() { Ok(()) } else { Err(Error::Storage(format!("there is no directory {}", path.display()))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_what_is_no_location_are_refused_without_being_repeated() {
        for text in ["backups", "ftp://host/a", "s3://key:hush@bucket/a", "s3://bucket/a?secret_access_key=hush"] {
            let Err(Error::Invalid(why)) = Location::parse(text) else { panic!("{text} is taken") };
            assert!(why.starts_with("a location") && !why.contains("hush"), "{why}");
        }
    }

    #[test]
    fn every_provider_has_its_form() {
        for (text, store) in
            [("s3://b/x/y?region=eu", "AmazonS3"), ("gs://b/x/y?", "Google"), ("az://b/x/y?account_name=a", "Azure")]
        {
            let location = Location::parse(&format!("{text}&skip_signature=true")).unwrap();
            assert!(location.store.to_string().contains(store) && location.root.as_ref() == "x/y", "{text}");
        }
    }
}
