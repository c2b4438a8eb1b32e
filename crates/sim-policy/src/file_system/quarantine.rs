//! The directories in which the purge rules keep hard links to the files that they have purged.

use std::collections::BTreeSet;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::ports::{Error, Result};
use coordinatool_policy_core::purge::batch::{BatchState, QuarantineBatch};

use super::{Inode, Name, Namespace};

/// The FID of a batch's directory. Users cannot reach that directory, so the model has no inode for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId(pub(super) Fid);

#[derive(Debug, Clone)]
pub struct Batch {
    pub name: QuarantineBatch,
    /// The directory is append-only.
    pub is_protected: bool,
    pub record: String,
    pub returned: BTreeSet<Fid>,
}

impl<H> Namespace<H> {
    pub fn create_protected_batch(&mut self, name: &QuarantineBatch, record: &str) -> Result<()> {
        if self.find_batch(name).is_some() {
            return Err(Error::Lustre(format!("{name} exists")));
        }

        let id = BatchId(self.new_fid(0));
        let batch = Batch {
            name: name.clone(),
            is_protected: true,
            record: record.to_owned(),
            returned: BTreeSet::new(),
        };
        self.batches.insert(id, batch);
        Ok(())
    }

    pub fn find_batch(&self, name: &QuarantineBatch) -> Option<BatchId> {
        self.batches.iter().find(|(_, batch)| batch.name == *name).map(|(id, _)| *id)
    }

    pub fn has_files_in(&self, batch: BatchId) -> bool {
        self.inodes.values().any(|inode| inode.names.contains(&Name::InBatch(batch)))
    }

    pub fn file_in(&self, batch: BatchId, fid: Fid) -> Option<&Inode<H>> {
        self.inodes.get(&fid).filter(|inode| inode.names.contains(&Name::InBatch(batch)))
    }

    pub fn is_stranded(&self, fid: Fid) -> bool {
        let mut batches = self.inodes.get(&fid).into_iter().flat_map(Inode::batches);
        batches.any(|id| self.batches[&id].name.state == BatchState::Stranded)
    }

    /// Nothing can be renamed in or removed from an append-only directory.
    pub fn ensure_unprotected(&self, batch: BatchId) -> Result<()> {
        if self.batches[&batch].is_protected {
            Err(Error::Lustre("not permitted".to_owned()))
        } else {
            Ok(())
        }
    }
}
