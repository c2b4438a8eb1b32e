//! The keys that sign requests.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_system::files::read_whole;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider, StaticCredentialProvider};
use parking_lot::Mutex;
use rustls::ClientConfig;

use crate::session::store_builder;
use crate::settings::{Environment, Settings};
use crate::transport::Transport;

/// A credentials file uses the same names in lower case.
pub(crate) const VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
const MAX_FILE_BYTES: u64 = 1 << 20;
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) enum Source {
    Keys(AwsCredential),
    File {
        path: PathBuf,
        profile: String,
    },
    /// The URL of the service. It has no default, so the service is never contacted by accident.
    InstanceMetadata(String),
}

#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("cannot read the S3 credentials in {}: {source}", path.display())]
    File { path: PathBuf, source: FileError },
    #[error(transparent)]
    InstanceMetadata(#[from] object_store::Error),
}

/// No variant quotes the file, because it holds secrets.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("line {line}: expected NAME = VALUE")]
    Syntax { line: usize },
    /// The message is in lower case, because a credentials file spells the names of the variables in lower
    /// case.
    #[error("profile {profile}: {}", source.to_string().to_lowercase())]
    Profile { profile: String, source: VariableError },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VariableError {
    #[error("{0} is not set")]
    Missing(&'static str),
    #[error("{0} contains a space or an invalid character")]
    InvalidCharacter(&'static str),
}

/// Returns the provider of the credentials that sign each request. A credentials file is read immediately, so
/// that the mover does not start if the file is invalid.
pub(crate) fn provider(
    settings: &Settings,
    tls: &Arc<ClientConfig>,
) -> Result<AwsCredentialProvider, CredentialsError> {
    match &settings.credentials {
        Source::Keys(keys) => Ok(Arc::new(StaticCredentialProvider::new(AwsCredential {
            key_id: keys.key_id.clone(),
            secret_key: keys.secret_key.clone(),
            token: keys.token.clone(),
        }))),
        Source::File { path, profile } => Ok(Arc::new(ReloadedFile::open(path, profile)?)),
        Source::InstanceMetadata(url) => {
            // Build a store without credentials, and take its provider. Only for such a store does
            // object_store create the provider that uses the instance metadata service.
            let builder = store_builder(settings, Transport::to_instance_metadata(url, tls));
            let store = builder.with_metadata_endpoint(url).build()?;
            Ok(Arc::clone(store.credentials()))
        }
    }
}

/// Lets an administrator rotate keys without restarting the mover.
#[derive(Debug)]
struct ReloadedFile {
    path: PathBuf,
    profile: String,
    loaded: Mutex<(Instant, Arc<AwsCredential>)>,
}

impl ReloadedFile {
    fn open(path: &Path, profile: &str) -> Result<Self, CredentialsError> {
        let loaded = Mutex::new((Instant::now(), Arc::new(read_file(path, profile)?)));
        if path.metadata().is_ok_and(|stat| stat.mode() & libc::S_IROTH != 0) {
            tracing::warn!("all users can read the S3 credentials in {}; run chmod 600", path.display());
        }
        Ok(Self { path: path.to_owned(), profile: profile.to_owned(), loaded })
    }
}

#[async_trait::async_trait]
impl CredentialProvider for ReloadedFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let (loaded_at, keys) = &mut *self.loaded.lock();
        if loaded_at.elapsed() > RELOAD_INTERVAL {
            *loaded_at = Instant::now();
            match read_file(&self.path, &self.profile) {
                Ok(new) => *keys = Arc::new(new),
                Err(error) => tracing::warn!("{error}; still using the previous keys"),
            }
        }
        Ok(Arc::clone(keys))
    }
}

fn read_file(path: &Path, profile: &str) -> Result<AwsCredential, CredentialsError> {
    read_whole(path, MAX_FILE_BYTES)
        .map_err(FileError::from)
        .and_then(|bytes| parse_file(&String::from_utf8_lossy(&bytes), profile))
        .map_err(|source| CredentialsError::File { path: path.to_owned(), source })
}

/// Parses the format of `~/.aws/credentials`. Lines before the first section belong to the profile `default`.
pub fn parse_file(text: &str, profile: &str) -> Result<AwsCredential, FileError> {
    let mut section = "default";
    let mut values = BTreeMap::new();
    for (index, line) in text.trim_start_matches('\u{feff}').lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((name, _comment)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = name.trim();
            continue;
        }

        let (name, value) = line.split_once('=').ok_or(FileError::Syntax { line: index + 1 })?;
        if section == profile && !value.is_empty() {
            values.insert(name.trim().to_uppercase(), value.trim().to_owned());
        }
    }

    from_variables(&|name| values.get(name).cloned())
        .map_err(|source| FileError::Profile { profile: profile.to_owned(), source })
}

pub(crate) fn from_variables(environment: Environment<'_>) -> Result<AwsCredential, VariableError> {
    let [key_id, secret_key, token] = VARIABLES;
    Ok(AwsCredential {
        key_id: read_variable(environment, key_id)?.ok_or(VariableError::Missing(key_id))?,
        secret_key: read_variable(environment, secret_key)?.ok_or(VariableError::Missing(secret_key))?,
        token: read_variable(environment, token)?,
    })
}

fn read_variable(environment: Environment<'_>, name: &'static str) -> Result<Option<String>, VariableError> {
    match environment(name) {
        // object_store panics on a value that is not valid in an HTTP header.
        Some(value) if !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err(VariableError::InvalidCharacter(name))
        }
        value => Ok(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_are_read_from_a_file_with_bom_and_crlf() {
        let text = "\u{feff}AWS_ACCESS_KEY_ID=a\r\nAWS_SECRET_ACCESS_KEY=b=\r\n; comment\r\n[site] # comment\r\n\
                    aws_access_key_id = c\r\naws_secret_access_key = d\r\naws_session_token = e\r\nregion = r";
        let read =
            |profile| parse_file(text, profile).map(|keys| (keys.key_id + &keys.secret_key, keys.token));
        assert_eq!(read("default").unwrap(), ("ab=".into(), None));
        assert_eq!(read("site").unwrap(), ("cd".into(), Some("e".into())));
        let missing = VariableError::Missing("AWS_ACCESS_KEY_ID");
        assert!(matches!(read("other"), Err(FileError::Profile { source, .. }) if source == missing));
    }

    #[test]
    fn errors_do_not_quote_the_file() {
        assert_eq!(
            parse_file("\nid:secret", "default").unwrap_err().to_string(),
            "line 2: expected NAME = VALUE"
        );
        assert_eq!(
            parse_file("aws_access_key_id = a\0b", "default").unwrap_err().to_string(),
            "profile default: aws_access_key_id contains a space or an invalid character"
        );
    }
}
