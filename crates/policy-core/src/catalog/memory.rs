//! A store in memory, for tests, the fuzz target and the simulator.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::ports::{CatalogFile, CatalogStore, Result};

/// The contents of the files, by their names.
#[derive(Debug, Clone, Default)]
pub struct MemoryStore(pub RefCell<BTreeMap<String, Vec<u8>>>);

impl CatalogStore for MemoryStore {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.0.borrow_mut().insert(name.to_owned(), content.to_vec());
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.0.borrow().get(name).cloned())
    }

    fn list(&self, directory: &str) -> Result<Vec<CatalogFile>> {
        let files = self.0.borrow();
        let below = files.iter().filter(|(name, _)| name.starts_with(directory));
        Ok(below
            .map(|(name, content)| CatalogFile { name: name.clone(), bytes: content.len() as u64 })
            .collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.0.borrow_mut().remove(name);
        Ok(())
    }
}
