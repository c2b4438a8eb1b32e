//! Buckets whose objects are cold. The model follows `cold.rs` in `crates/archive-s3/src`, but a recall
//! takes no time.

use std::sync::Arc;

use coordinatool_archive::{ColdCopy, ColdStorage, Error, Result};

use super::bucket::URL;
use super::data::Port;
use super::storage::Storage;

impl Storage {
    /// Two in three objects are cold until they are recalled. The choice needs no random number, and differs
    /// between two buckets.
    pub fn is_cold(&self, name: &str) -> bool {
        let Some(salt) = self.cold_salt else { return false };
        let hash = name.bytes().map(usize::from).sum::<usize>() + salt;
        hash % 3 != 0 && !self.recalled.contains(name)
    }
}

impl Port {
    pub fn refuse_if_cold(&self, key: &str) -> Result<()> {
        if !self.site.world().storages[self.index].is_cold(key) {
            return Ok(());
        }
        Err(Error::Cold(Box::new(ColdCopy {
            location: [URL, key].concat(),
            bytes: 0,
            is_recalling: false,
            recall_result: None,
            storage: Arc::new(self.clone()),
        })))
    }
}

impl ColdStorage for Port {
    fn name(&self) -> String {
        self.index.to_string()
    }

    fn daily_limit_bytes(&self) -> u64 {
        u64::MAX
    }

    fn recall(&self, location: &str) -> Result<()> {
        let key = location.trim_start_matches(URL);
        self.call("recall an object", |storage| storage.recalled.insert(key.to_owned())).map(drop)
    }
}
