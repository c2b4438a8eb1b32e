//! Lists the catalogs of a destination, and chooses the one to recover.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use coordinatool_archive::{Destination, FileSystemId};
use coordinatool_cli_common::text::Table;
use coordinatool_policy_api::time::Timestamp;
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
    /// A later catalog is damaged, or was not used.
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

/// Returns the latest intact catalog of `own` and its `siblings`, with its store. A destination that was unavailable
/// for a while has only outdated catalogs.
pub(super) fn choose_latest<'a>(
    own: &'a dyn Destination,
    siblings: &[(ArchiveId, &'a dyn Destination)],
    owner: Option<FileSystemId>,
) -> Result<Option<(DestinationCatalogs<'a>, Chosen)>> {
    let mut later = Vec::new();
    let LatestManifest { time: own_time, has_unreadable_later_one: mut has_unreadable } =
        latest_manifest(own, owner)?;
    for (_, sibling) in siblings {
        let latest = latest_manifest(*sibling, owner)?;
        has_unreadable |= latest.has_unreadable_later_one;
        if latest.time > own_time {
            later.push((*sibling, latest.time));
        }
    }
    later.sort_by_key(|(_, time)| Reverse(*time));
    let newest_time = later.first().map(|(_, time)| *time);

    let mut best: Option<(DestinationCatalogs<'a>, Chosen)> = None;
    let time_of =
        |best: &Option<(_, Chosen)>| best.as_ref().map(|(_, one)| one.catalog.manifest().current_until);
    for (position, (destination, latest)) in later.iter().copied().chain([(own, own_time)]).enumerate() {
        // Reading a catalog takes long, so skip the destinations that cannot have a later one.
        if best.is_some() && latest <= time_of(&best) {
            continue;
        }

        let store = DestinationCatalogs(destination);
        match choose(&store, owner, None) {
            Ok(Some(chosen)) if Some(chosen.catalog.manifest().current_until) > time_of(&best) => {
                best = Some((store, chosen));
            }
            Ok(_) => {}
            Err(error) if position == later.len() && best.is_none() => return Err(error),
            Err(error) => {
                warn(&format!("not using the catalogs in {}: {}", destination.name(), error.message))
            }
        }
    }

    let is_outdated = newest_time.is_some_and(|newest| time_of(&best) < newest);
    if let Some((_, chosen)) = &mut best {
        chosen.is_fallback |= is_outdated || has_unreadable;
    }
    Ok(best)
}

/// Warns of each of the `others` that has a later catalog than `chosen`, as after a move to a new file system. The
/// recovery then counts as incomplete.
pub(super) fn compare_with_other_file_systems(
    chosen: &mut Chosen,
    others: &[&dyn Destination],
) -> Result<()> {
    for other in others {
        let owner = other.owner().map_err(|error| error.to_string())?;
        let name = other.name();
        let latest = latest_manifest(*other, owner)?;
        chosen.is_fallback |= latest.has_unreadable_later_one;
        match latest.time {
            Some(time) if time > chosen.catalog.manifest().current_until => {
                warn(&format!(
                    "{name} has a later catalog of another file system; use `--from {name}`, or confirm this one \
                     with --catalog"
                ));
                chosen.is_fallback = true;
            }
            None if owner.is_some() => warn(&format!(
                "{name} has no catalog that shows its age; if its file system was the later one, use `--from {name}`"
            )),
            _ => {}
        }
    }
    Ok(())
}

/// What the manifests of a destination show of its latest catalog.
#[derive(Default)]
struct LatestManifest {
    /// The time of the latest manifest that can be read.
    time: Option<Timestamp>,
    has_unreadable_later_one: bool,
}

/// A destination with the catalogs of several file systems has no time.
fn latest_manifest(destination: &dyn Destination, owner: Option<FileSystemId>) -> Result<LatestManifest> {
    let store = DestinationCatalogs(destination);
    let ids = catalog::list(&store)?;
    let mut latest = LatestManifest::default();
    if !is_only_of(&ids, owner) {
        return Ok(latest);
    }

    for id in ids.into_iter().rev() {
        match Manifest::read(&store, id) {
            Ok(manifest) => return Ok(LatestManifest { time: Some(manifest.current_until), ..latest }),
            Err(error) => warn(&format!(
                "{} may have a later catalog: {error}; use --catalog to confirm your choice",
                destination.name()
            )),
        }
        latest.has_unreadable_later_one = true;
    }
    Ok(latest)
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
