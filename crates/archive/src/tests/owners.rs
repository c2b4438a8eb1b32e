//! Archives that another file system of the same name has used.

use super::*;

#[test]
fn another_file_system_can_neither_read_nor_change_an_archive() {
    let site = Site::new(1);
    let expected = site.archive_file(b"one");
    site.archive.remove(FID).unwrap();

    let foreign = open(&site.roots, &ModelFileSystem::new(FileSystemId(2)));
    let file = file_with(b"new");
    let control = Control::default();
    for error in [
        foreign.probe(Adopt::EvenIfEmpty).err(),
        foreign.adopt_destination(0, Adopt::EvenIfEmpty).err(),
        foreign.find_restore_sources(FID, &sized(3)).err(),
        foreign.store(FID, &file, &metadata(&file), &|| Ok(()), &control).err(),
        foreign.remove(FID).err(),
        foreign.rebind_deleted_file(FID, Fid::new(FID.seq, 7, 0), &Expected::default(), &control).err(),
        foreign.empty_trash(0, Duration::ZERO).1.err(),
    ] {
        assert!(matches!(error, Some(Error::Unavailable(_))), "{error:?}");
    }
    assert_eq!(site.restore(expected).unwrap(), b"one");
}

#[test]
fn an_archive_without_an_owner_is_adopted_if_a_copy_belongs_to_a_file() {
    // The columns: the state and the size of the file that has the copy's FID, and the result.
    let cases = [
        (Some((CopyState::Current, 3)), true),
        (Some((CopyState::Outdated, 4)), true),
        (Some((CopyState::Current, 4)), false),
        (Some((CopyState::None, 3)), false),
        (None, false),
    ];
    for (file, is_adopted) in cases {
        let site = Site::new(1);
        site.store(b"one");
        fs::remove_file(site.roots[0].owner_location()).unwrap();

        let files = ModelFileSystem::new(FileSystemId(2));
        if let Some((state, size)) = file {
            files.put(FID, state, sized(size));
        }
        let archive = open(&site.roots, &files);
        assert_eq!(archive.probe(Adopt::EvenIfEmpty).is_ok(), is_adopted, "{file:?}");
        assert_eq!(archive.remove(FID).is_ok(), is_adopted);
        assert_eq!(site.roots[0].owner().unwrap().is_some(), is_adopted);

        archive.adopt_destination(0, Adopt::EvenIfEmpty).unwrap();
        assert_eq!(site.roots[0].owner(), Ok(Some(FileSystemId(2))));
    }
}
