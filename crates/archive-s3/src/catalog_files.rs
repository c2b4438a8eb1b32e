//! The files of catalogs, as objects below `catalog/`.
//!
//! They get the bucket's default storage class, whatever that of the copies is. A recovery must be able to
//! read them at once.

use coordinatool_archive::{
    Adopt, CatalogFiles, Control, Destination, MAX_CATALOG_FILE_BYTES, Result, check_catalog_name,
};

use crate::S3;
use crate::client::Retry;
use crate::keys::CATALOG;

fn key_of(name: &str) -> Result<String> {
    check_catalog_name(name)?;
    Ok(format!("{CATALOG}{name}"))
}

impl CatalogFiles for S3 {
    fn put_file(&self, name: &str, content: &[u8]) -> Result<()> {
        self.client.put(Retry::Transfer(&Control::default()), &key_of(name)?, content)
    }

    fn get_file(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let control = Control::default();
        let object =
            self.client.get_up_to(Retry::Transfer(&control), &key_of(name)?, MAX_CATALOG_FILE_BYTES)?;
        if object.is_none() {
            self.probe(Adopt::Never)?;
        }
        Ok(object.and_then(|object| object.content))
    }

    fn list_files(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for object in self.client.list(&key_of(directory)?, None) {
            let object = object?;
            files.extend(object.key.strip_prefix(CATALOG).map(|name| (name.to_owned(), object.size)));
        }

        if files.is_empty() {
            self.probe(Adopt::Never)?;
        }
        Ok(files)
    }

    fn delete_file(&self, name: &str) -> Result<()> {
        self.client.delete(&key_of(name)?)
    }
}
