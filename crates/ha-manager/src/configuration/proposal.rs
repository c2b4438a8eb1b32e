//! The files of one manager, as a candidate for the next version of the configuration.

use std::sync::{Arc, OnceLock};

use coordinatool_ha_model::config;
use coordinatool_ha_model::config::replication::{Document, VersionNumber};
use coordinatool_ha_model::config::{Config, Loaded};
use serde::{Deserialize, Serialize};

use super::working_copy::{Files, NewFile, Reading, WorkingCopy};

/// The files that a standby sends to the leader with a request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SentFiles {
    host: String,
    path: String,
    /// The content of the files, or their errors if they are invalid.
    content: Result<Content, Vec<String>>,
    /// Set by the leader once the files are in force.
    #[serde(skip)]
    pub loaded_as: OnceLock<VersionNumber>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Content {
    /// See [`Config::source`].
    source: Arc<str>,
    origin: Document,
    warnings: Vec<String>,
}

impl Content {
    fn new(loaded: Loaded, origin: Document, path: &str) -> Result<Self, Vec<String>> {
        // Files without `cluster.etcd` may contain passwords, and are not sent.
        let Some(source) = loaded.config.source else {
            return Err(vec![format!(
                "{path}: `cluster.etcd` is missing; removing it requires a restart of the manager"
            )]);
        };
        Ok(Self { source, origin, warnings: loaded.warnings.iter().map(ToString::to_string).collect() })
    }
}

impl SentFiles {
    /// Reads a standby's files. Also returns them in the form for [`WorkingCopy::record_loaded`].
    pub(crate) fn read(copy: &WorkingCopy) -> (Self, Files) {
        let path = copy.path.display().to_string();
        let (content, files) = match copy.read() {
            Ok(Reading { loaded, files, origin }) => (Content::new(loaded, origin, &path), files),
            Err(problems) => (Err(problems), Files::new()),
        };
        (Self { host: copy.host.clone(), path, content, loaded_as: OnceLock::new() }, files)
    }

    fn content(&self) -> Result<&Content, Vec<String>> {
        self.content.as_ref().map_err(Clone::clone)
    }

    /// Validates the files again, because the leader may be of another release than the standby.
    pub(crate) fn config(&self) -> Result<Config, Vec<String>> {
        let loaded = config::load(&self.content()?.source, &self.path);
        Ok(loaded.map_err(|problems| problems.iter().map(ToString::to_string).collect::<Vec<_>>())?.config)
    }

    pub(super) fn place(&self) -> (&str, &str) {
        (&self.host, &self.path)
    }
}

/// A valid configuration from the files of one manager.
pub(crate) struct Proposal {
    pub config: Config,
    pub warnings: Vec<String>,
    /// The manager's host.
    pub host: String,
    /// The path of that manager's main configuration file.
    pub path: String,
    pub(super) document: Document,
    /// The configuration from which the files were derived.
    pub(super) origin: Document,
    pub(super) owner: Owner,
}

/// The manager whose files are proposed.
pub(super) enum Owner {
    Leader(Files),
    Standby(Arc<SentFiles>),
}

impl Proposal {
    pub(super) fn of_leader(copy: &WorkingCopy) -> Result<Self, Vec<String>> {
        Ok(Self::of_reading(copy, copy.read()?))
    }

    /// Proposes the leader's files and a new one, which is written unless this is a dry run.
    pub(crate) fn with_new_file(
        copy: &WorkingCopy,
        file: NewFile,
        dry_run: bool,
    ) -> Result<Self, Vec<String>> {
        Ok(Self::of_reading(copy, copy.add(file, dry_run)?))
    }

    fn of_reading(copy: &WorkingCopy, Reading { loaded, files, origin }: Reading) -> Self {
        Self {
            config: loaded.config,
            warnings: loaded.warnings.iter().map(ToString::to_string).collect(),
            host: copy.host.clone(),
            path: copy.path.display().to_string(),
            document: Document::join(files.values().map(|file| &file.content)),
            origin,
            owner: Owner::Leader(files),
        }
    }

    /// Proposes the files that a standby has sent. The settings that are local to the leader are taken from
    /// the configuration `active`.
    pub(super) fn of_standby(sent: Arc<SentFiles>, active: &Config) -> Result<Self, Vec<String>> {
        let content = sent.content()?;
        let mut config = sent.config()?;
        config.settings.etcd.clone_from(&active.settings.etcd);
        config.settings.etcd_user.clone_from(&active.settings.etcd_user);
        Ok(Self {
            config,
            warnings: content.warnings.clone(),
            host: sent.host.clone(),
            path: sent.path.clone(),
            document: Document::parse(&content.source)
                .map_err(|error| vec![format!("{}: {error}", sent.path)])?,
            origin: content.origin.clone(),
            owner: Owner::Standby(Arc::clone(&sent)),
        })
    }
}
