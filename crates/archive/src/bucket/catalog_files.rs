//! The files of catalogs, as objects below `catalog/`.
//!
//! They get the bucket's default storage class, whatever that of the copies is. A recovery must be able to
//! read them at once.

use super::keys::CATALOG;
use super::{Bucket, Objects};
use crate::{Adopt, CatalogFiles, Destination, MAX_CATALOG_FILE_BYTES, Result, check_catalog_name};

fn key_of(name: &str) -> Result<String> {
    check_catalog_name(name)?;
    Ok(format!("{CATALOG}{name}"))
}

impl<O: Objects> CatalogFiles for Bucket<O> {
    fn put_file(&self, name: &str, content: &[u8]) -> Result<()> {
        self.objects.put_large(&key_of(name)?, content)
    }

    fn get_file(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let content = self.objects.get_large(&key_of(name)?, MAX_CATALOG_FILE_BYTES)?;
        if content.is_none() {
            self.probe(Adopt::Never)?;
        }
        Ok(content)
    }

    fn list_files(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for object in self.objects.list(key_of(directory)?, None) {
            let object = object?;
            files.extend(object.key.strip_prefix(CATALOG).map(|name| (name.to_owned(), object.size)));
        }

        if files.is_empty() {
            self.probe(Adopt::Never)?;
        }
        Ok(files)
    }

    fn delete_file(&self, name: &str) -> Result<()> {
        self.objects.delete(&key_of(name)?)
    }
}
