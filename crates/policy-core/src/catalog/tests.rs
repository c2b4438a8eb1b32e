//! Tests of the format, the tree and the retention. The simulator tests the writer.

use coordinatool_policy_api::time::Timestamp;

use super::retention::Retention;
use super::*;
use crate::file::{Attributes, FileType, Link};
use crate::ports::CatalogStore;
use crate::units::DAY;

const ROOT: u32 = 1;

fn fid(number: u32) -> Fid {
    Fid::new(0x2_0000_0401, number, 0)
}

fn file(number: u32, names: &[(u32, &str)]) -> CatalogEntry {
    let names = names.iter().map(|(parent, name)| Link { parent: fid(*parent), name: (*name).into() });
    CatalogEntry { fid: fid(number), names: names.collect(), ..CatalogEntry::default() }
}

fn directory(number: u32, names: &[(u32, &str)]) -> CatalogEntry {
    let attributes = Attributes { file_type: FileType::Directory, ..Attributes::default() };
    CatalogEntry { attributes, ..file(number, names) }
}

fn id(series: u32, number: u32) -> CatalogId {
    CatalogId { series, number, ..CatalogId::default() }
}

fn write(store: &MemoryStore, id: CatalogId, written: Timestamp, items: Vec<Item>) {
    let mut layer = LayerWriter::new(id, 0);
    for item in items {
        layer.add(item, store).unwrap();
    }

    let previous = id.number.checked_sub(1).map(|number| CatalogId { number, ..id });
    let layers = vec![layer.finish(store).unwrap()];
    Manifest { version: 1, id, previous, written, layers, ..Manifest::default() }.write(store).unwrap();
}

fn store_with(entries: Vec<CatalogEntry>) -> MemoryStore {
    let store = MemoryStore::default();
    write(&store, id(1, 0), Timestamp(0), entries.into_iter().map(Item::from).collect());
    store
}

/// Returns all paths in the order of their FIDs.
fn paths(store: &MemoryStore, id: CatalogId) -> Result<Vec<String>, CatalogError> {
    let catalog = Catalog::open(store, id)?;
    let tree = Tree::read(&catalog, store)?;
    let paths = catalog.entries(store).flat_map(|entry| tree.paths(&entry.unwrap()));
    Ok(paths.map(|path| String::from_utf8(path).unwrap()).collect())
}

fn damage<T: std::fmt::Debug>(result: Result<T, CatalogError>) -> Damage {
    match result {
        Err(CatalogError::Damaged { damage, .. }) => damage,
        other => panic!("{other:?}"),
    }
}

#[test]
fn one_line_renames_a_directory_and_earlier_catalogs_keep_the_old_name() {
    let store = store_with(vec![
        directory(ROOT, &[]),
        directory(2, &[(ROOT, "old")]),
        file(3, &[(2, "a"), (ROOT, "link")]),
        file(4, &[(2, "deleted")]),
    ]);
    write(&store, id(1, 1), Timestamp(0), vec![directory(2, &[(ROOT, "new")]).into(), Item::Deleted(fid(4))]);

    assert_eq!(list(&store).unwrap(), [id(1, 0), id(1, 1)]);
    assert_eq!(paths(&store, id(1, 0)).unwrap(), ["", "old", "old/a", "link", "old/deleted"]);
    assert_eq!(paths(&store, id(1, 1)).unwrap(), ["", "new", "new/a", "link"]);
}

#[test]
fn a_layer_of_several_parts_comes_back_whole() {
    let mut entries: Vec<_> = (2..140).map(|number| file(number, &[(ROOT, "name")])).collect();
    for entry in &mut entries {
        entry.attributes.saved_xattrs.values.push(("user.large".to_owned(), vec![b'x'; 32 << 10]));
    }
    let store = store_with(entries.clone());

    let catalog = Catalog::open(&store, id(1, 0)).unwrap();
    assert_eq!(catalog.layers()[0].len(), 2);
    assert!(catalog.entries(&store).map(Result::unwrap).eq(entries));
}

#[test]
fn the_entries_of_several_mdts_come_in_turns_and_each_once() {
    let on_mdt = |mdt: u64, number| {
        let fid = Fid::new(0x2_0000_0401 + (mdt << 30), number, 0);
        CatalogEntry { fid, ..file(number, &[(ROOT, "name")]) }
    };
    let store = MemoryStore::default();
    let entries: Vec<_> = (0..3).flat_map(|mdt| (2..7).map(move |number| on_mdt(mdt, number))).collect();

    // The parts do not end where the FIDs of an MDT do.
    let mut parts = Vec::new();
    for (number, entries) in entries.chunks(2).enumerate() {
        let mut writer = LayerWriter::new(id(1, 0), number);
        entries.iter().for_each(|entry| writer.add(entry.clone().into(), &store).unwrap());
        parts.extend(writer.finish(&store).unwrap());
    }
    Manifest { version: 1, id: id(1, 0), layers: vec![parts], ..Manifest::default() }.write(&store).unwrap();
    write(&store, id(1, 1), Timestamp(0), vec![Item::Deleted(on_mdt(0, 6).fid), on_mdt(2, 7).into()]);

    let catalog = Catalog::open(&store, id(1, 1)).unwrap();
    let tree = Tree::read(&catalog, &store).unwrap();
    let mut mixed: Vec<_> = catalog.entries_across_mdts(&store, &tree).unwrap().map(Result::unwrap).collect();
    assert_eq!(mixed[..4], [on_mdt(0, 2), on_mdt(1, 2), on_mdt(2, 2), on_mdt(0, 3)]);
    mixed.sort_by_key(|entry| entry.fid);
    assert!(catalog.entries(&store).map(Result::unwrap).eq(mixed));
}

#[test]
fn no_change_of_a_byte_changes_the_tree_unnoticed() {
    let store = store_with(vec![directory(ROOT, &[]), file(2, &[(ROOT, "a")])]);
    let expected = paths(&store, id(1, 0)).unwrap();

    for (name, content) in store.0.borrow().iter() {
        let damaged = store.clone();
        for position in 0..content.len() {
            let mut flipped = content.clone();
            flipped[position] ^= 0x10;
            damaged.put(name, &flipped).unwrap();
            // Damage can go unnoticed in the unused fields of a gzip header, but must then not change the
            // result.
            assert!(paths(&damaged, id(1, 0)).ok().is_none_or(|paths| paths == expected));

            damaged.put(name, &content[..position]).unwrap();
            damage(paths(&damaged, id(1, 0)));
        }

        damaged.delete(name).unwrap();
        assert_eq!(damage(paths(&damaged, id(1, 0))), Damage::Missing);
    }
}

#[test]
fn a_name_that_is_not_one_component_of_a_path_is_rejected() {
    for name in ["", ".", "..", "../etc", "/etc", "a\0b", &"x".repeat(256)] {
        let store = store_with(vec![directory(ROOT, &[]), file(2, &[(ROOT, name)])]);
        assert_eq!(damage(paths(&store, id(1, 0))), Damage::InvalidEntry(fid(2)), "{name}");
    }
}

#[test]
fn a_repeated_fid_is_rejected() {
    let store = store_with(vec![directory(2, &[(ROOT, "a")]), file(2, &[(ROOT, "a")])]);
    assert_eq!(damage(paths(&store, id(1, 0))), Damage::Unordered(fid(2)));
}

#[test]
fn a_manifest_can_name_neither_other_files_nor_itself() {
    let store = MemoryStore::default();
    let outside = format!("{}../../../secret", id(1, 0).source.series_directory(1));
    let layers = vec![vec![Part { file: outside, ..Part::default() }]];
    let escaping = Manifest { version: 1, id: id(1, 0), layers, ..Manifest::default() };
    let cyclic = Manifest { version: 1, id: id(1, 1), previous: Some(id(1, 1)), ..Manifest::default() };

    for manifest in [escaping, cyclic] {
        manifest.write(&store).unwrap();
        assert_eq!(damage(Catalog::open(&store, manifest.id)), Damage::ForeignFile);
    }
}

#[test]
fn a_later_format_is_not_taken_for_damage() {
    let store = MemoryStore::default();
    Manifest { version: 2, ..Manifest::default() }.write(&store).unwrap();
    let result = Catalog::open(&store, CatalogId::default());
    assert!(matches!(result, Err(CatalogError::NewerFormat { version: 2, .. })));
}

#[test]
fn entries_without_a_place_become_orphans() {
    let store = store_with(vec![
        directory(ROOT, &[]),
        directory(2, &[(99, "lost")]),
        file(3, &[(2, "inside")]),
        directory(4, &[(5, "cycle")]),
        directory(5, &[(4, "partner")]),
        directory(6, &[(ROOT, "twice")]),
        directory(7, &[(ROOT, "twice")]),
        directory(8, &[(ROOT, ".coordinatool-policy")]),
        file(9, &[(3, "below-a-file")]),
        file(10, &[(99, "gone"), (ROOT, "remaining")]),
    ]);

    let orphan = |number, name| format!("{ORPHANS_DIRECTORY}/{}.{name}", fid(number).file_name());
    let expected = [
        String::new(),
        orphan(2, "lost"),
        orphan(2, "lost/inside"),
        orphan(5, "partner/cycle"),
        orphan(5, "partner"),
        orphan(6, "twice"),
        "twice".to_owned(),
        orphan(8, ".coordinatool-policy"),
        orphan(9, "below-a-file"),
        "remaining".to_owned(),
    ];
    assert_eq!(paths(&store, id(1, 0)).unwrap(), expected);
}

/// Writes one series for each of the `days`, and returns the series that remain on the day `today`.
fn kept_series(days: &[u32], today: u32) -> Vec<u32> {
    let time = |day: u32| Timestamp(0).plus(DAY * day);
    let store = MemoryStore::default();
    for (series, day) in (1..).zip(days) {
        write(&store, id(series, 0), time(*day), vec![directory(ROOT, &[]).into()]);
        write(&store, id(series, 1), time(*day), vec![file(2, &[(ROOT, "a")]).into()]);
    }

    let retention = Retention { keep: 3 * DAY, full_interval: DAY };
    let expiry = retention.plan_expiry(SourceId::default(), 0, time(today), &store).unwrap();
    if let Some(mark) = &expiry.mark {
        store.put(mark, &[]).unwrap();
    }
    for file in expiry.files {
        store.delete(&file).unwrap();
        for id in list(&store).unwrap() {
            paths(&store, id).unwrap();
        }
    }

    let kept: Vec<_> = list(&store).unwrap().iter().filter(|id| id.is_full()).map(|id| id.series).collect();
    assert_eq!(store.0.borrow().len(), 4 * kept.len() + expiry.mark.iter().len());

    // An engine that was replaced long ago completes its catalog.
    write(&store, id(1, 2), time(days[0]), Vec::new());
    for id in list(&store).unwrap() {
        paths(&store, id).unwrap();
    }
    kept
}

#[test]
fn the_state_at_the_start_of_the_retention_period_is_kept() {
    assert_eq!(kept_series(&[1, 2, 3, 4, 5, 6], 6), [3, 4, 5, 6]);
}

#[test]
fn neither_a_wrong_clock_nor_many_full_catalogs_delete_the_history() {
    assert_eq!(kept_series(&[1, 2, 3, 4, 5, 6], 900), [4, 5, 6]);
    assert_eq!(kept_series(&[1, 6, 6, 6, 6, 6], 6), [1, 2, 3, 4, 5, 6]);
}
