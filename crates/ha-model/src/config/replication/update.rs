//! Decides which of a manager's files are updated to the configuration in force.
//!
//! The *base* records the content and modification time of each file when it last matched the configuration
//! in force.

use std::collections::{BTreeMap, BTreeSet};

use super::base::{Base, BaseFile, FileId, LocalFile, Rewritten, marker, without_marker};
use super::document::{Document, DocumentError};
use super::history::VersionNumber;
use super::{render, rewrite};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// Change only files that have not been touched since they last matched the configuration in force.
    Automatic,
    /// Also replace edited files. Drafts of new file systems are kept.
    DiscardEdits,
}

/// The result of [`plan_update`].
#[derive(Debug, Default)]
pub struct Update {
    /// The new text of each file to change, or `None` to remove the file.
    pub writes: BTreeMap<FileId, Option<String>>,
    /// Files that are outdated, but are kept because they may hold edits.
    pub outdated: Vec<FileId>,
    /// The base that applies after `writes` are done. It lacks the modification times of the written files,
    /// which the next call of `plan_update` records.
    pub base: Base,
}

/// Compares a manager's files with version `version` of the configuration, whose content is `in_force`.
/// Returns the files to write or remove, those that remain outdated, and the next base. It writes nothing
/// itself. A file counts as edited if its content or its modification time differs from `base`.
pub fn plan_update(
    files: &BTreeMap<FileId, LocalFile>,
    base: &Base,
    (version, in_force): (VersionNumber, &Document),
    mode: UpdateMode,
) -> Result<Update, DocumentError> {
    let wanted_by_file = split_by_file(files, in_force);
    let ids: BTreeSet<&FileId> = files.keys().chain(base.files.keys()).chain(wanted_by_file.keys()).collect();

    let mut update = Update { base: Base { version, ..base.clone() }, ..Update::default() };
    for id in ids {
        // `file` is `None` if the file does not exist. `base_file` is `None` if the base does not have the
        // file. `wanted` is `None` if the file should not exist.
        let file = files.get(id);
        let base_file = base.files.get(id);
        let wanted = wanted_by_file.get(id);
        let base_content = base_file.map(|base_file| &base_file.content);

        // After the manager has rewritten a file, an editor may still save the earlier text. To recognize
        // that text, `base` keeps the earlier content while the file has the marker line that the manager
        // wrote.
        let rewritten = base_file.zip(file).and_then(|(base_file, file)| base_file.own_rewrite_in(file));

        let is_up_to_date = file.map(|file| &file.content) == wanted;
        if is_up_to_date {
            update.base.set(id, wanted, file.map(|file| file.modified), rewritten.cloned());
            continue;
        }

        let may_write = match mode {
            // After etcd has lost data, the version in force can be older than the files. The files may then
            // be the only copy of the newer version, so do not overwrite them.
            UpdateMode::Automatic => is_untouched(file, base_file) && version >= base.version,
            // Keep a file that is neither in the configuration in force nor in `base`: it is the draft of a
            // new file system.
            UpdateMode::DiscardEdits => wanted.is_some() || base_file.is_some(),
        };
        if may_write {
            let text = wanted.map(|wanted| new_text(id, file, wanted, version)).transpose()?;
            update.writes.insert(id.clone(), text);

            let earlier_content = rewritten.map(|earlier| &earlier.before).or(base_content);
            let rewritten = earlier_content.map(|content| Rewritten { version, before: content.clone() });
            // The modification time is unknown until the file is written. The next call of `plan_update`
            // records it.
            let modified = None;
            update.base.set(id, wanted, modified, rewritten);
        } else if wanted != base_content {
            // The configuration in force has changed, but the file may hold edits. Keep the file, and report
            // it as outdated.
            update.outdated.push(id.clone());
            // Never lower the version in the base. If etcd has lost data, the higher number is what keeps the
            // file from being overwritten.
            update.base.version = update.base.version.max(base.version);
        }
    }
    Ok(update)
}

/// Returns whether a file has the same content and modification time as when it last matched the
/// configuration in force.
fn is_untouched(file: Option<&LocalFile>, base_file: Option<&BaseFile>) -> bool {
    match (file, base_file) {
        (Some(file), Some(base_file)) => {
            file.content == base_file.content && Some(file.modified) == base_file.modified
        }
        (None, None) => true,
        _ => false,
    }
}

/// Divides the configuration among the files. A file system belongs in `ha.d`, unless this manager's main
/// file defines it.
fn split_by_file(files: &BTreeMap<FileId, LocalFile>, in_force: &Document) -> BTreeMap<FileId, Document> {
    let mut by_file =
        BTreeMap::from([(FileId::Main, Document { main: in_force.main.clone(), ..Document::default() })]);
    for (name, system) in &in_force.systems {
        let is_in_main = files.get(&FileId::Main).is_some_and(|main| main.content.systems.contains_key(name));
        let id = if is_in_main { FileId::Main } else { FileId::FileSystem(name.clone()) };
        by_file.entry(id).or_default().systems.insert(name.clone(), system.clone());
    }
    by_file
}

fn new_text(
    id: &FileId,
    file: Option<&LocalFile>,
    wanted: &Document,
    version: VersionNumber,
) -> Result<String, DocumentError> {
    let old = file.map(|file| without_marker(&file.text));
    let root = match id {
        FileId::Main => wanted.root_with_local_keys(old.as_deref().unwrap_or_default())?,
        FileId::FileSystem(name) => wanted.systems.get(name).ok_or(DocumentError::FileSystemName)?.clone(),
    };
    let text = old.map_or_else(|| render::file(&root), |old| rewrite::rewrite(&old, &root));
    Ok(format!("{}\n{text}", marker(version)))
}
