//! Parses `s3://BUCKET/PREFIX?OPTION=VALUE&...`, with defaults from the environment variables of the AWS
//! tools.
//!
//! Errors never quote a value, because somebody may have put a secret into the URL.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use url::Url;

use crate::credentials::{self, Source, VariableError};

const OPTIONS: [&str; 16] = [
    "addressing",
    "ca",
    "credentials",
    "encryption",
    "endpoint",
    "fsname",
    "instance_metadata",
    "kms_key",
    "old_versions",
    "profile",
    "proxy",
    "recall_limit",
    "recall_tier",
    "region",
    "storage_class",
    "timeout",
];
/// Servers other than AWS usually expect this region in signatures.
const DEFAULT_REGION: &str = "us-east-1";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// An S3 key has at most 1024 bytes. Besides the prefix, a key contains the name of the file system and about
/// 100 bytes that the mover adds.
const MAX_PREFIX_BYTES: usize = 600;
const DEFAULT_RECALL_LIMIT_BYTES: u64 = 1 << 40;
const COLD_STORAGE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// Returns the value of an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;
type Options<'a> = BTreeMap<&'a str, String>;

/// Where the name of the bucket is in a URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addressing {
    /// `https://HOST/BUCKET/KEY`
    Path,
    /// `https://BUCKET.HOST/KEY`
    VirtualHost,
}

/// The server-side encryption of new objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Encryption {
    BucketDefault,
    /// SSE-S3
    ServerKey,
    /// SSE-KMS
    Kms {
        key: Option<String>,
    },
}

/// What a delete does in a versioned bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldVersions {
    /// Keeps the old versions of a deleted object. This is the default, because a site may rely on them to
    /// undo a delete.
    Keep,
    Delete,
}

/// The speed and the price of a recall from cold storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecallTier {
    Expedited,
    Standard,
    Bulk,
}

impl RecallTier {
    /// Returns the name in the S3 API, which the option uses too.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Expedited => "Expedited",
            Self::Standard => "Standard",
            Self::Bulk => "Bulk",
        }
    }
}

#[derive(Debug)]
pub struct Settings {
    pub(crate) bucket: String,
    /// `PREFIX/FSNAME/`. Different file systems use the same FIDs, so they must never share keys.
    pub(crate) prefix: String,
    /// Scheme, host and port. With [`Addressing::VirtualHost`], the host starts with the bucket.
    pub(crate) endpoint: String,
    pub(crate) addressing: Addressing,
    /// Scheme, host and port of an HTTP proxy.
    pub(crate) proxy: Option<String>,
    pub(crate) region: String,
    pub(crate) credentials: Source,
    /// Replaces the system's certificate authorities.
    pub(crate) ca: Option<PathBuf>,
    pub(crate) storage_class: Option<String>,
    pub(crate) encryption: Encryption,
    pub(crate) old_versions: OldVersions,
    pub(crate) recall_tier: RecallTier,
    /// How many bytes all movers together may recall per day.
    pub(crate) recall_limit_bytes: u64,
    pub(crate) timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error("expected s3://BUCKET/PREFIX")]
    Scheme,
    #[error("the server is unknown: add ?endpoint=https://HOST, or ?region=REGION for AWS")]
    NoServer,
    #[error("each option must have the form NAME=VALUE")]
    OptionSyntax,
    #[error("unknown option {0:?}; the options are {options}", options = OPTIONS.join(", "))]
    UnknownOption(String),
    #[error("the value of {option} is empty or not UTF-8")]
    InvalidValue { option: String },
    #[error("the option {0} is given twice")]
    RepeatedOption(String),
    #[error("{part} must be a name of 1 to 255 letters, digits, `.`, `_` and `-`")]
    InvalidName { part: &'static str },
    #[error("the prefix is longer than {MAX_PREFIX_BYTES} bytes")]
    PrefixTooLong,
    #[error("{option} must be https://HOST[:PORT] or http://HOST[:PORT]")]
    InvalidOrigin { option: &'static str },
    #[error("addressing must be path or virtual")]
    InvalidAddressing,
    #[error("addressing=virtual needs a host name as the endpoint, and a bucket name in lower case")]
    InvalidVirtualHost,
    #[error("proxy must be http://HOST[:PORT]")]
    InvalidProxy,
    #[error("kms_key contains a space or an invalid character")]
    InvalidKmsKey,
    #[error("kms_key needs encryption=aws:kms")]
    KmsKeyWithoutKms,
    #[error("encryption must be AES256 or aws:kms")]
    InvalidEncryption,
    #[error("old_versions must be keep or delete")]
    InvalidOldVersions,
    #[error(
        "the mover cannot write to this storage_class; use GLACIER_IR, or add a lifecycle rule that moves \
         the objects to this class later"
    )]
    ColdStorageClass,
    #[error("recall_tier must be Expedited, Standard or Bulk")]
    InvalidRecallTier,
    #[error("recall_limit must be a size, such as 500G")]
    InvalidRecallLimit,
    #[error("timeout must be a duration from 1s to 1h")]
    InvalidTimeout,
    #[error("instance_metadata cannot be combined with credentials or profile")]
    ConflictingCredentials,
    #[error("no credentials: add credentials=FILE, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoCredentials,
    #[error(transparent)]
    Variable(#[from] VariableError),
}

impl Settings {
    /// Parses `s3://BUCKET/PREFIX?OPTIONS`.
    ///
    /// An option in the URL overrides its environment variables, and an empty variable counts as unset. All
    /// keys start with `PREFIX/FSNAME/`. `FSNAME` is the URL's option `fsname`, or else the argument
    /// `fsname`. Without an endpoint, the server is that of AWS in the given region.
    pub fn parse(url: &str, fsname: &str, environment: Environment<'_>) -> Result<Self, SettingsError> {
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let url = url.strip_prefix("s3://").ok_or(SettingsError::Scheme)?;
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let options = parse_options(query)?;
        let option_or_variable = |option: &str, variables: &[&str]| {
            options.get(option).cloned().or_else(|| variables.iter().find_map(|name| variable(name)))
        };

        let fsname = parse_name("fsname", options.get("fsname").map_or(fsname, String::as_str))?;
        let region = option_or_variable("region", &["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = region.map(|text| parse_name("the region", &text)).transpose()?;
        let endpoint = option_or_variable("endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])
            .or_else(|| Some(format!("https://s3.{}.amazonaws.com", region.as_ref()?)))
            .ok_or(SettingsError::NoServer)?;

        let bucket = parse_name("the bucket", bucket)?;
        let addressing = parse_addressing(&options)?;
        let mut endpoint = parse_origin("endpoint", &endpoint)?;
        // With this style, the bucket is part of the host name instead of the path.
        if addressing == Addressing::VirtualHost {
            endpoint = virtual_host(&endpoint, &bucket)?;
        }

        Ok(Self {
            bucket,
            prefix: format!("{}{fsname}/", parse_prefix(prefix)?),
            endpoint,
            addressing,
            proxy: options.get("proxy").map(|text| parse_proxy(text)).transpose()?,
            region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            credentials: credential_source(&options, &variable)?,
            ca: option_or_variable("ca", &["AWS_CA_BUNDLE"]).map(PathBuf::from),
            storage_class: options.get("storage_class").map(|text| parse_storage_class(text)).transpose()?,
            encryption: parse_encryption(&options)?,
            old_versions: parse_old_versions(&options)?,
            recall_tier: parse_recall_tier(&options)?,
            recall_limit_bytes: parse_recall_limit(&options)?,
            timeout: options.get("timeout").map_or(Ok(DEFAULT_TIMEOUT), |text| parse_timeout(text))?,
        })
    }

    /// Returns the `s3://` URL of the destination, without its options.
    pub(crate) fn name(&self) -> String {
        self.location("").trim_end_matches('/').to_owned()
    }

    /// Returns the `s3://` URL of a key below the prefix.
    pub(crate) fn location(&self, key: &str) -> String {
        format!("s3://{}/{}{key}", self.bucket, self.prefix)
    }

    /// Returns the full path of a key below the prefix.
    pub(crate) fn path(&self, key: &str) -> object_store::path::Path {
        format!("{}{key}", self.prefix).into()
    }

    /// Returns `PREFIX/KEY` for a URL. The colon is the only character of our keys that needs encoding.
    pub(crate) fn encoded_key(&self, key: &str) -> String {
        format!("{}{}", self.prefix, key.replace(':', "%3A"))
    }

    /// Returns the HTTP URL of the bucket, without a final slash.
    pub(crate) fn bucket_url(&self) -> String {
        match self.addressing {
            Addressing::Path => format!("{}/{}", self.endpoint, self.bucket),
            Addressing::VirtualHost => self.endpoint.clone(),
        }
    }

    /// Returns whether uploads must request the SHA-256 of the stored data. They must with a KMS key, because
    /// the ETag is then not the MD5 of the data. Without a KMS key they do not request it, because older
    /// servers reject that header.
    pub(crate) fn needs_sha256_receipts(&self) -> bool {
        matches!(self.encryption, Encryption::Kms { .. })
    }
}

fn parse_options(query: &str) -> Result<Options<'_>, SettingsError> {
    let mut options = Options::new();
    for option in query.split_terminator('&') {
        let (name, value) = option.split_once('=').ok_or(SettingsError::OptionSyntax)?;
        if !OPTIONS.contains(&name) {
            return Err(SettingsError::UnknownOption(name.to_owned()));
        }
        let value = percent_decode_str(value).decode_utf8().ok().filter(|value| !value.is_empty());
        let value = value.ok_or_else(|| SettingsError::InvalidValue { option: name.to_owned() })?;
        if options.insert(name, value.into_owned()).is_some() {
            return Err(SettingsError::RepeatedOption(name.to_owned()));
        }
    }
    Ok(options)
}

fn parse_name(part: &'static str, text: &str) -> Result<String, SettingsError> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if !text.chars().all(is_allowed) || matches!(text, "" | "." | "..") || text.len() > 255 {
        return Err(SettingsError::InvalidName { part });
    }
    Ok(text.to_owned())
}

fn parse_prefix(text: &str) -> Result<String, SettingsError> {
    if text.len() > MAX_PREFIX_BYTES {
        return Err(SettingsError::PrefixTooLong);
    }
    text.split_terminator('/').map(|part| Ok(parse_name("each part of the prefix", part)? + "/")).collect()
}

/// Accepts a URL that has only a scheme, a host and a port.
fn parse_origin(option: &'static str, text: &str) -> Result<String, SettingsError> {
    let invalid = SettingsError::InvalidOrigin { option };
    let Ok(url) = Url::parse(text) else { return Err(invalid) };

    let origin = url.origin().ascii_serialization();
    let is_valid = matches!(url.scheme(), "http" | "https")
        && url.as_str() == format!("{origin}/")
        && origin.parse::<hyper::Uri>().is_ok();
    if is_valid { Ok(origin) } else { Err(invalid) }
}

fn parse_addressing(options: &Options<'_>) -> Result<Addressing, SettingsError> {
    match options.get("addressing").map(String::as_str) {
        None | Some("path") => Ok(Addressing::Path),
        Some("virtual") => Ok(Addressing::VirtualHost),
        Some(_) => Err(SettingsError::InvalidAddressing),
    }
}

fn virtual_host(endpoint: &str, bucket: &str) -> Result<String, SettingsError> {
    // Reject the bucket name if `parse_origin` changes it. That function converts the host name to lower
    // case, which would select another bucket.
    let origin = endpoint.replacen("://", &format!("://{bucket}."), 1);
    if parse_origin("endpoint", &origin).is_ok_and(|parsed| parsed == origin) {
        return Ok(origin);
    }
    Err(SettingsError::InvalidVirtualHost)
}

fn parse_proxy(text: &str) -> Result<String, SettingsError> {
    match parse_origin("proxy", text) {
        Ok(origin) if origin.starts_with("http://") => Ok(origin),
        _ => Err(SettingsError::InvalidProxy),
    }
}

fn parse_encryption(options: &Options<'_>) -> Result<Encryption, SettingsError> {
    let key = options.get("kms_key").cloned();
    if key.as_ref().is_some_and(|key| !key.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(SettingsError::InvalidKmsKey);
    }

    match (options.get("encryption").map(String::as_str), key) {
        (Some("aws:kms"), key) => Ok(Encryption::Kms { key }),
        (_, Some(_)) => Err(SettingsError::KmsKeyWithoutKms),
        (Some("AES256"), None) => Ok(Encryption::ServerKey),
        (Some(_), None) => Err(SettingsError::InvalidEncryption),
        (None, None) => Ok(Encryption::BucketDefault),
    }
}

fn parse_old_versions(options: &Options<'_>) -> Result<OldVersions, SettingsError> {
    match options.get("old_versions").map(String::as_str) {
        None | Some("keep") => Ok(OldVersions::Keep),
        Some("delete") => Ok(OldVersions::Delete),
        Some(_) => Err(SettingsError::InvalidOldVersions),
    }
}

fn parse_recall_tier(options: &Options<'_>) -> Result<RecallTier, SettingsError> {
    let Some(text) = options.get("recall_tier") else { return Ok(RecallTier::Standard) };
    [RecallTier::Expedited, RecallTier::Standard, RecallTier::Bulk]
        .into_iter()
        .find(|tier| tier.name().eq_ignore_ascii_case(text))
        .ok_or(SettingsError::InvalidRecallTier)
}

fn parse_recall_limit(options: &Options<'_>) -> Result<u64, SettingsError> {
    let Some(text) = options.get("recall_limit") else { return Ok(DEFAULT_RECALL_LIMIT_BYTES) };
    coordinatool_base::size::parse(text).map_err(|_| SettingsError::InvalidRecallLimit)
}

fn parse_storage_class(text: &str) -> Result<String, SettingsError> {
    // Cold classes are rejected, because an upload must be read back if the server's response does not prove
    // its content.
    if COLD_STORAGE_CLASSES.contains(&text) {
        return Err(SettingsError::ColdStorageClass);
    }
    parse_name("storage_class", text)
}

fn parse_timeout(text: &str) -> Result<Duration, SettingsError> {
    coordinatool_base::duration::parse(text)
        .filter(|timeout| (1..=3600).contains(&timeout.as_secs()))
        .ok_or(SettingsError::InvalidTimeout)
}

fn credential_source(options: &Options<'_>, variable: Environment<'_>) -> Result<Source, SettingsError> {
    let path = options.get("credentials").cloned();
    let profile = options.get("profile").cloned();
    let selects_file = path.is_some() || profile.is_some();

    if let Some(url) = options.get("instance_metadata") {
        if selects_file {
            return Err(SettingsError::ConflictingCredentials);
        }
        return parse_origin("instance_metadata", url).map(Source::InstanceMetadata);
    }

    // Use the access keys in the environment only if the URL selects neither a credentials file nor a
    // profile.
    if !selects_file && credentials::VARIABLES.into_iter().any(|name| variable(name).is_some()) {
        return Ok(Source::Keys(credentials::from_variables(variable)?));
    }

    let path = path
        .or_else(|| variable("AWS_SHARED_CREDENTIALS_FILE"))
        .or_else(|| Some(variable("HOME")? + "/.aws/credentials"))
        .ok_or(SettingsError::NoCredentials)?;
    let profile = profile.or_else(|| variable("AWS_PROFILE")).unwrap_or_else(|| "default".to_owned());
    Ok(Source::File { path: path.into(), profile })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, variables: &[(&str, &str)]) -> Result<Settings, SettingsError> {
        Settings::parse(url, "fs", &|name| Some(variables.iter().find(|(key, _)| *key == name)?.1.to_owned()))
    }

    #[test]
    fn options_override_the_environment() {
        let variables = [
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:9000/"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "hunter2"),
        ];
        let settings = parse("s3://b", &variables).unwrap();
        assert_eq!((&*settings.endpoint, &*settings.location("k")), ("http://127.0.0.1:9000", "s3://b/fs/k"));
        assert!(matches!(settings.credentials, Source::Keys(_)));
        assert!(!format!("{settings:?}").contains("hunter2"));

        let settings =
            parse("s3://b/x/y/?fsname=old&endpoint=https://[::1]:443&credentials=/a%20b", &variables)
                .unwrap();
        assert_eq!((&*settings.endpoint, &*settings.location("k")), ("https://[::1]", "s3://b/x/y/old/k"));
        assert!(matches!(settings.credentials, Source::File { path, .. } if path.as_os_str() == "/a b"));
    }

    #[test]
    fn missing_credentials_do_not_select_instance_metadata() {
        let url = "s3://b?endpoint=http://127.0.0.1";
        assert_eq!(parse(url, &[]).unwrap_err(), SettingsError::NoCredentials);
        assert!(matches!(parse(url, &[("HOME", "/h")]).unwrap().credentials, Source::File { .. }));
        let error = parse(url, &[("AWS_ACCESS_KEY_ID", "id")]).unwrap_err();
        assert_eq!(error, VariableError::Missing("AWS_SECRET_ACCESS_KEY").into());
    }

    #[test]
    fn errors_name_the_cause_and_no_secret() {
        for (url, expected) in [
            ("s3://b", "the server is unknown"),
            ("s3://id:hunter2@b?region=r", "the bucket must"),
            ("s3://b/../c?region=r", "the prefix must"),
            ("s3://b?secret=hunter2", "unknown option \"secret\""),
            ("s3://b?region=r&region=r", "twice"),
            ("s3://b?region=", "empty"),
            ("s3://b?region=a%0Ab", "the region must"),
            ("s3://b?endpoint=localhost:9000", "endpoint must"),
            ("s3://b?endpoint=http://id:hunter2@localhost", "endpoint must"),
            ("s3://b?region=r&instance_metadata=off", "instance_metadata must"),
            ("s3://b?region=r&timeout=0s", "timeout must"),
            ("s3://b?region=r&storage_class=GLACIER", "cannot write"),
            ("s3://b?region=r&recall_tier=fast", "recall_tier must"),
            ("s3://b?region=r&recall_limit=hunter2", "recall_limit must"),
            ("s3://b?region=r&proxy=http://id:hunter2@localhost", "proxy must"),
            ("s3://b?region=r&encryption=on", "encryption must"),
            ("s3://b?region=r&kms_key=hunter2", "needs encryption=aws:kms"),
            ("s3://b?region=r&encryption=aws:kms&kms_key=a%0Ab", "invalid character"),
            ("s3://b?endpoint=http://127.0.0.1&addressing=virtual", "needs a host name"),
            ("s3://B?region=r&addressing=virtual", "lower case"),
        ] {
            let error = parse(url, &[("HOME", "/h")]).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{url}: {error}");
        }
    }
}
