//! The calls that read Lustre. A call that reads several files is not atomic: other events can happen between
//! its reads.

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, Details, Entry};
use coordinatool_policy_core::layout::Ost;
use coordinatool_policy_core::ports::{Directory, Error, FileSystem, Listed, Lookup, Result};

use super::scenario::{OST_BYTES, POOLS};
use super::thread::Thread;
use crate::file_system::{ROOT, mdt_of};

impl Thread<'_> {
    /// Reads by name, so a concurrent rename can hide an entry or show it twice.
    fn read_directory(&self, directory: Fid, after: &[u8]) -> Result<Vec<Listed>> {
        self.call("list", Error::Lustre, |site, _| {
            site.file_error(directory)?;
            let page_len = site.page_len();
            let mut children: Vec<_> = site.namespace.children(directory).collect();
            children.retain(|(_, link)| link.name.as_slice() > after && !self.has_foreign_mount);
            children.sort_by_key(|(_, link)| &link.name);
            children.truncate(page_len);
            Ok(children.into_iter().map(|(fid, link)| site.namespace.listed(fid, link)).collect())
        })
    }
}

impl FileSystem for Thread<'_> {
    fn root(&self) -> Fid {
        ROOT
    }

    fn list(
        &self,
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<Listed>) -> Result<()>,
    ) -> Result<Vec<Result<()>>> {
        let renames_before = self.world.site().renames;
        let mut results = Vec::new();
        let mut batch = Vec::new();
        for directory in directories {
            let mut after = Vec::new();
            results.push(loop {
                let entries = match self.read_directory(*directory, &after) {
                    Ok(entries) => entries,
                    Err(error) => break Err(error),
                };
                let Some(last) = entries.last() else { break Ok(()) };
                after.clone_from(&last.entry().name);
                batch.extend(entries);
                if batch.len() >= self.world.site().page_len() {
                    sink(std::mem::take(&mut batch))?;
                }
            });
        }
        sink(batch)?;
        let site = &mut *self.world.site();
        site.report.renames_during_listings += site.renames - renames_before;
        Ok(results)
    }

    fn complete(&self, files: &[&Entry]) -> Vec<Result<Attributes>> {
        files
            .iter()
            .map(|file| self.call("complete", Error::Lustre, |site, _| site.namespace.complete(file)))
            .collect()
    }

    fn lack_paths(&self, fids: &[Fid]) -> Vec<bool> {
        let lacks_path = |fid| {
            self.call("lacks_path", Error::Lustre, |site, _| Ok(!site.namespace.inodes.contains_key(fid)))
        };
        fids.iter().map(|fid| lacks_path(fid) == Ok(true)).collect()
    }

    fn mdt_of(&self, fid: Fid) -> Result<MdtIndex> {
        Ok(MdtIndex(mdt_of(fid) as u32))
    }

    fn look_up(&self, fids: &[Fid]) -> Vec<Result<Lookup<Entry>>> {
        let look_up = |&fid| {
            self.call("look_up", Error::Lustre, |site, watch| {
                site.file_error(fid)?;
                site.observe_look_up(watch, fid);
                if self.has_foreign_mount && fid != ROOT {
                    return Ok(Lookup::Gone);
                }
                site.ledger.last_handled = fid;
                Ok(site.namespace.look_up(fid))
            })
        };
        fids.iter().map(look_up).collect()
    }

    fn inspect(&self, fids: &[Fid], xattrs: &[String]) -> Vec<Result<Lookup<Details>>> {
        let inspect = |&fid| {
            self.call("inspect", Error::Lustre, |site, watch| {
                site.file_error(fid)?;
                site.observe_inspection(watch, fid);
                Ok(site.namespace.inspect(fid, xattrs))
            })
        };
        fids.iter().map(inspect).collect()
    }

    fn look_up_directories(&self, directories: &[Fid]) -> Vec<Result<Directory>> {
        let locate = |&fid| {
            self.call("locate", Error::Lustre, |site, _| {
                site.file_error(fid)?;
                site.ledger.last_handled = fid;
                Ok(site.namespace.look_up_directory(fid))
            })
        };
        directories.iter().map(locate).collect()
    }

    fn entry_at(&self, path: &[u8]) -> Result<Option<Entry>> {
        self.call("entry_at", Error::Lustre, |site, _| {
            let entry = site.namespace.entry_at(path);
            if let Some(entry) = &entry {
                site.ledger.history.record_found_by_path(entry);
            }
            Ok(entry)
        })
    }

    fn osts(&self) -> Result<Vec<Ost>> {
        self.call("osts", Error::Lustre, |site, watch| {
            site.observe_osts(watch);
            let ost = |(index, used_bytes): (usize, u64)| Ost {
                index: OstIndex(index as u32),
                pools: vec![POOLS[index].to_owned()],
                used_bytes: used_bytes.min(OST_BYTES),
                available_bytes: OST_BYTES.saturating_sub(used_bytes),
                healthy: !site.unhealthy_osts[index],
            };
            Ok(site.reported_used_bytes().into_iter().enumerate().rev().map(ost).collect())
        })
    }
}
