//! The record of the content that a manager's files are based on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::document::{Document, DocumentError};
use super::history::VersionNumber;

const MARKER_PREFIX: &str = "# The HA manager updated this file to configuration version ";

/// Identifies a configuration file independently of its directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum FileId {
    Main,
    /// `ha.d/NAME.yaml`
    FileSystem(String),
}

impl From<String> for FileId {
    fn from(name: String) -> Self {
        if name.is_empty() { Self::Main } else { Self::FileSystem(name) }
    }
}

impl From<FileId> for String {
    fn from(id: FileId) -> Self {
        match id {
            FileId::Main => String::new(),
            FileId::FileSystem(name) => name,
        }
    }
}

/// A file's modification time in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModificationTime(pub i64);

/// A configuration file as it is on a manager's disk.
#[derive(Debug, Clone)]
pub struct LocalFile {
    pub text: String,
    pub content: Document,
    pub modified: ModificationTime,
}

impl LocalFile {
    pub fn parse(id: &FileId, text: String, modified: ModificationTime) -> Result<Self, DocumentError> {
        let content = match id {
            FileId::Main => Document::parse(&text)?,
            FileId::FileSystem(name) => Some(Document::parse_file_system(&text)?)
                .filter(|content| content.systems.contains_key(name))
                .ok_or(DocumentError::FileSystemName)?,
        };
        Ok(Self { text, content, modified })
    }

    fn has_marker(&self, version: VersionNumber) -> bool {
        let marker = marker(version);
        self.text.lines().any(|line| line == marker)
    }
}

/// Returns the comment that the manager puts into each file that it writes.
pub(super) fn marker(version: VersionNumber) -> String {
    format!("{MARKER_PREFIX}{version}. Keep this line when you edit the file.")
}

pub(super) fn without_marker(text: &str) -> String {
    let lines = text.trim_start_matches('\u{feff}').split_inclusive('\n');
    lines.filter(|line| !line.starts_with(MARKER_PREFIX)).collect()
}

/// For each configuration file of a manager, the content that the file had when it last matched the
/// configuration in force.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Base {
    /// The version that the files were last compared with.
    pub version: VersionNumber,
    pub(super) files: BTreeMap<FileId, BaseFile>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct BaseFile {
    pub content: Document,
    /// `None` if the file has never matched the configuration in force. The file may then hold edits, and is
    /// not updated automatically.
    #[serde(rename = "stamp")]
    pub modified: Option<ModificationTime>,
    pub rewritten: Option<Rewritten>,
}

/// The record that the manager has rewritten a file. An editor or a configuration management tool may still
/// hold the earlier text and write it back. That text is recognized because it lacks the [`marker`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Rewritten {
    pub version: VersionNumber,
    /// The content before the manager first changed the file.
    pub before: Document,
}

impl BaseFile {
    /// Returns the record of the manager's last rewrite of this file. Returns `None` unless `file` is the
    /// rewritten text, or an edited copy of that text.
    pub(super) fn own_rewrite_in(&self, file: &LocalFile) -> Option<&Rewritten> {
        self.rewritten.as_ref().filter(|rewritten| file.has_marker(rewritten.version))
    }
}

impl Base {
    /// Returns the base for a manager that has none yet: its files as they are now.
    pub fn unconfirmed(files: &BTreeMap<FileId, LocalFile>) -> Self {
        let mut base = Self::default();
        for (id, file) in files {
            base.set(id, Some(&file.content), None, None);
        }
        base
    }

    /// Records the content that a file is based on. If `content` is `None`, records that the file does not
    /// exist.
    pub(super) fn set(
        &mut self,
        id: &FileId,
        content: Option<&Document>,
        modified: Option<ModificationTime>,
        rewritten: Option<Rewritten>,
    ) {
        match content.cloned() {
            Some(content) => self.files.insert(id.clone(), BaseFile { content, modified, rewritten }),
            None => self.files.remove(id),
        };
    }

    /// Returns the configuration from which an administrator has derived `files`.
    pub fn origin_of(&self, files: &BTreeMap<FileId, LocalFile>) -> Document {
        Document::join(self.files.iter().map(|(id, base)| match (&base.rewritten, files.get(id)) {
            (Some(rewritten), Some(file)) if base.own_rewrite_in(file).is_none() => &rewritten.before,
            _ => &base.content,
        }))
    }
}
