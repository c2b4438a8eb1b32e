//! Buckets whose objects are cold. The model follows `cold.rs` in `crates/archive-s3/src`, but a recall
//! takes no time.

use std::sync::Arc;

use coordinatool_archive::{ColdCopy, ColdStorage, CopyInfo, Error, Result};

use super::destination::Port;
use super::storage::Storage;

/// Returns whether the buckets of a seed have cold objects. The seeds of the short run in `tests/seeds` have
/// none, so that the fingerprint of that run does not depend on this module.
pub fn has_cold_objects(seed: u64) -> bool {
    seed > 300 && seed % 10 == 8
}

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
    pub fn refuse_if_cold(&self, copy: &CopyInfo) -> Result<()> {
        if !self.site.world().storages[self.index].is_cold(&copy.location) {
            return Ok(());
        }
        Err(Error::Cold(Box::new(ColdCopy {
            location: copy.location.clone(),
            bytes: copy.attributes.size,
            is_recalling: false,
            recall_result: None,
            storage: Arc::new(Port { site: self.site.clone(), ..*self }),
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
        self.call("recall an object", |storage| storage.recalled.insert(location.to_owned())).map(drop)
    }
}
