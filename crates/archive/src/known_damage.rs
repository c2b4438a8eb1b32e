//! Remembers which copy of a file is damaged, while the restore waits for the recall of the file's other
//! copy. Such a restore is tried many times, and would otherwise download the damaged copy each time.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::selection::Candidate;
use crate::{CopyInfo, Error, Fid, Result};

/// The maximum number of files for which a damaged copy is remembered. The limit is needed because an entry
/// is never removed if its restore is cancelled, or is completed by another mover.
const MAX_FILES: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct KnownDamage(Mutex<BTreeMap<Fid, DamagedCopy>>);

#[derive(Debug, Clone)]
pub(crate) struct DamagedCopy {
    /// The index of the destination with the damaged copy. `copy` alone is not enough, because the good copy
    /// in the other destination can have an equal `CopyInfo`.
    pub destination: usize,
    pub copy: CopyInfo,
    pub error: Error,
}

impl KnownDamage {
    /// If one of two usable candidates is known to be damaged, replaces that candidate with the error that
    /// was remembered for it. Does nothing if there is only one usable candidate.
    pub(crate) fn rule_out(&self, candidates: &mut [Result<Candidate>]) {
        let [Ok(first), Ok(_)] = candidates else { return };
        let Some(damaged) = self.0.lock().get(&first.copy.fid).cloned() else { return };
        if let Some(candidate) = candidates.get_mut(damaged.destination)
            && candidate.as_ref().is_ok_and(|candidate| candidate.copy == damaged.copy)
        {
            *candidate = Err(damaged.error);
        }
    }

    pub(crate) fn remember(&self, damaged: DamagedCopy) {
        let mut files = self.0.lock();
        if files.len() >= MAX_FILES {
            files.pop_first();
        }
        files.insert(damaged.copy.fid, damaged);
    }

    pub(crate) fn forget(&self, fid: Fid) {
        self.0.lock().remove(&fid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Attributes, Readiness};

    #[test]
    fn a_recalled_copy_is_not_taken_for_the_damaged_one_with_the_same_description() {
        let copy = CopyInfo {
            fid: Fid::default(),
            location: "the same in both destinations".to_owned(),
            attributes: Attributes::default(),
            version: None,
            data_version: None,
            mtime_was_reset: false,
            has_mover_mtime_mark: true,
            copied_reference: None,
            readiness: Readiness::Online,
        };
        let candidate = || Ok(Candidate { copy: copy.clone(), version: None, other_copy_checksum: None });

        for destination in [0, 1] {
            let damage = KnownDamage::default();
            let error = Error::Damaged("wrong checksum".to_owned());
            damage.remember(DamagedCopy { destination, copy: copy.clone(), error });

            let mut candidates = [candidate(), candidate()];
            damage.rule_out(&mut candidates);
            assert!(candidates[destination].is_err() && candidates[1 - destination].is_ok(), "{destination}");
        }
    }
}
