//! Clients for S3, Google Cloud Storage and Azure, configured by the environment and by the options of a location.
//!
//! An option wins over the environment. The settings in effect are checked before the first request, because
//! `object_store` panics on a value that does not fit into a URL or an HTTP header. No error repeats a secret.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key, Checksum};
use object_store::azure::{AzureConfigKey as AzureKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};
use url::Url;

use crate::Error;

type Store = Arc<dyn ObjectStore>;

/// Applies a location to the builder of any provider; the builders share no trait.
macro_rules! configure {
    ($builder:expr, $url:expr) => {{
        // Few retries: the operator is shown the error, and the job retries later.
        let retry = RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(10), ..RetryConfig::default() };
        let mut builder = $builder.with_url($url.as_str()).with_retry(retry);
        for (name, value) in prepare_tls().into_iter().chain(options($url)?) {
            let unknown = |_| Error::Invalid(format!("{}:// locations have no option \"{name}\"", $url.scheme()));
            builder = builder.with_config(name.parse().map_err(unknown)?, value);
        }
        builder
    }};
}

/// Gives the HTTP client its cryptography, and returns the setting that it needs on this machine.
#[expect(deprecated, reason = "the same choice as quorate_tls makes")]
fn prepare_tls() -> Option<(String, String)> {
    // This fails if an earlier call has installed it.
    drop(rustls::crypto::ring::default_provider().install_default());
    // The client refuses to start with an empty system store, even for an `http://` endpoint.
    let has_no_certificates = rustls_native_certs::load_native_certs().certs.is_empty();
    has_no_certificates.then(|| (ClientConfigKey::NoSystemCertificates.as_ref().to_owned(), "true".to_owned()))
}

/// The client for an `s3://` location. `environment` has the settings of the process.
pub(crate) fn s3(environment: AmazonS3Builder, url: &Url) -> Result<Store, Error> {
    let mut builder = configure!(environment, url);
    if let Some(endpoint) = option(url, "endpoint") {
        // The library prefers this key, which `AWS_ENDPOINT_URL_S3` sets, to `endpoint`.
        builder = builder.with_config(S3Key::S3Endpoint, endpoint);
    }
    if [S3Key::S3Endpoint, S3Key::Endpoint, S3Key::Checksum].iter().all(|key| builder.get_config_value(key).is_none()) {
        // Object Lock requires a checksum. Some other S3 servers reject the header, so there it is an option.
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let setting = |key| builder.get_config_value(&key);
    let region = "the region (option \"region\", AWS_REGION or AWS_DEFAULT_REGION)";
    match (setting(S3Key::S3Endpoint), setting(S3Key::Endpoint)) {
        (Some(endpoint), _) => check_endpoint("AWS_ENDPOINT_URL_S3", &endpoint)?,
        (None, Some(endpoint)) => check_endpoint("AWS_ENDPOINT_URL or AWS_ENDPOINT", &endpoint)?,
        (None, None) => check_host_label(region, setting(S3Key::Region))?,
    }
    if option(url, "skip_signature").or(setting(S3Key::SkipSignature)).is_none_or(|skips| skips != "true") {
        check_single_line(region, setting(S3Key::Region))?;
        check_single_line("AWS_ACCESS_KEY_ID", setting(S3Key::AccessKeyId))?;
        check_single_line("AWS_SECRET_ACCESS_KEY", setting(S3Key::SecretAccessKey))?;
        check_single_line("AWS_SESSION_TOKEN", setting(S3Key::Token))?;
    }
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

/// The client for a `gs://` location.
pub(crate) fn google(environment: GoogleCloudStorageBuilder, url: &Url) -> Result<Store, Error> {
    // Bulk deletes need the JSON API, and an endpoint may serve only the XML one.
    let builder = configure!(environment.with_disable_bulk_delete(true), url);
    if let Some(endpoint) = builder.get_config_value(&object_store::gcp::GoogleConfigKey::BaseUrl) {
        check_endpoint("GOOGLE_BASE_URL", &endpoint)?;
    }
    let explain = |error: object_store::Error| match error.to_string().contains("external_account") {
        true => Error::Configuration(
            "Google credentials of type external_account are not supported: use a service account key or the \
             machine's identity"
                .to_owned(),
        ),
        false => unusable(error),
    };
    Ok(Arc::new(builder.build().map_err(explain)?))
}

/// The client for an `az://` location.
pub(crate) fn azure(environment: MicrosoftAzureBuilder, url: &Url) -> Result<Store, Error> {
    let mut builder = configure!(environment, url);
    if option(url, "endpoint").is_some() {
        // With `AZURE_STORAGE_USE_EMULATOR` the library ignores the endpoint.
        builder = builder.with_use_emulator(false);
    }
    let setting = |key| builder.get_config_value(&key);
    let account = "the account name (option \"account_name\" or AZURE_STORAGE_ACCOUNT_NAME)";
    match setting(AzureKey::Endpoint) {
        Some(endpoint) => check_endpoint("AZURE_STORAGE_ENDPOINT", &endpoint)?,
        None => check_host_label(account, setting(AzureKey::AccountName))?,
    }
    check_single_line(account, setting(AzureKey::AccountName))?;
    check_single_line("AZURE_STORAGE_ACCOUNT_KEY", setting(AzureKey::AccessKey))?;
    check_single_line("AZURE_STORAGE_TOKEN", setting(AzureKey::Token))?;
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

/// The value of an option; the last one counts, as it does for the builders.
fn option(url: &Url, name: &str) -> Option<String> {
    url.query_pairs().filter(|(other, _)| other == name).last().map(|(_, value)| value.into_owned())
}

/// The options of a location, as settings for a builder.
fn options(url: &Url) -> Result<Vec<(String, String)>, Error> {
    let mut options: Vec<(String, String)> = url.query_pairs().into_owned().collect();
    if let Some(endpoint) = option(url, "endpoint") {
        let parsed = parse_endpoint(&endpoint)
            .ok_or_else(|| Error::Invalid(format!("the option \"endpoint\" {ENDPOINT_FORM}")))?;
        if parsed.scheme() == "http" {
            options.push(("allow_http".to_owned(), "true".to_owned()));
        }
        if url.scheme() == "gs" {
            // The library has another name for it there, and appends a slash itself.
            options.retain(|(name, _)| name != "endpoint");
            options.push(("base_url".to_owned(), endpoint.trim_end_matches('/').to_owned()));
        }
    }
    Ok(options)
}

const ENDPOINT_FORM: &str =
    "must be a URL such as https://HOST or http://HOST:PORT, without credentials, spaces or line breaks";

fn parse_endpoint(text: &str) -> Option<Url> {
    // `Url` drops or escapes some characters, and adds missing slashes, but requests are made from the original text.
    let is_plain = text.chars().all(|letter| letter.is_ascii_graphic() && !"\"<>\\^`{|}?#".contains(letter));
    let url = Url::parse(text).ok().filter(|_| is_plain && text.contains("://"))?;
    (matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()).then_some(url)
}

fn check_endpoint(name: &str, value: &str) -> Result<(), Error> {
    parse_endpoint(value).map(drop).ok_or_else(|| Error::Configuration(format!("{name} {ENDPOINT_FORM}")))
}

/// For a setting that becomes part of a host name.
fn check_host_label(name: &str, value: Option<String>) -> Result<(), Error> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    if value.is_some_and(|value| !value.chars().all(is_allowed)) {
        return Err(Error::Configuration(format!("{name} may contain only letters, digits and hyphens")));
    }
    Ok(())
}

fn check_single_line(name: &str, value: Option<String>) -> Result<(), Error> {
    if value.is_some_and(|value| value.chars().any(char::is_control)) {
        return Err(Error::Configuration(format!(
            "{name} contains a line break or another control character: correct it on every management instance, \
             and restart them"
        )));
    }
    Ok(())
}

fn unusable(error: object_store::Error) -> Error {
    Error::Configuration(format!("could not configure the object store client: {error}"))
}

#[cfg(test)]
mod tests {
    //! These only build clients; none sends a request.

    use super::*;

    fn url(text: &str) -> Url {
        Url::parse(text).unwrap()
    }

    fn static_keys() -> AmazonS3Builder {
        AmazonS3Builder::new().with_access_key_id("key").with_secret_access_key("hush")
    }

    /// A job waits for the environment to be corrected.
    fn assert_names(result: Result<Store, Error>, name: &str) {
        let error = result.expect_err(name);
        let text = error.to_string();
        assert!(error.is_transient() && text.contains(name) && !text.contains("hush"), "{name}: {text}");
    }

    #[test]
    fn a_line_break_in_a_setting_is_reported_by_the_name_of_its_variable() {
        let location = url("s3://bucket/a?endpoint=http://127.0.0.1:1");
        for (key, name) in [
            (S3Key::AccessKeyId, "AWS_ACCESS_KEY_ID"),
            (S3Key::SecretAccessKey, "AWS_SECRET_ACCESS_KEY"),
            (S3Key::Token, "AWS_SESSION_TOKEN"),
            (S3Key::Region, "AWS_REGION"),
        ] {
            assert_names(s3(static_keys().with_config(key, "hush\n"), &location), name);
        }
        for (key, name) in [(S3Key::Endpoint, "AWS_ENDPOINT_URL"), (S3Key::S3Endpoint, "AWS_ENDPOINT_URL_S3")] {
            let environment = static_keys().with_config(key, "http://127.0.0.1:1\n");
            assert_names(s3(environment.clone(), &url("s3://bucket/a")), name);
            s3(environment, &location).expect("the location overrides the variable");
        }
        let location = url("az://container/a?account_name=a&endpoint=http://127.0.0.1:1");
        for (key, name) in
            [(AzureKey::AccessKey, "AZURE_STORAGE_ACCOUNT_KEY"), (AzureKey::Token, "AZURE_STORAGE_TOKEN")]
        {
            assert_names(azure(MicrosoftAzureBuilder::new().with_config(key, "hush\r"), &location), name);
        }
    }

    #[test]
    fn uploads_have_the_checksum_that_object_lock_requires() {
        let has_checksum = |options: &str| {
            let client = s3(static_keys(), &url(&format!("s3://bucket/a{options}"))).unwrap();
            format!("{client:?}").contains("checksum: Some(SHA256)")
        };
        let other = "?endpoint=http://127.0.0.1:1";
        assert_eq!(["", other, &format!("{other}&checksum_algorithm=sha256")].map(has_checksum), [true, false, true]);
    }

    #[test]
    fn keys_that_are_not_used_are_not_checked() {
        let location = url("s3://bucket/a?endpoint=http://127.0.0.1:1&skip_signature=true");
        s3(static_keys().with_access_key_id("key\n"), &location).unwrap();
    }

    #[test]
    fn half_a_key_pair_makes_a_job_wait() {
        let location = url("s3://bucket/a?endpoint=http://127.0.0.1:1");
        assert_names(s3(AmazonS3Builder::new().with_access_key_id("key"), &location), "SecretAccessKey");
    }

    #[test]
    fn an_endpoint_must_be_a_plain_http_url() {
        let build = |endpoint: &str| s3(static_keys(), &url(&format!("s3://bucket/a?endpoint={endpoint}")));
        for good in ["http://127.0.0.1:1", "HTTP://localhost:1/", "https://[::1]:1/prefix"] {
            build(good).expect(good);
        }
        for bad in [
            "",
            "127.0.0.1:1",
            "localhost:1",
            "http:localhost",
            "ftp://localhost",
            "http://",
            "http://localhost:1%0A",
            "http://localhost/a%20b",
            "http://localhost:99999",
            "http://key:hush@localhost",
        ] {
            let Err(Error::Invalid(why)) = build(bad) else { panic!("{bad} is accepted") };
            assert!(why.contains("\"endpoint\" must be a URL") && !why.contains("hush"), "{why}");
        }
    }

    #[test]
    fn the_endpoint_of_the_location_wins_over_the_environment() {
        let (named, other) = ("http://127.0.0.1:1", "http://127.0.0.1:2");
        let environment = static_keys().with_config(S3Key::S3Endpoint, other).with_endpoint(other);
        let shown = format!("{:?}", s3(environment, &url(&format!("s3://bucket/a?endpoint={named}"))).unwrap());
        assert!(shown.contains(named) && !shown.contains(other), "{shown}");

        let environment = MicrosoftAzureBuilder::new().with_use_emulator(true).with_access_key("a2V5");
        let location = url(&format!("az://container/a?account_name=a&endpoint={named}"));
        let shown = format!("{:?}", azure(environment, &location).unwrap());
        assert!(shown.contains("port: Some(1),"), "{shown}");
    }

    #[test]
    fn google_takes_an_endpoint_and_names_unsupported_credentials() {
        let (named, other) = ("http://127.0.0.1:1", "http://127.0.0.1:2");
        let location = url(&format!("gs://bucket/a?endpoint={named}/"));
        let key = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
        let environment = GoogleCloudStorageBuilder::new().with_service_account_key(key).with_base_url(other);
        let shown = format!("{:?}", google(environment, &location).unwrap());
        assert!(shown.contains(&format!("{named:?}")) && !shown.contains(other), "{shown}");

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, r#"{"type": "external_account", "audience": "hush"}"#).unwrap();
        let environment = GoogleCloudStorageBuilder::new().with_application_credentials(file.path().to_str().unwrap());
        assert_names(google(environment, &location), "use a service account key");
    }
}
