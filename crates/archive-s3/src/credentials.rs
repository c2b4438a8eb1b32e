//! The keys that sign requests.

use std::collections::BTreeMap;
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

pub(crate) fn provider(
    settings: &Settings,
    tls: &Arc<ClientConfig>,
) -> Result<AwsCredentialProvider, String> {
    match &settings.credentials {
        Source::Keys(keys) => Ok(Arc::new(StaticCredentialProvider::new(AwsCredential {
            key_id: keys.key_id.clone(),
            secret_key: keys.secret_key.clone(),
            token: keys.token.clone(),
        }))),
        Source::File { path, profile } => {
            let loaded = Mutex::new((Instant::now(), Arc::new(read_file(path, profile)?)));
            if path.metadata().is_ok_and(|stat| stat.mode() & libc::S_IROTH != 0) {
                tracing::warn!("all users can read the S3 credentials in {}; run chmod 600", path.display());
            }
            Ok(Arc::new(ReloadedFile { path: path.clone(), profile: profile.clone(), loaded }))
        }
        Source::InstanceMetadata(url) => {
            // object_store creates its provider for instance metadata only for a store without credentials.
            let builder = store_builder(settings, Transport::to_instance_metadata(url, tls));
            let store = builder.with_metadata_endpoint(url).build().map_err(|error| error.to_string())?;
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

fn read_file(path: &Path, profile: &str) -> Result<AwsCredential, String> {
    read_whole(path, MAX_FILE_BYTES)
        .map_err(|error| error.to_string())
        .and_then(|bytes| parse_file(&String::from_utf8_lossy(&bytes), profile))
        .map_err(|error| format!("cannot read the S3 credentials in {}: {error}", path.display()))
}

/// Parses the format of `~/.aws/credentials`. Lines before the first section belong to the profile `default`.
pub fn parse_file(text: &str, profile: &str) -> Result<AwsCredential, String> {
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
        let (name, value) =
            line.split_once('=').ok_or_else(|| format!("line {}: expected NAME = VALUE", index + 1))?;
        if section == profile && !value.is_empty() {
            values.insert(name.trim().to_uppercase(), value.trim().to_owned());
        }
    }
    from_variables(&|name| values.get(name).cloned())
        .map_err(|error| format!("profile {profile}: {}", error.to_lowercase()))
}

pub(crate) fn from_variables(variable: Environment<'_>) -> Result<AwsCredential, String> {
    // object_store panics on a value that is not valid in an HTTP header.
    let optional = |name| match variable(name) {
        Some(value) if !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err(format!("{name} contains a space or an invalid character"))
        }
        value => Ok(value),
    };
    let required = |name| optional(name)?.ok_or_else(|| format!("{name} is not set"));
    let [key_id, secret_key, token] = VARIABLES;
    Ok(AwsCredential {
        key_id: required(key_id)?,
        secret_key: required(secret_key)?,
        token: optional(token)?,
    })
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
        assert_eq!(read("default"), Ok(("ab=".into(), None)));
        assert_eq!(read("site"), Ok(("cd".into(), Some("e".into()))));
        assert_eq!(read("other"), Err("profile other: aws_access_key_id is not set".into()));
    }

    #[test]
    fn errors_do_not_quote_the_file() {
        assert_eq!(parse_file("\nid:secret", "default").unwrap_err(), "line 2: expected NAME = VALUE");
        assert_eq!(
            parse_file("aws_access_key_id = a\0b", "default").unwrap_err(),
            "profile default: aws_access_key_id contains a space or an invalid character"
        );
    }
}
