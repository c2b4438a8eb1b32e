//! The files of catalogs in a bucket.

use super::{Site, content};

#[test]
fn catalog_files_are_stored_listed_and_deleted_beside_the_copies() {
    let Some(site) = Site::start() else { return };
    let files = site.destination().catalog_files().unwrap();
    let part = content(1 << 20);

    files.put_file("parts/a/1/file", &part).unwrap();
    assert!(files.get_file("parts/a/1/file").unwrap().unwrap() == part);
    assert_eq!(files.list_files("parts/").unwrap(), [("parts/a/1/file".to_owned(), 1 << 20)]);
    assert_eq!(site.destination().list(None, 1).unwrap(), []);

    files.delete_file("parts/a/1/file").unwrap();
    assert_eq!(files.get_file("parts/a/1/file").unwrap(), None);
    site.assert_empty();
}
