//! Opens a bucket of an S3-compatible object store: which store it is in, with which credentials and settings.
//!
//! The options in the location's URL take precedence over the environment, which may be set up for another program's
//! store. Proxies come from the environment; the HTTP client finds them by itself, but does not name them in its
//! errors.

use std::time::Duration;

use hyper_util::client::proxy::matcher::Matcher;
use object_store::{
    ClientConfigKey, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum},
};

/// How long one request may take, unless the environment says otherwise. No request moves more than one part, and two
/// parts at once fit into this time at 500 kbit/s.
const REQUEST_TIMEOUT: &str = "300 seconds";
/// How long after its first attempt a request may be sent again. It exceeds [`REQUEST_TIMEOUT`], or one that stalls never would be,
/// and is within the 15 minutes for which S3 accepts its signature.
const RETRY_TIMEOUT: Duration = Duration::from_secs(480);
/// If one of these is set, the credentials are known, or none are needed.
const CREDENTIALS: &[&str] = &[
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_SKIP_SIGNATURE",
];

/// An open bucket.
pub(super) struct Bucket {
    pub(super) store: AmazonS3,
    /// The proxy that its requests go to, without a user or password.
    pub(super) proxy: Option<String>,
}

/// Opens the bucket with this name. `options`: `endpoint=URL&region=NAME`.
///
/// Errors: an unknown option; an environment that asks for something that is not supported.
pub(super) fn open(bucket: &str, options: &str) -> Result<Bucket, String> {
    let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    let environment: Vec<_> = std::env::vars_os().filter_map(text).collect();
    let settings = settings(bucket, options, &environment)?;
    meshstore_api::tls::install_provider();
    let proxy = proxy(&settings);
    Ok(Bucket { store: settings.build().map_err(|error| error.to_string())?, proxy })
}

/// The proxy that the HTTP client will choose, by the same rules.
fn proxy(settings: &AmazonS3Builder) -> Option<String> {
    let setting = |key| settings.get_config_value(&key);
    let region = setting(AmazonS3ConfigKey::Region).unwrap_or_else(|| "us-east-1".into());
    let endpoint = endpoint(settings).unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
    let matcher = match setting(AmazonS3ConfigKey::Client(ClientConfigKey::ProxyUrl)) {
        Some(url) => {
            let excluded = setting(AmazonS3ConfigKey::Client(ClientConfigKey::ProxyExcludes));
            Matcher::builder().all(url).no(excluded.unwrap_or_default()).build_lossy()
        }
        None => Matcher::from_system(),
    };
    let chosen = matcher.intercept(&endpoint.parse::<http::Uri>().ok()?)?;
    Some(chosen.uri().to_string().trim_end_matches('/').to_owned())
}

fn settings(bucket: &str, options: &str, environment: &[(String, String)]) -> Result<AmazonS3Builder, String> {
    if let Some(warning) = profile_warning(environment) {
        tracing::warn!("{warning}");
    }
    let mut builder =
        AmazonS3Builder::new().with_retry(RetryConfig { retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() });
    // Buckets with Object Lock require a checksum. The AWS CLI's switch turns it off for stores that refuse one.
    let is_optional = |(name, value): &(String, String)| {
        name == "AWS_REQUEST_CHECKSUM_CALCULATION" && value.eq_ignore_ascii_case("when_required")
    };
    if !environment.iter().any(is_optional) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (name, value) in environment.iter().filter(|(name, _)| name.starts_with("AWS_")) {
        // Some variables are for other programs, and are ignored.
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    // As in the AWS CLI, an endpoint with http:// needs no further permission.
    if has_plain_endpoint(&builder) && !environment.iter().any(|(name, _)| name == "AWS_ALLOW_HTTP") {
        builder = builder.with_allow_http(true);
    }
    // Some stores lack the call that deletes many objects, and we delete one by one anyway.
    builder = builder.with_bucket_name(bucket).with_disable_bulk_delete(true);
    let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
    if builder.get_config_value(&timeout) == AmazonS3Builder::new().get_config_value(&timeout) {
        builder = builder.with_config(timeout, REQUEST_TIMEOUT);
    }
    for option in options.split('&').filter(|option| !option.is_empty()) {
        builder = match option.split_once('=') {
            Some(("endpoint", url)) => {
                // AWS_ENDPOINT_URL_S3 sets another option, which would win over this one. Plain HTTP is allowed if the URL
                // asks for it.
                let builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, url);
                builder.with_endpoint(url).with_allow_http(url.starts_with("http://"))
            }
            Some(("region", name)) => builder.with_region(name),
            _ => {
                let name = option.split('=').next().unwrap_or_default();
                return Err(format!("unknown option {name:?}: the options are endpoint=URL and region=NAME"));
            }
        };
    }
    let allow_http = builder.get_config_value(&AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp));
    if has_plain_endpoint(&builder) && allow_http.is_some_and(|allowed| allowed.eq_ignore_ascii_case("false")) {
        return Err(
            "the endpoint begins with http://, which AWS_ALLOW_HTTP forbids: unset that, or use https://".into()
        );
    }
    Ok(builder)
}

fn endpoint(settings: &AmazonS3Builder) -> Option<String> {
    [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint].iter().find_map(|key| settings.get_config_value(key))
}

fn has_plain_endpoint(settings: &AmazonS3Builder) -> bool {
    endpoint(settings).is_some_and(|url| url.starts_with("http://"))
}

/// A warning if the environment names a profile. Profiles are in a file that is not read, and without keys the requests would
/// be made with the credentials of the machine, if it has any.
fn profile_warning(environment: &[(String, String)]) -> Option<String> {
    let value = |variable: &str| environment.iter().find(|(name, value)| name == variable && !value.is_empty());
    let (_, profile) = value("AWS_PROFILE").filter(|(_, profile)| profile != "default")?;
    let has_keys = CREDENTIALS.iter().any(|name| value(name).is_some());
    (!has_keys).then(|| {
        format!(
            "AWS_PROFILE is not supported: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead; `aws configure \
             export-credentials --profile {profile} --format env` prints them"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(options: &str, environment: &[(&str, &str)]) -> Result<AmazonS3Builder, String> {
        let environment: Vec<_> = environment.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        settings("backups", options, &environment)
    }

    #[test]
    fn location_options_override_the_environment() {
        let environment = [("AWS_ENDPOINT_URL_S3", "https://a.example"), ("AWS_REGION", "a")];
        let value = |options, key| of(options, &environment).unwrap().get_config_value(&key).unwrap();
        assert_eq!(value("", AmazonS3ConfigKey::S3Endpoint), "https://a.example");
        assert_eq!(value("endpoint=https://b.example", AmazonS3ConfigKey::S3Endpoint), "https://b.example");
        assert_eq!(value("region=b", AmazonS3ConfigKey::Region), "b");
        assert!(of("end=x", &environment).unwrap_err().contains("unknown option \"end\""));
    }

    #[test]
    fn a_plain_endpoint_in_the_environment_is_allowed_unless_that_is_forbidden() {
        let allow_http = AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp);
        for variable in ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"] {
            let plain = (variable, "http://a.example");
            assert_eq!(of("", &[plain]).unwrap().get_config_value(&allow_http).unwrap(), "true");
            assert!(of("", &[plain, ("AWS_ALLOW_HTTP", "false")]).unwrap_err().contains("AWS_ALLOW_HTTP forbids"));
        }
        assert_eq!(of("", &[]).unwrap().get_config_value(&allow_http).unwrap(), "false");
    }

    #[test]
    fn uploads_have_a_checksum_unless_the_environment_turns_it_off() {
        let checksum = |environment| of("", environment).unwrap().get_config_value(&AmazonS3ConfigKey::Checksum);
        assert_eq!(checksum(&[]).as_deref(), Some("sha256"));
        assert_eq!(checksum(&[("AWS_REQUEST_CHECKSUM_CALCULATION", "WHEN_REQUIRED")]), None);
    }

    #[test]
    fn an_aws_profile_causes_a_warning_unless_other_credentials_are_set() {
        let warning = |environment: &[(&str, &str)]| {
            let environment: Vec<_> =
                environment.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
            profile_warning(&environment)
        };
        let profile = ("AWS_PROFILE", "backups");
        let message = warning(&[profile]).unwrap();
        assert!(message.contains("AWS_PROFILE is not supported") && message.contains("--profile backups"));
        assert!(warning(&[profile, ("AWS_ACCESS_KEY_ID", "")]).is_some());
        for settled in [vec![profile, ("AWS_ACCESS_KEY_ID", "key")], vec![("AWS_PROFILE", "default")], vec![]] {
            assert_eq!(warning(&settled), None, "{settled:?}");
        }
    }
}
