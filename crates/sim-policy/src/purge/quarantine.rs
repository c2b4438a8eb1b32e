//! The engine's calls on the directories of the batches.

use std::collections::BTreeSet;
use std::fmt::Debug;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Attributes;
use coordinatool_policy_core::ports::{Error, Linking, Quarantine, Result};
use coordinatool_policy_core::purge::batch::{BatchState, QuarantineBatch};

use super::checker::Watch;
use super::files::Inode;
use super::site::Site;
use super::thread::Thread;
use crate::file_system::{BatchId, Name};

impl Thread<'_> {
    fn in_batch<T: Debug>(
        &self,
        name: &str,
        batch: &QuarantineBatch,
        effect: impl FnOnce(&mut Site, &mut Watch, BatchId) -> Result<T>,
    ) -> Result<T> {
        self.purge_call(name, |site, watch| {
            let id =
                site.namespace.find_batch(batch).ok_or_else(|| Error::Lustre(format!("{batch} is gone")))?;
            effect(site, watch, id)
        })
    }
}

impl Quarantine for Thread<'_> {
    fn batches(&self) -> Result<Vec<QuarantineBatch>> {
        self.call("batches", Error::Lustre, |site, _| {
            Ok(site.namespace.batches.values().map(|batch| batch.name.clone()).collect())
        })
    }

    fn create_protected(&self, batch: &QuarantineBatch, fids: &[Fid], record: &str) -> Result<()> {
        self.purge_call("create_batch", |site, watch| {
            if site.scenario.lacks_space && batch.state == BatchState::Stranded && site.strikes(2) {
                return Err(site.refuse_for_lack_of_space(watch, fids));
            }

            site.note(format_args!("creating {batch}"));
            site.namespace.create_protected_batch(batch, record)
        })
    }

    fn unprotect(&self, batch: &QuarantineBatch) -> Result<()> {
        self.in_batch("unprotect", batch, |site, _, id| {
            site.namespace.batches.entry(id).and_modify(|batch| batch.is_protected = false);
            Ok(())
        })
    }

    fn rename(&self, batch: &QuarantineBatch, renamed: &QuarantineBatch) -> Result<()> {
        self.in_batch("rename_batch", batch, |site, watch, id| {
            let is_recount =
                QuarantineBatch { files: batch.files, bytes: batch.bytes, ..renamed.clone() } == *batch;
            if renamed.state == BatchState::Quarantined && !is_recount {
                site.check_start_of_quarantine(watch, self.process.host, id);
            }
            site.note(format_args!("renaming {batch} to {renamed}"));
            site.namespace.ensure_unprotected(id)?;
            site.namespace.batches.entry(id).and_modify(|batch| batch.name = renamed.clone());

            // The files can now be undeleted, but the index does not have the end of the step yet.
            let is_first_start =
                batch.state == BatchState::Unfinished && renamed.state == BatchState::Quarantined;
            if is_first_start && site.strikes(8) {
                site.note(format_args!("the engine crashes"));
                site.report.crashes += 1;
                site.processes.remove(&self.process);
            }
            Ok(())
        })
    }

    fn record(&self, batch: &QuarantineBatch) -> Result<Option<String>> {
        self.in_batch("record", batch, |site, _, id| {
            Ok(site.namespace.has_files_in(id).then(|| site.namespace.batches[&id].record.clone()))
        })
    }

    fn files(&self, batch: &QuarantineBatch) -> Result<BTreeSet<Fid>> {
        self.in_batch("files", batch, |site, _, id| {
            let fids = site.namespace.inodes.keys().copied();
            Ok(fids.filter(|fid| site.namespace.file_in(id, *fid).is_some()).collect())
        })
    }

    fn mark_as_returned(&self, batch: &QuarantineBatch, fid: Fid) -> Result<()> {
        self.in_batch("mark_as_returned", batch, |site, _, id| {
            site.namespace.batches.entry(id).and_modify(|batch| batch.returned.extend([fid]));
            Ok(())
        })
    }

    fn returned_files(&self, batch: &QuarantineBatch) -> Result<BTreeSet<Fid>> {
        self.in_batch("returned_files", batch, |site, _, id| Ok(site.namespace.batches[&id].returned.clone()))
    }

    fn remove_if_empty(&self, batch: &QuarantineBatch) -> Result<()> {
        self.in_batch("remove_batch", batch, |site, _, id| {
            if !site.namespace.has_files_in(id) {
                site.namespace.ensure_unprotected(id)?;
                site.namespace.batches.remove(&id);
            }
            Ok(())
        })
    }

    fn link(&self, batch: &QuarantineBatch, fids: &[Fid]) -> Vec<Result<Linking>> {
        let link = |&fid| {
            self.world.site().last_handled = fid;
            self.in_batch("link", batch, |site, _, id| {
                if site.namespace.living(fid).is_none() {
                    return Ok(Linking::Gone);
                }
                // The parser of the changelog drops the record of a link into a batch.
                site.namespace.add_name(fid, Name::InBatch(id), site.time());
                site.report.stranded_files += u64::from(batch.state == BatchState::Stranded);
                Ok(Linking::Linked)
            })
        };
        fids.iter().map(link).collect()
    }

    fn attributes(&self, batch: &QuarantineBatch, fids: &[Fid]) -> Vec<Result<Option<Attributes>>> {
        let read = |&fid| {
            self.world.site().last_handled = fid;
            self.in_batch("attributes", batch, |site, watch, id| {
                site.observe_recheck(watch, fid);
                watch.step.rechecked_batch = Some(id);
                Ok(site.namespace.file_in(id, fid).map(Inode::attributes_on_mdt))
            })
        };
        fids.iter().map(read).collect()
    }

    fn unlink(&self, batch: &QuarantineBatch, fid: Fid) -> Result<()> {
        self.in_batch("unlink", batch, |site, watch, id| {
            if site.namespace.file_in(id, fid).is_some() {
                site.namespace.ensure_unprotected(id)?;
                site.check_leaving(watch, fid);
                site.remove_name(fid, &Name::InBatch(id), true);
            }
            Ok(())
        })
    }

    fn batches_of(&self, fid: Fid) -> Result<Vec<QuarantineBatch>> {
        self.purge_call("batches_of", |site, _| {
            let batches = site.namespace.inodes.get(&fid).into_iter().flat_map(Inode::batches);
            Ok(batches.map(|id| site.namespace.batches[&id].name.clone()).collect())
        })
    }
}
