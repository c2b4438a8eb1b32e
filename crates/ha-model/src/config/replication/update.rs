//! Decides which of a manager's files are updated to the configuration in force.

use std::collections::{BTreeMap, BTreeSet};

use super::base::{Base, BaseFile, FileId, LocalFile, Rewritten, marker, without_marker};
use super::document::{Document, DocumentError};
use super::history::VersionNumber;
use super::{render, rewrite};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// Change only files that have not been touched since they last matched.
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
    /// The base after the writes. A written file gets its stamp in the next plan, when it is found to match.
    pub base: Base,
}

/// Compares a manager's files with version `version` of the configuration, whose content is `in_force`.
pub fn plan_update(
    files: &BTreeMap<FileId, LocalFile>,
    base: &Base,
    (version, in_force): (VersionNumber, &Document),
    mode: UpdateMode,
) -> Result<Update, DocumentError> {
    let shares = shares(files, in_force);
    let mut update = Update { base: Base { version, ..base.clone() }, ..Update::default() };
    let ids: BTreeSet<&FileId> = files.keys().chain(base.files.keys()).chain(shares.keys()).collect();
    for id in ids {
        let file = files.get(id);
        let known = base.files.get(id);
        let wanted = shares.get(id);
        let content = file.map(|file| &file.content);
        let known_content = known.map(|known| &known.content);
        let rewritten = known.zip(file).and_then(|(known, file)| known.rewritten_in(file));
        let is_untouched =
            content == known_content && file.map(|file| file.stamp) == known.and_then(|known| known.stamp);
        // After etcd has lost data, the files may be the only copy of a newer version.
        let may_write = match mode {
            UpdateMode::Automatic => is_untouched && version >= base.version,
            UpdateMode::DiscardEdits => wanted.is_some() || known.is_some(),
        };
        let (stamp, rewritten) = if content == wanted {
            (file.map(|file| file.stamp), rewritten.cloned())
        } else if may_write {
            let text = wanted.map(|wanted| new_text(id, file, wanted, version)).transpose()?;
            update.writes.insert(id.clone(), text);
            let before = rewritten.map(|earlier| &earlier.before).or(known_content);
            (None, before.map(|before| Rewritten { version, before: before.clone() }))
        } else {
            if wanted != known_content {
                update.outdated.push(id.clone());
                update.base.version = update.base.version.max(base.version);
            }
            continue;
        };
        match wanted.cloned() {
            Some(content) => update.base.files.insert(id.clone(), BaseFile { content, stamp, rewritten }),
            None => update.base.files.remove(id),
        };
    }
    Ok(update)
}

/// Divides the configuration among the files. A file system belongs in `ha.d`, unless this manager's main
/// file defines it.
fn shares(files: &BTreeMap<FileId, LocalFile>, in_force: &Document) -> BTreeMap<FileId, Document> {
    let mut shares =
        BTreeMap::from([(FileId::Main, Document { main: in_force.main.clone(), ..Document::default() })]);
    for (name, system) in &in_force.systems {
        let is_in_main = files.get(&FileId::Main).is_some_and(|main| main.content.systems.contains_key(name));
        let id = if is_in_main { FileId::Main } else { FileId::FileSystem(name.clone()) };
        shares.entry(id).or_default().systems.insert(name.clone(), system.clone());
    }
    shares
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
