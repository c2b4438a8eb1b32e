//! A bundle: everything that setup installs on one host. It is stored and sent as JSON.
//!
//! A bundle does not depend on the host's distribution. The types with secrets do not implement `Debug`.

use std::path::{Component, Path};

use serde::{Deserialize, Serialize};

use crate::plan::seeds;
use crate::service::{Platform, Service};

/// The version of the formats of a bundle and of a host's state. Raise it if an older `ctool` would misread
/// them.
pub(crate) const FORMAT: u32 = 1;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Bundle {
    pub format: u32,
    pub origin: Origin,
    pub host: String,
    pub files: Vec<File>,
    pub units: Vec<Unit>,
    pub members: Members,
    /// Only for the hosts that run redis.
    pub redis_password: Option<String>,
    /// The programs that the HA manager calls for the fence devices.
    pub fence_agents: Vec<String>,
}

/// Identifies the keys from which a bundle was made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// A random id, which is created with the site's first keys.
    pub site: String,
    /// Increases whenever certificates or the authority are replaced.
    pub generation: u64,
    /// The digest of the authority that has signed the host's certificates.
    #[serde(default)]
    pub signer: String,
    /// The digests of the authorities that the host trusts.
    #[serde(default)]
    pub trusted: Vec<String>,
}

impl Origin {
    /// Returns whether a host with these keys and a host with `other`'s would reject each other.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        let is_known = !self.signer.is_empty() && !other.signer.is_empty();
        is_known && !(self.trusted.contains(&other.signer) && other.trusted.contains(&self.signer))
    }
}

/// The hosts of each replicated service of the site.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Members {
    /// Each also runs a Sentinel.
    pub redis: Vec<String>,
    pub etcd: Vec<String>,
    pub daemons: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct File {
    pub path: String,
    pub kind: FileKind,
    /// The group that may read a secret, in addition to root.
    pub group: Option<String>,
    pub content: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FileKind {
    /// A text that an administrator may edit. Its changes are shown, and merged with the edits.
    Configuration,
    /// Like [`Self::Configuration`], but the HA managers also rewrite it.
    HaConfiguration,
    /// One or more certificates.
    Certificate,
    /// The list of the site's certificates.
    Inventory,
    /// A private key or a password.
    Secret,
}

impl FileKind {
    pub(crate) fn is_editable(self) -> bool {
        matches!(self, Self::Configuration | Self::HaConfiguration)
    }
}

impl File {
    pub(crate) fn new(path: impl Into<String>, kind: FileKind, content: String) -> Self {
        Self { path: path.into(), kind, group: None, content }
    }

    pub(crate) fn mode(&self) -> u32 {
        match (self.kind, &self.group) {
            (FileKind::Secret, None) => 0o600,
            (FileKind::Secret, Some(_)) => 0o640,
            _ => 0o644,
        }
    }
}

/// A service that runs on the host.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Unit {
    pub service: Service,
    /// The Lustre mount point without which the service cannot start.
    pub mount: Option<String>,
    /// The archive directories without which it cannot work.
    pub directories: Vec<String>,
    /// The archives in which a mover stores copies.
    #[serde(default)]
    pub destinations: Vec<Destination>,
    /// The paths of its configuration files.
    pub configuration: Vec<String>,
    /// The digest of all settings that the service reads only when it starts.
    pub restart_digest: String,
    /// The digest of all settings that it reads at a reload.
    pub reload_digest: String,
    /// The first content of the configuration file of redis, Sentinel or etcd. It is written once, because
    /// redis and Sentinel store their roles in that file, and etcd uses its member list only once.
    pub seed: Option<String>,
}

/// A place that holds the copies of one archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Destination {
    pub archive_id: u32,
    /// A directory, or an S3 URL without its options.
    pub location: String,
}

impl Destination {
    pub(crate) fn new(archive_id: u32, text: &str) -> Self {
        let location = match text.split_once('?') {
            Some((url, _options)) if url.starts_with("s3://") => url,
            _ => text,
        };
        Self { archive_id, location: location.trim_end_matches('/').to_owned() }
    }
}

/// Why a bundle cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidBundle {
    /// This error omits the parser's message, which could contain a secret.
    #[error("it is not a bundle from `ctool setup bundle`, or it is incomplete")]
    Malformed,
    #[error("it has format {0}, but this ctool reads only format {FORMAT}; upgrade coordinatool-client")]
    NewerFormat(u32),
    #[error("it contains the file {0:?}, which is outside /etc")]
    Path(String),
}

impl Bundle {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, InvalidBundle> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        let Header { format } = serde_json::from_slice(json).map_err(|_| InvalidBundle::Malformed)?;
        if format > FORMAT {
            return Err(InvalidBundle::NewerFormat(format));
        }

        let bundle: Self = serde_json::from_slice(json).map_err(|_| InvalidBundle::Malformed)?;
        for file in &bundle.files {
            let path = Path::new(&file.path);
            if !path.starts_with("/etc") || path.components().any(|part| part == Component::ParentDir) {
                return Err(InvalidBundle::Path(file.path.clone()));
            }
        }
        Ok(bundle)
    }

    /// Returns the bundle with the group and the directory that redis has on `platform`.
    pub(crate) fn for_platform(&self, platform: Platform) -> Self {
        let mut bundle = self.clone();
        if !platform.has_valkey() {
            return bundle;
        }
        for file in bundle.files.iter_mut().filter(|file| file.group.as_deref() == Some("redis")) {
            file.group = Some(platform.redis_name().to_owned());
        }
        for unit in &mut bundle.units {
            unit.seed = unit.seed.as_deref().map(seeds::for_valkey);
        }
        bundle
    }

    pub(crate) fn unit(&self, service: Service) -> Option<&Unit> {
        self.units.iter().find(|unit| unit.service == service)
    }

    /// Returns whether this bundle removes the host from the site.
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.units.is_empty()
    }
}

/// Returns the SHA-256 of a text, in hexadecimal digits.
pub(crate) fn digest(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::Value;

    use super::*;

    #[test]
    fn released_bundles_open_whole() {
        let sample =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/formats/written-by-b02f3c53.tar.gz");
        for host in ["hsm1", "mds1", "mgmt1", "mover1"] {
            let member = format!("./bundles/{host}.bundle");
            let json = Command::new("tar").args(["-xzOf", sample, &member]).output().unwrap().stdout;
            let bundle = Bundle::parse(&json).unwrap();
            assert_eq!(bundle.host, host);

            let stored: Value = serde_json::from_slice(&json).unwrap();
            let opened = serde_json::to_value(&bundle).unwrap();
            assert_eq!(opened["files"], stored["files"], "{host}");
            assert_eq!(Some(bundle.units.len()), stored["units"].as_array().map(Vec::len), "{host}");
        }
    }
}
