//! Lists the catalogs of a destination, and chooses the one to recover.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use coordinatool_archive::{Destination, FileSystemId};
use coordinatool_cli_common::text::Table;
use coordinatool_policy_core::catalog::{self, Catalog, CatalogError, CatalogId, Manifest, Tree};
use coordinatool_policy_core::file::ArchiveId;
use coordinatool_policy_core::ports::CatalogStore;
use serde_json::json;

use crate::archives::DestinationCatalogs;
use crate::commands::output::{print_json, print_table, time, warn};
use crate::commands::{Exit, Result};

/// A catalog that has been read completely, and is intact.
pub(super) struct Chosen {
    pub catalog: Catalog,
    pub tree: Tree,
    /// A later catalog is damaged.
    pub is_fallback: bool,
}

pub(super) fn list(archive: &dyn Destination, json: bool) -> Result<Exit> {
    let store = DestinationCatalogs(archive);
    let ids = catalog::list(&store)?;
    if ids.is_empty() {
        return Err(Exit::NoMatch.because(format!("{} has no catalog", archive.name())));
    }

    let mut table = Table::new(&["COMPLETE UNTIL", "FILE SYSTEM", "CATALOG"]);
    let mut exit = Exit::Success;
    for id in ids {
        match Manifest::read(&store, id) {
            Ok(Manifest { fsname, current_until, .. }) if json => {
                print_json(&json!({ "catalog": id, "fsname": fsname, "current_until": current_until }));
            }
            Ok(Manifest { fsname, current_until, .. }) => {
                table.row(vec![time(current_until), fsname.escape_debug().to_string(), id.to_string()]);
            }
            Err(error) => {
                warn(&error.to_string());
                exit = Exit::Failure;
            }
        }
    }
    print_table(&table);
    Ok(exit)
}

/// Returns the latest catalog of `siblings` with its store, if it is intact and later than those of `store`. A
/// destination that was unavailable for a while has only outdated catalogs.
pub(super) fn choose_later<'a>(
    store: &dyn CatalogStore,
    siblings: &[(ArchiveId, &'a dyn Destination)],
    owner: Option<FileSystemId>,
) -> Result<Option<(DestinationCatalogs<'a>, Chosen)>> {
    let own_time = latest_manifest(store, owner)?.map(|manifest| manifest.current_until);
    let mut later = Vec::new();
    for (_, sibling) in siblings {
        let store = DestinationCatalogs(*sibling);
        if let Some(manifest) = latest_manifest(&store, owner)?
            && Some(manifest.current_until) > own_time
        {
            later.push((store, manifest));
        }
    }

    later.sort_by_key(|(_, manifest)| Reverse(manifest.current_until));
    for (store, manifest) in later {
        match read(&store, manifest.id, &BTreeSet::new()) {
            Ok(chosen) => return Ok(Some((store, chosen))),
            Err(error) => warn(&format!("not using the later catalog in {}: {error}", store.0.name())),
        }
    }
    Ok(None)
}

/// Returns the latest manifest that can be read. A destination with the catalogs of several file systems has none.
fn latest_manifest(store: &dyn CatalogStore, owner: Option<FileSystemId>) -> Result<Option<Manifest>> {
    let ids = catalog::list(store)?;
    if !is_only_of(&ids, owner) {
        return Ok(None);
    }
    Ok(ids.into_iter().rev().find_map(|id| Manifest::read(store, id).ok()))
}

fn is_only_of(ids: &[CatalogId], owner: Option<FileSystemId>) -> bool {
    ids.iter().all(|id| id.source == ids[0].source && owner == Some(FileSystemId(id.source.file_system_id)))
}

/// Returns the catalog `name`, or else the latest intact one of the file system `owner`. Returns `None` if
/// the destination has no catalog at all.
pub(super) fn choose(
    store: &dyn CatalogStore,
    owner: Option<FileSystemId>,
    name: Option<&str>,
) -> Result<Option<Chosen>> {
    let mut ids = catalog::list(store)?;

    // The destination has lost the id of its file system. Files recovered now would get origin xattrs that no
    // longer match the destination once the id is put back.
    if let (None, Some(id)) = (owner, ids.last()) {
        return Err(Exit::Failure.because(format!(
            "the destination has catalogs, but has lost the id of its file system; put {} back into the \
             destination's file `file-system-id`",
            FileSystemId(id.source.file_system_id)
        )));
    }

    if let Some(name) = name {
        let id =
            name.parse().map_err(|error| Exit::Usage.because(format!("--catalog: {error}; see --list")))?;
        return Ok(Some(read(store, id, &BTreeSet::new()).map_err(|error| error.to_string())?));
    }

    if ids.is_empty() {
        return Ok(None);
    }

    // If another file system has written catalogs here too, the latest catalog can describe that file
    // system's empty tree.
    if !is_only_of(&ids, owner) {
        return Err(Exit::Usage.because(
            "more than one file system has used this destination; choose a catalog with --list and --catalog",
        ));
    }

    let mut damaged_files = BTreeSet::new();
    while let Some(id) = ids.pop() {
        match read(store, id, &damaged_files) {
            Ok(chosen) => return Ok(Some(chosen)),
            Err(CatalogError::Damaged { file, damage }) => {
                if damaged_files.insert(file.clone()) {
                    warn(&format!("{}; trying an earlier catalog", CatalogError::Damaged { file, damage }));
                }
            }
            Err(error) => {
                return Err(format!(
                    "{error}; give another destination with --from, or choose a catalog with --list and \
                     --catalog"
                )
                .into());
            }
        }
    }
    Err(Exit::Failure
        .because("all catalogs are damaged; give another destination with --from, or use --without-catalog"))
}

/// Reads and checks a catalog. Fails without reading its entries if the catalog uses one of the
/// `damaged_files`.
fn read(
    store: &dyn CatalogStore,
    id: CatalogId,
    damaged_files: &BTreeSet<String>,
) -> std::result::Result<Chosen, CatalogError> {
    let catalog = Catalog::open(store, id)?;
    if let Some(part) = catalog.layers().iter().flatten().find(|part| damaged_files.contains(&part.file)) {
        return Err(CatalogError::Damaged { file: part.file.clone(), damage: catalog::Damage::Checksum });
    }

    let tree = Tree::read(&catalog, store)?;
    Ok(Chosen { catalog, tree, is_fallback: !damaged_files.is_empty() })
}
