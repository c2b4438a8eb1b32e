//! The files of catalogs in a directory.

use super::*;

#[test]
fn catalog_files_are_stored_listed_and_deleted_beside_the_copies() {
    let root = tempfile::tempdir().unwrap();
    let destination = Posix::new(root.path(), Options::default());
    destination.probe(Adopt::EvenIfEmpty).unwrap();
    let files = destination.catalog_files().unwrap();

    files.put_file("parts/a/1/file", b"text").unwrap();
    assert_eq!(files.get_file("parts/a/1/file").unwrap().unwrap(), b"text");
    assert_eq!(files.list_files("parts/").unwrap(), [("parts/a/1/file".to_owned(), 4)]);
    assert_eq!(destination.list(None, 1).unwrap(), []);
    assert!(files.get_file("../file-system").is_err());

    files.delete_file("parts/a/1/file").unwrap();
    files.delete_file("parts/a/1/file").unwrap();
    assert_eq!(files.get_file("parts/a/1/file").unwrap(), None);
}

#[test]
fn an_archive_that_is_not_mounted_neither_gets_a_catalog_nor_appears_empty() {
    let root = tempfile::tempdir().unwrap();
    let destination = Posix::new(root.path(), Options::default());
    let files = destination.catalog_files().unwrap();

    assert!(matches!(files.put_file("parts/file", b""), Err(Error::Unavailable(_))));
    assert!(matches!(files.get_file("parts/file"), Err(Error::Unavailable(_))));
    assert!(matches!(files.list_files("parts/"), Err(Error::Unavailable(_))));
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
}
